package cluster

import (
	"context"

	"shardproxy/internal/timelimit"
	"shardproxy/internal/waves"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/replay"
	"shardproxy/proxy/transaction"
	"shardproxy/topology"
	"shardproxy/wire"
)

// WaveLimits say when and how work for all shards is done in waves.
type WaveLimits struct {
	Above int // the journal is used on a cluster with more shards; 0: only with more shards than connections
	waves.Width
}

// WorksInWaves reports whether the cluster is so large that schema changes may leave out shards that are away.
func (s *Cluster) WorksInWaves() bool {
	live, shards := s.Live(), len(s.Snapshot().Shards)
	return live.Waves.Above > 0 && shards > live.Waves.Above || live.Pools.Total > 0 && shards > live.Pools.Total
}

func (s *Cluster) waveWidth() waves.Width { return s.Live().Waves.Width }

// RestorePoint calls Recovery.RestorePoint, and fails if a schema change of the journal has ended meanwhile.
// On a large cluster it needs one connection to each server.
func (s *Cluster) RestorePoint(ctx context.Context, snap *topology.Snapshot, req transaction.PointRequest) ([]transaction.PointPosition, error) {
	if err := s.Journal.Refresh(ctx); err != nil {
		return nil, err
	}
	before := s.Journal.State().Done
	req.ByServer = s.WorksInWaves() && s.Journal.Installed()
	positions, err := s.Recovery.RestorePoint(ctx, snap, req)
	if err == nil {
		err = s.Journal.Refresh(ctx)
	}
	if err == nil && s.Journal.State().Done != before { // the restored journal might count a change as done that a restored shard lacks
		err = wire.Errorf(wire.CodeSerializationFailure, "the schema is being changed").WithHint("Repeat the command.")
	}
	return positions, err
}

func (s *Cluster) newJournal(role func() string) *replay.Journal {
	shards := &replay.Shards{Service: s.Service, Sessions: s.Pools, Watch: s.Watch, Recovery: s.Recovery, Width: s.waveWidth, Log: s.Config.Log}
	return replay.NewJournal(replay.JournalConfig{Shards: shards, Snapshot: s.Snapshot, Secret: s.Schema.Secret, Role: role, InUse: s.WorksInWaves})
}

// readJournal reads the journal before the first client is served. A proxy must also start while the first shard is away.
func (s *Cluster) readJournal(ctx context.Context) {
	if !s.Journal.Installed() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(startPatience))
	defer cancel()
	first := s.Watch.Primary(&s.Snapshot().Shards[0])
	if err := s.Service.OnNodeAs(ctx, s.Journal.Role(), first, func(c *backend.Conn) error { return s.Journal.Read(ctx, c) }); err != nil {
		s.Config.Log.Warn("the journal of schema changes cannot be read yet", "error", err)
		s.Journal.Changed()
	}
}
