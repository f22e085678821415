package proxy

import "shardproxy/proxy/cluster"

// Usage lists the limits on things that can be counted, each with its use.
func (s *Server) Usage() []cluster.Usage {
	live := s.Live()
	return append(s.Cluster.Usage(),
		cluster.Usage{Setting: "listen.max_clients", Used: s.sessions.Count().Clients, Most: live.MaxClients},
		cluster.Usage{Setting: "listen.max_unauthenticated", Used: int(s.unauthenticated.Load()), Most: live.MaxUnauthenticated},
		cluster.Usage{Setting: "limits.slow_clients_bytes", Used: int(s.backlogs.Held()), Most: live.SlowClientsBytes},
		s.sessions.FullestUser(live),
	)
}
