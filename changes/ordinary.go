package changes

import (
	"context"
	"maps"

	"shardproxy/proxy/cluster"
	"shardproxy/topology"
	"shardproxy/wire"
)

// dialProxy opens a link to an ordinary session of this proxy, which is closed when ctx ends. A nil user is the service user.
func (v *Server) dialProxy(ctx context.Context, user *cluster.User, settings map[string]string) (*link, error) {
	conn, err := v.Dial(ctx, user)
	if err != nil {
		return nil, err
	}
	l := &link{stream: wire.NewStream(conn), shard: topology.Shard{Name: "*"}, unbind: context.AfterFunc(ctx, func() { _ = conn.Close() })}
	if l.ServerConn, err = wire.LogIn(conn, &wire.ConnectConfig{User: "shardproxy", Database: v.Cluster.Config.Database, Params: settings}); err != nil {
		l.unbind()
		_ = conn.Close()
		return nil, err
	}
	l.Conn = conn
	return l, nil
}

// runOrdinary has an ordinary session answer SQL of a replication connection, with the same user, role and search path.
func (s *session) runOrdinary(ctx context.Context, sql string) error {
	rows, err := s.links[0].rows(
		"SELECT pg_catalog.current_setting('role'), pg_catalog.current_setting('search_path'), pg_catalog.current_setting('client_encoding')")
	if err != nil {
		return err
	}
	settings := maps.Clone(s.Settings)
	settings["role"], settings["search_path"], settings["client_encoding"] = rows[0][0], rows[0][1], rows[0][2]
	l, err := s.server.dialProxy(ctx, s.User, settings)
	if err != nil {
		return statementError(err)
	}
	defer l.close()
	return l.exchange(sql, s.out.Write)
}
