package session

import (
	"context"
	"errors"
	"time"

	"shardproxy/internal/weight"
	"shardproxy/proxy/attempt"
	"shardproxy/proxy/cluster/heat"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/wire"
)

// rounds ends a round with ReadyForQuery, or has it run again.
type rounds struct {
	*core

	repeat     repeatable // of the current pipeline
	saved      savedNames
	recalled   bool       // a statement of the round relies on a remembered shard: see runner.recall
	ran        heat.Round // the statements of the current round
	statements int64      // how many of them count for cluster.Work
	cost       int64      // the sum of the weights of these
}

// savedNames says how the client's names return to the start of the round, or of a statement on a replica.
type savedNames struct {
	unnamed *prepared // names.unnamed when the round began
	cursors int       // how many cursors the transaction had then
	names   []string  // names of statements that the round has prepared
	portals []string  // names of portals that the round has bound

	owed    *prepared // names.owed before the statement
	doubted []doubt   // likewise
}

// save comes before each run of a round.
func (s *rounds) save() {
	old := &s.saved
	s.saved = savedNames{unnamed: s.names.unnamed, cursors: len(s.tx.Cursors), names: old.names[:0], portals: old.portals[:0], doubted: old.doubted[:0]}
	s.recalled = false
}

// chooseReads decides whether the current statement may read from replicas.
func (s *rounds) chooseReads(t *router.Template) {
	if s.client.Routes.Replicated && s.reads.ChooseMode(t, s.branches.Holdings()) {
		s.saved.owed, s.saved.doubted = s.names.owed, append(s.saved.doubted[:0], s.names.doubted...)
	}
}

// end ends a round: it gives backends back and appends ReadyForQuery to the client's output, which is sent before the next wait for the client.
// If the round must run again, it puts the client's messages back instead.
func (s *rounds) end(ctx context.Context) {
	if s.round.Code != "" {
		outdated := s.round.Outdated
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
	s.branches.EndRound(ctx)
	if s.answers.hasNotifications() {
		_ = s.answers.passNotifications() // the loss of the listening backend ends the session at its next Pause
	}
	s.constraints.EndRound()
	s.numbers.EndRound()
	if s.params.Env.Asks {
		s.params.Apply(s.params.Settings)
	}
	now := time.Now()
	s.reads.EndRound(now)
	s.round.AllowPrimary(false)
	s.out.Uncork()
	s.cluster.Stats.Statements.Add(s.statements)
	s.cluster.Stats.Cost.Add(s.cost)
	s.statements, s.cost = 0, 0
	s.reads.NotePace(now)
	if took, timed := s.client.EndRound(now); timed {
		s.cluster.Heat.Statements.End(&s.ran, now, took)
	}
	s.out.SetAppended(wire.AppendReadyForQuery(s.out.Append(), s.tx.Status()))
}

// restart puts the session back to the start of the round and reports true, if the round can run again.
func (s *rounds) restart() bool {
	allowed := s.branches.LeavesOthers() && (!s.round.Open || len(s.tx.Cursors) == s.saved.cursors)
	return s.round.Restart(allowed, func() {
		s.branches.UndoRound()
		s.reads.EndRound(time.Now())
		s.names.unnamed = s.saved.unnamed
		for _, name := range s.saved.names {
			delete(s.names.prepared, name)
		}
		for _, name := range s.saved.portals {
			delete(s.names.portals, name)
		}
		if code := s.round.Code; code != wire.CodeForeignKeyViolation && code != wire.CodeObjectNotInPrerequisite {
			s.numbers.EndRound() // a server was lost, and perhaps numbers with it
		}
		s.numbers.RestartRound()
		s.save()
		s.ran.Reset()
		s.statements, s.cost = 0, 0
	})
}

// retryOnPrimary puts the messages of the current statement back and reports true, if err is the failure of a replica and the client has no part of
// the answer. The statement then runs on the primary.
func (s *rounds) retryOnPrimary(err error) bool {
	if _, ok := errors.AsType[*attempt.ReplicaError](err); !ok || !s.reads.FallBack(s.branches.UndoRead) {
		return false
	}
	s.names.owed, s.names.doubted = s.saved.owed, append(s.names.doubted[:0], s.saved.doubted...)
	s.repeat.reset()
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
	if r.binds == 1 && p.template.Traits.Write && body[0] == 0 && s.locate.Unsettled() && !attempt.MayCommit(p.sql) {
		r.bind = append(r.bind, body...)
	}
}

// noteExecute sets attempt.Attempt.OnlyStatement: whether the statement is the only one of its transaction, so that it can run again.
func (r *repeatable) noteExecute(s *pipeline, at *portal, body []byte) {
	if !r.runs {
		r.executes++
	}
	unnamed := len(body) == len(r.execute)
	s.stmt.Attempt.OnlyStatement = !s.tx.Open && r.binds == 1 && r.executes == 1 && unnamed && (at.kind == onShards || len(r.bind) > 0)
	copy(r.execute[:], body)
}

func (r *repeatable) reset() {
	r.binds, r.executes, r.bind = 0, 0, r.bind[:0]
	if cap(r.bind) > repeatMax {
		r.bind = nil
	}
}

// countStatement counts a statement of the client that is about to run. sql is the client's text.
func (s *runner) countStatement(t *router.Template, sql string) {
	if !s.params.IsBound() {
		s.cluster.Heat.Shapes.Note(t, sql, s.params.Env.StdStrings)
	}
	s.cluster.Stats.ByKind[t.Kind].Add(1)
	s.cluster.Stats.Writes.Add(t.Written)
	if verb := t.Utility.Tx.Verb; t.Kind != router.Set && (t.Kind != router.Tx || verb != router.Begin && verb != router.Commit) {
		s.rounds.statements++
		s.rounds.cost += s.weightOf(t, sql)
	}
}

// weightOf returns the weight that a statement has on a shard, where only its tag is known.
func (s *runner) weightOf(t *router.Template, sql string) int64 {
	if t.Kind == router.Execute {
		if p := s.names.prepared[t.Utility.Prepare.Name]; p != nil {
			t, sql = p.template, p.sql
		}
	}
	if !t.Traits.Write || t.DDL != nil {
		return weight.Read
	}
	return wire.TagWeight(emptyTag(sql, s.params.Env.StdStrings))
}

// noteHeat counts a statement that has just been routed to its shards, for the figures of hot keys and slow statements.
func (s *runner) noteHeat(t *router.Template, filled *lane.FilledText, shards int) {
	s.rounds.ran.AddAs(t, filled.ClientShape(t), shards)
	s.cluster.Heat.Keys.Note(t, &s.stmt.Args, s.stmt.Args.Keys.List)
}

// traceBind adds a prepared statement to the trace of the round. Its comment names the caller of its first execution only.
func (s *runner) traceBind(p *prepared) {
	s.client.TraceStatement(p.sql, s.params.Env.StdStrings, !p.bound)
	p.bound = true
}
