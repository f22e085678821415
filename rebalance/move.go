package rebalance

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"shardproxy/topology"
	"shardproxy/wire/wal"
)

// MoveID is the number of a move in the journal.
type MoveID int64

// Side is one of the two shards of a move.
type Side uint8

const (
	Source Side = iota
	Target
)

func (s Side) String() string {
	if s == Target {
		return "target"
	}
	return "source"
}

// Other returns the other side.
func (s Side) Other() Side { return 1 - s }

// Primary identifies the primary of a shard. It differs from that of any other server. It also changes if another
// server was the primary in between.
type Primary struct {
	System   uint64 `json:"system"`   // identifier of the server's data
	Timeline uint32 `json:"timeline"` // grows with each promotion
}

// Guard keeps outdated work of a move from having an effect. Each shard stores the highest Guard that it has seen of
// the move. Every effect on rows, slots and streams checks and raises it in its own transaction. Outdated work may come
// from an earlier coordinator, or from a statement whose connection broke.
type Guard struct {
	Token uint64 // of the coordinator's lease
	Stage int    // of the move; it is raised when running streams must have no effect any more
	Seq   uint64 // of the effect; 0 for a stream, which is valid for the whole stage
}

// Refuses reports whether a shard that has seen g must refuse the work of o.
func (g Guard) Refuses(o Guard) bool {
	if o.Token != g.Token {
		return o.Token < g.Token
	}
	if o.Stage != g.Stage {
		return o.Stage < g.Stage
	}
	return o.Seq < g.Seq && o.Seq != 0
}

// Raise returns the Guard that a shard stores after it has accepted work with the Guard o. g is the Guard stored before.
func (g Guard) Raise(o Guard) Guard {
	if o.Token == g.Token && o.Stage == g.Stage {
		o.Seq = max(o.Seq, g.Seq)
	}
	return o
}

// Move is the state of a move, exactly as it is in the journal. It is a value: its lists never change.
type Move struct {
	ID     MoveID  `json:"-"`
	Rev    int64   `json:"-"` // number of the row's revision: a row only replaces the revision before it
	Kind   Kind    `json:"-"`
	Source string  `json:"-"` // names of shards
	Target string  `json:"-"`
	Ranges []Range `json:"-"` // in order, without overlap
	Who    string  `json:"-"` // the user who asked for the move

	State  State  `json:"-"`
	Task   Task   `json:"task"`
	Token  uint64 `json:"token"` // of the lease under which a coordinator last took up the move
	Seq    uint64 `json:"seq"`   // of the effect whose answer the move waits for
	Stage  int    `json:"stage"`
	Paused bool   `json:"paused,omitempty"`

	Announced   bool `json:"announced,omitempty"`    // all proxies plan with a map that has the move
	Reverse     bool `json:"reverse,omitempty"`      // the ranges go back, or went back, to the source
	ReverseLost bool `json:"reverse_lost,omitempty"` // the stream back is broken: only a new move can bring the ranges back
	ViewsLost   bool `json:"views_lost,omitempty"`   // the snapshots for the verification are gone

	Primaries [2]Primary `json:"primaries"` // of both sides, as last seen; zero: not seen yet
	Refence   [2]bool    `json:"refence"`   // another server has become the primary of a side, and needs the state of the fence

	Unverified bool `json:"unverified,omitempty"` // the rows of the old owner could no longer be compared

	Attempt  int            `json:"attempt"`  // of the copy, from 1 to attemptsMax
	Cutovers int            `json:"cutovers"` // number of cutovers begun since the last flip
	Epoch    topology.Epoch `json:"-"`        // of the last cutover; no other cutover uses it
	Return   topology.Epoch `json:"return,omitempty"`
	Fence    FenceState     `json:"fence"`
	Then     Then           `json:"then"`                // what follows Returning
	L        wal.LSN        `json:"lsn,omitempty"`       // WAL position of the old owner after it was narrowed
	OpenedAt wal.LSN        `json:"opened_at,omitempty"` // WAL position of the target at which reverse replication begins
	// ReopenedAt is the same for the source, after the ranges came back to it.
	ReopenedAt wal.LSN `json:"reopened_at,omitempty"`
	Flips      int     `json:"flips"`

	Waiting  bool          `json:"-"` // a timer runs after a failure
	Failures int           `json:"-"` // of the task, in a row
	Alarmed  bool          `json:"alarmed,omitempty"`
	Error    string        `json:"-"`
	Blockers []string      `json:"blockers,omitempty"`
	Pause    time.Duration `json:"pause,omitempty"`     // how long clients waited in the last cutover
	PauseAll time.Duration `json:"pause_all,omitempty"` // the same for all cutovers, including those that were taken back
	Rows     int64         `json:"rows,omitempty"`
	Bytes    int64         `json:"bytes,omitempty"`
}

// FenceState says how far a cutover may have changed the fences.
type FenceState uint8

const (
	FenceUntouched FenceState = iota
	FenceNarrowed             // the old owner may be narrowed
	FenceOpened               // the new owner may be widened, too
)

// Then says what follows after a cutover was taken back.
type Then uint8

const (
	ThenAgain   Then = iota // another cutover, after a while
	ThenRestart             // the copy begins anew
	ThenAbort
	ThenSoak // the move was to be reversed, but the ranges stay
)

// Range is a key range [Start, End). End == 0 is the end of the ring.
type Range struct {
	Start topology.KeyHash `json:"start"`
	End   topology.KeyHash `json:"end"`
}

func (r Range) String() string { return topology.KeyRange{Start: r.Start, End: r.End}.String() }

// KeyRanges returns ranges as the topology has them, without a shard.
func KeyRanges(ranges []Range) []topology.KeyRange {
	list := make([]topology.KeyRange, len(ranges))
	for i, r := range ranges {
		list[i] = topology.KeyRange{Start: r.Start, End: r.End}
	}
	return list
}

// Last returns the highest key hash of r.
func (r Range) Last() topology.KeyHash { return r.End - 1 }

// Has reports whether r contains h.
func (r Range) Has(h topology.KeyHash) bool { return r.Start <= h && h <= r.Last() }

// Overlaps reports whether both ranges have a key hash in common.
func (r Range) Overlaps(o Range) bool { return r.Start <= o.Last() && o.Start <= r.Last() }

// rangesMax bounds the number of ranges of a move, because the function shardproxy.owns and the statements of the move
// name them all.
const rangesMax = 1 << 14

// NewMove returns a move for which nothing was done yet. It puts the ranges in order.
func NewMove(kind Kind, source, target string, ranges []Range, who string) (Move, error) {
	m := Move{Kind: kind, Source: source, Target: target, Who: who, Ranges: slices.Clone(ranges), Task: TaskPreflight, Attempt: 1}
	slices.SortFunc(m.Ranges, func(a, b Range) int { return cmp.Compare(a.Start, b.Start) })
	return m, m.check()
}

func (m *Move) check() error {
	switch {
	case m.Source == "" || m.Target == "":
		return errors.New("a move needs a source and a target")
	case m.Source == m.Target:
		return fmt.Errorf("the ranges are on shard %q already", m.Target)
	case len(m.Ranges) == 0 || len(m.Ranges) > rangesMax:
		return fmt.Errorf("a move has 1 to %d ranges, not %d", rangesMax, len(m.Ranges))
	}
	for i, r := range m.Ranges {
		if r.End <= r.Start && r.End != 0 {
			return fmt.Errorf("range %v is empty", r)
		}
		if i > 0 && m.Ranges[i-1].Overlaps(r) {
			return fmt.Errorf("ranges %v and %v overlap", m.Ranges[i-1], r)
		}
	}
	return nil
}

// Guard returns the Guard of the effect with this Seq. Seq is 0 for a stream.
func (m *Move) Guard(seq uint64) Guard { return Guard{m.Token, m.Stage, seq} }

// From returns the side that owns the ranges until the next flip. After the last flip it is the side that owned them
// before.
func (m *Move) From() Side {
	if m.Reverse {
		return Target
	}
	return Source
}

// To returns the side that gets the ranges.
func (m *Move) To() Side { return m.From().Other() }

// Shard returns the name of the shard of a side.
func (m *Move) Shard(s Side) string {
	if s == Target {
		return m.Target
	}
	return m.Source
}

// Has reports whether h is in the ranges of the move.
func (m *Move) Has(h topology.KeyHash) bool {
	return slices.ContainsFunc(m.Ranges, func(r Range) bool { return r.Has(h) })
}

// Overlaps reports whether both moves have a key hash in common.
func (m *Move) Overlaps(o *Move) bool {
	return slices.ContainsFunc(m.Ranges, func(r Range) bool { return slices.ContainsFunc(o.Ranges, r.Overlaps) })
}

// These are the reasons why an operator must look at a move.
const (
	alarmDiffers   = "failed-verification"
	alarmNoWayBack = "no-way-back"
	alarmStuck     = "stuck"
)

// Alarms returns all values of Alarm.
func Alarms() []string { return []string{alarmDiffers, alarmNoWayBack, alarmStuck} }

// Alarm returns the reason why an operator must look at the move, "" if there is none.
func (m *Move) Alarm() string {
	switch {
	case !m.Alarmed || m.State.Terminal():
		return ""
	case m.State == FailedVerification:
		return alarmDiffers
	case m.ReverseLost:
		return alarmNoWayBack
	}
	return alarmStuck
}

// Change returns the change of the map that the flip makes.
func (m *Move) Change() topology.Change {
	batch := make(topology.Batch, len(m.Ranges))
	for i, r := range m.Ranges {
		batch[i] = topology.MoveRange{Start: r.Start, End: r.End, Shard: m.Shard(m.To())}
	}
	if len(batch) == 1 {
		return batch[0]
	}
	return batch
}

// String describes the move for logs.
func (m *Move) String() string {
	ranges := make([]string, len(m.Ranges))
	for i, r := range m.Ranges {
		ranges[i] = r.String()
	}
	return fmt.Sprintf("move %d of %s from %s to %s, %v", m.ID, strings.Join(ranges, " "), m.Source, m.Target, m.State)
}

// Kind is the command that has made the move.
type Kind uint8

const (
	KindMove Kind = iota
	KindSplit
	KindIsolate
	KindMerge
	KindRebalance
	KindDrain
	kindsMax
)

var kindNames = [kindsMax]string{"move", "split", "isolate", "merge", "rebalance", "drain"}

func (k Kind) String() string {
	if k < kindsMax {
		return kindNames[k]
	}
	return fmt.Sprintf("Kind(%d)", k)
}

// MarshalText writes the name.
func (k Kind) MarshalText() ([]byte, error) { return []byte(k.String()), nil }

// UnmarshalText reads the text of MarshalText.
func (k *Kind) UnmarshalText(text []byte) error {
	i := slices.Index(kindNames[:], string(text))
	if i < 0 {
		return fmt.Errorf("%q is no kind of move", text)
	}
	*k = Kind(i)
	return nil
}
