package session

import (
	"context"
	"errors"
	"slices"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/topology"
	"shardproxy/wire"
)

// rounds ends a round with ReadyForQuery, or has it run again.
type rounds struct {
	*core

	repeat repeatable // of the current pipeline
}

// restart puts the session back to the start of the round and reports true, if the round can run again.
func (s *rounds) restart() bool {
	r := &s.rerun
	most := rerunsMax
	if r.culprit {
		most = rerunsMaxCulprit
	}
	if r.barred || r.dead || r.times >= most || s.orphaned != "" || s.killed.Load() != nil || !s.out.Holds(r.given) ||
		r.open && (!s.tx.Open || len(s.tx.cursors) != r.cursors) || !s.leavesOthers() || s.endedOnPurpose() || !s.client.PutBack(r.taken) {
		s.countError(r.code)
		r.code = ""
		return false
	}
	s.out.TakeBack(r.given)
	round := s.round.Load()
	if r.open {
		for _, l := range slices.Clone(s.lanes) {
			switch {
			case l.begun && l.joinedIn == round:
				l.conn.Broken = true
				s.inUse.drop(l)
			case !l.begun && !l.pinned:
				s.inUse.drop(l)
			}
		}
		s.tx.Failed, s.tx.Doomed = false, false
	} else {
		if s.control.releaseLanes(); s.tx.Open {
			_ = s.control.rollback()
			s.control.releaseLanes()
		}
	}
	s.endReads(time.Now())
	s.out.Uncork()
	s.names.unnamed = r.unnamed
	for _, name := range r.names {
		delete(s.names.prepared, name)
	}
	for _, name := range r.portals {
		delete(s.names.portals, name)
	}
	if r.code != wire.CodeForeignKeyViolation && r.code != wire.CodeObjectNotInPrerequisite { // a server was lost, and perhaps numbers with it
		s.numbers.EndRound()
	}
	s.numbers.RestartRound()
	*r = rerun{round: r.round, names: r.names[:0], portals: r.portals[:0], times: r.times + 1, lacked: r.lacked}
	r.saveState(s.core)
	s.ran.Reset()
	s.statements = 0
	s.cluster.Stats.Rerun.Add(1)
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
	if !errors.As(err, &failed) || !s.out.Holds(r.from) || !s.client.PutBack(r.asked) {
		return false
	}
	s.stmt.attempt.muted = true
	for _, l := range slices.Clone(s.lanes) {
		l.sync()
		_ = s.answers.receive(l)
		if l.begun {
			l.query("ROLLBACK", queryHidden)
			_ = s.answers.receive(l)
		}
		s.control.leaveBlock(l)
	}
	s.stmt.attempt.muted = false
	s.out.TakeBack(r.from)
	r.now, r.failed, r.doubted = topology.ReadMode{}, true, false
	s.out.Uncork()
	s.names.owed, s.names.doubted = r.owed, append(s.names.doubted[:0], r.doubt...)
	s.repeat.reset()
	s.cluster.Stats.Reads[cluster.ReadFailed].Add(1)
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
	if r.binds == 1 && p.template.Traits.Write && body[0] == 0 && s.planner.unsettled() && !mayCommit(p.sql) {
		r.bind = append(r.bind, body...)
	}
}

// noteExecute sets stmt.attempt.onlyStatement: whether the statement is the only one of its transaction, so that it can run again.
func (r *repeatable) noteExecute(s *pipeline, at *portal, body []byte) {
	if !r.runs {
		r.executes++
	}
	unnamed := len(body) == len(r.execute)
	s.stmt.attempt.onlyStatement = !s.tx.Open && r.binds == 1 && r.executes == 1 && unnamed && (at.kind == onShards || len(r.bind) > 0)
	copy(r.execute[:], body)
}

// end ends a round: it gives backends back and appends ReadyForQuery to the client's output, which clientSession.hand sends.
// If the round must run again, it puts the client's messages back instead.
func (s *rounds) end(ctx context.Context) {
	if s.rerun.code != "" {
		outdated := s.rerun.outdated
		again := s.restart()
		if outdated && again && !s.tx.Open {
			_ = s.cluster.Schema.Reload(ctx) // if this fails, the next run finds the schema outdated, too
		} else if outdated {
			s.cluster.Schema.Changed() // a read might wait for the locks of this session
		}
		if again {
			return
		}
	}
	s.control.releaseLanes()
	s.quota.endScatter()
	t := &s.cluster.Stats
	if !s.tx.Open {
		t.Transactions.Add(1)
		if s.tx.schemaChanged {
			own, changes := s.tx.own, s.tx.changes
			s.tx.schemaChanged, s.tx.own, s.tx.changes = false, nil, nil
			if err := s.cluster.Schema.Follow(ctx, own, changes); err != nil {
				s.logger().Warn("the schema could not be read after a change", "error", err)
			}
			if tell := s.cluster.Config.SchemaChanged; tell != nil {
				tell()
			}
		}
	}
	if h := s.tx.tableHold; h != nil {
		h.Rests.Store(s.tx.Failed)
		if !s.tx.Open || s.tx.Lost() {
			s.endTableHold()
		}
	}
	if s.answers.hasNotifications() {
		_ = s.answers.passNotifications() // the loss of the listening backend ends the session when it rests
	}
	s.ignoresHold, s.mustReport, s.reportsKeys = false, false, false
	s.numbers.EndRound()
	if s.parameters.env.Asks {
		s.parameters.apply(s.parameters.settings)
	}
	now := time.Now()
	s.endReads(now)
	s.out.Uncork()
	s.round.Add(1)
	t.Queries.Add(1)
	t.Statements.Add(s.statements)
	s.statements = 0
	if !s.asked.IsZero() {
		took := now.Sub(s.asked)
		t.Latency.Observe(took)
		s.cluster.Heat.Statements.End(&s.ran, now, took)
		s.countRound(took)
		if s.reads.timed != nil {
			s.replicas.notePace(took)
		}
		s.asked = time.Time{}
	}
	s.out.SetAppended(wire.AppendReadyForQuery(s.out.Append(), s.tx.Status()))
}

// endReads ends the reads of a round: later rounds must see at least what this one has seen.
func (s *rounds) endReads(now time.Time) {
	s.reads.endRound()
	if s.reads.seen.open {
		s.reads.seen.answered(s.cluster.MomentOf(now))
	}
}

func (r *repeatable) reset() {
	r.binds, r.executes, r.bind = 0, 0, r.bind[:0]
	if cap(r.bind) > repeatMax {
		r.bind = nil
	}
}
