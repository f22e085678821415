package dispatch

import (
	"context"
	"slices"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/fanout"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Queue implements execute.Shards.
func (s *statement) Queue(ctx context.Context, f execute.Fragment) error {
	b, err := s.use(ctx, f.Shard)
	if err == nil {
		s.queueOwn(b, &f)
	}
	return err
}

// queueOwn adds a fragment for the proxy to a branch's output.
func (s *statement) queueOwn(b *branch.Branch, f *execute.Fragment) {
	switch f.Effect {
	case execute.Writes, execute.WritesFirst:
		b.Writes(router.Keys{})
	case execute.RollsBack:
		b.ForgetEpoch()
	}
	if f.Prepared == nil {
		if f.SQL != "" {
			b.Execute(f.SQL)
		}
		return
	}
	prepared := s.prepared(f)
	b.SendParse(prepared, lane.ParseProbe)
	switch {
	case f.Bind == nil:
	case f.Data != nil:
		b.CopyIn(prepared.Name, f.Data)
	default:
		b.Bind(lane.OwnPortal, prepared.Name, f.Bind, lane.BindHidden)
		b.Collect(lane.OwnPortal, f.Into)
	}
}

// prepared returns the statement of a fragment. Backends keep it prepared if it is the same each time, and if they keep the client's statement.
func (s *statement) prepared(f *execute.Fragment) *backend.Statement {
	if f.Reused && s.Prepared != nil && s.Prepared.Name != "" && !s.Template.Traits.Temporary {
		return s.cluster.Statements.Intern(f.Prepared.SQL, f.Prepared.Types, s.stmt.Snap.Schema.Version, s.params.Reading)
	}
	return f.Prepared
}

// Collect implements execute.Shards. At most branch.Set.ReadsAtOnce shards work at a time.
func (s *statement) Collect(ctx context.Context, fragments []execute.Fragment) error {
	shards := slices.Compact(fanout.ShardsOf(fragments))
	if err := s.admitFurther(ctx, shards); err != nil {
		return err
	}
	if err := s.branches.Cuts.Agree(ctx, shards); err != nil {
		return err
	}
	for wave := range slices.Chunk(shards, s.branches.ReadsAtOnce()) {
		if err := s.canceled(); err != nil {
			return err
		}
		held, n := len(s.branches.All), 0
		for n < len(fragments) && slices.Contains(wave, fragments[n].Shard) {
			n++
		}
		if err := s.branches.BeginWave(ctx, wave); err != nil {
			return err
		}
		if err := s.collectWave(ctx, fragments[:n]); err != nil {
			return err
		}
		if err := s.branches.ReleaseFrom(held); err != nil {
			return err
		}
		fragments = fragments[n:]
	}
	return nil
}

// canceled returns an error if a cancel has arrived since the statement began, or if its time is over.
func (s *statement) canceled() error {
	if s.client.CancelCount() != s.cancels {
		return backend.ErrCanceled
	}
	if s.timeout > 0 && time.Since(s.collects) > s.timeout {
		return wire.Errorf(wire.CodeQueryCanceled, "canceling statement due to statement timeout")
	}
	return nil
}

// admitFurther checks the user's limits again if a read has found further shards.
func (s *statement) admitFurther(ctx context.Context, shards []topology.ShardID) error {
	isNew := func(shard topology.ShardID) bool {
		_, known := slices.BinarySearch(s.admitted, shard)
		return !known
	}
	if (s.inWrite || s.writes) && !s.limited || !slices.ContainsFunc(shards, isNew) {
		return nil
	}
	s.admitted = slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.admitted, shards))))
	return s.branches.AdmitShards(ctx, s.Template, s.admitted, s.tx.Open)
}

func (s *statement) collectWave(ctx context.Context, fragments []execute.Fragment) (err error) {
	if s.needsCut(fragments) {
		return s.collectCut(ctx, fragments)
	}
	var branches []*branch.Branch
	var lasts []*execute.Fragment // of each branch
	var b *branch.Branch
	for i := range fragments {
		f := &fragments[i]
		if b == nil || b.Shard != f.Shard {
			s.fanout.PushBeforeWait(branches, f.Shard)
			b, err = s.use(ctx, f.Shard)
		}
		if err == nil {
			err = b.MakeRoom()
		}
		if err != nil {
			return err
		}
		b.Restore = f.Restore
		if s.queueOwn(b, f); i+1 < len(fragments) && fragments[i+1].Shard == f.Shard {
			continue
		}
		if !s.tx.Open && s.syncsAhead(b, f.Effect == execute.ReadsLast) {
			b.Sync()
		}
		if !s.Template.LocksInTurn() {
			branches, lasts = append(branches, b), append(lasts, f)
		} else if err := s.receiveOwn(b, f); err != nil {
			return err
		}
	}
	s.branches.PushAll(branches)
	for i, b := range branches {
		if err := s.receiveOwn(b, lasts[i]); err != nil {
			return err
		}
	}
	return nil
}

// receiveOwn waits for a branch whose last fragment is f.
func (s *statement) receiveOwn(b *branch.Branch, f *execute.Fragment) error {
	err := lane.Restored(b.ReceiveNoticed(f.Effect == execute.WritesFirst), f.Restore)
	b.Restore = nil
	if f.Tag != nil {
		*f.Tag = b.Tag
	}
	if f.Effect == execute.Writes && f.Into == nil {
		return s.fanout.OnShard(b.Shard, err)
	}
	return err
}
