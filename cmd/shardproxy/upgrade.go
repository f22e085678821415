package main

import (
	"context"

	"shardproxy/internal/sleep"
	"shardproxy/operate/upgrade"
	"shardproxy/topology"
)

// upgrader returns the Upgrader of the cluster.
func (s *service) upgrader() *upgrade.Upgrader {
	u := &upgrade.Upgrader{Builder: s.server.Uniques(), LeaseTime: topology.LeaseTime, FileMap: s.keeper == nil}
	if s.gossip != nil {
		u.Proxies.Peers = s.gossip.Peers
	}
	if s.keeper != nil {
		u.Proxies.Catalog = s.keeper.Catalog().Clients
	}
	return u
}

// whileCurrent returns run, which then waits until this proxy can serve the cluster, and ends when the cluster needs a newer proxy.
// A proxy that cannot serve must leave the work on the shards to others.
func (s *service) whileCurrent(run func(context.Context) error) func(context.Context) error {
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
		if err := s.awaitUpgrade(ctx); err != nil {
			return err
		}
		return run(ctx)
	}
}

// awaitUpgrade returns when the schema in force has a level that this proxy serves, or with the error of ctx.
func (s *service) awaitUpgrade(ctx context.Context) error {
	for s.server.Snapshot().UpgradeDue() {
		if err := sleep.For(ctx, levelAgain); err != nil {
			return err
		}
	}
	return nil
}
