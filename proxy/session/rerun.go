package session

import (
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Rerun is what the proxy needs to run a round again after it has lost a server. A round is what a client sends until it gets
// ReadyForQuery: a simple Query, or a pipeline up to its Sync. It runs again if it cannot have had an effect and the client has
// not been sent a byte of its answers:
//
//   - outside of a transaction: if no write was sent to the lost server, or only writes in a transaction that was not committed;
//   - within a transaction: if the round has used no shard that took part in the transaction before;
//   - never if an administrator has ended just this connection.
//
// The client's messages are still in the buffer that they were read into, so no copy of them is kept.
type Rerun struct {
	// Drawn has the numbers that the round has drawn, by sequence, and DrawnBefore those of its last run: they are used first.
	Drawn, DrawnBefore map[string][]int64

	Round uint64 // 1 + the number of the round that the other fields describe
	Taken int64  // client.Taken before the first message of the round
	Given int64  // client.Given before its first answer
	Open  bool   // a transaction was open when the round began
	Dead  bool   // and that transaction had failed

	Unnamed *Prepared // Names.Unnamed when the round began
	Cursors int       // how many cursors the transaction had then
	Names   []string  // names of statements that the round has prepared
	Portals []string  // names of portals that the round has bound
	Barred  bool      // the round has had an effect, or may have had one: it must not run again
	undone  bool      // the answer to COMMIT was lost, and the shard has confirmed that nothing was committed
	Ended   time.Time // when a server reported that an administrator ended the connection
	By      *backend.Shard
	Lacked  *backend.Pool // pool whose node was away for longer than the round could wait with the backends that it held
	Culprit bool          // a server ended without an error message: the statement may have crashed it
	Code    string        // SQLSTATE of the error that the client gets if the round does not run again; "": there was none
	Times   int           // how often the round has run again

	Outdated bool // the schema must be read before the round runs again: see SchemaOutdated

	recalled bool // a statement of the round relies on a remembered shard: see Planner.Recall
}

// lose records the loss of a lane, and whether the round may still run again. why is the error of the connection.
func (r *Rerun) lose(s *Conversation, l *Lane, why error) {
	round := s.Round.Load()
	var said *wire.Error
	told := errors.As(why, &said)
	if told && said.Code == wire.CodeAdminShutdown {
		r.Ended, r.By = time.Now(), s.routeTo(l.Shard).Shard
	}
	switch {
	case l.Wrote && !l.Begun, // a write without a transaction may have taken effect
		l.Keeps != 0 && l.taken != round, // the backend had state from earlier rounds
		r.Open && l.Begun && l.worked && l.JoinedIn != round,
		told && !strings.HasPrefix(said.Code, "57P"): // the server ended only this statement: it is not shutting down
		r.Barred = true
	}
	r.Culprit = r.Culprit || !told
}

// causes reports whether err is the loss of a server. The statistics count such an error only if the client gets it in the end.
func (r *Rerun) causes(err error) bool {
	var lost *LaneError
	return r.Code == "" && (r.undone || errors.As(err, &lost))
}

// Begin records the state of the session at the start of a round.
func (r *Rerun) Begin(s *Core) {
	*r = Rerun{Round: 1 + s.Round.Load(), Names: r.Names[:0], Portals: r.Portals[:0]}
	r.Mark(s)
}

// Mark records the state to which the session returns if the round runs again.
func (r *Rerun) Mark(s *Core) {
	r.Taken, r.Given, r.Open, r.Cursors = s.Client.Taken(), s.Client.Given(), s.Tx.Open, len(s.Tx.Cursors)
	r.Dead, r.Unnamed = s.Tx.Failed, s.Names.Unnamed
}

// SchemaOutdated has the round run again, as a shard has other foreign keys around a table than the proxy knows of. The error is for a round that cannot run again.
func (s *Conversation) SchemaOutdated(t *topology.Table) error {
	s.Rerun.Code, s.Rerun.Outdated, s.Client.Corked = wire.CodeSerializationFailure, true, true
	return wire.Errorf(wire.CodeSerializationFailure, "the tables that refer to \"%s\" have just been changed", t.Name).WithHint("Run the transaction again.")
}

// Reports is true if a statement has to report which entries of global indexes it changes.
func (s *Conversation) Reports(t *router.Template) bool {
	if t.Effects.Refers && !s.ReportsKeys { // PostgreSQL may miss a key at the first attempt: then the round has to run again, and numbers that a shard draws are lost
		s.ReportsKeys = s.Tx.Open || len(t.Effects.Numbers) > 0 || t.Kind == router.Copy || s.Extended && !s.endsRound() || !s.mayRestart()
	}
	if t.Effects.Opaque && s.Tx.Open { // it may defer foreign keys, and the proxy would not know
		s.Tx.Trusted = TrustedMax
	}
	return t.Effects.Reports || t.Effects.Refers && s.ReportsKeys || t.Effects.Opaque && !s.MayEnd && s.CurrentSchema().ConstraintsSpanShards() || s.MustReport
}

// mayRestart reports whether the round could run again by now: see rounds.restart.
func (s *Conversation) mayRestart() bool {
	r := &s.Rerun
	return !r.Barred && s.Pooling != cluster.SessionPooling && s.Client.BytesWritten <= r.Given && s.Client.Holds(r.Taken) &&
		!slices.ContainsFunc(s.Lanes, func(l *Lane) bool { return l.Pinned })
}

// endsRound reports whether no further statement of the client's pipeline follows: then the round is short, and can run again.
func (s *Conversation) endsRound() bool {
	for rest := s.Client.Unread(); len(rest) >= 5; {
		switch rest[0] {
		case 'S':
			return true
		case 'D', 'E':
		default:
			return false
		}
		size := 1 + int(binary.BigEndian.Uint32(rest[1:]))
		if size > len(rest) {
			return false
		}
		rest = rest[size:]
	}
	return false
}

// MayRepeat reports whether the current statement, which failed with err, can run again without the client's noticing.
func (s *Conversation) MayRepeat(err error) bool {
	if _, replica := err.(*ReplicaError); replica {
		return s.Client.BytesWritten <= s.Reads.From // see rounds.retryOnPrimary
	}
	_, stale := err.(*StaleError)
	refused, _ := err.(*router.Error)
	return (stale || refused == router.Held) && (s.Stmt.Sole || IsUndone(err)) && !s.Stmt.Refusals.tooMany(s.Routes.Snap.Epoch) && s.Client.Given() == s.Stmt.Unanswered
}

// Refusals counts how often a statement had to run again by one map. A new map sets the count back: while maps follow each other quickly, each
// may be outdated before the statement has backends on all its shards.
type Refusals struct {
	by    topology.Epoch // the map
	times int

	Copies int  // that were in the way of the statement: see Answers.clearWay
	noCopy bool // and the last time there was none

	Taken   []int64 // places of values that rows of other shards have, though the statement has met copies of these rows: see settler.passCopies
	Doubted bool    // it has run again as it may have met something that was just being written
}

func (r *Refusals) add(by topology.Epoch) {
	if r.by != by {
		r.by, r.times = by, 0
	}
	r.times++
}

func (r *Refusals) tooMany(by topology.Epoch) bool { return r.by == by && r.times >= RefusalsMax }
