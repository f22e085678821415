package dispatch

import (
	"context"

	"shardproxy/router"
)

// Run runs a statement whose rows the proxy merges in order, or whose last step one shard runs over the rows of all.
// The rows go to the client, or to w.into.
func (s *Finisher) Run(ctx context.Context, w *Finishing) error {
	var refused *router.Error
	if w.f, refused = s.Cluster.Router.Finish(s.Stmt.Snap, s.Parameters.Env, w.T, w.SQL); refused != nil {
		return refused
	}
	if w.f.Spread != nil && w.over == nil && w.declare == "" && w.copied == nil && w.Limit == 0 {
		w.f, w.over = w.f.Spread, s.spreadOver
	}
	if w.f.Gathers() { // the inputs may have other shard keys than the statement
		s.Stmt.Args.Keys = router.Keys{}
	}
	if w.T.State.Cursor != "" {
		w.declare = w.SQL[:w.T.Utility.Prepare.Body.Start]
	}
	if err := s.Planner.LookedUp(ctx, func() error { return s.placeInputs(w) }); err != nil {
		return err
	}
	if w.into == nil { // a caller that sets into has claimed the shards and set the bounds
		if err := s.several.claimAll(ctx, w.T, w.Shards, s.Tx.Open); err != nil {
			return err
		}
		w.bounds = s.Quota.PullBounds()
	}
	var err error
	if w.First, err = s.Backends.Lane(ctx, s.Backends.FirstOf(w.T, w.Shards)); err != nil {
		return err
	}
	w.lanes = append(w.lanes, w.First)
	s.several.BeforeNumbers(w.First, w.T)
	plan := w.f
	if w.into == nil && w.copied == nil && w.declare == "" && s.merges(w.f, w.Shards) {
		order, err := s.mergeOrder(w)
		if err == nil && order != nil {
			err = s.mergeRows(ctx, w, order)
		}
		if err != nil {
			plan.Merge.Keep(nil)
			return s.several.giveUp(ctx, w, w.unfinished(err))
		}
		if order != nil {
			return s.several.SyncLanes(w.lanes)
		}
		w.known = false
	}
	if plan.Exceeds {
		err = s.several.checkPrivileges(w.First, w)
		defer s.Stmt.Deny(errGatheredRights)()
	}
	if err == nil {
		err = s.describeFinish(w)
	}
	if err == nil {
		w.asBytes()
		if i := w.f.Picks(); i >= 0 && s.Tx.Open {
			err = s.pullPicked(ctx, w, i)
		} else if err = s.pull(ctx, w); err == nil {
			err = s.pullNarrowed(ctx, w)
		}
		switch {
		case err != nil:
		case w.over != nil:
			err = w.over(ctx, w)
		default:
			err = s.lastStep(w)
		}
	}
	if err != nil {
		if w.known {
			plan.Keep(nil)
		}
		return s.several.giveUp(ctx, w, err)
	}
	if !w.known {
		s.keepDescription(w, plan)
	}
	if w.declare != "" {
		s.Control.NoteCursor(w.T, w.First.Shard, w.Answer)
	}
	return s.several.SyncLanes(w.lanes)
}
