package cluster

import (
	"context"

	"shardproxy/internal/timelimit"
	"shardproxy/internal/waves"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/replay"
)

// WaveLimits say when and how work for all shards is done in waves.
type WaveLimits struct {
	Above             int // schema changes go in waves on a cluster with more shards; 0: only with more shards than connections
	Shards, PerServer int // see waves.Width
}

// WorksInWaves reports whether the cluster is so large that schema changes go in waves.
func (s *Cluster) WorksInWaves() bool {
	live, shards := s.Live(), len(s.Snapshot().Shards)
	return live.Waves.Above > 0 && shards > live.Waves.Above || live.Pools.Total > 0 && shards > live.Pools.Total
}

func (s *Cluster) waveWidth() waves.Width {
	w := s.Live().Waves
	return waves.Width{Shards: max(w.Shards, 1), PerServer: max(w.PerServer, 1)}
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
