package session

import (
	"context"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// planUnknown plans a statement that names an object which the proxy's schema lacks. The object may have been created without this proxy, so the statement must
// not run anywhere before the schema has been read again. A shard is asked first, which costs less: mostly the name is wrong, and the shard says so.
func (s *planner) planUnknown(ctx context.Context, t *router.Template, sql string) (*router.Template, error) {
	sql = strings.Clone(sql)
	if t.Kind == router.All || t.Kind == router.AllBare {
		return t, nil // the statement runs on all shards, whatever the object is
	}
	if err := s.parseOnly(ctx, sql); err != nil {
		return nil, err
	}
	if s.tx.own != nil {
		if err := s.control.readOwn(ctx, &topology.Schema{}, false); err != nil {
			return nil, err
		}
	} else if err := s.cluster.Schema.Reload(ctx); err != nil {
		return nil, err
	}
	s.stmt.snap = s.adoptLatestMap()
	again, err := s.planOnly(sql)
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
func (s *planner) parseOnly(ctx context.Context, sql string) error {
	if err := s.answers.receiveAll(); err != nil {
		return err
	}
	l, err := s.backends.lane(ctx, s.backends.anyShard())
	if err != nil {
		return err
	}
	fresh := l.synced
	l.parse(&backend.Statement{SQL: sql}, nil, parseProbe)
	l.conn.Unnamed = 0
	err = s.answers.receive(l)
	if fresh { // Sync is safe: no pipeline is open here that it would commit
		l.sync()
		if e := s.answers.receive(l); e != nil && err == nil {
			err = e
		}
	}
	return err
}
