package cluster

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/internal/timelimit"
	"shardproxy/proxy/backend"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// SchemaKeeper reads the schema of the shards, and publishes snapshots with that schema. It serializes all changes of the snapshot in force.
type SchemaKeeper struct {
	service *backend.Service
	pools   *backend.Pools // of sessions
	current *InForce
	level   *LevelGuard
	log     *slog.Logger

	mu     sync.Mutex         // held while the schema is read and while the snapshot is changed; guards the two below
	next   *topology.Snapshot // published, but not in force: the tables could not be placed by its rules yet
	partly time.Time          // time of the last partial read; zero if the whole schema has been read since

	Wholes  atomic.Uint64 // how many reads of the whole schema have begun
	pending atomic.Bool   // a change by another proxy waits to be read
	missed  atomic.Bool   // a read has failed: run tries again

	queries    sync.Map     // by text: see Statement
	queryBytes atomic.Int64 // total length of the texts in queries

	confirming atomic.Bool // confirm is at work

	secret atomic.Value // fence.Secret
}

// wholeAfter is the delay between the last schema change through this proxy and a read of the whole schema.
// That read finds changes which have bypassed the proxies.
const wholeAfter = 10 * time.Second

func newSchemaKeeper(service *backend.Service, pools *backend.Pools, current *InForce, level *LevelGuard, log *slog.Logger) *SchemaKeeper {
	return &SchemaKeeper{service: service, pools: pools, current: current, level: level, log: log}
}

// Publish puts next in force. Where the rules for tables have changed, it reads the schema again first.
func (k *SchemaKeeper) Publish(next *topology.Snapshot) {
	ctx, cancel := context.WithTimeout(context.Background(), backend.ServiceTime)
	defer cancel()
	k.mu.Lock()
	defer k.mu.Unlock()
	k.next = next
	k.adoptLocked(ctx)
}

// adoptLocked puts the published topology in force. The caller holds mu.
func (k *SchemaKeeper) adoptLocked(ctx context.Context) {
	next, old := k.next, k.current.Load()
	if next == nil {
		return
	}
	if old.Schema.Version == 0 { // learn will read it
		k.current.adopt(next)
		k.next = nil
		return
	}
	with := next.WithSchema(old.Schema)
	if held := old.Schema.WithHolds(next.Rules); held != nil { // reading the schema would wait for the transaction that holds the table
		with = next.WithSchema(held)
	}
	if with.SchemaFits() && next.Shards[0].Name == old.Shards[0].Name { // another first shard has other OIDs
		k.current.adopt(with)
		k.next = nil
		return
	}
	err := k.service.On(ctx, &next.Shards[0], func(c *backend.Conn) error { return k.read(ctx, c, next, nil) })
	if err != nil {
		k.log.Error("a new topology is not in force yet: the tables cannot be read to be placed by its rules", "epoch", next.Epoch, "error", err)
		return
	}
	k.next = nil
}

// Changed reads the schema again, soon: another proxy has changed it.
func (k *SchemaKeeper) Changed() {
	if k.pending.Swap(true) {
		return // the next read sees it
	}
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), backend.ServiceTime)
		defer cancel()
		k.mu.Lock()
		defer k.mu.Unlock()
		k.pending.Store(false)
		if err := k.readLocked(ctx, nil); err != nil {
			k.log.Warn("the schema could not be read after a change by another proxy", "error", err)
		}
	}()
}

// run retries the work of Publish and Changed after a failure, and starts confirm wholeAfter after a partial read. It returns when ctx ends.
func (k *SchemaKeeper) run(ctx context.Context) {
	for range sleep.Ticks(ctx, time.Second) {
		limited, cancel := context.WithTimeout(ctx, backend.ServiceTime)
		k.mu.Lock()
		k.adoptLocked(limited)
		due := !k.partly.IsZero() && time.Since(k.partly) > wholeAfter
		k.mu.Unlock()
		cancel()
		if k.missed.Swap(false) || k.level.UpgradeDue() || k.levelsChanged(ctx) { // without a catalog, nobody announces an upgrade by another proxy
			k.Changed()
		}
		if due && !k.confirming.Swap(true) {
			go k.confirm()
		}
	}
}

// levelsChanged reports whether the first shard has other feature levels than the schema. It asks only while an upgrade is available.
func (k *SchemaKeeper) levelsChanged(ctx context.Context) (changed bool) {
	now := k.current.Load()
	if now.UpgradeDue() || !now.Schema.Levels.UpgradeAvailable() {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(RenewTime))
	defer cancel()
	_ = k.service.On(ctx, &now.Shards[0], func(c *backend.Conn) error { // run asks again
		rows, err := c.Rows(ctx, "SELECT "+topology.LevelsSQL)
		changed = err == nil && topology.ParseLevels(rows[0][0]) != now.Schema.Levels
		return err
	})
	return changed
}

// confirm reads the whole schema in the background, after partial reads. If the schema changes meanwhile, it drops its result, and runs again later.
func (k *SchemaKeeper) confirm() {
	defer k.confirming.Store(false)
	ctx, cancel := context.WithTimeout(context.Background(), backend.ServiceTime)
	defer cancel()
	now := k.current.Load()
	var whole *topology.Schema
	err := k.service.On(ctx, &now.Shards[0], func(c *backend.Conn) (err error) {
		whole, err = k.load(ctx, c, now, nil)
		return err
	})
	k.mu.Lock()
	defer k.mu.Unlock()
	switch latest := k.current.Load(); {
	case err != nil:
		k.partly = time.Now() // try again later
		k.log.Warn("the schema could not be read again after changes", "error", err)
	case latest.Schema.Version != now.Schema.Version || !latest.WithSchema(whole).SchemaFits():
	default:
		if k.partly = (time.Time{}); whole.SharesRelations(now.Schema) { // some tables were locked
			k.partly = time.Now()
		}
		if !whole.Same(now.Schema) {
			k.current.adopt(latest.WithSchema(whole))
		}
	}
}

// learn reads the schema from the first shard that answers. It first calls also with the same connection.
func (k *SchemaKeeper) learn(ctx context.Context, also func(*backend.Conn) error) error {
	var errs []error
	for shard := range k.current.Load().Shards {
		err := k.learnFrom(ctx, topology.ShardID(shard), also)
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func (k *SchemaKeeper) learnFrom(ctx context.Context, shard topology.ShardID, also func(*backend.Conn) error) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	snap := k.current.Load()
	if int(shard) >= len(snap.Shards) {
		return errors.New("the topology has just changed")
	}
	return k.service.On(ctx, &snap.Shards[shard], func(c *backend.Conn) error {
		if err := also(c); err != nil {
			return err
		}
		return k.read(ctx, c, snap, nil)
	})
}

// read reads the schema on c, places its tables by the rules of snap, and puts both in force.
// It reads only the given changes, or the whole schema if changes is nil. The caller holds mu.
func (k *SchemaKeeper) read(ctx context.Context, c *backend.Conn, snap *topology.Snapshot, changes *inspect.Changes) error {
	if changes == nil {
		k.Wholes.Add(1)
	}
	schema, err := k.load(ctx, c, snap, changes)
	if err != nil {
		return err
	}
	k.partly = time.Time{}
	if changes != nil || schema.SharesRelations(k.current.Load().Schema) {
		k.partly = time.Now()
	}
	k.current.adopt(snap.WithSchema(schema))
	return nil
}

// load reads the schema on c: all of it where changes is nil.
func (k *SchemaKeeper) load(ctx context.Context, c *backend.Conn, snap *topology.Snapshot, changes *inspect.Changes) (*topology.Schema, error) {
	query := func(_ context.Context, sql string) ([][]string, error) { return c.Rows(ctx, sql) }
	schema, err := inspect.Alone(ctx, query, func() (*topology.Schema, error) {
		return inspect.UpdateSchema(ctx, query, k.current.Load().Schema, snap.Rules, changes)
	})
	if err != nil {
		return nil, fmt.Errorf("read the schema: %w", err)
	}
	_ = k.level.Note(schema.Levels) // sessions ask the guard themselves
	if changes == nil {
		k.readSecret(ctx, query)
	}
	return schema, nil
}

// readSecret reads the secret of the shards. Without it most statements still work, so a failure keeps no schema from being used.
func (k *SchemaKeeper) readSecret(ctx context.Context, query inspect.Query) {
	secret, _, err := fence.ReadSecret(ctx, query)
	if err != nil {
		k.log.Warn("the secret of the shards cannot be read; cluster.service_user must own shardproxy.secret, or be a member of its owner", "error", err)
		return
	}
	k.secret.Store(secret)
}

// Secret returns the secret with which sessions prove that a call is the proxy's.
func (k *SchemaKeeper) Secret() fence.Secret {
	secret, _ := k.secret.Load().(fence.Secret)
	return secret
}

// Reload reads the whole schema again, unless another such read begins and ends while Reload waits for the lock.
func (k *SchemaKeeper) Reload(ctx context.Context) error {
	wholes := k.Wholes.Load()
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.Wholes.Load() != wholes {
		return nil
	}
	return k.readLocked(ctx, nil)
}

// Follow puts the schema of a transaction in force after its commit. own is the snapshot with which the transaction worked.
// changes are the changes that it has read, nil if it has read none.
func (k *SchemaKeeper) Follow(ctx context.Context, own *topology.Snapshot, changes *inspect.Changes) error {
	if changes.MakesTriggers() {
		k.pools.SchemaChanged()
	}
	if own == nil || changes.All() {
		return k.Reload(ctx)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.current.Load()
	if next := now.WithSchema(own.Schema); own.Schema.Follows(now.Schema) && next.SchemaFits() {
		k.partly = time.Now()
		k.current.adopt(next)
		return nil
	}
	return k.readLocked(ctx, changes)
}

// readLocked reads the schema for the topology in force. The caller holds mu.
func (k *SchemaKeeper) readLocked(ctx context.Context, changes *inspect.Changes) error {
	now := k.current.Load()
	err := k.service.On(ctx, &now.Shards[0], func(c *backend.Conn) error { return k.read(ctx, c, now, changes) })
	if err != nil {
		k.missed.Store(true)
	}
	return err
}

// Statement returns a query of the system catalogs as a named statement. Backends keep it prepared, because planning it takes longer than running it.
func (k *SchemaKeeper) Statement(sql string) *backend.Statement {
	if st, ok := k.queries.Load(sql); ok {
		return st.(*backend.Statement)
	}
	if k.queryBytes.Add(int64(len(sql))) > memoBytesMax { // texts name tables, and these come and go
		k.queries.Clear()
		k.queryBytes.Store(int64(len(sql)))
	}
	name := fnv.New64a()
	_, _ = name.Write([]byte(sql))
	st, _ := k.queries.LoadOrStore(sql, &backend.Statement{Name: fmt.Sprintf("%sschema_%x", backend.StatementPrefix, name.Sum64()), SQL: sql})
	return st.(*backend.Statement)
}
