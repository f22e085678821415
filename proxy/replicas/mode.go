package replicas

import (
	"cmp"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/parameters"
	"shardproxy/router"
	"shardproxy/topology"
)

// Holdings says what kinds of backends a session has.
type Holdings struct {
	Replica bool // one of a replica
	Busy    bool // one of a primary, or one that is not idle
	Begun   bool // one in a transaction
	Tied    bool // one that is pinned, or has written
}

// exactLeast is how long a statement must usually take to run on replicas.
const exactLeast = 5 * time.Millisecond

// ReadMode gives the value of shardproxy.read that is in force. The transaction's goes before the session's, then come
// those of the startup message, the user and the configuration.
func (s *Reads) ReadMode() topology.ReadMode {
	return cmp.Or(s.block.Read, s.Mode, s.DefaultMode())
}

// DefaultMode returns the mode to which RESET shardproxy.read leads.
func (s *Reads) DefaultMode() topology.ReadMode {
	return cmp.Or(s.Base, s.client.User.Read, s.cluster.Live().Reads.Mode)
}

// ChooseMode decides whether the current statement may read from replicas, and sets Reads.Now. It may if it is the only statement of its transaction,
// or if the transaction is READ ONLY. The result says that the primary can answer if a replica fails: see FallBack.
func (s *Reads) ChooseMode(t *router.Template, has Holdings) (fallsBack bool) {
	s.Now, s.GoesOn, s.Blind = topology.ReadMode{}, t.Kind == router.Cursor || t.Kind == router.Close, t.Blind()
	s.Common = t.Kind == router.Any && !s.params.IsBound()
	alone := !s.block.Open && s.Asked >= 0 && t.State.Cursor == "" && !has.Busy
	if alone && t.Traits.Replica || s.block.OnlyReads && continuesReading(t, has) && !has.Tied {
		s.Now = s.modeFor(t)
	}
	fallsBack = s.OnReplicas() && s.Asked >= 0 && !has.Begun
	s.round.AllowPrimary(fallsBack)
	return fallsBack
}

// OnReplicas reports whether the current statement may use replicas.
func (s *Reads) OnReplicas() bool { return s.Now.From != topology.ReadUnset }

// UsePrimaries has the current statement use primaries, until resume.
func (s *Reads) UsePrimaries() (resume func()) {
	before := s.Now
	s.Now = topology.ReadMode{}
	return func() { s.Now = before }
}

// StayOnPrimaries is for a statement that runs further statements.
func (s *Reads) StayOnPrimaries() { s.Now, s.Asked = topology.ReadMode{}, -1 }

// TakeDoubt reports once whether replicas have answered whose primary has not confirmed the map.
func (s *Reads) TakeDoubt() (doubted bool) {
	doubted, s.doubted = s.doubted, false
	return doubted
}

// FallBack has the messages of the current statement read again for the primary, if the client has no part of the answer. undo ends the replicas' work.
func (s *Reads) FallBack(undo func()) bool {
	if !s.round.RestartStatement(s.Asked, undo) {
		return false
	}
	s.Now, s.failed, s.doubted = topology.ReadMode{}, true, false
	s.cluster.Stats.Reads[cluster.ReadFailed].Add(1)
	return true
}

// NotePace comes at the end of a round. It notes how long the statement has taken, if ChooseMode has asked for that.
func (s *Reads) NotePace(now time.Time) {
	t, began := s.timed, s.client.Asked
	if s.timed = nil; t != nil && !began.IsZero() && !s.client.Waiter.Waited(began) {
		t.Habits().Pace.Took(int64(now.Sub(began)), int64(exactLeast/2))
	}
}

// continuesReading reports whether a READ ONLY transaction that reads from replicas can run a statement there.
func continuesReading(t *router.Template, has Holdings) bool {
	switch t.Kind {
	case router.Set, router.Show, router.Tx, router.Cursor, router.Close: // these run where the queries have run
		return has.Replica
	}
	return t.Traits.ReplicaGoesOn()
}

// modeFor returns the mode for a statement that a replica could answer. It is the zero value if the primary answers.
func (s *Reads) modeFor(t *router.Template) (none topology.ReadMode) {
	mode, level := t.Traits.Read, s.params.Modes().Isolation
	if mode.From == topology.ReadUnset {
		mode = s.ReadMode()
	}
	switch {
	case s.failed, s.client.IgnoresHold, s.client.Pooling == cluster.SessionPooling, mode.From <= topology.ReadPrimary, level == parameters.Serializable:
		return none
	case mode.From != topology.ReadExact:
		return mode
	case level > parameters.ReadCommitted && s.TakesCuts(): // only primaries can say whether snapshots agree
		return none
	case s.Asked < 0 || t.State.Cursor != "" || !t.Traits.Replica: // later statements would have to stay on the same replica
		return none
	}
	if s.timed, s.Usual = t, time.Duration(t.Habits().Pace.Usual()); s.Usual < exactLeast {
		return none
	}
	return mode
}
