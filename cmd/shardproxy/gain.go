package main

import (
	"context"
	"errors"

	"shardproxy/operate/gain"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// newGainMonitor returns the monitor of the gain. With gossip, the proxies choose one of them to watch for alarms.
func (s *service) newGainMonitor() *gain.Monitor {
	cfg := gain.Config{
		Snapshot: s.server.Snapshot,
		Counts:   func() gain.Counts { return gain.Counts(s.server.Work()) },
		Limits: func() gain.Limits {
			c := &s.process.config.Load().Placement
			return gain.Limits{Writes: int64(c.ReferenceWritesAlarm), Bytes: int64(c.ReferenceBytesAlarm)}
		},
		OnPrimary: func(ctx context.Context, shard *topology.Shard, f func(inspect.Query) error) error {
			if s.server.Pools.HeldBack(shard.Name) {
				return errors.New("the shard is paused, or has no primary")
			}
			return s.onPrimary(ctx, shard, f)
		},
		Mine: func() bool { return s.gossip == nil || s.gossip.Mine("alarms of tables") },
		Log:  s.log,
	}
	if s.gossip != nil {
		cfg.Gather = s.gossip.Gather
	}
	return gain.NewMonitor(cfg)
}

// figuresForPeer returns this proxy's figures on a topic, nil if it does not know the topic.
func (s *service) figuresForPeer(topic string) []byte {
	if topic == gain.Topic {
		return s.gain.Answer()
	}
	return s.server.Heat.Shapes.Answer(topic)
}
