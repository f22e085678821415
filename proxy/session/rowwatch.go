package session

import (
	"context"
	"math"
	"slices"

	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

// rowWatch is a statement with checkAround.
type rowWatch struct {
	template  *router.Template
	shards    []topology.ShardID
	nested    bool
	relocates bool  // it will enter the gates, so it must close none: two such statements would wait for each other
	enough    int64 // see router.Template.EnoughRows
}

// watchOf returns the rowWatch of a statement that the executor runs on some shards. It is nil if the statement needs none, or if its subplans have their own.
func (s *statement) watchOf(shards []topology.ShardID) *rowWatch {
	switch op := s.Plan.(type) {
	case router.Run, *router.Relocate, *router.Merge:
	case *router.Gather:
		if op.Broadcast {
			return nil
		}
	default:
		return nil
	}
	t := s.Template
	byValues := s.stmt.entries.LeadToRows() && len(t.Routing.Indexes()) > 0
	switch check := s.planner.rowCheckOf(t, len(shards), byValues); {
	case check == checkAround, check == checkAfter && t.Following.Waits && s.Nested && !s.checked:
		_, relocates := s.Plan.(*router.Relocate)
		return &rowWatch{template: t, shards: shards, nested: s.Nested, relocates: relocates}
	}
	return nil
}

// watchesOne reports whether a statement for one shard has checkAround. It then needs a transaction.
func (s *planner) watchesOne(t *router.Template, tried bool) bool {
	return t.Following.Waits && s.rowCheckOf(t, 1, tried || s.stmt.entries.LeadToRows()) == checkAround
}

// checkedAround returns run with the questions for relocations before and after it. run is a write in the open transaction, and gives its command tag.
func (s *settler) checkedAround(ctx context.Context, w *rowWatch, run func() (string, error)) func() (string, error) {
	if w == nil {
		return run
	}
	return func() (string, error) {
		if w.enough = math.MaxInt64; !w.nested {
			w.enough = w.template.EnoughRows(&s.stmt.args)
			defer s.out.Hold(holdMax)()
		}
		tags := fence.TagsOf(s.stmt.snap.Schema, w.template.Tables)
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
		if before.lively && !w.nested && !s.stmt.attempt.ownsBlock && s.stmt.attempt.savepoints == 0 && len(w.template.Written) > 0 {
			return s.savepointed(false, checked)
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
func (s *settler) statesBefore(ctx context.Context, w *rowWatch, tags fence.Tags) (before statesAhead, err error) {
	tried := s.stmt.attempt.try.runs && !w.nested
	if tried && !s.cluster.Relocations.Recent(tags) {
		return before, s.queueOnEach(ctx, w.shards, keepRelocationState, tags)
	}
	if s.stmt.history.refusals.followed.times >= gatesAfter && !w.relocates {
		rows, err := s.askEach(ctx, w.shards, len(w.shards), closeGates, tags)
		if err != nil {
			return before, err
		}
		before.closed = !slices.ContainsFunc(rows, func(row []string) bool { return row[0] != "t" })
	}
	rows, err := s.askEach(ctx, w.shards, len(w.shards), relocationState, tags)
	settled := true
	for i, row := range rows {
		settled = s.isSettled(w.shards[i], tags, row[0]) && settled
		before.states, before.lively = append(before.states, row[0]), before.lively || !settled || row[1] == "t"
	}
	if err != nil || settled || tried || len(w.template.Routing.Indexes()) == 0 {
		return before, err
	}
	if hold, err := s.planner.entriesHold(ctx); hold || err != nil {
		return before, err
	}
	return before, s.followAgain(!w.nested)
}

// compareStates asks the shards of a statement that has ended with a command tag. It returns an error if rows have left or arrived meanwhile.
func (s *settler) compareStates(ctx context.Context, w *rowWatch, tags fence.Tags, before []string, tag string) error {
	t := w.template
	_, count, _ := wire.SplitTag(tag)
	if missed := s.stmt.attempt.try.runs && !s.stmt.attempt.try.holds && count == 0; missed && !w.nested || count >= w.enough {
		return nil
	}
	question := relocationState
	if before == nil {
		question = keptRelocationState
	}
	rows, err := s.askEach(ctx, w.shards, len(w.shards), question, tags)
	if err != nil {
		return s.endOwn(ctx, err)
	}
	changed := false
	for i, row := range rows {
		if before != nil {
			row[1] = before[i]
		}
		s.isSettled(w.shards[i], tags, row[0])
		changed = changed || row[0] != row[1]
	}
	if !changed {
		return nil
	}
	return s.followAgain(!w.nested && t.Following.Repeats && (count == 0 || len(t.Written) == 0))
}
