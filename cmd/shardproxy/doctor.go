package main

import (
	"context"

	"shardproxy/operate/doctor"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
)

// newDoctor returns the doctor for the console. It uses the proxy's own connections to the nodes.
func (s *service) newDoctor() (*doctor.Doctor, error) {
	cfg := doctor.Config{
		Cluster: s.config.Cluster.Name, Snapshot: s.server.Snapshot, OnNode: s.server.OnNode, Connections: s.server.MayOpen, KeptOut: s.server.KeptOut,
		Entries: s.server.Uniques().Check, StreamLimits: s.streamLimits, Gain: s.gain.Report,
	}
	if s.gossip != nil {
		cfg.Peers = s.gossip.Peers
	}
	if s.keeper != nil {
		store, err := catalog.Open(s.config.Catalog.DSN.Reveal())
		if err != nil {
			return nil, err
		}
		cfg.Catalog = &doctor.Catalog{
			Load: store.Load, Trouble: s.keeper.Trouble, AutoPlacements: store.AutoPlacements, Stalls: s.coordinator.Stalls,
			Moves: func(ctx context.Context) ([]topology.MoveRecord, error) { return store.LoadMoves(ctx, false) },
		}
	}
	return doctor.New(cfg), nil
}
