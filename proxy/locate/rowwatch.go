package locate

import (
	"context"
	"math"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

// RowWatch is a statement with checkAround.
type RowWatch struct {
	Template  *router.Template
	Shards    []topology.ShardID
	nested    bool
	relocates bool  // it will enter the gates, so it must close none: two such statements would wait for each other
	enough    int64 // see router.Template.EnoughRows
}

// WatchesOne reports whether a statement for one shard has checkAround. It then needs a transaction.
func (s *Locator) WatchesOne(t *router.Template, tried bool) bool {
	return t.Following.Waits && s.RowCheckOf(t, 1, tried || s.stmt.Entries.LeadToRows()) == checkAround
}

// CheckedAround returns run with the questions for relocations before and after it. run is a write in the open transaction, and gives its command tag.
func (s *Locator) CheckedAround(ctx context.Context, w *RowWatch, run func() (string, error)) func() (string, error) {
	if w == nil {
		return run
	}
	return func() (string, error) {
		if w.enough = math.MaxInt64; !w.nested {
			w.enough = w.Template.EnoughRows(&s.stmt.Args)
			defer s.stmt.HoldAnswer()()
		}
		tags := fence.TagsOf(s.stmt.Snap.Schema, w.Template.Tables)
		before, err := s.statesBefore(ctx, w, tags)
		switch {
		case err != nil:
			return "", err
		case before.closed:
			return run()
		}
		checked := func() (string, error) {
			tag, err := run()
			if err == nil {
				err = s.compareStates(ctx, w, tags, before.states, tag)
			}
			return tag, err
		}
		if before.lively && !w.nested && !s.stmt.Attempt.OwnsBlock && s.stmt.Attempt.Savepoints == 0 && len(w.Template.Written) > 0 {
			return s.tx.Savepointed(false, checked)
		}
		return checked()
	}
}

// statesAhead is what the shards have said before a statement with checkAround.
type statesAhead struct {
	states []string // of each shard; nil: the shards keep them
	lively bool     // rows of the tables have changed their shard lately, or are about to
	closed bool     // no row can leave: see fence.CloseGates
}

// statesBefore asks the shards of a statement that has not begun. A try needs no answer yet, so the question leaves with it.
func (s *Locator) statesBefore(ctx context.Context, w *RowWatch, tags fence.Tags) (before statesAhead, err error) {
	tried := s.stmt.Attempt.Try.Runs && !w.nested
	if tried && !s.cluster.Relocations.Recent(tags) {
		return before, s.queueOnEach(ctx, w.Shards, keepRelocationState, tags)
	}
	if s.stmt.History.Retries.Followed.Times >= gatesAfter && !w.relocates {
		rows, err := s.askEach(ctx, w.Shards, len(w.Shards), closeGates, tags)
		if err != nil {
			return before, err
		}
		before.closed = !slices.ContainsFunc(rows, func(row []string) bool { return row[0] != "t" })
	}
	rows, err := s.askEach(ctx, w.Shards, len(w.Shards), relocationState, tags)
	settled := true
	for i, row := range rows {
		settled = s.isSettled(w.Shards[i], tags, row[0]) && settled
		before.states, before.lively = append(before.states, row[0]), before.lively || !settled || row[1] == "t"
	}
	if err != nil || settled || tried || len(w.Template.Routing.Indexes()) == 0 {
		return before, err
	}
	if hold, err := s.entriesHold(ctx); hold || err != nil {
		return before, err
	}
	return before, s.stmt.FollowAgain(!w.nested)
}

// compareStates asks the shards of a statement that has ended with a command tag. It returns an error if rows have left or arrived meanwhile.
func (s *Locator) compareStates(ctx context.Context, w *RowWatch, tags fence.Tags, before []string, tag string) error {
	t := w.Template
	_, count, _ := wire.SplitTag(tag)
	if missed := s.stmt.Attempt.Try.Runs && !s.stmt.Attempt.Try.Holds && count == 0; missed && !w.nested || count >= w.enough {
		return nil
	}
	question := relocationState
	if before == nil {
		question = keptRelocationState
	}
	rows, err := s.askEach(ctx, w.Shards, len(w.Shards), question, tags)
	if err != nil {
		return s.fanout.EndOwn(ctx, err)
	}
	changed := false
	for i, row := range rows {
		if before != nil {
			row[1] = before[i]
		}
		s.isSettled(w.Shards[i], tags, row[0])
		changed = changed || row[0] != row[1]
	}
	if !changed {
		return nil
	}
	return s.stmt.FollowAgain(!w.nested && t.Following.Repeats && (count == 0 || len(t.Written) == 0))
}

// WatchOf returns the RowWatch of a statement that the executor runs on some shards. It is nil if the statement needs none, or if its subplans have their own.
// checked says that the caller of a nested statement sees to checkAfter.
func (s *Locator) WatchOf(st *execute.Statement, shards []topology.ShardID, checked bool) *RowWatch {
	switch op := st.Plan.(type) {
	case router.Run, *router.Relocate, *router.Merge:
	case *router.Gather:
		if op.Broadcast {
			return nil
		}
	default:
		return nil
	}
	t := st.Template
	byValues := s.stmt.Entries.LeadToRows() && len(t.Routing.Indexes()) > 0
	switch check := s.RowCheckOf(t, len(shards), byValues); {
	case check == checkAround, check == checkAfter && t.Following.Waits && st.Nested && !checked:
		_, relocates := st.Plan.(*router.Relocate)
		return &RowWatch{Template: t, Shards: shards, nested: st.Nested, relocates: relocates}
	}
	return nil
}

// queueOnEach adds a statement about some tables to the output for some shards.
func (s *Locator) queueOnEach(ctx context.Context, shards []topology.ShardID, st *backend.Statement, tags fence.Tags) error {
	for _, shard := range shards {
		b, err := s.branches.Use(ctx, shard)
		if err != nil {
			return err
		}
		b.Ask(st, lane.BindTexts(string(tags)))
	}
	return nil
}
