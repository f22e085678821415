package dispatch

import (
	"cmp"
	"context"
	"slices"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/parameters"
	"shardproxy/router"
)

// Transact implements execute.Shards.
func (s *statement) Transact(ctx context.Context, needs execute.Needs, steps func() (string, error)) (string, error) {
	if s.readsInOwnBlock(needs) {
		if err := s.tx.BeginImplicit(); err != nil {
			return "", err
		}
		tag, err := s.Transact(ctx, needs, steps)
		if stale, ok := err.(*attempt.StaleError); ok && stale.Early && !s.stmt.Extended { // the statement is planned again
			return "", cmp.Or(s.tx.Rollback(), err)
		}
		return s.constraints.EndStatementBlock(ctx, tag, err)
	}
	if needs.Writes {
		steps = s.fanout.CheckingBuilt(ctx, s.Template, steps)
	}
	s.writes, steps = needs.Writes, s.locate.EnteringGates(ctx, s.Plan, needs.Shards, s.atOneTime(ctx, needs, steps))
	if s.Nested {
		if err := s.locate.CheckReached(s.Template, s.Shards); err != nil {
			return "", err
		}
		s.locate.SetArgs(s.SQL, s.literals, s.Bind)
	}
	if s.limited {
		if err := s.branches.AdmitShards(ctx, needs.Template, needs.Shards, true); err != nil {
			return "", err
		}
		s.admitted = needs.Shards
	}
	watch := s.locate.WatchOf(s.Statement, needs.Shards, s.checked)
	if s.inWrite {
		if err := s.branches.Cuts.Agree(ctx, needs.Shards); err != nil {
			return "", err
		}
		if err := s.takeFinal(ctx, needs); err != nil {
			return "", err
		}
		for i := 0; i < len(needs.Shards) && needs.Writes; i++ { // a notice of a trigger is only known to repeat if the write has all its branches
			if _, err := s.branches.Use(ctx, needs.Shards[i]); err != nil {
				return "", err
			}
		}
		return s.withinWrite(ctx, s.locate.CheckedAround(ctx, watch, steps))
	}
	if err := s.branches.Map.CheckEpochs(needs.Later); err != nil {
		return "", err
	}
	if err := s.branches.ClaimAll(ctx, needs.Template, needs.Shards, needs.Writes || watch != nil || s.tx.Open); err != nil {
		return "", err
	}
	s.admitted = needs.Shards
	run := func() (string, error) {
		if err := s.branches.Cuts.Agree(ctx, needs.Shards); err != nil { // a write may just have opened its transaction
			return "", err
		}
		if err := s.takeFinal(ctx, needs); err != nil { // nothing has been sent, so even a transaction can plan the statement anew
			return "", err
		}
		tag, err := steps()
		if s.Nested && execute.IsRefusal(err) && !slices.ContainsFunc(s.branches.All, func(b *branch.Branch) bool { return b.Failed }) {
			return "", err // the outer statement may have another plan
		}
		if err != nil {
			if err = s.fanout.GiveUp(ctx, err, s.merging != nil); s.tx.Snapshots.Own {
				return s.constraints.EndStatementBlock(ctx, "", err)
			}
			return "", err
		}
		return tag, s.fanout.SyncOpen()
	}
	if needs.Writes || watch != nil {
		return s.constraints.Atomically(ctx, watch, run)
	}
	return run()
}

// readsInOwnBlock reports whether a read over several shards needs a transaction, because the session's default is above READ COMMITTED.
func (s *statement) readsInOwnBlock(needs execute.Needs) bool {
	return !s.tx.Open && !needs.Writes && !s.Nested && len(needs.Shards)+len(needs.Later) > 1 && s.params.Modes().Isolation > parameters.ReadCommitted &&
		s.reads.TakesCuts()
}

// withinWrite runs the steps of a statement that is nested in a write.
func (s *statement) withinWrite(ctx context.Context, steps func() (string, error)) (string, error) {
	if s.Template.Kind == router.All && s.Template.Traits.Write {
		if err := s.constraints.ExpectCascades(ctx, s.Shards); err != nil {
			return "", err
		}
	}
	tag, err := s.constraints.SparingCopies(steps)
	switch {
	case err == nil && s.query:
		err = s.LearnNumbers(s.Template)
	case err != nil && slices.ContainsFunc(s.branches.All, (*branch.Branch).Pending):
		err = s.fanout.GiveUp(ctx, err, false)
	}
	return tag, err
}

// atOneTime puts branch.Clock.Share before the steps of a plan.
func (s *statement) atOneTime(ctx context.Context, needs execute.Needs, steps func() (string, error)) func() (string, error) {
	use := s.Template.Effects.Time
	if use == nil {
		return steps
	}
	return func() (string, error) {
		shard, several := s.branches.Home.AnyShard(), len(needs.Shards) != 1 || s.Plan != router.Run{}
		if len(needs.Shards) > 0 && !slices.Contains(needs.Shards, shard) {
			shard = needs.Shards[0]
		}
		if err := s.branches.Clock.Share(ctx, use, shard, several); err != nil {
			return "", err
		}
		return steps()
	}
}
