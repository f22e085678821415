package admintest

import (
	"cmp"
	"context"
	"errors"
	"time"

	"shardproxy/admin"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/transaction"
	"shardproxy/wire"
)

// operated is the state of the proxy and the process that a Console stands for.
type operated struct {
	paused map[string]bool
	busy   string // shard whose pause never ends by itself
	size   string // the value of pool.size_max
	broken error  // the error of the configuration file
}

// Busy makes Pause of a shard wait until its client gives up.
func (c *Console) Busy(shard string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.operated.busy = shard
}

// Break makes Reload fail with err, as if the configuration file could not be used.
func (c *Console) Break(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.operated.broken = err
}

func (c *Console) knows(shard string) error {
	if _, ok := c.Snapshot().ShardByName(shard); shard != "" && !ok {
		return cluster.ErrNoShard
	}
	return nil
}

// Pause implements admin.Control, like the four methods below.
func (c *Console) Pause(ctx context.Context, shard string) error {
	if err := c.knows(shard); err != nil {
		return err
	}
	c.mu.Lock()
	busy := c.operated.busy == shard && shard != ""
	if c.operated.paused == nil {
		c.operated.paused = make(map[string]bool)
	}
	was := c.operated.paused[shard]
	c.operated.paused[shard] = !busy
	c.mu.Unlock()
	switch {
	case was:
		return backend.ErrPaused
	case busy:
		<-ctx.Done()
		return ctx.Err()
	}
	return nil
}

// Resume ends a pause.
func (c *Console) Resume(shard string) error {
	if err := c.knows(shard); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.operated.paused[shard] {
		return backend.ErrNotPaused
	}
	delete(c.operated.paused, shard)
	return nil
}

// Reconnect does nothing, because there are no connections.
func (c *Console) Reconnect(shard string) error { return c.knows(shard) }

// Kill pauses all shards.
func (c *Console) Kill(context.Context) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.operated.paused = map[string]bool{"": true}
	return 0
}

// KillClient returns true for the client 7 only.
func (c *Console) KillClient(_ context.Context, id uint32) bool { return id == 7 }

// Settings returns one key of each kind. Console implements admin.Process.
func (c *Console) Settings() []admin.Setting {
	c.mu.Lock()
	defer c.mu.Unlock()
	size := cmp.Or(c.operated.size, "20")
	return []admin.Setting{
		{Key: "listen.addresses", Value: `["127.0.0.1:6432"]`, Default: `["127.0.0.1:6432"]`},
		{Key: "pool.size_max", Value: size, Default: "20", Live: true},
		{Key: "cluster.service_password", Value: "[redacted]", Live: true},
	}
}

// Set changes pool.size_max, and refuses every other key.
func (c *Console) Set(key, value string) error {
	switch {
	case key == "listen.addresses":
		return admin.ErrFixedKey
	case key == "cluster.service_password":
		return admin.ErrListKey
	case key != "pool.size_max":
		return admin.ErrUnknownKey
	case value == "0":
		return errors.New("0 is not between 1 and 1000")
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.operated.size = value
	return nil
}

// Reload undoes what Set has changed. It also reports a new listen address in the file, which needs a restart.
func (c *Console) Reload() (changed, restart, kept []string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.operated.broken != nil {
		return nil, nil, nil, c.operated.broken
	}
	c.operated.size = ""
	return []string{"pool.size_max"}, []string{"listen.addresses"}, nil, nil
}

// Shutdown does nothing.
func (c *Console) Shutdown(admin.Shutdown) {}

// PreparedTransactions returns one transaction.
func (c *Console) PreparedTransactions(context.Context) []transaction.Prepared {
	return []transaction.Prepared{{
		Shard: "s2", GID: "shardproxy:shop:s1:ab:s2", Owner: "app", Age: 12 * time.Second, Participants: []string{"s1", "s2"}, Next: "commit",
	}}
}

// Scatters returns none.
func (c *Console) Scatters() cluster.Scatters { return cluster.Scatters{} }

// Limits returns none.
func (c *Console) Limits() []cluster.LimitInfo { return nil }

// Usage returns no limit.
func (c *Console) Usage() []cluster.Usage { return nil }

// ShardStats returns no shard.
func (c *Console) ShardStats() []*cluster.ShardStats { return nil }

// PreparedSeen returns no transaction.
func (c *Console) PreparedSeen() transaction.Seen { return transaction.Seen{} }

// Paused reports whether a shard is paused.
func (c *Console) Paused(shard string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.operated.paused[""] || c.operated.paused[shard]
}

// Live returns a configuration with one user.
func (c *Console) Live() *cluster.Live {
	return &cluster.Live{
		Pools: backend.Limits{Max: 20, Total: 100}, MaxClients: 100,
		Users: map[string]*cluster.User{"app": {Name: "app", ServerUser: "app"}},
	}
}

// Database returns the name of the database that clients see.
func (c *Console) Database() string { return "app" }

// Caches returns one cache.
func (c *Console) Caches() []cluster.CacheInfo {
	return []cluster.CacheInfo{{Name: "sessions", Held: 1, Most: 100}}
}

// Leases returns one lease for each primary, as if no primary had been asked for its lease yet.
func (c *Console) Leases() (leases []cluster.LeaseInfo) {
	for _, p := range c.PoolStats() {
		leases = append(leases, cluster.LeaseInfo{Key: p.Key})
	}
	return leases
}

// Explain explains every statement but DROP.
func (c *Console) Explain(sql string) ([]string, *wire.Error) {
	if sql == "DROP" {
		return nil, wire.Errorf(wire.CodeSyntaxError, "syntax error at end of input")
	}
	return []string{"Kind: any", "Shards: any one", "Text: " + sql}, nil
}
