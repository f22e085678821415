package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"time"

	"shardproxy/internal/config"
	"shardproxy/internal/sleep"
	"shardproxy/internal/version"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
	"shardproxy/topology/gossip"
	"shardproxy/topology/keeper"
)

// mapRetry is the pause before a proxy without a map asks the catalog again.
const mapRetry = time.Second

// fileMap returns the map of a configuration file without a catalog.
func fileMap(c *config.Config) (*topology.Snapshot, error) {
	shards, ranges, err := c.Topology()
	if err != nil {
		return nil, err
	}
	rules, err := c.KeyRules()
	if err != nil {
		return nil, err
	}
	return topology.New(topology.Content{Cluster: c.Cluster.Name, Epoch: 1, Shards: shards, Ranges: ranges, Rules: rules})
}

// startKeeper starts a keeper with the map of the catalog, or else of the state file. If it can read neither, it
// tries again until ctx ends.
func startKeeper(ctx context.Context, c *config.Config, log *slog.Logger, onSchema func(), publish func(*topology.Snapshot)) (*keeper.Keeper, error) {
	catalog, err := catalog.Open(c.Catalog.DSN.Reveal())
	if err != nil {
		return nil, err
	}
	keeper := keeper.New(keeper.Config{
		Catalog: catalog, Cluster: c.Cluster.Name, StateFile: c.Catalog.StateFile, OnSchema: onSchema, Log: log,
	}, publish)
	for {
		err := keeper.Start(ctx)
		if err == nil {
			return keeper, nil
		}
		log.Warn("there is no map yet", "error", err)
		if sleep.For(ctx, mapRetry) != nil {
			return nil, fmt.Errorf("reading the map: %w", err)
		}
	}
}

// newGossip returns the gossip that the file configures, nil if there is none.
func (s *service) newGossip(keeper *keeper.Keeper) (*gossip.Group, error) {
	g := &s.config.Gossip
	if g.Listen == "" {
		return nil, nil
	}
	address, err := net.ResolveTCPAddr("tcp", g.Listen)
	if err != nil {
		return nil, fmt.Errorf("gossip.listen: %w", err)
	}
	keys, err := g.AESKeys()
	if err != nil {
		return nil, err
	}
	name, err := proxyName(g)
	if err != nil {
		return nil, err
	}
	ip := address.IP
	if ip == nil {
		ip = net.IPv4zero
	}
	gossip, err := gossip.New(gossip.Config{
		Cluster: s.config.Cluster.Name, Node: name, Version: version.Text(),
		BindAddr: ip.String(), BindPort: address.Port, Advertise: g.Advertise,
		Seeds: g.Seeds, Keys: keys, Timing: gossip.LAN, OnCancel: s.cancelForPeer, OnTies: s.tiesForPeer, OnGather: s.figuresForPeer,
		OnHealth: func(it topology.HealthItem) { s.server.Hear(it) }, // gossip only runs when there is a server
		Log:      s.log,
	}, keeper)
	if err != nil {
		return nil, err
	}
	keeper.Gossip(gossip)
	return gossip, nil
}

// proxyName returns the name of this proxy among its peers: that of the configuration, or its host and the port of
// its gossip.
func proxyName(g *config.Gossip) (string, error) {
	if g.Name != "" {
		return g.Name, nil
	}
	host, err := os.Hostname()
	if err != nil || g.Listen == "" {
		return host, err
	}
	_, port, err := net.SplitHostPort(g.Listen)
	return net.JoinHostPort(host, port), err
}

// promoted records a shard's new primary in the map after a failover, unless the map already has it.
func (s *service) promoted(ctx context.Context, shard string, primary topology.Node) {
	snap := s.keeper.Snapshot()
	if id, there := snap.ShardByName(shard); !there || snap.Shards[id].Nodes[0].Same(primary) {
		return
	}
	next, err := s.keeper.Apply(ctx, topology.SetPrimary{Shard: shard, Node: primary},
		catalog.Actor{User: "shardproxy", From: "the node was found to be the primary"})
	if err != nil {
		s.log.Warn("the map does not have the primary that was found yet", "shard", shard, "primary", primary, "error", err)
		return
	}
	s.log.Info("the map has the primary that was found", "shard", shard, "primary", primary, "epoch", next.Epoch)
	sleep.Wake(s.failedOver)
}

// setRule changes the rule for a table, and returns when all proxies have confirmed the new map.
func (s *service) setRule(ctx context.Context, change func(*topology.KeyRules) topology.SetTable) error {
	for {
		next, err := s.keeper.Apply(ctx, change(&s.keeper.Snapshot().Rules), catalog.Actor{User: "shardproxy", From: "the rows of the table get another place"})
		var conflict catalog.ErrConflict
		switch {
		case err == nil:
			return s.keeper.Confirmed(ctx, next.Epoch)
		case !errors.As(err, &conflict) || ctx.Err() != nil:
			return err
		}
	}
}

// moves reports whether the journal has an open move, even one that is not in the map yet.
func (s *service) moves(ctx context.Context) (bool, error) {
	list, err := s.keeper.Catalog().LoadMoves(ctx, false)
	return len(list) > 0, err
}
