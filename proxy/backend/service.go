package backend

import (
	"context"
	"time"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
)

const (
	// ServiceTime is the time limit for one task of the proxy's own work.
	ServiceTime = 30 * time.Second
	// ServiceMax is how many connections a Service opens at most. They are not part of the budget for sessions.
	ServiceMax = 32

	serviceShardMax = 4 // connections of a Service to one shard
	serviceIdle     = 30 * time.Second

	// Farewell is the time limit for sending a node a Terminate or a CancelRequest.
	Farewell = time.Second
)

// Service does the proxy's own work on the shards: reading the schema, recovery, looking up users. It has pools of
// its own, because sessions may hold all of theirs while they wait for that work.
type Service struct {
	*Pools
	watch *Watch
	role  func() string
}

// NewService returns a Service that works on the primaries that watch finds. role returns the role that it logs in
// as. limits are those of sessions.
func NewService(dialer Dialer, watch *Watch, limits Limits, role func() string) *Service {
	return &Service{Pools: NewPools(dialer, serviceLimits(limits)), watch: watch, role: role}
}

// SetLimits derives the limits of the Service from the limits of sessions.
func (s *Service) SetLimits(limits Limits) { s.Pools.SetLimits(serviceLimits(limits)) }

// serviceLimits derives the limits of a Service from the limits of sessions. CheckAfter is at its minimum, so that
// each idle connection is checked before use: the proxy does not repeat its own work after a failure.
func serviceLimits(l Limits) Limits {
	l.Min, l.Max, l.Total, l.Idle, l.CheckAfter = 0, serviceShardMax, ServiceMax, serviceIdle, 1
	return l
}

// ServiceMayOpen returns how many connections the proxy's own work may have at the same time to one server that holds
// this many shards.
func ServiceMayOpen(shards int) int {
	return min(serviceShardMax*shards, ServiceMax) + shards // the Watch has one connection to each node
}

// Pool returns the pool of a role on the primary of a shard.
func (s *Service) Pool(role string, shard *topology.Shard) *Pool {
	node := s.watch.Shard(shard).View().Primary
	return s.Get(Key{Address: node.Address(), Database: node.Database, User: role}, shard.Name)
}

// Address returns where the primary of a shard is.
func (s *Service) Address(shard *topology.Shard) string { return s.watch.Primary(shard).Address() }

// On runs f with a connection to the primary of a shard, as the service role. f must use the ctx of its caller, and
// must not keep the connection.
func (s *Service) On(ctx context.Context, shard *topology.Shard, f func(*Conn) error) error {
	return s.OnAs(ctx, s.role(), shard, f)
}

// OnAs is On as another role.
func (s *Service) OnAs(ctx context.Context, role string, shard *topology.Shard, f func(*Conn) error) error {
	var waiter Waiter
	for {
		pool := s.Pool(role, shard)
		c, err := pool.Acquire(ctx, &waiter)
		switch {
		case err == ErrBack:
			continue
		case err != nil:
			return err
		case s.Pool(role, shard) != pool: // another node has taken over
			c.Broken = true
			pool.Release(c)
			continue
		}
		defer pool.Release(c)
		return f(c)
	}
}

// OnNode runs f over a new connection to a node, as the service role, and then closes the connection. It is for
// visits to many nodes in turn, where no pool should keep a connection to each. A statement that the server refuses
// gives a *wire.Error. f must not keep query.
func (s *Service) OnNode(ctx context.Context, node topology.Node, f func(query inspect.Query) error) error {
	return s.OnNodeAs(ctx, s.role(), node, func(c *Conn) error {
		return f(func(ctx context.Context, sql string) ([][]string, error) { return c.Rows(ctx, sql) })
	})
}

// OnNodeAs is OnNode as another role.
func (s *Service) OnNodeAs(ctx context.Context, role string, node topology.Node, f func(*Conn) error) error {
	key := Key{Address: node.Address(), Database: node.Database, User: role}
	c, err := dialAlone(ctx, s.dialer, key)
	if err != nil {
		return err
	}
	defer func() {
		if c.Broken && ctx.Err() != nil {
			late, cancel := context.WithTimeout(context.WithoutCancel(ctx), Farewell)
			defer cancel()
			_ = s.dialer.Cancel(late, key, c.Key)
		}
		conn := c.Stream.Conn()
		_ = conn.SetDeadline(time.Now().Add(Farewell))
		c.Write(wire.AppendEmpty(nil, 'X'))
		_ = c.Flush() // if this fails, the node notices the closed connection
		_ = conn.Close()
	}()
	return f(c)
}
