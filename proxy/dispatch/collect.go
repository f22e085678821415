package dispatch

import (
	"context"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
)

// Queue implements execute.Shards.
func (s *statement) Queue(ctx context.Context, f execute.Fragment) error {
	l, err := s.lane(ctx, f.Shard)
	if err == nil {
		s.queueOwn(l, &f)
	}
	return err
}

// queueOwn adds a fragment for the proxy to a lane's output.
func (s *statement) queueOwn(l *session.Lane, f *execute.Fragment) {
	switch f.Effect {
	case execute.Writes, execute.WritesFirst:
		l.Writes(router.Keys{})
	case execute.RollsBack:
		l.Stamped = 0
	}
	if f.Prepared == nil {
		if f.SQL != "" {
			l.Execute(f.SQL)
		}
		return
	}
	prepared := s.prepared(f)
	s.Answers.SendParse(l, prepared, session.ParseProbe)
	switch {
	case f.Bind == nil:
	case f.Into == nil:
		l.RunOwn(prepared.Name, f.Bind, session.ExecuteHidden)
	default:
		l.Buffers = append(l.Buffers, f.Into)
		l.RunOwn(prepared.Name, f.Bind, session.ExecuteCollect)
	}
}

// prepared returns the statement of a fragment. Backends keep it prepared if it is the same each time, and if they keep the client's statement.
func (s *statement) prepared(f *execute.Fragment) *backend.Statement {
	if f.Reused && s.Prepared != nil && s.Prepared.Name != "" && !s.Template.Traits.Temporary {
		return s.Cluster.Statements.Intern(f.Prepared.SQL, f.Prepared.Types, s.Stmt.Snap.Schema.Version, s.Parameters.Reading)
	}
	return f.Prepared
}

// Collect implements execute.Shards. At most ReadsAtOnce shards work at a time.
func (s *statement) Collect(ctx context.Context, fragments []execute.Fragment) error {
	shards := slices.Compact(shardsOf(fragments))
	if err := s.admitFurther(ctx, shards); err != nil {
		return err
	}
	for wave := range slices.Chunk(shards, s.Quota.ReadsAtOnce()) {
		held, n := len(s.Lanes), 0
		for n < len(fragments) && slices.Contains(wave, fragments[n].Shard) {
			n++
		}
		if err := s.Backends.CatchUp(ctx, wave); err != nil {
			return err
		}
		if err := s.collectWave(ctx, fragments[:n]); err != nil {
			return err
		}
		if err := s.releaseFrom(held); err != nil {
			return err
		}
		fragments = fragments[n:]
	}
	return nil
}

// admitFurther checks the user's limits again if a read has found further shards.
func (s *statement) admitFurther(ctx context.Context, shards []topology.ShardID) error {
	isNew := func(shard topology.ShardID) bool {
		_, known := slices.BinarySearch(s.admitted, shard)
		return !known
	}
	if s.inWrite || s.writes || !slices.ContainsFunc(shards, isNew) {
		return nil
	}
	s.admitted = slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.admitted, shards))))
	return s.admit(ctx, s.Template, s.admitted, s.Tx.Open)
}

func (s *statement) collectWave(ctx context.Context, fragments []execute.Fragment) (err error) {
	var lanes []*session.Lane
	var lasts []*execute.Fragment // of each lane
	var l *session.Lane
	for i := range fragments {
		f := &fragments[i]
		if l == nil || l.Shard != f.Shard {
			s.pushBeforeWait(lanes, f.Shard)
			l, err = s.lane(ctx, f.Shard)
		}
		if err == nil && l.Undrain > UndrainedMax {
			err = s.Answers.Receive(l)
		}
		if err != nil {
			return err
		}
		l.Restore = f.Restore
		if s.queueOwn(l, f); i+1 < len(fragments) && fragments[i+1].Shard == f.Shard {
			continue
		}
		if f.Effect == execute.ReadsLast && !s.Extended && !s.Tx.Open { // this saves the shard a round trip
			l.Sync()
		}
		if !s.Template.LocksInTurn() {
			lanes, lasts = append(lanes, l), append(lasts, f)
		} else if err := s.receiveOwn(l, f); err != nil {
			return err
		}
	}
	s.Answers.PushAll(lanes)
	for i, l := range lanes {
		if err := s.receiveOwn(l, lasts[i]); err != nil {
			return err
		}
	}
	return nil
}

// receiveOwn waits for a lane whose last fragment is f.
func (s *statement) receiveOwn(l *session.Lane, f *execute.Fragment) error {
	l.Notices = f.Effect == execute.WritesFirst
	err := restored(s.Answers.Receive(l), f.Restore)
	l.Restore, l.Notices = nil, false
	if f.Tag != nil {
		*f.Tag = l.Tag
	}
	if f.Effect == execute.Writes && f.Into == nil {
		return s.onShard(l.Shard, err)
	}
	return err
}

// releaseFrom gives back the backends that a read has taken since it had so many, unless a transaction needs them.
func (s *sender) releaseFrom(held int) error {
	if s.Tx.Open || held >= len(s.Lanes) {
		return nil
	}
	done := slices.Clone(s.Lanes[held:])
	if err := s.Answers.SyncAll(done); err != nil {
		return err
	}
	for _, l := range done {
		if !l.Pinned {
			s.InUse.Drop(l)
		}
	}
	return nil
}
