package across

import (
	"context"
	"slices"
	"strings"

	"shardproxy/router"
	"shardproxy/session"
	"shardproxy/topology"
)

// Writer runs statements that go to more than one shard. Many writes take several steps, because their rows are read on
// other shards than those that store them.
type Writer struct {
	*session.Core
	several   *Several
	sequences *Sequences
	finisher  *Finisher
}

// Run runs a statement on more than one shard. A write is one transaction over all of them. bind is the client's Bind
// message, nil in the simple protocol.
func (s *Writer) Run(ctx context.Context, t *router.Template, shards []topology.ShardID, sql string, bind *session.BoundPortal) error {
	if len(shards) == 1 && (s.Stmt.Recalled || s.Borrows(t, shards[0]) || s.Stmt.Tells && s.Planner.FitsOneShard(t, shards)) {
		p := Part{Shard: shards[0], SQL: sql}
		if bind != nil {
			p.statement, p.bind, p.heads = bind.Statement, bind.Message.Rest, bind.Heads
		}
		if s.Stmt.Recalled {
			return s.several.RunRecalled(ctx, t, p)
		}
		return s.several.Telling(ctx, t, p)
	}
	if t.Roles {
		var err error
		if shards, err = s.Planner.Servers(ctx, shards); err != nil {
			return err
		}
	}
	if t.Timed > 0 {
		return s.explainTimed(ctx, t, slices.Clone(shards), sql, bind)
	}
	if t.Plans != 0 {
		return s.several.explainShards(ctx, t, shards, sql, bind)
	}
	s.Stmt.Cascades = t.Kind == router.All && t.Write && !session.DefinesTables(t)
	keys := s.Stmt.Args.Keys
	if t.Write { // the steps of the write may concern other keys than those in the client's text
		s.Stmt.Args.Keys = router.Keys{}
	}
	if t.Places != nil {
		return s.changePlace(ctx, t, slices.Clone(shards), strings.Clone(sql), bind)
	}
	if t.Settles != nil {
		if restores, err := s.restoresRows(ctx, t.Settles[0]); err != nil {
			return err
		} else if restores {
			return s.settleRestored(ctx, t, slices.Clone(shards), strings.Clone(sql), bind)
		}
	}
	if t.Staged() {
		return s.runStages(ctx, t, slices.Clone(shards), strings.Clone(sql), bind)
	}
	if t.Finishes() {
		return s.finisher.Run(ctx, &Finishing{T: t, Shards: slices.Clone(shards), SQL: strings.Clone(sql), Bound: bind})
	}
	if t.GathersFirst() {
		return s.gatherFirst(ctx, t, shards, sql, bind)
	}
	if t.MovesRows(len(shards)) {
		return s.rekey(ctx, t, slices.Clone(shards), strings.Clone(sql), bind)
	}
	if t.Replays() {
		return s.replay(ctx, t, slices.Clone(shards), strings.Clone(sql), bind)
	}
	if t.Extends != nil {
		return s.addColumns(ctx, t, slices.Clone(shards), strings.Clone(sql), bind)
	}
	if t.Computed != nil {
		return s.compute(ctx, t, slices.Clone(shards), strings.Clone(sql), bind)
	}
	if t.Filling != nil {
		return s.createFilled(ctx, t, slices.Clone(shards), strings.Clone(sql), bind)
	}
	if t.Feeds() {
		return s.runFeed(ctx, t, strings.Clone(sql), bind)
	}
	if t.Leaves != nil && s.Tx.Own == nil {
		if err := s.holdLeaving(ctx, t.Leaves, shards); err != nil {
			return err
		}
	}
	s.Stmt.Args.Keys = keys
	if t.PlacesByRow(&s.Stmt.Entries) {
		return s.insertByRow(ctx, t, slices.Clone(shards), sql, bind)
	}
	if t.Seeks() {
		return s.insertSeeking(ctx, t, slices.Clone(shards), strings.Clone(sql), bind)
	}
	return s.several.RunParts(ctx, t, shards, func() ([]Part, error) { return s.several.parts(t, shards, sql, bind) })
}

// gatherFirst runs an UPDATE or DELETE that reads rows of other shards than those whose rows it changes. The proxy
// collects the rows to read, and each shard runs the statement over all of them.
func (s *Writer) gatherFirst(ctx context.Context, t *router.Template, shards []topology.ShardID, sql string, bind *session.BoundPortal) error {
	s.Stmt.Unanswered = s.Client.Given()
	tag, err := s.several.atomically(ctx, func() (string, error) {
		w := &Finishing{T: t, Shards: slices.Clone(shards), SQL: strings.Clone(sql), Bound: bind, over: s.writeOver}
		err := s.finisher.Run(ctx, w)
		return w.tag, err
	})
	if err != nil {
		return err
	}
	s.Complete(tag)
	return nil
}
