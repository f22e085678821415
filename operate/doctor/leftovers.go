package doctor

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"shardproxy/internal/timelimit"
	"shardproxy/rebalance/mover"
	"shardproxy/topology/inspect"
)

// Objects that should vanish by themselves become findings after these times.
const (
	preparedAfter  = "1 minute"   // recovery ends a transaction that has lost its proxy within about 15 seconds
	recordAfter    = "10 minutes" // a decision is deleted a minute after it was made, once all participants have committed
	tombstoneAfter = "1 day"      // a proxy that hangs for so long will not come back to commit
)

// prepared is the group of old prepared transactions of one cluster, whose name is in theirs.
type prepared struct {
	cluster string
	count   int
	oldest  string // as an interval
}

// records counts the old rows of shardproxy.commits.
type records struct {
	decisions, tombstones int
}

func readPrepared(ctx context.Context, query inspect.Query, v *visit) error {
	rows, err := query(ctx, `SELECT pg_catalog.split_part(gid, ':', 2), pg_catalog.count(*),
			pg_catalog.date_trunc('second', pg_catalog.max(pg_catalog.clock_timestamp() - prepared))
		FROM pg_catalog.pg_prepared_xacts WHERE database = pg_catalog.current_database() AND pg_catalog.starts_with(gid, 'shardproxy:')
		AND prepared < pg_catalog.clock_timestamp() - '`+preparedAfter+`'::pg_catalog.interval GROUP BY 1 ORDER BY 1`)
	for _, row := range rows {
		n, _ := strconv.Atoi(row[1]) // a count that the server returned
		v.prepared = append(v.prepared, prepared{row[0], n, row[2]})
	}
	return err
}

func readRecords(ctx context.Context, query inspect.Query, v *visit) error {
	rows, err := query(ctx, "SELECT pg_catalog.to_regclass('shardproxy.commits') IS NOT NULL")
	if err != nil || len(rows) != 1 || rows[0][0] != "t" {
		return err
	}
	rows, err = query(ctx, `SELECT pg_catalog.count(*) FILTER (WHERE NOT aborted AND at < pg_catalog.now() - '`+recordAfter+`'::pg_catalog.interval),
			pg_catalog.count(*) FILTER (WHERE aborted AND at < pg_catalog.now() - '`+tombstoneAfter+`'::pg_catalog.interval) FROM shardproxy.commits`)
	if err == nil && len(rows) == 1 {
		v.records.decisions, _ = strconv.Atoi(rows[0][0])
		v.records.tombstones, _ = strconv.Atoi(rows[0][1])
	}
	return err
}

func readLeft(ctx context.Context, query inspect.Query, v *visit) (err error) {
	v.left, err = mover.Leftovers(ctx, query)
	return err
}

// judgeCommits adds findings for commits over several shards that have not ended.
func (x *examination) judgeCommits(shards []shardVisit) {
	for i := range shards {
		v := &shards[i]
		is := func(status Status, detail, hint string) { x.notes.add(checkCommits, status, v.Name, detail, hint) }
		for _, p := range v.primary.prepared {
			if p.cluster != x.Cluster {
				is(Warning, fmt.Sprintf("%s of another cluster, %s, the oldest for %s", plural(p.count, "prepared transaction"), p.cluster, p.oldest),
					"The database belonged to that cluster: end them as its first shards have decided, then COMMIT PREPARED or ROLLBACK PREPARED.")
				continue
			}
			is(Error, fmt.Sprintf("%s waiting for the end of a commit, the oldest for %s: they hold locks, and VACUUM back",
				agree(p.count, "prepared transaction", "is", "are"), p.oldest),
				"A proxy ends them once it reaches the shard that is named in each, after the cluster (SELECT gid FROM pg_prepared_xacts). "+
					"Look at the logs of the proxies for what keeps it.")
		}
		if n := v.primary.records.decisions; n > 0 {
			is(Warning, fmt.Sprintf("%s in shardproxy.commits older than %s", agree(n, "decision", "is", "are"), recordAfter),
				"A shard that took part was away, or has left the map. They go by themselves once all can be asked.")
		}
		if n := v.primary.records.tombstones; n > 0 {
			is(Warning, fmt.Sprintf("%s in shardproxy.commits older than %s", agree(n, "tombstone", "is", "are"), tombstoneAfter),
				"Nobody needs them any more: DELETE FROM shardproxy.commits WHERE aborted AND at < now() - interval '"+tombstoneAfter+"'.")
		}
	}
	x.notes.ok(checkCommits, "nothing is left of commits over several shards")
}

// judgeMoves adds findings for what moves have left behind, and removes it if clean is set.
func (x *examination) judgeMoves(ctx context.Context, shards []shardVisit, clean bool) {
	if slices.ContainsFunc(shards, func(v shardVisit) bool { return slices.ContainsFunc(v.primary.left, x.isLeft) }) {
		x.readMoves(ctx) // a move may have begun since; its name is in the journal before anything of it exists
	}
	busy := map[string]bool{} // moves that a replication connection still reads: nothing of them is removed
	for i := range shards {
		for _, l := range shards[i].primary.left {
			busy[l.Name] = busy[l.Name] || l.Active
		}
	}
	for i := range shards {
		v := &shards[i]
		for _, l := range v.primary.left {
			if x.isLeft(l) {
				detail, hint := x.leftover(ctx, v, l, busy[l.Name], clean)
				x.notes.add(checkMoves, Warning, v.Name, detail, hint)
			}
		}
	}
	x.notes.ok(checkMoves, "%s under way; nothing is left of others", agree(len(x.moves.open), "move", "is", "are"))
}

// leftover returns the finding for an object that belongs to no move. With clean, it removes the object, unless a
// replication connection still reads from its move.
func (x *examination) leftover(ctx context.Context, v *shardVisit, l mover.Leftover, busy, clean bool) (detail, hint string) {
	what := fmt.Sprintf("%s %s", l.Kind, l.Name)
	if !x.moves.known {
		return what + ": the catalog cannot be asked whether a move needs it", "Repeat this when the catalog is back."
	}
	if clean && !busy {
		ctx, cancel := context.WithTimeout(ctx, timelimit.Of(x.ShardTime))
		defer cancel()
		err := x.OnNode(ctx, v.primary.node, func(query inspect.Query) error {
			_, err := query(ctx, l.Removal())
			return err
		})
		if err != nil {
			return fmt.Sprintf("%s cannot be removed: %v", what, err), "On the shard: " + l.Removal() + "."
		}
		return what + " is removed: it belonged to no move", "Nothing more is to be done."
	}
	detail, hint = what+" belongs to no move that is under way", "shardctl doctor --clean removes it."
	if l.Keeps != "" {
		detail += ", and keeps " + l.Keeps + " of WAL"
	}
	if busy {
		hint = "Somebody streams for this move: another cluster with this database?"
	}
	return detail, hint
}

// isLeft reports whether an object on a shard belongs to no move that is known to be under way.
func (x *examination) isLeft(l mover.Leftover) bool {
	id, ours := l.Move(x.Cluster)
	return !ours || !x.moves.open[id]
}
