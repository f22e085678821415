package locate

import (
	"context"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/topology"
)

// BySettings returns the one shard to which settings lead a statement that names no key, nil if they do not.
// The error is router.LookUp until askSettings has run.
func (s *Locator) BySettings(t *router.Template, sql string, literals []router.Literal, params router.ParamSource) ([]topology.ShardID, error) {
	if t.Routing.BySettings == nil || len(s.stmt.Snap.Shards) == 1 || s.HeldTables(t) != nil {
		return nil, nil
	}
	s.stmt.Args.Keys.Reset()
	s.SetArgs(sql, literals, params)
	s.stmt.Args.AnyShard = s.branches.Home.AnyShard()
	shards, refused := t.Routing.BySettings.Route(s.stmt.Snap, &s.stmt.Args, s.stmt.Shards[:0])
	switch e := &s.stmt.Entries; {
	case len(e.Unset) > 0:
		return nil, router.LookUp
	case refused != nil:
		e.Unread, e.Finds = false, false
		return nil, nil
	}
	s.stmt.Shards, s.branches.Home.State.User = shards, shards[0]+1
	return shards, nil
}

// askSettings has a shard compute the keys that come from settings. The shard of the last such key is likely to run the statement, too.
func (s *Locator) askSettings(ctx context.Context) error {
	e, shard := &s.stmt.Entries, s.branches.Home.AnyShard()
	if last := s.branches.Home.State.User - 1; len(s.branches.All) == 0 && last >= 0 && int(last) < len(s.client.Routes.Snap.Shards) {
		shard = s.branches.Home.NextUsable(last)
	}
	queries := e.Unset
	if e.Take(); e.Settings == nil {
		e.Settings = make(map[string][][]string)
	}
	s.stmt.History.LookedUp = true
	return s.branches.OnPrimary(ctx, shard, func(b *branch.Branch, receive func() error) error {
		for _, sql := range queries {
			b.Ask(s.cluster.Schema.Statement(sql), lane.BindNothing)
			if err := receive(); err != nil {
				return err
			}
			e.Settings[sql] = b.Rows
		}
		return nil
	})
}
