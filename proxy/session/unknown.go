package session

import (
	"context"
	"strings"

	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// planUnknown plans a statement that names an object which the proxy's schema lacks. The object may have been created without this proxy, so the statement must
// not run anywhere before the schema has been read again. A shard is asked first, which costs less: mostly the name is wrong, and the shard says so.
func (s *runner) planUnknown(ctx context.Context, t *router.Template, sql string) (*router.Template, error) {
	sql = strings.Clone(sql)
	if t.Kind == router.All || t.Kind == router.AllBare {
		return t, nil // the statement runs on all shards, whatever the object is
	}
	if err := s.parseOnly(ctx, sql); err != nil {
		return nil, err
	}
	if s.tx.Own != nil {
		if err := s.branches.Schema.ReadSince(ctx, &topology.Schema{}, false); err != nil {
			return nil, err
		}
	} else if err := s.cluster.Schema.Reload(ctx); err != nil {
		return nil, err
	}
	s.stmt.Snap = s.branches.Map.AdoptLatest()
	again, err := s.locate.PlanOnly(sql)
	if err == nil && len(again.Refusal.Unknown) > 0 && analysed(sql) {
		return nil, wire.Errorf(wire.CodeFeatureNotSupported, "%s is known to the shards, but not to shardproxy", again.Refusal.Unknown[0]).
			WithHint("Name the shard: /* shardproxy: key=… */ in front of the statement.")
	}
	return again, err
}

// analysed says that PostgreSQL looks up the names of a statement when it is parsed, not only when it runs.
func analysed(sql string) bool {
	verb := strings.TrimLeft(sql, " \t\r\n(")
	if i := strings.IndexFunc(verb, func(r rune) bool { return r < 'A' || r > 'z' }); i >= 0 {
		verb = verb[:i]
	}
	switch strings.ToUpper(verb) {
	case "SELECT", "INSERT", "UPDATE", "DELETE", "MERGE", "WITH", "VALUES", "TABLE":
		return true
	}
	return false
}

// parseOnly has a shard parse and analyse a statement without running it, and returns the shard's error.
func (s *runner) parseOnly(ctx context.Context, sql string) error {
	if err := s.branches.ReceiveAll(); err != nil {
		return err
	}
	b, err := s.branches.Use(ctx, s.branches.Home.AnyShard())
	if err != nil {
		return err
	}
	fresh := b.Synced
	b.ParseUnnamed(sql, lane.ParseProbe)
	err = b.Receive()
	if fresh { // Sync is safe: no pipeline is open here that it would commit
		b.Sync()
		if e := b.Receive(); e != nil && err == nil {
			err = e
		}
	}
	return err
}
