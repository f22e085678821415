package proxy

import (
	"context"
	"errors"
	"slices"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/session"
	"shardproxy/topology"
	"shardproxy/wire"
)

// rounds ends a round with ReadyForQuery, or has it run again.
type rounds struct {
	*session.Core

	repeat repeatable // of the current pipeline
}

// restart puts the session back to the start of the round and reports true, if the round can run again.
func (s *rounds) restart() bool {
	r := &s.Rerun
	most := session.RerunsMax
	if r.Culprit {
		most = session.RerunsMaxCulprit
	}
	if r.Barred || r.Dead || r.Times >= most || s.Orphaned != "" || s.Killed.Load() != nil || s.Client.BytesWritten > r.Given ||
		r.Open && (!s.Tx.Open || len(s.Tx.Cursors) != r.Cursors) || !s.leavesOthers() || s.endedOnPurpose() || !s.Client.PutBack(r.Taken) {
		s.CountError(r.Code)
		r.Code = ""
		return false
	}
	s.Client.TakeBack(r.Given)
	round := s.Round.Load()
	if r.Open {
		for _, l := range slices.Clone(s.Lanes) {
			switch {
			case l.Begun && l.JoinedIn == round:
				l.Conn.Broken = true
				s.InUse.Drop(l)
			case !l.Begun && !l.Pinned:
				s.InUse.Drop(l)
			}
		}
		s.Tx.Failed, s.Tx.Doomed = false, false
	} else {
		if s.Control.ReleaseLanes(); s.Tx.Open {
			_ = s.Control.Rollback()
			s.Control.ReleaseLanes()
		}
	}
	s.endReads(time.Now())
	s.Client.Corked = false
	s.Names.Unnamed = r.Unnamed
	for _, name := range r.Names {
		delete(s.Names.Prepared, name)
	}
	for _, name := range r.Portals {
		delete(s.Names.Portals, name)
	}
	if r.Code != wire.CodeForeignKeyViolation && r.Code != wire.CodeObjectNotInPrerequisite { // a server was lost, and perhaps numbers with it
		r.Drawn = nil
	}
	*r = session.Rerun{Round: r.Round, Names: r.Names[:0], Portals: r.Portals[:0], Times: r.Times + 1, Lacked: r.Lacked, DrawnBefore: r.Drawn}
	r.Mark(s.Core)
	s.Ran.Reset()
	s.Cluster.Stats.Rerun.Add(1)
	return true
}

// endedOnPurpose reports whether an administrator has ended just this connection, and not the whole server. To find out, it waits until the server
// answers again or is gone. A cancel ends the wait.
func (s *rounds) endedOnPurpose() bool {
	if s.Rerun.By == nil {
		return false
	}
	defer s.Presence.EndWait()
	return s.Rerun.By.Stays(s.Rerun.Ended, s.Presence.BeginWait())
}

// leavesOthers reports whether the round has used only lanes that it can give up: none that took part in the transaction before, and none that is
// pinned.
func (s *rounds) leavesOthers() bool {
	round := s.Round.Load()
	return !slices.ContainsFunc(s.Lanes, func(l *session.Lane) bool {
		return l.UsedIn == round && (l.Pinned || s.Rerun.Open && l.Begun && l.JoinedIn != round)
	})
}

// retryOnPrimary puts the messages of the current statement back and reports true, if err is the failure of a replica and the client has no part of
// the answer. The statement then runs on the primary.
func (s *rounds) retryOnPrimary(err error) bool {
	var failed *session.ReplicaError
	r := &s.Reads
	if !errors.As(err, &failed) || s.Client.BytesWritten > r.From || !s.Client.PutBack(r.Asked) {
		return false
	}
	s.Stmt.Muted = true
	for _, l := range slices.Clone(s.Lanes) {
		l.Sync()
		_ = s.Answers.Receive(l)
		if l.Begun {
			l.Query("ROLLBACK", session.QueryHidden)
			_ = s.Answers.Receive(l)
		}
		s.Control.LeaveBlock(l)
	}
	s.Stmt.Muted = false
	s.Client.TakeBack(r.From)
	r.Now, r.Failed, r.Doubted = topology.ReadMode{}, true, false
	s.Client.Corked = false
	s.Names.Owed, s.Names.Doubted = r.Owed, append(s.Names.Doubted[:0], r.Doubt...)
	s.repeat.reset()
	s.Cluster.Stats.Reads[cluster.ReadFailed].Add(1)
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
func (r *repeatable) noteBind(s *pipeline, p *session.Prepared, body []byte) {
	if r.runs {
		return
	}
	r.binds++
	r.bind = r.bind[:0]
	if r.binds == 1 && p.Template.Traits.Write && body[0] == 0 && s.Planner.Unsettled() && !dispatch.MayCommit(p.SQL) {
		r.bind = append(r.bind, body...)
	}
}

// noteExecute sets stmt.sole: whether the statement is the only one of its transaction, so that it can run again.
func (r *repeatable) noteExecute(s *pipeline, at *session.Portal, body []byte) {
	if !r.runs {
		r.executes++
	}
	unnamed := len(body) == len(r.execute)
	s.Stmt.Sole = !s.Tx.Open && r.binds == 1 && r.executes == 1 && unnamed && (at.Kind == session.OnShards || len(r.bind) > 0)
	copy(r.execute[:], body)
}

// end ends a round: it gives backends back and appends ReadyForQuery to the client's output, which Session.hand sends. If the round must run again, it puts the client's messages back instead.
func (s *rounds) end(ctx context.Context) {
	if s.Rerun.Code != "" {
		outdated := s.Rerun.Outdated
		again := s.restart()
		if outdated && again && !s.Tx.Open {
			_ = s.Cluster.Schema.Reload(ctx) // if this fails, the next run finds the schema outdated, too
		} else if outdated {
			s.Cluster.Schema.Changed() // a read might wait for the locks of this session
		}
		if again {
			return
		}
	}
	s.Control.ReleaseLanes()
	s.Quota.EndScatter()
	t := &s.Cluster.Stats
	if !s.Tx.Open {
		t.Transactions.Add(1)
		if s.Tx.SchemaChanged {
			own, changes := s.Tx.Own, s.Tx.Changes
			s.Tx.SchemaChanged, s.Tx.Own, s.Tx.Changes = false, nil, nil
			if err := s.Cluster.Schema.Follow(ctx, own, changes); err != nil {
				s.Logger().Warn("the schema could not be read after a change", "error", err)
			}
			if tell := s.Cluster.Config.SchemaChanged; tell != nil {
				tell()
			}
		}
	}
	if h := s.Tx.TableHold; h != nil {
		h.Rests.Store(s.Tx.Failed)
		if !s.Tx.Open || s.Tx.Lost() {
			s.EndTableHold()
		}
	}
	if s.Answers.HasNotifications() {
		_ = s.Answers.PassNotifications() // the loss of the listening backend ends the session when it rests
	}
	s.IgnoresHold, s.MustReport, s.ReportsKeys, s.MayEnd, s.Rerun.Drawn, s.Rerun.DrawnBefore = false, false, false, false, nil, nil
	if s.Parameters.Env.Asks {
		s.Parameters.Apply(s.Parameters.Settings)
	}
	now := time.Now()
	s.endReads(now)
	s.Client.Corked = false
	s.Round.Add(1)
	t.Queries.Add(1)
	if !s.Asked.IsZero() {
		took := now.Sub(s.Asked)
		t.Latency.Observe(took)
		s.Cluster.Heat.Statements.End(&s.Ran, now, took)
		s.CountRound(took)
		if s.Reads.Timed != nil {
			s.Replicas.NotePace(took)
		}
		s.Asked = time.Time{}
	}
	s.Client.SetAppended(wire.AppendReadyForQuery(s.Client.Append(), s.Tx.Status()))
}

// endReads ends the reads of a round: later rounds must see at least what this one has seen.
func (s *rounds) endReads(now time.Time) {
	s.Reads.EndRound()
	if s.Reads.Seen.Open {
		s.Reads.Seen.Answered(s.Cluster.MomentOf(now))
	}
}

func (r *repeatable) reset() {
	r.binds, r.executes, r.bind = 0, 0, r.bind[:0]
	if cap(r.bind) > repeatMax {
		r.bind = nil
	}
}
