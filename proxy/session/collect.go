package session

import (
	"context"
	"slices"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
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
func (s *statement) queueOwn(l *lane, f *execute.Fragment) {
	switch f.Effect {
	case execute.Writes, execute.WritesFirst:
		l.writes(router.Keys{})
	case execute.RollsBack:
		l.stamped = 0
	}
	if f.Prepared == nil {
		if f.SQL != "" {
			l.execute(f.SQL)
		}
		return
	}
	prepared := s.prepared(f)
	s.answers.sendParse(l, prepared, parseProbe)
	switch {
	case f.Bind == nil:
	case f.Data != nil:
		l.copyIn(prepared.Name, f.Data)
	case f.Into == nil:
		l.runOwn(prepared.Name, f.Bind, executeHidden)
	default:
		l.buffers = append(l.buffers, f.Into)
		l.runOwn(prepared.Name, f.Bind, executeCollect)
	}
}

// prepared returns the statement of a fragment. Backends keep it prepared if it is the same each time, and if they keep the client's statement.
func (s *statement) prepared(f *execute.Fragment) *backend.Statement {
	if f.Reused && s.Prepared != nil && s.Prepared.Name != "" && !s.Template.Traits.Temporary {
		return s.cluster.Statements.Intern(f.Prepared.SQL, f.Prepared.Types, s.stmt.snap.Schema.Version, s.parameters.reading)
	}
	return f.Prepared
}

// Collect implements execute.Shards. At most readsAtOnce shards work at a time.
func (s *statement) Collect(ctx context.Context, fragments []execute.Fragment) error {
	shards := slices.Compact(shardsOf(fragments))
	if err := s.admitFurther(ctx, shards); err != nil {
		return err
	}
	if err := s.planner.agree(ctx, shards); err != nil {
		return err
	}
	for wave := range slices.Chunk(shards, s.quota.readsAtOnce()) {
		if err := s.canceled(); err != nil {
			return err
		}
		held, n := len(s.lanes), 0
		for n < len(fragments) && slices.Contains(wave, fragments[n].Shard) {
			n++
		}
		if err := s.backends.beginWave(ctx, wave); err != nil {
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

// canceled returns an error if a cancel has arrived since the statement began, or if its time is over.
func (s *statement) canceled() error {
	if s.presence.cancels.Load() != s.cancels {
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
	return s.admit(ctx, s.Template, s.admitted, s.tx.Open)
}

func (s *statement) collectWave(ctx context.Context, fragments []execute.Fragment) (err error) {
	if s.needsCut(fragments) {
		return s.collectCut(ctx, fragments)
	}
	var lanes []*lane
	var lasts []*execute.Fragment // of each lane
	var l *lane
	for i := range fragments {
		f := &fragments[i]
		if l == nil || l.shard != f.Shard {
			s.pushBeforeWait(lanes, f.Shard)
			l, err = s.lane(ctx, f.Shard)
		}
		if err == nil && l.undrain > undrainedMax {
			err = s.answers.receive(l)
		}
		if err != nil {
			return err
		}
		l.restore = f.Restore
		if s.queueOwn(l, f); i+1 < len(fragments) && fragments[i+1].Shard == f.Shard {
			continue
		}
		if f.Effect == execute.ReadsLast && !s.stmt.extended && !s.tx.Open { // this saves the shard a round trip
			l.sync()
		}
		if !s.Template.LocksInTurn() {
			lanes, lasts = append(lanes, l), append(lasts, f)
		} else if err := s.receiveOwn(l, f); err != nil {
			return err
		}
	}
	s.answers.pushAll(lanes)
	for i, l := range lanes {
		if err := s.receiveOwn(l, lasts[i]); err != nil {
			return err
		}
	}
	return nil
}

// receiveOwn waits for a lane whose last fragment is f.
func (s *statement) receiveOwn(l *lane, f *execute.Fragment) error {
	l.notices = f.Effect == execute.WritesFirst
	err := restored(s.answers.receive(l), f.Restore)
	l.restore, l.notices = nil, false
	if f.Tag != nil {
		*f.Tag = l.tag
	}
	if f.Effect == execute.Writes && f.Into == nil {
		return s.onShard(l.shard, err)
	}
	return err
}

// releaseFrom gives back the backends that a read has taken since it had so many, unless a transaction needs them.
func (s *core) releaseFrom(held int) error {
	if s.tx.Open || held >= len(s.lanes) {
		return nil
	}
	done := slices.Clone(s.lanes[held:])
	if err := s.answers.syncAll(done); err != nil {
		return err
	}
	for _, l := range done {
		if !l.pinned {
			s.inUse.drop(l)
		}
	}
	return nil
}
