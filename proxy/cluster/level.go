package cluster

import (
	"log/slog"
	"sync/atomic"

	"shardproxy/topology"
	"shardproxy/wire"
)

// LevelGuard remembers that a shard needs a higher feature level than this proxy has. From then on the proxy serves no client, until it is replaced.
type LevelGuard struct {
	log     *slog.Logger
	reason  atomic.Pointer[error]
	tripped chan struct{}
}

func newLevelGuard(log *slog.Logger) *LevelGuard {
	return &LevelGuard{log: log, tripped: make(chan struct{})}
}

// Note checks the feature levels that a shard has reported, and returns Refusal.
func (g *LevelGuard) Note(levels topology.Levels) *wire.Error {
	if err := levels.Check(); err != nil && g.reason.CompareAndSwap(nil, &err) {
		g.log.Error("this proxy stops serving: replace it by a newer version", "error", err)
		close(g.tripped)
	}
	return g.Refusal()
}

// Refusal returns the error for clients, nil while the proxy may serve.
func (g *LevelGuard) Refusal() *wire.Error {
	reason := g.reason.Load()
	if reason == nil {
		return nil
	}
	return wire.Errorf(wire.CodeCannotConnectNow, "%v", *reason).WithHint("Connect to another proxy, and replace this one by a newer version.")
}

// Tripped is closed when the proxy stops serving.
func (g *LevelGuard) Tripped() <-chan struct{} { return g.tripped }
