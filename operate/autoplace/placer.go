package autoplace

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/internal/sleep"
	"shardproxy/internal/timelimit"
	"shardproxy/operate/advice"
	"shardproxy/operate/gain"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
	"shardproxy/topology/inspect"
)

const (
	settingsEvery = 5 * time.Second // how soon a change of the settings takes effect
	adviceTime    = 5 * time.Minute
)

// Config is the configuration of a Placer.
type Config struct {
	Settings func() Settings
	Catalog  *catalog.Catalog
	Snapshot func() *topology.Snapshot
	Proxy    func() (*pgconn.Config, error) // leads to this proxy, as a role that owns the tables
	// Statements returns the statements that all proxies have seen, and how many proxies have not answered.
	Statements func(ctx context.Context) (list []advice.Statement, missing int)
	Tables     func(ctx context.Context) gain.Report
	Moving     func(ctx context.Context) (bool, error) // reports whether a move of key ranges is open
	Log        *slog.Logger
}

// Placer looks at the advice from time to time, and applies the steps that clearly pay.
type Placer struct {
	cfg             Config
	applied, errors atomic.Int64
}

// New returns a Placer.
func New(cfg Config) *Placer { return &Placer{cfg: cfg} }

// Counts returns how many steps this proxy has applied, and how many of its looks have ended with an error.
func (p *Placer) Counts() (applied, errors int64) { return p.applied.Load(), p.errors.Load() }

// term is the work of a Placer under one lease.
type term struct {
	*Placer
	lease  catalog.Lease
	proxy  *pgconn.Config
	before []topology.PlacementStep // the steps of the last advice
	seen   int64                    // the calls on which it rested
}

// Lead works until ctx ends. The caller holds the lease as long.
func (p *Placer) Lead(ctx context.Context, lease catalog.Lease) {
	t := &term{Placer: p, lease: lease}
	var last time.Time
	for sleep.For(ctx, min(settingsEvery, p.cfg.Settings().Every)) == nil {
		switch s := p.cfg.Settings(); {
		case !s.On:
			t.before, t.seen = nil, 0
		case time.Since(last) >= s.Every:
			t.lookAndRecord(ctx, s)
			last = time.Now()
		}
	}
}

// lookAndRecord looks once, and puts the decision or the error into the journal. The look ends early if the setting is switched off.
func (t *term) lookAndRecord(ctx context.Context, s Settings) {
	looking, stop := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for range sleep.Ticks(looking, settingsEvery) {
			if !t.cfg.Settings().On {
				stop()
			}
		}
	})
	why, err := t.look(looking, s)
	stopped := looking.Err() != nil
	stop()
	watcher.Wait()
	entry := catalog.AutoPlacement{Outcome: catalog.AutoDecided, Detail: why}
	switch {
	case err != nil && stopped:
		return
	case err != nil:
		t.errors.Add(1)
		t.cfg.Log.Warn("the advice on placements is not applied", "error", err)
		entry = catalog.AutoPlacement{Outcome: catalog.AutoError, Detail: err.Error()}
	}
	t.record(ctx, entry)
}

// record writes to the journal, also when the term has just ended.
func (t *term) record(ctx context.Context, entries ...catalog.AutoPlacement) {
	const patience = 2 * time.Second
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timelimit.Of(patience))
	defer cancel()
	if err := t.cfg.Catalog.SaveAutoPlacements(ctx, t.lease, entries...); err != nil {
		t.cfg.Log.Warn("the journal of placements lacks an entry", "error", err)
	}
}

// look gets the advice, and applies what decide returns.
func (t *term) look(ctx context.Context, s Settings) (why string, err error) {
	defer func() { // a bug in optional work must not end the sessions of this proxy
		if r := recover(); r != nil {
			t.cfg.Log.Error("panic in the advice on placements", "panic", r, "stack", string(debug.Stack()))
			err = fmt.Errorf("internal error: %v", r)
		}
	}()
	if t.proxy, err = t.cfg.Proxy(); err != nil {
		return "", err
	}
	journal, err := t.cfg.Catalog.AutoPlacements(ctx)
	if err == nil {
		err = t.clearInterrupted(ctx, journal)
	}
	if err != nil {
		return "", err
	}
	statements, missing := t.cfg.Statements(ctx)
	if missing > 0 { // a step could refuse a statement that only their clients send
		return "", fmt.Errorf("%d proxies have not told their statements: see shardctl peers", missing)
	}
	var calls int64
	for _, statement := range statements {
		calls += statement.Calls
	}
	if t.seen = min(t.seen, calls); calls-t.seen < s.Statements { // the same calls would only give the same advice
		return fmt.Sprintf("too few new statements: %d of %d", calls-t.seen, s.Statements), nil
	}
	before := t.before
	t.before, t.seen = nil, calls
	a, err := t.advise(ctx, statements, journal, s)
	if err != nil {
		return "", err
	}
	moving, err := t.cfg.Moving(ctx)
	if err != nil {
		return "", err
	}
	steps, why := decide(a, before, moving, s)
	if len(steps) == 0 {
		t.before = a.Changes()
		return why, nil
	}
	return "applied " + why, t.apply(ctx, a, steps)
}

// advise returns the advice for the tables that may change.
func (t *term) advise(ctx context.Context, statements []advice.Statement, journal []catalog.AutoPlacement, s Settings) (*advice.Advice, error) {
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(adviceTime))
	defer cancel()
	snap, free := t.cfg.Snapshot(), make(map[topology.TableName]bool)
	for _, table := range t.cfg.Tables(ctx).Tables {
		free[table.TableName] = !mustStay(snap.Schema, table.Table, table.Bytes, journal, s, time.Now())
	}
	conn, err := pgconn.ConnectConfig(ctx, t.proxy)
	if err != nil {
		return nil, err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	shards := owners(snap)
	db, err := advice.ReadCluster(ctx, snap.Schema.Description(), shards, inspect.Over(conn))
	if err != nil {
		return nil, err
	}
	return db.Current().Advise(ctx, advice.Request{
		Statements: statements, Shards: len(shards), CallsLeast: s.Statements, Stays: func(name topology.TableName) bool { return !free[name] },
	})
}

// owners returns the names of the shards that own keys, in the order of the map.
func owners(snap *topology.Snapshot) (names []string) {
	owns := make([]bool, len(snap.Shards))
	for _, r := range snap.Ranges() {
		owns[r.Shard] = true
	}
	for i, shard := range snap.Shards {
		if owns[i] {
			names = append(names, shard.Name)
		}
	}
	return names
}
