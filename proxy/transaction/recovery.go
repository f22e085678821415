package transaction

import (
	"context"
	"log/slog"
	"maps"
	"strconv"
	"sync"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/internal/sqlstate"
	"shardproxy/proxy/backend"
	"shardproxy/topology"
	"shardproxy/wire"
)

const (
	recoverAfter = 10 * time.Second // a prepared transaction of this age has lost its proxy
	recoverEvery = 5 * time.Second
	recoverMost  = 64 // shards looked at in one round, in turn: each may cost a connection

	forgetEvery = 30 * time.Second        // for each shard: it takes three statements there, and nothing waits for it
	forgetTime  = 3 * backend.ServiceTime // for the old decisions of one round: the next look for prepared transactions waits
)

// RecoveryConfig has what a Recovery needs.
type RecoveryConfig struct {
	Cluster   string // is part of the name of each transaction
	Decisions *Decisions
	Service   *backend.Service
	Watch     *backend.Watch
	Sessions  *backend.Pools // tell which shards the proxy works with
	Snapshot  func() *topology.Snapshot
	Known     func(role string) bool // reports whether we can connect as a role
	Committed func(shard string)     // is told of a shard where a transaction may have been committed only now
	Log       *slog.Logger
}

// Recovery ends prepared transactions that their session did not end.
type Recovery struct {
	RecoveryConfig
	leftovers chan leftover
	seen      sightings
}

// NewRecovery makes a Recovery that does nothing before Run.
func NewRecovery(cfg RecoveryConfig) *Recovery {
	return &Recovery{RecoveryConfig: cfg, leftovers: make(chan leftover, leftoversMax)}
}

// Run ends what is left over, and looks for prepared transactions whose proxy has gone, until ctx ends.
func (r *Recovery) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { r.endLeftovers(ctx) })
	wg.Go(func() { r.recover(ctx) })
	wg.Wait()
	return ctx.Err()
}

// recover looks at the shards that this proxy has worked with, in turn.
func (r *Recovery) recover(ctx context.Context) {
	next, forgotten := 0, make(map[string]time.Time) // by shard
	for range sleep.Ticks(ctx, recoverEvery) {
		snap := r.Snapshot()
		shards := r.used(snap)
		r.seen.keep(shards)
		maps.DeleteFunc(forgotten, func(_ string, at time.Time) bool { return time.Since(at) > forgetEvery })
		var due []*topology.Shard
		for range min(len(shards), recoverMost) {
			if ctx.Err() != nil {
				return
			}
			shard := shards[next%len(shards)]
			next++
			limited, cancel := context.WithTimeout(ctx, backend.ServiceTime)
			err := r.Recover(limited, snap, shard)
			cancel()
			if err == nil && forgotten[shard.Name].IsZero() {
				due, forgotten[shard.Name] = append(due, shard), time.Now()
			} else if err != nil && ctx.Err() == nil {
				r.Log.Debug("recovery of prepared transactions", "shard", shard.Name, "error", err)
			}
		}
		limited, cancel := context.WithTimeout(ctx, forgetTime)
		err := r.Decisions.forget(limited, snap, due...)
		cancel()
		if err != nil && ctx.Err() == nil {
			r.Log.Debug("deleting old decisions", "error", err)
		}
	}
}

// used gives the shards in use on which sessions have a pool. Recovery connects to no other.
func (r *Recovery) used(snap *topology.Snapshot) []*topology.Shard {
	pools := make(map[backend.Key]bool)
	for _, p := range r.Sessions.All() {
		pools[backend.Key{Address: p.Key().Address, Database: p.Key().Database}] = true
	}
	var shards []*topology.Shard
	for i := range snap.Shards {
		shard := &snap.Shards[i]
		node := r.Watch.Primary(shard)
		if pools[backend.Key{Address: node.Address(), Database: node.Database}] && r.Watch.InUse(shard.Name) {
			shards = append(shards, shard)
		}
	}
	return shards
}

// Recover ends the old prepared transactions of a shard of snap as the first shard of each has decided.
func (r *Recovery) Recover(ctx context.Context, snap *topology.Snapshot, shard *topology.Shard) error {
	var gids, owners []string
	ages := make(map[string]time.Duration) // by gid, of the young ones too
	err := r.Service.On(ctx, shard, func(c *backend.Conn) error {
		rows, err := c.Rows(ctx, "SELECT gid, owner, (EXTRACT(epoch FROM pg_catalog.clock_timestamp() - prepared) * 1000)::pg_catalog.int8"+
			" FROM pg_catalog.pg_prepared_xacts WHERE database = pg_catalog.current_database()"+
			" AND pg_catalog.starts_with(gid, "+backend.Literal(gidPrefix+r.Cluster+":")+")")
		for _, row := range rows {
			ms, _ := strconv.ParseInt(row[2], 10, 64) // it is an int8
			if ages[row[0]] = time.Duration(ms) * time.Millisecond; ages[row[0]] > recoverAfter {
				gids, owners = append(gids, row[0]), append(owners, row[1])
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	defer r.seen.note(shard.Name, ages)
	for i, prepared := range gids {
		gid, name, ours := splitGID(r.Cluster, prepared, shard.Name)
		first, there := snap.ShardByName(name)
		if !ours || !there {
			r.Log.Error("a prepared transaction names an unknown shard", "gid", prepared)
			continue
		}
		committed, err := r.Decisions.outcome(ctx, &snap.Shards[first], gid, "SET LOCAL lock_timeout = '50ms'; ")
		if sqlstate.Is(err, wire.CodeLockNotAvailable) { // its proxy has yet to decide, as while further shards prepare in waves
			continue
		}
		if err != nil {
			return err
		}
		verb := "ROLLBACK PREPARED "
		if committed {
			verb = "COMMIT PREPARED "
		}
		end := func(c *backend.Conn) error {
			_, err := c.Rows(ctx, verb+backend.Literal(prepared))
			return err
		}
		// Only its owner, or a superuser, may end it. The owner is one of our users, unless the service user made it.
		if r.Known(owners[i]) {
			err = r.Service.OnAs(ctx, owners[i], shard, end)
		} else {
			err = r.Service.On(ctx, shard, end)
		}
		if err == nil {
			delete(ages, prepared)
		}
		r.Committed(shard.Name)
		r.Log.Warn("recovered a prepared transaction", "gid", prepared, "committed", committed, "shard", shard.Name, "error", err)
	}
	return nil
}
