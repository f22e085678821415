package main

import (
	"context"

	"shardproxy/changes/consumers"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// newStreamWatcher returns the watcher of the consumers of changes. With gossip, the proxies choose one of them to watch.
func (s *service) newStreamWatcher() *consumers.Watcher {
	return &consumers.Watcher{
		Cluster: &consumers.Cluster{Map: s.server.Snapshot, OnPrimary: s.onPrimary},
		Limits:  s.streamLimits,
		Mine:    func() bool { return s.gossip == nil || s.gossip.Mine("streams of changes") },
		Log:     s.log,
	}
}

func (s *service) streamLimits() consumers.Limits {
	c := &s.process.config.Load().Streams
	return consumers.Limits{Alarm: int64(c.RetainedAlarm), Max: int64(c.RetainedMax)}
}

// onPrimary runs f on a new connection to the primary of a shard.
func (s *service) onPrimary(ctx context.Context, shard *topology.Shard, f func(inspect.Query) error) error {
	node := shard.Nodes[0]
	if s.keeper == nil { // a map from a configuration file does not follow failovers, so ask for the current primary
		node = s.server.Watch.Shard(shard).View().Primary.Node
	}
	return s.server.OnNode(ctx, node, f)
}
