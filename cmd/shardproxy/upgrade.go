package main

import (
	"context"

	"shardproxy/operate/upgrade"
	"shardproxy/topology"
)

// upgrader returns the Upgrader of the cluster.
func (s *service) upgrader() *upgrade.Upgrader {
	u := &upgrade.Upgrader{Builder: s.server.Uniques(), LeaseTime: topology.LeaseTime}
	if s.gossip != nil {
		u.Proxies.Peers = s.gossip.Peers
	}
	if s.keeper != nil {
		u.Proxies.Catalog = s.keeper.Catalog().Clients
	}
	return u
}

// whileRecent returns run, which then also ends when the cluster needs a newer proxy. Such a proxy must leave the work on the shards to others.
func (s *service) whileRecent(run func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		go func() {
			select {
			case <-s.server.Level.Tripped():
				cancel()
			case <-ctx.Done():
			}
		}()
		return run(ctx)
	}
}
