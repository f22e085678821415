package backend

import (
	"slices"
	"time"

	"shardproxy/wire"
)

// ConnInfo describes one connection for SHOW SERVERS.
type ConnInfo struct {
	Key    Key
	PID    uint32 // process ID of the server process
	Active bool   // a session uses it
	Born   time.Time
	Used   time.Time // when the last session gave it back, or else when it was made
	TLS    bool

	Outdated bool // it is closed as soon as it is released: see Pools.Reconnect
	Service  bool // it is for the proxy's own work: see proxy.Server.Backends
}

// Conns lists the pool's connections.
func (p *Pool) Conns() []ConnInfo {
	p.mu.Lock()
	defer p.mu.Unlock()
	list := make([]ConnInfo, 0, len(p.conns))
	for c := range p.conns {
		used := c.since
		if used.IsZero() {
			used = c.born
		}
		list = append(list, ConnInfo{
			Key: p.key, PID: c.Key.PID, Active: !slices.Contains(p.idle, c), Born: c.born, Used: used, TLS: wire.IsTLS(c.Conn()), Outdated: c.outdated(),
			Service: p.key.Shared,
		})
	}
	return list
}

// Stats are the figures of a pool at one moment.
type Stats struct {
	Key                 Key
	Idle, Used, Waiting int
	LongestWait         time.Duration // of the sessions that wait now
	Waited              time.Duration // by all sessions since the proxy started
}

// Stats counts the pool's connections, and the sessions that wait for one, including those at the gate of the shard.
func (p *Pool) Stats() Stats {
	held, since := p.gate.Load().waiting(p)
	p.mu.Lock()
	defer p.mu.Unlock()
	s := Stats{
		Key: p.key, Idle: len(p.idle), Used: max(p.open, len(p.conns)) - len(p.idle), Waiting: held + len(p.waiters),
		Waited: time.Duration(p.waited.Load()),
	}
	if n := len(p.waiters); n > 0 && (held == 0 || p.waiters[0].since.Before(since)) {
		since = p.waiters[0].since
	}
	if s.Waiting > 0 {
		s.LongestWait = time.Since(since)
	}
	return s
}
