package session

import (
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/output"
	"shardproxy/router"
	"shardproxy/router/sqltext"
	"shardproxy/topology"
	"shardproxy/wire"
)

// rerun is what the proxy needs to run a round again after it has lost a server. A round is what a client sends until it gets
// ReadyForQuery: a simple Query, or a pipeline up to its Sync. It runs again if it cannot have had an effect and the client has
// not been sent a byte of its answers:
//
//   - outside of a transaction: if no write was sent to the lost server, or only writes in a transaction that was not committed;
//   - within a transaction: if the round has used no shard that took part in the transaction before;
//   - never after a commit, or after a shard was sent a CALL or DO outside of a transaction block;
//   - never if an administrator has ended just this connection.
//
// The client's messages are still in the buffer that they were read into, so no copy of them is kept.
type rerun struct {
	round uint64          // 1 + the number of the round that the other fields describe
	taken int64           // client.Taken before the first message of the round
	given output.Position // the position before its first answer
	open  bool            // a transaction was open when the round began
	dead  bool            // and that transaction had failed

	unnamed *prepared // names.unnamed when the round began
	cursors int       // how many cursors the transaction had then
	names   []string  // names of statements that the round has prepared
	portals []string  // names of portals that the round has bound
	barred  bool      // the round has had an effect, or may have had one: it must not run again
	undone  bool      // the answer to COMMIT was lost, and the shard has confirmed that nothing was committed
	ended   time.Time // when a server reported that an administrator ended the connection
	by      *backend.Shard
	lacked  *backend.Pool // pool whose node was away for longer than the round could wait with the backends that it held
	culprit bool          // a server ended without an error message: the statement may have crashed it
	code    string        // SQLSTATE of the error that the client gets if the round does not run again; "": there was none
	times   int           // how often the round has run again

	outdated bool // the schema must be read before the round runs again: see schemaOutdated

	recalled bool // a statement of the round relies on a remembered shard: see planner.recall
}

// lose records the loss of a lane, and whether the round may still run again. why is the error of the connection.
func (r *rerun) lose(s *conversation, l *lane, why error) {
	round := s.round.Load()
	var said *wire.Error
	hasMessage := errors.As(why, &said)
	if hasMessage && said.Code == wire.CodeAdminShutdown {
		r.ended, r.by = time.Now(), s.routeTo(l.shard).Shard
	}
	switch {
	case l.wrote && !l.begun, // a write without a transaction may have taken effect
		l.keeps != 0 && l.taken != round, // the backend had state from earlier rounds
		r.open && l.begun && l.worked && l.joinedIn != round,
		hasMessage && !strings.HasPrefix(said.Code, "57P"): // the server ended only this statement: it is not shutting down
		r.barred = true
	}
	r.culprit = r.culprit || !hasMessage
}

// causes reports whether err is the loss of a server. The statistics count such an error only if the client gets it in the end.
func (r *rerun) causes(err error) bool {
	var lost *laneError
	return r.code == "" && (r.undone || errors.As(err, &lost))
}

// begin records the state of the session at the start of a round.
func (r *rerun) begin(s *core) {
	*r = rerun{round: 1 + s.round.Load(), names: r.names[:0], portals: r.portals[:0]}
	r.saveState(s)
}

// saveState records the state to which the session returns if the round runs again.
func (r *rerun) saveState(s *core) {
	r.taken, r.given, r.open, r.cursors = s.client.Taken(), s.out.Position(), s.tx.Open, len(s.tx.cursors)
	r.dead, r.unnamed = s.tx.Failed, s.names.unnamed
}

// wantRerun has the round run again when it ends. The client gets the error with this SQLSTATE only if that is not possible.
func (s *conversation) wantRerun(code string) {
	s.rerun.code = code
	s.out.Cork()
}

// schemaOutdated has the round run again, as a shard has other foreign keys around a table than the proxy knows of.
// The error is for a round that cannot run again.
func (s *conversation) schemaOutdated(t *topology.Table) error {
	s.rerun.outdated = true
	s.wantRerun(wire.CodeSerializationFailure)
	return wire.Errorf(wire.CodeSerializationFailure, "the tables that refer to \"%s\" have just been changed", t.Name).WithHint("Run the transaction again.")
}

// reports is true if a statement has to report which entries of global indexes it changes.
func (s *conversation) reports(t *router.Template) bool {
	if t.Effects.Commits && !s.tx.Open { // a report takes a transaction block
		return false
	}
	if s.lazyWrites(t) != nil {
		return true
	}
	if t.Effects.Refers && !s.reportsKeys { // without a report, a missing key makes the round run again, and the numbers that a shard has drawn are lost
		s.reportsKeys = t.Habits().Strays.Load() > 0 || s.tx.Open || len(t.Effects.Numbers) > 0 ||
			t.Kind == router.Copy || s.stmt.extended && !s.endsRound() || !s.mayRestart()
	}
	if t.Effects.Opaque && s.tx.Open { // it may defer foreign keys, and the proxy would not know
		s.tx.trusted = trustedMax
	}
	return t.Effects.Reports || t.Effects.Refers && s.reportsKeys ||
		(t.Effects.Opaque || t.Effects.Commits) && s.currentSchema().ConstraintsSpanShards() || s.mustReport
}

// expectReports notes what the shards are to report of the current statement.
func (s *conversation) expectReports(t *router.Template) {
	s.stmt.changes.reports, s.stmt.changes.conflicts, s.stmt.changes.gives = s.reports(t), t.Effects.Conflicts, t.Effects.Gives
	s.stmt.triggers.awaited, s.stmt.triggers.catches = t.Effects.Awaited, t.Effects.Catches
	s.stmt.changes.handled = t.Effects.Handled
	if lazy := s.lazyWrites(t); lazy != nil {
		s.stmt.changes.gives, s.stmt.changes.handled = slices.Concat(s.stmt.changes.gives, lazy.Gives), lazy.Handled
	}
	if s.stmt.changes.strays = nil; t.Effects.Refers {
		s.stmt.changes.strays = &t.Habits().Strays
	}
}

// mayCommit reports whether a statement is a CALL or DO, whose code may commit before it fails. The plan is no proof against that: another proxy may
// just have replaced the procedure.
func mayCommit(sql string) bool {
	lx := sqltext.Lexer{SQL: sql, StdStrings: true}
	for tok := lx.Next(); tok != sqltext.TokEnd; tok = lx.Next() {
		if word := sql[lx.Start:lx.Pos]; word != ";" {
			return strings.EqualFold(word, "call") || strings.EqualFold(word, "do")
		}
	}
	return false
}

// mayRestart reports whether the round could run again by now: see rounds.restart.
func (s *conversation) mayRestart() bool {
	r := &s.rerun
	return !r.barred && s.pooling != cluster.SessionPooling && s.out.Holds(r.given) && s.client.Holds(r.taken) &&
		!slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.pinned })
}

// endsRound reports whether no further statement of the client's pipeline follows: then the round is short, and can run again.
func (s *conversation) endsRound() bool {
	for rest := s.client.Unread(); len(rest) >= 5; {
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
