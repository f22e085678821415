package transaction

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"strconv"
	"strings"
	"sync"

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

	installTries = 5 // attempts of Install while other processes create the table too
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

// placePrefix begins a participant that a proxy of feature level 6 has named by an epoch and the place of an entry: #epoch:place.
const placePrefix = "#"

// participantIn returns the name of the shard that may still have a participant's part. A key range only moves after the parts on its shard have ended,
// so that is the owner of the place in any later map. If snap cannot tell, the result is no shard of it.
func participantIn(snap *topology.Snapshot, participant string) string {
	rest, byPlace := strings.CutPrefix(participant, placePrefix)
	if _, named := snap.ShardByName(participant); named || !byPlace {
		return participant
	}
	since, number, _ := strings.Cut(rest, ":")
	epoch, badEpoch := strconv.ParseUint(since, 10, 64)
	place, badPlace := strconv.ParseInt(number, 10, 64)
	if badEpoch != nil || badPlace != nil || snap.Epoch < topology.Epoch(epoch) {
		return participant
	}
	return snap.Shards[snap.Owner(topology.HashInt(place))].Name
}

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
				return refused.WithHint("cluster.service_user makes the schema shardproxy for commits over several shards: "+
					"GRANT CREATE ON DATABASE … TO it, on shard %s.", shard.Name)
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
	return d.outcome(ctx, first, gid, "")
}

// outcome is Outcome, with SQL that runs before the tombstone is inserted.
func (d *Decisions) outcome(ctx context.Context, first *topology.Shard, gid, before string) (committed bool, err error) {
	if err := d.Install(ctx, first); err != nil {
		return false, err
	}
	err = d.service.On(ctx, first, func(c *backend.Conn) error {
		if _, err := c.Rows(ctx,
			before+"INSERT INTO shardproxy.commits (gid, aborted) VALUES ("+backend.Literal(gid)+", true) ON CONFLICT DO NOTHING"); err != nil {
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
