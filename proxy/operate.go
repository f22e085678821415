package proxy

import (
	"context"
	"net"
	"time"

	"shardproxy/proxy/backend"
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
	s.sessions.eachWoken(func(c *Session) { pids = append(pids, c.Key.PID) })
	return s.sessions.kill(ctx, pids...)
}

// KillClient ends one session and closes its backends. It returns once the session has ended, and is false if there is
// no session with that number.
func (s *Server) KillClient(ctx context.Context, id uint32) bool {
	return s.sessions.kill(ctx, id) > 0
}

// AwaitClients lets no more clients in, and waits until all have left by themselves, or until ctx ends. The listeners must
// have been closed.
func (s *Server) AwaitClients(ctx context.Context) { s.sessions.awaitNone(ctx) }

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
	select {
	case s.reloaded <- struct{}{}:
	default: // an earlier reload is still to be noticed, which is enough
	}
}

// Explain says where a statement of a new session would run, and why, in the lines of EXPLAIN (SHARDPROXY). Its
// parameters have no values.
func (s *Server) Explain(sql string) ([]string, *wire.Error) {
	d := s.Defaults.Load()
	if d == nil {
		return nil, wire.Errorf(wire.CodeCannotConnectNow, "no shard has answered yet: the tables are not known")
	}
	snap := s.Snapshot()
	c := s.blankSession()
	c.Routes, c.User, c.Stmt.Snap = &cluster.Routes{Snap: snap}, &cluster.User{}, snap
	c.Parameters.Defaults, c.Parameters.Env = d, s.Envs.Of(d, backend.NoSettings, "", false)
	t, err := s.Router.Template(snap, c.Parameters.Env, sql, &c.Planner.Scratch)
	if err != nil {
		return nil, c.Planner.ErrorFor(err)
	}
	return c.across.Explainer.Explanation(t, sql), nil
}

// ClientInfo is one session as SHOW CLIENTS gives it.
type ClientInfo struct {
	ID          uint32
	User        string
	Database    string
	Application string
	State       string
	Keeps       string // why it keeps a backend after its transactions, "" if it does not
	Address     string
	Connected   time.Time
	Requested   time.Time // when its last statement came, or else when it connected
	TLS         bool
}

// Clients lists the sessions.
func (s *Server) Clients() []ClientInfo {
	list := []ClientInfo{}
	add := func(id *session.Identity, conn net.Conn, requested int64, state session.State, keeps session.Kept) {
		info := ClientInfo{
			ID: id.Key.PID, User: id.User.Name, Database: s.Config.Database, Application: id.Application, State: state.String(), Keeps: keeps.String(),
			Address: conn.RemoteAddr().String(), Connected: id.Started, Requested: id.Started, TLS: id.TLS,
		}
		if requested != 0 {
			info.Requested = time.Unix(0, requested)
		}
		list = append(list, info)
	}
	s.sessions.mu.Lock()
	defer s.sessions.mu.Unlock()
	for _, c := range s.sessions.byPID {
		add(&c.Identity, c.Client.Conn(), c.Requested.Load(), c.Presence.State(), session.Kept(c.Presence.Keeps.Load()))
	}
	for _, cl := range s.sessions.resting {
		add(&cl.resting.Identity, cl.resting.conn, cl.resting.Requested, session.Idle, 0)
	}
	return list
}

// Caches lists what the server keeps for sessions.
func (s *Server) Caches() []cluster.CacheInfo {
	sessions := s.sessions.count()
	return append([]cluster.CacheInfo{{Name: "sessions", Held: sessions, Most: s.Live().MaxClients}}, s.Cluster.Caches()...)
}
