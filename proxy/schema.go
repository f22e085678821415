package proxy

import (
	"context"
	"strings"

	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// planUnknown plans a statement that names what the schema does not hold. It may have been made behind our back, so
// it must not run anywhere before the schema has been read again. A shard is asked first, which costs less: mostly the
// name is wrong, and the shard says so.
func (s *planner) planUnknown(ctx context.Context, t *router.Template, sql string) (*router.Template, error) {
	sql = strings.Clone(sql)
	if t.Kind == router.All || t.Kind == router.AllBare {
		return t, nil // every shard does it, whatever it is
	}
	if err := s.parseOnly(ctx, sql); err != nil {
		return nil, err
	}
	if s.tx.own != nil {
		if err := s.control.readOwn(ctx, &topology.Schema{}, false); err != nil {
			return nil, err
		}
	} else if err := s.cluster.schema.reload(ctx); err != nil {
		return nil, err
	}
	s.stmt.snap = s.adoptLatestMap()
	again, err := s.cluster.router.Template(s.stmt.snap, s.parameters.env, sql, &s.scratch)
	if err == nil && len(again.Unknown) > 0 && analysed(sql) {
		return nil, wire.Errorf(wire.CodeFeatureNotSupported, "%s is known to the shards, but not to shardproxy", again.Unknown[0]).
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
