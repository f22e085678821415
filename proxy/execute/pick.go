package execute

import (
	"context"
	"slices"
	"strconv"

	"shardproxy/proxy/rowbuf"
	"shardproxy/topology"
	"shardproxy/wire"
)

// With LIMIT and FOR UPDATE, each shard locks as many rows as the whole result may have. Within a transaction, the locks on the other rows must be released.
// PostgreSQL can only release all locks since a savepoint, so a shard then locks the needed number of rows again. Meanwhile other sessions may take some of
// the rows, just as they could before this statement.

const pickSavepoint = " SAVEPOINT shardproxy_pick"

// scanPicked is scan for a Gather that has a Pick.
func (g *gathering) scanPicked(ctx context.Context) error {
	shards := g.needs.Shards
	for _, shard := range shards {
		if err := g.shards.Queue(ctx, Fragment{Shard: shard, SQL: pickSavepoint[1:]}); err != nil {
			return err
		}
	}
	if err := g.scan(ctx, false); err != nil {
		return err
	}
	i, text := g.op.Pick()
	pick, err := g.fragment(g.first, &text, g.arrays(&text), asText)
	if err != nil {
		return err
	}
	pick.Into = &rowbuf.Buffer{Bounds: &g.bounds}
	if err := g.shards.Collect(ctx, []Fragment{pick}); err != nil {
		return err
	}
	picked, locked := countByShard(pick.Into), countByShard(&g.sources[i])
	// A session that waits for a row again must not hold rows of later shards.
	anew := g.op.Scans[i].Waits && slices.ContainsFunc(shards, func(shard topology.ShardID) bool { return 0 < picked[shard] && picked[shard] < locked[shard] })
	excess := func(shard topology.ShardID) bool { return anew || picked[shard] < locked[shard] }
	kept := rowbuf.Buffer{Bounds: &g.bounds}
	for row := range g.sources[i].All() {
		if !excess(shardOf(row)) {
			kept.Append(row...)
		}
	}
	g.sources[i] = kept
	unlocks := make([]Fragment, len(shards))
	for k, shard := range shards {
		unlocks[k] = Fragment{Shard: shard, SQL: "ROLLBACK TO" + pickSavepoint, Effect: RollsBack}
	}
	if anew {
		if err := g.shards.Collect(ctx, unlocks); err != nil {
			return err
		}
	}
	releases := make([]Fragment, len(shards))
	for k, shard := range shards {
		releases[k] = Fragment{Shard: shard, SQL: "RELEASE" + pickSavepoint}
		if excess(shard) && !anew { // in one write with the statement that locks the rows again
			err = g.shards.Queue(ctx, unlocks[k])
		}
		if err == nil && excess(shard) && picked[shard] > 0 {
			err = g.lockAgain(ctx, i, shard, picked[shard])
		}
		if err != nil {
			return err
		}
	}
	return g.shards.Collect(ctx, releases)
}

// lockAgain has a shard give its first rows of a scan once more.
func (g *gathering) lockAgain(ctx context.Context, i int, shard topology.ShardID, rows int) error {
	f, err := g.scanFragment(g.op.Scans[i], shard, asText)
	if err != nil {
		return err
	}
	f.Prepared.SQL, f.Reused, f.Into = "SELECT * FROM ("+f.Prepared.SQL+") AS q LIMIT "+strconv.Itoa(rows), false, &g.sources[i]
	want := f.Into.Rows + rows
	if err := g.shards.Collect(ctx, []Fragment{f}); err != nil {
		return err
	}
	if g.op.Scans[i].Waits && f.Into.Rows < want { // rows of other shards might have to replace the missing ones
		return wire.Errorf(wire.CodeSerializationFailure, "another transaction has changed rows that this statement was about to lock").
			WithHint("Run the transaction again.")
	}
	return nil
}

func countByShard(rows *rowbuf.Buffer) map[topology.ShardID]int {
	count := map[topology.ShardID]int{}
	for row := range rows.All() {
		count[shardOf(row)]++
	}
	return count
}

// shardOf reads the last column of a row, which has the number of the shard that gave the row.
func shardOf(row [][]byte) topology.ShardID {
	shard, _ := strconv.Atoi(string(row[len(row)-1][4:])) // the proxy has written it
	return topology.ShardID(shard)
}
