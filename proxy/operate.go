package proxy

import (
	"context"

	"shardproxy/internal/sleep"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/session"
	"shardproxy/wire"
)

// Kill ends all sessions, closes their backends, and holds back new work until Resume. It returns the number of
// sessions once they have ended.
func (s *Server) Kill(ctx context.Context) int {
	s.Pools.Hold("")
	s.Service.CloseIdle("")
	var pids []uint32
	for _, c := range s.Clients() {
		pids = append(pids, c.ID)
	}
	return s.sessions.Kill(ctx, pids...)
}

// KillClient ends one session and closes its backends. It returns once the session has ended, and is false if there is
// no session with that number.
func (s *Server) KillClient(ctx context.Context, id uint32) bool {
	return s.sessions.Kill(ctx, id) > 0
}

// AwaitClients lets no more clients in, and waits until all have left by themselves, or until ctx ends. The listeners must
// have been closed.
func (s *Server) AwaitClients(ctx context.Context) { s.sessions.AwaitNone(ctx) }

// Reload puts another configuration in force. Running sessions keep their user and their way of pooling. Connections
// whose password has changed are closed as by Reconnect.
func (s *Server) Reload(live *cluster.Live) {
	if s.auth.Load() == nil || s.Live().Accept.Timeout != live.Accept.Timeout {
		s.auth.Store(wire.NewAuthenticator(wire.AuthConfig{Timeout: live.Accept.Timeout, MockKey: s.mockKey}))
	}
	s.Configure(live)
	var query *userQuery // a new one each time, since its cache may be wrong with the new configuration
	if live.UserQuery != "" {
		query = &userQuery{sql: live.UserQuery, as: live.UserQueryAs, pooling: live.Pooling}
	}
	s.userQuery.Store(query)
	s.backlogs.Each.Store(int64(live.SlowClientBytes))
	s.backlogs.All.Store(int64(live.SlowClientsBytes))
	s.backlogs.Timeout.Store(int64(live.TakingTimeout))
	sleep.Wake(s.reloaded)
}

// Explain says where a statement of a new session would run, and why, in the lines of EXPLAIN (SHARDPROXY). Its
// parameters have no values.
func (s *Server) Explain(sql string) ([]string, *wire.Error) {
	d := s.Defaults.Load()
	if d == nil {
		return nil, wire.Errorf(wire.CodeCannotConnectNow, "no shard has answered yet: the tables are not known")
	}
	return session.ExplainerFor(s.Cluster, s.Snapshot(), d, s.Envs.Of(d, backend.NoSettings, "", false)).Explain(sql)
}

// ClientInfo is one session as SHOW CLIENTS gives it.
type ClientInfo = clients.ClientInfo

// Clients lists the sessions.
func (s *Server) Clients() []ClientInfo { return s.sessions.Clients() }

// Caches lists what the server keeps for sessions.
func (s *Server) Caches() []cluster.CacheInfo {
	return append([]cluster.CacheInfo{{Name: "sessions", Held: s.sessions.Count().Clients, Most: s.Live().MaxClients}}, s.Cluster.Caches()...)
}
