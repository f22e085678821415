package transaction

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/topology"
)

const (
	forgetAfter = time.Minute // decisions older than this are deleted, once none of their participants is prepared
	forgetMost  = 2000        // of one shard at a time
)

// oldDecisions are the names of the participants of some decisions, by gid.
type oldDecisions map[string][]string

// forget deletes old decisions of some shards whose participants have all committed. Tombstones stay: a proxy that hangs may still want to commit. The
// decisions of a participant that does not answer stay too.
//
// It reads the decisions of all shards first, and then asks the server of each participant once.
// So a shard gets the same few statements in a cluster of any size.
func (d *Decisions) forget(ctx context.Context, snap *topology.Snapshot, shards ...*topology.Shard) (failed error) {
	silent := make(map[string]bool) // servers that have not answered: each may cost backend.ServiceTime
	for len(shards) > 0 && ctx.Err() == nil {
		old := make([]oldDecisions, len(shards))
		for i, shard := range shards {
			var err error
			old[i], err = d.oldOn(ctx, snap, shard)
			failed = errors.Join(failed, err)
		}
		prepared := make(map[string][]string) // by server
		mayWait := func(gid, name string) bool {
			id, there := snap.ShardByName(name)
			if !there {
				return true
			}
			server := d.service.Address(&snap.Shards[id])
			if _, asked := prepared[server]; !asked && !silent[server] {
				rows, err := d.rows(ctx, &snap.Shards[id], "SELECT gid FROM pg_catalog.pg_prepared_xacts")
				prepared[server], silent[server] = slices.Concat(rows...), err != nil
			}
			return silent[server] || slices.Contains(prepared[server], GIDOn(gid, name))
		}
		var again []*topology.Shard
		for i, shard := range shards {
			var gone []string
			for gid, names := range old[i] {
				if !slices.ContainsFunc(names, func(name string) bool { return mayWait(gid, name) }) {
					gone = append(gone, backend.Literal(gid))
				}
			}
			if len(gone) == 0 {
				continue
			}
			_, err := d.rows(ctx, shard, "DELETE FROM shardproxy.commits WHERE gid IN ("+strings.Join(gone, ",")+")")
			if failed = errors.Join(failed, err); err == nil && len(gone) >= forgetMost/2 {
				again = append(again, shard)
			}
		}
		shards = again
	}
	return failed
}

// oldOn reads at most forgetMost old decisions of a shard.
func (d *Decisions) oldOn(ctx context.Context, snap *topology.Snapshot, shard *topology.Shard) (oldDecisions, error) {
	rows, err := d.rows(ctx, shard, decisionsInstalled)
	if err != nil || rows[0][0] != "t" {
		return nil, err
	}
	rows, err = d.rows(ctx, shard, "SELECT gid, pg_catalog.unnest(participants) FROM (SELECT gid, participants FROM shardproxy.commits WHERE NOT aborted"+
		" AND at < pg_catalog.now() - "+backend.Literal(forgetAfter.String())+"::interval LIMIT "+strconv.Itoa(forgetMost)+") old")
	if err != nil { // a decision may lack some of its participants
		return nil, err
	}
	old := make(oldDecisions)
	for _, row := range rows {
		old[row[0]] = append(old[row[0]], participantIn(snap, row[1]))
	}
	return old, nil
}

// rows runs one statement on a shard, within backend.ServiceTime.
func (d *Decisions) rows(ctx context.Context, shard *topology.Shard, sql string) (rows [][]string, err error) {
	ctx, cancel := context.WithTimeout(ctx, backend.ServiceTime)
	defer cancel()
	err = d.service.On(ctx, shard, func(c *backend.Conn) (err error) {
		rows, err = c.Rows(ctx, sql)
		return err
	})
	return rows, err
}
