package proxy

import (
	"maps"
	"slices"

	"shardproxy/proxy/cluster"
)

// Usage lists the limits on things that can be counted, each with its use.
func (s *Server) Usage() []cluster.Usage {
	live := s.Live()
	return append(s.Cluster.Usage(),
		cluster.Usage{Setting: "listen.max_clients", Used: s.sessions.count(), Most: live.MaxClients},
		cluster.Usage{Setting: "listen.max_unauthenticated", Used: int(s.unauthenticated.Load()), Most: live.MaxUnauthenticated},
		cluster.Usage{Setting: "limits.slow_clients_bytes", Used: int(s.backlogs.Held()), Most: live.SlowClientsBytes},
		s.sessions.fullestUser(live),
	)
}

// fullestUser returns the use of max_connections by the user who is nearest to it.
func (s *sessions) fullestUser(live *cluster.Live) cluster.Usage {
	s.mu.Lock()
	defer s.mu.Unlock()
	fullest := cluster.Usage{Setting: "users.max_connections"}
	for _, name := range slices.Sorted(maps.Keys(s.byUser)) {
		if u := live.Users[name]; u != nil {
			fullest.Raise(s.byUser[name], u.MaxConnections)
		}
	}
	return fullest
}
