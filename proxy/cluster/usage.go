package cluster

import "cmp"

// Usage is a limit and how much of it is used. For a limit on each pool, user or key, it describes the fullest one.
type Usage struct {
	Setting    string
	Used, Most int // Most is 0 where there is no limit
}

// Raise replaces the figures by those of another pool, user or key, if that is nearer to its limit. One with a limit replaces one without.
func (u *Usage) Raise(used, most int) {
	if u.Most == 0 && (most > 0 || used > u.Used) || most > 0 && used*u.Most > u.Used*most {
		u.Used, u.Most = used, most
	}
}

// Usage lists the limits on pools, statements and plans, each with its use.
func (s *Cluster) Usage() []Usage {
	live := s.Live()
	size, queue := Usage{"pool.size_max", 0, live.Pools.Max}, Usage{string(LimitWaiting), 0, live.Pools.Waiting}
	for _, p := range s.PoolStats() {
		size.Used, queue.Used = max(size.Used, p.Used), max(queue.Used, p.Waiting)
	}
	user, key := Usage{string(LimitUser), 0, live.UserTransactions}, Usage{string(LimitKey), 0, live.KeyTransactions}
	running, _ := s.Shares.Users.Count()
	for of, n := range running {
		user.Raise(n, live.MostOf(cmp.Or(live.Users[of.User], &User{})))
	}
	for i := range s.Shares.Keys {
		running, _ := s.Shares.Keys[i].Count()
		for _, n := range running {
			key.Used = max(key.Used, n)
		}
	}
	_, awaiting := s.Pools.Awaited()
	scatters := s.Scatters()
	return []Usage{
		size, queue, user, key,
		{"pool.max_backends", s.Pools.Open(), live.Pools.Total},
		{"pool.failover_waiting", awaiting, live.Pools.Awaiting},
		{string(LimitScatters), scatters.Running, live.Scatters.Running},
		{"limits.scatters_waiting", scatters.Waiting, live.Scatters.Waiting},
		{"limits.plan_cache_entries", s.Router.CacheSize(), s.Config.Router.CacheEntries},
	}
}
