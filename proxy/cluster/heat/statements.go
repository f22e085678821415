package heat

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"shardproxy/router"
)

const (
	roundMax   = 64                    // statements of one round that are counted
	shapesMax  = 1000                  // in each period; about 1 MB
	period     = 5 * time.Minute       // the sums are those of the current period and the one before
	alwaysFrom = 32 * time.Millisecond // a statement that takes so long is always counted
	candidates = 8                     // when there is no room, the one with the least time among so many shapes is dropped
)

// Round has the statements that a session has run since its last ReadyForQuery. It belongs to that session.
type Round struct {
	list []ran
	n    int // their number, with those that list has no room for
}

type ran struct {
	t      *router.Template
	shape  string
	shards int
}

// Add notes a statement that runs on a number of shards.
func (r *Round) Add(t *router.Template, shards int) { r.AddAs(t, t.Shape, shards) }

// AddAs is Add for a statement that the proxy may have rewritten. shape is that of the client's text.
func (r *Round) AddAs(t *router.Template, shape string, shards int) {
	if r.n++; r.n <= roundMax {
		r.list = append(r.list, ran{t, shape, shards})
	}
}

// Reset forgets the statements.
func (r *Round) Reset() {
	clear(r.list)
	r.list, r.n = r.list[:0], 0
}

// Statement has the sums for the statements of one shape. All but Longest are estimates.
type Statement struct {
	Shape   string
	Scatter bool // they have read or written the rows of several shards; others of the same shape are counted apart
	Kind    router.Kind
	Why     *router.Error // why they may need several shards; may be nil

	Calls   float64
	Shards  float64 // sum over all calls
	Seconds float64 // sum over all calls
	Longest time.Duration
}

type shape struct {
	text    string
	scatter bool
}

// Statements sums up the statements of the last five to ten minutes.
type Statements struct {
	mu          sync.Mutex // guards the fields below
	now, before map[shape]*Statement
	began       time.Time // of the period of now
}

// End counts the statements of a round, which share its time equally, and resets it. A scatter is always counted.
// Another statement is counted with a chance that grows with its time, and then stands for those that were not.
func (s *Statements) End(r *Round, now time.Time, took time.Duration) {
	if r.n > 1 {
		took /= time.Duration(r.n)
	}
	chance := min(max(took, alwaysFrom/Every), alwaysFrom)
	for _, one := range r.list {
		kind := one.t.Kind
		if one.shards > 1 && (kind == router.Scatter || kind == router.Keyed || kind == router.Insert) {
			s.add(one, true, now, took, 1)
		} else if rand.N(alwaysFrom) < chance {
			s.add(one, false, now, took, float64(alwaysFrom)/float64(chance))
		}
	}
	r.Reset()
}

func (s *Statements) add(one ran, scatter bool, now time.Time, took time.Duration, calls float64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.turn(now)
	key := shape{one.shape, scatter}
	sum := s.now[key]
	if sum == nil {
		s.makeRoom()
		sum = &Statement{Shape: key.text, Scatter: scatter, Kind: one.t.Kind, Why: one.t.Routing.Several}
		s.now[key] = sum
	}
	sum.include(&Statement{Calls: calls, Shards: calls * float64(one.shards), Seconds: calls * took.Seconds(), Longest: took})
}

func (s *Statement) include(other *Statement) {
	s.Calls += other.Calls
	s.Shards += other.Shards
	s.Seconds += other.Seconds
	s.Longest = max(s.Longest, other.Longest)
}

// turn begins a new period when it is time.
func (s *Statements) turn(now time.Time) {
	switch age := now.Sub(s.began); {
	case age >= 2*period:
		s.before, s.now, s.began = nil, make(map[shape]*Statement), now
	case age >= period:
		s.before, s.now, s.began = s.now, make(map[shape]*Statement), s.began.Add(period)
	}
}

func (s *Statements) makeRoom() {
	if len(s.now) < shapesMax {
		return
	}
	var least *Statement
	seen := 0
	for _, sum := range s.now { // begins at a random place
		if least == nil || sum.Seconds < least.Seconds {
			least = sum
		}
		if seen++; seen == candidates {
			break
		}
	}
	delete(s.now, shape{least.Shape, least.Scatter})
}

// List returns the sums, those with the most time first.
func (s *Statements) List(now time.Time) []Statement {
	list := make([]Statement, 0, 2*shapesMax)
	s.mu.Lock()
	s.turn(now)
	for key, sum := range s.now {
		list = append(list, *sum)
		if before := s.before[key]; before != nil {
			list[len(list)-1].include(before)
		}
	}
	for key, sum := range s.before {
		if s.now[key] == nil {
			list = append(list, *sum)
		}
	}
	s.mu.Unlock()
	slices.SortFunc(list, func(a, b Statement) int {
		return cmp.Or(cmp.Compare(b.Seconds, a.Seconds), cmp.Compare(a.Shape, b.Shape))
	})
	return list
}
