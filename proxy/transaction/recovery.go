package transaction

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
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
	recoverMost  = 64 // servers looked at in one round, in turn: each may cost a connection

	forgetEvery  = 30 * time.Second        // for each shard: it takes three statements there, and nothing waits for it
	forgetShards = 16                      // in one round
	forgetTime   = 3 * backend.ServiceTime // for the old decisions of one round: the next look for prepared transactions waits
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
	Committed func(shard string)     // is called for a shard where a transaction may have been committed only now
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

// recover looks at the servers that this proxy has worked with, in turn.
func (r *Recovery) recover(ctx context.Context) {
	next, forgotten := 0, make(map[string]time.Time) // by shard
	for range sleep.Ticks(ctx, recoverEvery) {
		snap := r.Snapshot()
		shards := r.used(snap)
		r.seen.keep(shards)
		servers := make(map[string][]*topology.Shard)
		for _, shard := range shards {
			address := r.Watch.Primary(shard).Address()
			servers[address] = append(servers[address], shard)
		}
		addresses := slices.Sorted(maps.Keys(servers))
		var due []*topology.Shard
		for i := 0; i < min(len(addresses), recoverMost) && ctx.Err() == nil; i, next = i+1, next+1 {
			address := addresses[next%len(addresses)]
			if err := r.recoverServer(ctx, snap, servers[address]); err == nil {
				due = append(due, servers[address]...)
			} else if ctx.Err() == nil {
				r.Log.Debug("recovery of prepared transactions", "server", address, "error", err)
			}
		}
		due = slices.DeleteFunc(due, func(shard *topology.Shard) bool { return time.Since(forgotten[shard.Name]) < forgetEvery })
		slices.SortFunc(due, func(a, b *topology.Shard) int { return forgotten[a.Name].Compare(forgotten[b.Name]) })
		due = due[:min(len(due), forgetShards)]
		for _, shard := range due {
			forgotten[shard.Name] = time.Now()
		}
		limited, cancel := context.WithTimeout(ctx, forgetTime)
		err := r.Decisions.forget(limited, snap, due...)
		cancel()
		if err != nil && ctx.Err() == nil {
			r.Log.Debug("deleting old decisions", "error", err)
		}
	}
}

// recoverServer is Recover for shards of one server. It asks one shard which databases have prepared transactions.
// That shard is chosen at random, since a shard may be unreachable.
func (r *Recovery) recoverServer(ctx context.Context, snap *topology.Snapshot, shards []*topology.Shard) (err error) {
	var rows [][]string
	if len(shards) > 1 {
		if rows, err = r.Decisions.rows(ctx, shards[rand.N(len(shards))], "SELECT DISTINCT database FROM pg_catalog.pg_prepared_xacts"); err != nil {
			return err
		}
	}
	databases := slices.Concat(rows...)
	for _, shard := range shards {
		if len(shards) > 1 && !slices.Contains(databases, r.Watch.Primary(shard).Database) {
			r.seen.note(shard.Name, nil)
			continue
		}
		limited, cancel := context.WithTimeout(ctx, backend.ServiceTime)
		err = errors.Join(err, r.Recover(limited, snap, shard))
		cancel()
	}
	return err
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
