package heat

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"shardproxy/router"
	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

const (
	talliesMax = 5000     // as many as pg_stat_statements keeps
	textMax    = 64 << 10 // bytes of one statement; a longer one is not counted
	textsMax   = 8 << 20  // bytes of all; a peer's answer may have twice as many
	halfLife   = 24 * time.Hour
	idleMax    = 8 // half-lives without a call after which a statement is forgotten; enough to keep a weekly job
)

// Shapes counts all calls of the statements that read or write rows, by their whole text without literals. The advice on placements needs the rare statements
// too, because none of them may become refused. Only the first call of a Template takes the lock.
type Shapes struct {
	mu      sync.Mutex // guards the fields below
	tallies map[string]*tally
	bytes   int
	halved  time.Time
}

type tally struct {
	*router.Tally
	left int64 // the calls after the last halving
	idle int   // half-lives since the last call
}

// Shape is a statement with its calls. A call counts half as much after each day.
type Shape struct {
	Text  string
	Calls int64
}

// Note counts a call. sql is the client's text.
func (s *Shapes) Note(t *router.Template, sql string, stdStrings bool) {
	tally := t.Tally.Load()
	if tally == nil || tally.Dropped.Load() {
		tally = new(router.Tally) // of a statement that does not count
		if touchesRows(t) && len(sql) <= textMax && !namesShard(sqltext.FindHint(sql, stdStrings)) {
			tally = s.tallyOf(sqltext.WholeShape(sql, stdStrings), time.Now())
		}
		t.Tally.Store(tally)
	}
	tally.Calls.Add(1)
}

// namesShard reports whether a comment decides where a statement runs, so that placements do not.
func namesShard(h sqltext.Hint) bool { return h.Present && h.Read.From == topology.ReadUnset }

func touchesRows(t *router.Template) bool {
	switch t.Kind {
	case router.Any, router.Keyed, router.Scatter, router.All, router.Insert:
		return t.DDL == nil && !t.Traits.Temporary
	}
	return t.Refusal.Draws != nil
}

func (s *Shapes) tallyOf(text string, now time.Time) *router.Tally {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.age(now)
	if s.tallies[text] == nil {
		for len(s.tallies) >= talliesMax || s.bytes+len(text) > textsMax {
			s.dropRare()
		}
		s.tallies[text] = &tally{Tally: new(router.Tally)}
		s.bytes += len(text)
	}
	return s.tallies[text].Tally
}

// age halves the calls when it is time, and forgets idle statements.
func (s *Shapes) age(now time.Time) {
	if s.tallies == nil {
		s.tallies, s.halved = map[string]*tally{}, now
	}
	periods := int(now.Sub(s.halved) / halfLife)
	if periods <= 0 {
		return
	}
	s.halved = s.halved.Add(time.Duration(periods) * halfLife)
	for text, t := range s.tallies {
		calls := t.Calls.Load()
		if t.idle += periods; calls != t.left {
			t.idle = 0
		}
		t.left = calls >> periods
		if t.Calls.Add(t.left - calls); t.idle >= idleMax {
			s.drop(text)
		}
	}
}

// dropRare forgets the statement with the fewest calls in a small random sample.
func (s *Shapes) dropRare() {
	rare, seen := "", 0
	for text, t := range s.tallies { // begins at a random place
		if seen == 0 || t.Calls.Load() < s.tallies[rare].Calls.Load() {
			rare = text
		}
		if seen++; seen == candidates {
			break
		}
	}
	s.drop(rare)
}

func (s *Shapes) drop(text string) {
	s.tallies[text].Dropped.Store(true)
	s.bytes -= len(text)
	delete(s.tallies, text)
}

// list returns the statements in no order. With reset, their calls begin at 0 again.
func (s *Shapes) list(now time.Time, reset bool) []Shape {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.age(now)
	list := make([]Shape, 0, len(s.tallies))
	for text, t := range s.tallies {
		calls := t.Calls.Load()
		if list = append(list, Shape{text, calls}); reset {
			t.Calls.Add(-calls)
			t.left -= calls
		}
	}
	return list
}

// The topics on which proxies ask each other.
const (
	topicList  = "statements"
	topicReset = "statements, then reset"
)

// Answer returns this proxy's statements for a peer, nil if the topic is another one.
func (s *Shapes) Answer(topic string) []byte {
	if topic != topicList && topic != topicReset {
		return nil
	}
	answer, _ := json.Marshal(s.list(time.Now(), topic == topicReset)) // texts and numbers cannot fail
	return answer
}

// Gather asks all other proxies, and counts those without an answer: see gossip.Group.Gather.
type Gather func(ctx context.Context, topic string) (answers [][]byte, missing int)

// OfAll returns the statements of all proxies, those with the most calls first, and the number of proxies that have not answered. gather may be nil.
// With reset, the calls then begin at 0 again, but the statements stay known.
func (s *Shapes) OfAll(ctx context.Context, gather Gather, reset bool) (list []Shape, missing int) {
	var answers [][]byte
	switch {
	case gather != nil && reset:
		answers, missing = gather(ctx, topicReset)
	case gather != nil:
		answers, missing = gather(ctx, topicList)
	}
	all := s.list(time.Now(), reset)
	for _, answer := range answers {
		var more []Shape
		if json.Unmarshal(answer, &more) != nil {
			missing++
			continue
		}
		all = append(all, more...)
	}
	calls := map[string]int64{}
	for _, one := range all {
		calls[one.Text] += one.Calls
	}
	for text, n := range calls {
		list = append(list, Shape{text, n})
	}
	slices.SortFunc(list, func(a, b Shape) int { return cmp.Or(cmp.Compare(b.Calls, a.Calls), cmp.Compare(a.Text, b.Text)) })
	return list, missing
}
