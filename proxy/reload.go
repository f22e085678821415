package proxy

import (
	"shardproxy/wire"
)

// Live gives the configuration that is in force. It must not be changed.
func (s *Cluster) Live() *Live { return s.live.Load() }

// Database is the name of the database that clients connect to.
func (s *Cluster) Database() string { return s.cfg.Database }

// Reload puts another configuration in force. Running sessions keep their user and their way of pooling. Connections
// whose password has changed are closed as by Reconnect.
func (s *Server) Reload(live *Live) {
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
