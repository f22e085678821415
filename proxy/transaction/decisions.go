package transaction

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"shardproxy/internal/timelimit"
	"shardproxy/proxy/backend"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

// The decision of a two-phase commit is a row in shardproxy.commits on the shard that commits first. The transaction itself inserts the row, so
// that its COMMIT is the decision. A row with aborted set is a tombstone: recovery inserts it before it rolls the other shards back, and a late
// COMMIT then fails on the primary key.
const (
	gidPrefix = "shardproxy:"

	decisionsInstalled = "SELECT pg_catalog.to_regclass('shardproxy.commits') IS NOT NULL"

	installTries = 5           // bounds how often Install tries against others that make the table too
	forgetAfter  = time.Minute // decisions older than this are deleted, once none of their participants is prepared
	forgetMost   = 1000        // at a time
)

// NewGID names a distributed transaction: cluster, first shard, random.
func NewGID(cluster, first string) string {
	var id [16]byte
	_, _ = rand.Read(id[:]) // never fails
	return gidPrefix + cluster + ":" + first + ":" + hex.EncodeToString(id[:])
}

// GIDOn is the name under which a shard prepares its part of the transaction gid. Shards may be databases of one server, which takes each name only
// once.
func GIDOn(gid, shard string) string { return gid + ":" + shard }

// splitGID splits the name under which a shard has prepared its part of a transaction: see GIDOn. It returns the name of the whole transaction, and its
// first shard, which has the decision. ok is false if no proxy of this cluster has made the name.
func splitGID(cluster, prepared, shard string) (gid, first string, ok bool) {
	gid, onShard := strings.CutSuffix(prepared, ":"+shard)
	rest, ours := strings.CutPrefix(gid, gidPrefix+cluster+":")
	first, _, named := strings.Cut(rest, ":")
	return gid, first, onShard && ours && named
}

// Decisions reads and writes the table shardproxy.commits of each shard.
type Decisions struct {
	service *backend.Service

	mu        sync.Mutex      // guards installed
	installed map[string]bool // by the name of the shard
}

// NewDecisions makes Decisions that have asked no shard yet.
func NewDecisions(service *backend.Service) *Decisions {
	return &Decisions{service: service, installed: make(map[string]bool)}
}

// Install makes the table of decisions on a shard, once in the life of the process.
func (d *Decisions) Install(ctx context.Context, shard *topology.Shard) error {
	d.mu.Lock()
	done := d.installed[shard.Name]
	d.mu.Unlock()
	if done {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(backend.ServiceTime))
	defer cancel()
	err := d.service.On(ctx, shard, func(c *backend.Conn) error {
		// Other proxies, and commands that install fences, may do the same at this moment. PostgreSQL refuses the second of them, in one of several
		// ways, once the first has committed. What the first has not made, the next try makes.
		for try := 1; ; try++ {
			if there, err := hasTable(ctx, c); err == nil && there {
				return nil
			}
			_, err := c.Rows(ctx, fence.CommitsSQL)
			var refused *wire.Error
			if try == installTries || !errors.As(err, &refused) {
				return err
			}
			if refused.Code == wire.CodeInsufficientPrivilege {
				return refused.WithHint("cluster.service_user makes the schema shardproxy for commits over several shards: GRANT CREATE ON DATABASE … TO it, on shard %s.", shard.Name)
			}
		}
	})
	if err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.installed[shard.Name] = true
	return nil
}

// hasTable reports whether a shard has the table of decisions.
func hasTable(ctx context.Context, c *backend.Conn) (bool, error) {
	rows, err := c.Rows(ctx, decisionsInstalled)
	return err == nil && len(rows) == 1 && rows[0][0] == "t", err
}

// Outcome reports whether a transaction was committed. Where it was not, it never will be: Outcome leaves a tombstone. first is the shard that decides.
func (d *Decisions) Outcome(ctx context.Context, first *topology.Shard, gid string) (committed bool, err error) {
	if err := d.Install(ctx, first); err != nil {
		return false, err
	}
	err = d.service.On(ctx, first, func(c *backend.Conn) error {
		if _, err := c.Rows(ctx, "INSERT INTO shardproxy.commits (gid, aborted) VALUES ("+backend.Literal(gid)+", true) ON CONFLICT DO NOTHING"); err != nil {
			return err
		}
		rows, err := c.Rows(ctx, "SELECT aborted FROM shardproxy.commits WHERE gid = "+backend.Literal(gid))
		if err == nil && len(rows) != 1 {
			err = errors.New("the decision record has gone")
		}
		if err == nil {
			committed = rows[0][0] == "f"
		}
		return err
	})
	return committed, err
}

// forget deletes old decisions of a shard whose participants have all committed. Tombstones stay: a proxy that hangs may still want to commit. The
// decisions of a participant that does not answer stay too.
func (d *Decisions) forget(ctx context.Context, snap *topology.Snapshot, first *topology.Shard) error {
	for {
		if gone, err := d.forgetSome(ctx, snap, first); err != nil || gone < forgetMost/2 {
			return err
		}
	}
}

// forgetSome is forget for at most forgetMost decisions. It tells how many are gone.
func (d *Decisions) forgetSome(ctx context.Context, snap *topology.Snapshot, first *topology.Shard) (int, error) {
	waiting := make(map[string][]string) // participant → gids
	var all []string
	err := d.service.On(ctx, first, func(c *backend.Conn) error {
		if there, err := hasTable(ctx, c); !there {
			return err
		}
		rows, err := c.Rows(ctx, "SELECT gid, pg_catalog.unnest(participants) FROM (SELECT gid, participants FROM shardproxy.commits WHERE NOT aborted"+
			" AND at < pg_catalog.now() - "+backend.Literal(forgetAfter.String())+"::interval LIMIT "+strconv.Itoa(forgetMost)+") old")
		for _, row := range rows {
			waiting[row[1]] = append(waiting[row[1]], row[0])
			all = append(all, row[0])
		}
		return err
	})
	if err != nil || len(all) == 0 {
		return 0, err
	}
	keep := make(map[string]bool)
	for name, gids := range waiting {
		var prepared [][]string
		err := errors.New("the shard is not in the map")
		if shard, there := snap.ShardByName(name); there {
			err = d.service.On(ctx, &snap.Shards[shard], func(c *backend.Conn) (err error) {
				prepared, err = c.Rows(ctx, "SELECT gid FROM pg_catalog.pg_prepared_xacts WHERE database = pg_catalog.current_database()")
				return err
			})
		}
		for _, gid := range gids {
			if err != nil || slices.ContainsFunc(prepared, func(row []string) bool { return row[0] == GIDOn(gid, name) }) {
				keep[gid] = true
			}
		}
	}
	var gone []string
	for _, gid := range slices.Compact(all) {
		if !keep[gid] {
			gone = append(gone, backend.Literal(gid))
		}
	}
	if len(gone) == 0 {
		return 0, nil
	}
	return len(gone), d.service.On(ctx, first, func(c *backend.Conn) error {
		_, err := c.Rows(ctx, "DELETE FROM shardproxy.commits WHERE gid IN ("+strings.Join(gone, ",")+")")
		return err
	})
}
