package cluster

import (
	"log/slog"
	"sync/atomic"

	"shardproxy/topology"
	"shardproxy/wire"
)

// LevelGuard lets clients in only while the shards have a feature level that this program serves. Other code asks only for the level of the
// schema, which is that of the first shard.
//
//	upgrade due ◄──► serving ──a shard needs a higher level──► too old, until the proxy is replaced
type LevelGuard struct {
	current  *InForce
	log      *slog.Logger
	obstacle atomic.Value // string: see SetObstacle
	tooOld   atomic.Pointer[error]
	tripped  chan struct{}
}

func newLevelGuard(current *InForce, log *slog.Logger) *LevelGuard {
	return &LevelGuard{current: current, log: log, tripped: make(chan struct{})}
}

// Note checks the feature levels that a shard has reported. It returns the error for statements on that shard, nil if they may run.
func (g *LevelGuard) Note(levels topology.Levels) *wire.Error {
	if err := levels.Check(); err != nil && g.tooOld.CompareAndSwap(nil, &err) {
		g.log.Error("this proxy stops serving: replace it by a newer version", "error", err)
		close(g.tripped)
	}
	if refusal := g.Refusal(); refusal != nil || !levels.UpgradeDue() {
		return refusal
	}
	return errUpgradeDue("a shard") // it is from an older backup; the other shards go on serving
}

// checkAgainstSchema refuses a shard whose levels no upgrade can explain: that shard or the first one is from an older backup.
// An upgrade raises Needed on all shards before any Installed, and Installed on the first shard last.
// least is the level that the schema had installed before the shard was asked.
func (g *LevelGuard) checkAgainstSchema(shard string, levels topology.Levels, least topology.Level) *wire.Error {
	switch schema := g.current.Load().Schema; {
	case levels.Installed < least:
		return errUpgradeDue("shard " + shard)
	case schema.Origin != "" && levels.Installed > schema.Levels.Needed:
		return errUpgradeDue("the first shard")
	}
	return nil
}

// Refusal returns the error for all clients, nil while the level is no reason to refuse them.
func (g *LevelGuard) Refusal() *wire.Error {
	if reason := g.tooOld.Load(); reason != nil {
		return wire.Errorf(wire.CodeCannotConnectNow, "%v", *reason).WithHint("Connect to another proxy, and replace this one by a newer version.")
	}
	if g.UpgradeDue() {
		return errUpgradeDue("the cluster")
	}
	return nil
}

func errUpgradeDue(what string) *wire.Error {
	return wire.Errorf(wire.CodeCannotConnectNow, "%s does not have feature level %d yet: run shardctl upgrade", what, topology.KnownLevel)
}

// UpgradeDue reports whether the schema has been read, and shows that the cluster needs an upgrade.
func (g *LevelGuard) UpgradeDue() bool {
	snap := g.current.Load()
	return snap.Schema.Origin != "" && snap.UpgradeDue()
}

// SetObstacle notes why the starting proxy does not upgrade the cluster by itself. "" says that it does.
func (g *LevelGuard) SetObstacle(why string) { g.obstacle.Store(why) }

// Obstacle returns the text of the last SetObstacle.
func (g *LevelGuard) Obstacle() string {
	why, _ := g.obstacle.Load().(string)
	return why
}

// Tripped is closed when the proxy has become too old.
func (g *LevelGuard) Tripped() <-chan struct{} { return g.tripped }
