package proxy

import (
	"errors"
	"slices"
	"strings"
	"time"

	"shardproxy/backend"
	"shardproxy/topology"
	"shardproxy/wire"
)

// rounds ends a round with ReadyForQuery, or has it run again.
type rounds struct {
	*core

	repeat repeatable // of the current pipeline
}

// rerun is what the proxy needs to run a round again after it has lost a server. A round is what a client sends until it gets
// ReadyForQuery: a simple Query, or a pipeline up to its Sync. It runs again if it cannot have had an effect and the client has
// not been sent a byte of its answers:
//
//   - outside of a transaction: if no write was sent to the lost server, or only writes in a transaction that was not committed;
//   - within a transaction: if the round has used no shard that took part in the transaction before;
//   - never if an administrator has ended just this connection.
//
// The client's messages are still in the buffer that they were read into, so no copy of them is kept.
type rerun struct {
	// drawn has the numbers that the round has drawn, by sequence, and drawnBefore those of its last run: they are used first.
	drawn, drawnBefore map[string][]int64

	round uint64 // 1 + the number of the round that the other fields describe
	taken int64  // client.Taken before the first message of the round
	given int64  // client.Given before its first answer
	open  bool   // a transaction was open when the round began
	dead  bool   // and that transaction had failed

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
}

// lose records the loss of a lane, and whether the round may still run again. why is the error of the connection.
func (r *rerun) lose(s *conversation, l *lane, why error) {
	round := s.round.Load()
	var said *wire.Error
	told := errors.As(why, &said)
	if told && said.Code == wire.CodeAdminShutdown {
		r.ended, r.by = time.Now(), s.routeTo(l.shard).shard
	}
	switch {
	case l.wrote && !l.begun, // a write without a transaction may have taken effect
		l.keeps != 0 && l.taken != round, // the backend had state from earlier rounds
		r.open && l.begun && l.worked && l.joinedIn != round,
		told && !strings.HasPrefix(said.Code, "57P"): // the server ended only this statement: it is not shutting down
		r.barred = true
	}
	r.culprit = r.culprit || !told
}

// causes reports whether err is the loss of a server. The statistics count such an error only if the client gets it in the end.
func (r *rerun) causes(err error) bool {
	var lost *laneError
	return r.code == "" && (r.undone || errors.As(err, &lost))
}

// restart puts the session back to the start of the round and reports true, if the round can run again.
func (s *rounds) restart() bool {
	r := &s.rerun
	most := rerunsMax
	if r.culprit {
		most = rerunsMaxCulprit
	}
	if r.barred || r.dead || r.times >= most || s.orphaned != "" || s.killed.Load() != nil || s.client.BytesWritten > r.given ||
		r.open && (!s.tx.open || len(s.tx.cursors) != r.cursors) || !s.leavesOthers() || s.endedOnPurpose() || !s.client.PutBack(r.taken) {
		s.cluster.stats.failed(r.code)
		r.code = ""
		return false
	}
	s.client.TakeBack(r.given)
	round := s.round.Load()
	if r.open {
		for _, l := range slices.Clone(s.lanes) {
			switch {
			case l.begun && l.joinedIn == round:
				l.be.Broken = true
				s.inUse.drop(l)
			case !l.begun && !l.pinned:
				s.inUse.drop(l)
			}
		}
		s.tx.failed, s.tx.doomed = false, false
	} else {
		if s.control.releaseLanes(); s.tx.open {
			_ = s.control.rollback()
			s.control.releaseLanes()
		}
	}
	s.endReads(time.Now())
	s.client.Corked = false
	s.names.unnamed = r.unnamed
	for _, name := range r.names {
		delete(s.names.prepared, name)
	}
	for _, name := range r.portals {
		delete(s.names.portals, name)
	}
	if r.code != wire.CodeForeignKeyViolation && r.code != wire.CodeObjectNotInPrerequisite { // a server was lost, and perhaps numbers with it
		r.drawn = nil
	}
	*r = rerun{round: r.round, names: r.names[:0], portals: r.portals[:0], times: r.times + 1, lacked: r.lacked, drawnBefore: r.drawn}
	r.mark(s.core)
	s.cluster.stats.rerun.Add(1)
	return true
}

// endedOnPurpose reports whether an administrator has ended just this connection, and not the whole server. To find out, it waits until the server
// answers again or is gone. A cancel ends the wait.
func (s *rounds) endedOnPurpose() bool {
	if s.rerun.by == nil {
		return false
	}
	defer s.presence.endWait()
	return s.rerun.by.Stays(s.rerun.ended, s.presence.beginWait())
}

// leavesOthers reports whether the round has used only lanes that it can give up: none that took part in the transaction before, and none that is
// pinned.
func (s *rounds) leavesOthers() bool {
	round := s.round.Load()
	return !slices.ContainsFunc(s.lanes, func(l *lane) bool {
		return l.usedIn == round && (l.pinned || s.rerun.open && l.begun && l.joinedIn != round)
	})
}

// retryOnPrimary puts the messages of the current statement back and reports true, if err is the failure of a replica and the client has no part of
// the answer. The statement then runs on the primary.
func (s *rounds) retryOnPrimary(err error) bool {
	var failed *replicaError
	r := &s.reads
	if !errors.As(err, &failed) || s.client.BytesWritten > r.from || !s.client.PutBack(r.asked) {
		return false
	}
	s.stmt.muted = true
	for _, l := range slices.Clone(s.lanes) {
		l.sync()
		_ = s.answers.receive(l)
		if l.begun {
			l.query("ROLLBACK", queryHidden)
			_ = s.answers.receive(l)
		}
		s.control.leaveBlock(l)
	}
	s.stmt.muted = false
	s.client.TakeBack(r.from)
	r.now, r.failed, r.doubted = topology.ReadMode{}, true, false
	s.client.Corked = false
	s.names.owed, s.names.doubted = r.owed, append(s.names.doubted[:0], r.doubt...)
	s.repeat.reset()
	s.cluster.stats.reads[readFailed].Add(1)
	return true
}

// repeatable keeps the messages of a pipeline that consists of one Bind of the unnamed portal, its Execute and Sync. They are kept while
// key ranges may move: if a fence refuses the statement, the proxy runs it again by the next map.
type repeatable struct {
	bind     []byte // body of the client's Bind; nil: not kept
	execute  [5]byte
	binds    int // number of Bind messages in this pipeline
	executes int
	runs     bool // the statement runs again: the client has its BindComplete already
}

// repeatMax bounds the buffer that an idle session keeps for this, in bytes.
const repeatMax = 4 << 10

// noteBind keeps a copy of Bind if its statement may have to run again. While no key range moves, it copies nothing.
func (r *repeatable) noteBind(s *pipeline, p *prepared, body []byte) {
	if r.runs {
		return
	}
	r.binds++
	r.bind = r.bind[:0]
	if r.binds == 1 && p.template.Write && body[0] == 0 && s.planner.unsettled() && !mayCommit(p.sql) {
		r.bind = append(r.bind, body...)
	}
}

// noteExecute sets stmt.sole: whether the statement is the only one of its transaction, so that it can run again.
func (r *repeatable) noteExecute(s *pipeline, at *portal, body []byte) {
	if !r.runs {
		r.executes++
	}
	unnamed := len(body) == len(r.execute)
	s.stmt.sole = !s.tx.open && r.binds == 1 && r.executes == 1 && unnamed && (at.kind == onShards || len(r.bind) > 0)
	copy(r.execute[:], body)
}

// replicaError is the failure of a replica that the client has not been told of: see retryOnPrimary.
type replicaError struct{ err error }

func (e *replicaError) Error() string { return "replica: " + e.err.Error() }

func (e *replicaError) Unwrap() error { return e.err }
