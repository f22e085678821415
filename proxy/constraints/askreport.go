package constraints

import (
	"context"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/locate"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// Nearly every INSERT writes an entry. So the question for the report leaves with the statement:
//
//	the row's shard     BEGIN, INSERT, report ─────────────────────────────► COMMIT
//	the entry's shard                          INSERT, shared by sessions

// WriteOnOne is Atomically for a statement on one shard. send runs the statement if the question for the report cannot leave with it.
func (s *Settler) WriteOnOne(ctx context.Context, t *router.Template, p execute.Fragment, send func(*branch.Branch) (string, error)) (string, error) {
	atOnce := s.reportsAtOnce(t)
	if atOnce && s.takesHints(t) {
		if s.changes.keysFirst = s.takesKeysFirst(t); s.changes.keysFirst {
			s.open.trusted++
			defer func() { t.Habits().KeysFirst.Note(!s.stmt.History.Retries.KeysLast) }()
		}
		if s.changes.keysFirst || t.Habits().Strays.Load() == 0 {
			s.changes.hints = t
		}
		defer func() { s.changes.hints, s.changes.keysFirst = nil, false }()
	}
	if atOnce && s.commitsAtOnce() {
		s.changes.commitFollows = true
		defer func() { s.changes.commitFollows = false }()
		if err := s.beginAlone(ctx, p.Shard); err != nil {
			return "", err
		}
	}
	var watch *locate.RowWatch
	if s.locate.WatchesOne(t, s.stmt.Attempt.Try.Runs) {
		watch = &locate.RowWatch{Template: t, Shards: []topology.ShardID{p.Shard}}
	}
	return s.Atomically(ctx, watch, s.fanout.CheckingBuilt(ctx, t, func() (string, error) {
		b, err := s.branches.Use(ctx, p.Shard)
		if err != nil {
			return "", err
		}
		if s.tx.WantIdentity(b, t); atOnce && b.Reports {
			return s.runAndAskReport(b, p)
		}
		return send(b)
	}))
}

// reportsAtOnce reports whether the question for the report can leave with a statement for one shard.
func (s *Settler) reportsAtOnce(t *router.Template) bool {
	return branch.WritesRows(t) && branch.TakesQuestion(t) && t.DDL == nil && !t.Traits.Schema && !t.Effects.Opaque &&
		len(t.Effects.Numbers) == 0 && !s.stmt.Attempt.Reserves && !t.Effects.Builds
}

// commitsAtOnce reports whether the current statement is the only one of its transaction, and the client has asked for the commit already.
func (s *Settler) commitsAtOnce() bool {
	if s.tx.Open || !s.stmt.Attempt.OnlyStatement || len(s.branches.All) != 1 {
		return false
	}
	next := s.client.In.Unread()
	return !s.stmt.Extended || s.stmt.Attempt.Try.Runs || len(next) > 0 && next[0] == 'S' // a try is the only statement only if Sync follows its Execute
}

// beginAlone begins the transaction of a statement that commitsAtOnce, and turns its report on, by one message that nobody waits for. Should a
// cancel hit that message, the statement runs without a transaction. It cannot lose an entry then, as the shard refuses such a change while its report is off.
func (s *Settler) beginAlone(ctx context.Context, shard topology.ShardID) error {
	b, err := s.branches.Use(ctx, shard)
	if err != nil || !s.changes.reports || b.Pending() && !b.Synced || len(s.branches.All) != 1 {
		return err
	}
	s.branches.NoteJoined(b)
	b.Query("BEGIN; "+strings.Join(s.listenSQL(), "; "), lane.QueryBegin)
	b.Reports, b.Hints = true, s.changes.hints != nil
	return nil
}

// runAndAskReport runs a write on its only shard. The shard owes the report afterwards.
func (s *Settler) runAndAskReport(b *branch.Branch, p execute.Fragment) (string, error) {
	b.Writes(s.stmt.Args.Keys)
	s.fanout.Queue(b, p, true, true)
	err := b.ReceiveAhead(func() {
		s.queueReport(b)
		if !s.stmt.Extended || s.changes.commitFollows {
			b.Sync()
		}
	})
	if b.KeepTag, b.Restore = false, nil; err != nil {
		return "", s.fanout.Abandon([]*branch.Branch{b}, err)
	}
	return b.Tag, nil
}

// queueReport adds the question for the report to a branch's output. That for a sealed part has no name: see branch.Branch.Call.
func (s *Settler) queueReport(b *branch.Branch) {
	query := hintsQuery
	if !b.Hints {
		query = &backend.Statement{SQL: s.branches.Caller().Report(s.branches.Schema.Current().HasKeys())}
	} else if s.changes.keysFirst {
		query = keysFirstQuery
	}
	b.AskBehind(query, lane.BindNothing, lane.ExecuteReport)
}

// askReport asks a branch for its report, unless it owes one.
func (s *Settler) askReport(b *branch.Branch) error {
	if b.Owes(lane.ExecuteReport) {
		return nil
	}
	s.queueReport(b)
	return s.fanout.PushOwn(b)
}

// reported asks the branches what the statement has changed, and appends the changes to list. A long report comes in pieces:
// branch.Branch.Reports stays set while the shard has more.
func (s *Settler) reported(list []globalindex.EntryChange) ([]globalindex.EntryChange, error) {
	var branches []*branch.Branch
	for _, b := range s.branches.All {
		if b.Reports {
			b.Reports, branches = false, append(branches, b)
		}
	}
	for _, b := range branches {
		if err := s.askReport(b); err != nil {
			return nil, err
		}
	}
	for _, b := range branches {
		if err := b.Receive(); err != nil {
			return nil, s.OwnError(err)
		}
		report, err := s.tx.TakeReport(b)
		if err == nil && b.Hints {
			b.Hints, err = false, s.takeHints(&report)
		}
		if err != nil {
			return nil, err
		}
		list = s.takeDeferred(append(list, report.Changes...), len(list), b)
	}
	s.changes.hints = nil // cascades and deferred statements report with seals
	return list, nil
}
