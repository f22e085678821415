package session

import (
	"context"

	"shardproxy/router"
	"shardproxy/topology"
)

// bySettings returns the one shard to which settings lead a statement that names no key, nil if they do not.
// The error is router.LookUp until askSettings has run.
func (s *planner) bySettings(r *request) ([]topology.ShardID, error) {
	t := r.template
	if t.Routing.BySettings == nil || len(s.stmt.snap.Shards) == 1 || s.heldTables(t) != nil {
		return nil, nil
	}
	s.stmt.args.Keys.Reset()
	s.setArgs(r.sql, r.literals, r.params)
	s.stmt.args.AnyShard = s.backends.anyShard()
	shards, refused := t.Routing.BySettings.Route(s.stmt.snap, &s.stmt.args, s.stmt.shards[:0])
	switch e := &s.stmt.entries; {
	case len(e.Unset) > 0:
		return nil, router.LookUp
	case refused != nil:
		e.Unread, e.Finds = false, false
		return nil, nil
	}
	s.stmt.shards, s.home.user = shards, shards[0]+1
	return shards, nil
}

// askSettings has a shard compute the keys that come from settings. The shard of the last such key is likely to run the statement, too.
func (s *planner) askSettings(ctx context.Context) error {
	e, shard := &s.stmt.entries, s.backends.anyShard()
	if last := s.home.user - 1; len(s.lanes) == 0 && last >= 0 && int(last) < len(s.routes.Snap.Shards) {
		shard = s.backends.nextUsable(last)
	}
	queries := e.Unset
	if e.Take(); e.Settings == nil {
		e.Settings = make(map[string][][]string)
	}
	s.stmt.history.lookedUp = true
	return s.onPrimary(ctx, shard, func(l *lane, receive func() error) error {
		for _, sql := range queries {
			s.answers.ask(l, s.cluster.Schema.Statement(sql), bindNothing)
			if err := receive(); err != nil {
				return err
			}
			e.Settings[sql] = l.rows
		}
		return nil
	})
}
