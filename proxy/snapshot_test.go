package proxy

import (
	"strings"
	"testing"
)

// TestSnapshotsAreShared holds that a transaction reads from the snapshot of another one on every shard, as the workers of pg_dump -j do.
func TestSnapshotsAreShared(t *testing.T) {
	k := newKit(t)
	leader, writer, worker := k.connect(), k.connect(), k.connect()
	writer.query("CREATE TABLE s (user_id int); INSERT INTO s SELECT generate_series(1, 30)")
	leader.query("BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY")
	name := leader.value("SELECT pg_catalog.pg_export_snapshot()")
	if n := strings.Count(name, ","); n != kitShards-1 {
		t.Fatalf("the snapshot is %q, want one name for each of %d shards", name, kitShards)
	}
	writer.query("DELETE FROM s WHERE user_id > 7")

	worker.want("BEGIN", "C:BEGIN Z:T")
	worker.want("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY", "C:SET Z:T")
	worker.want("SET TRANSACTION SNAPSHOT '"+name+"'", "C:SET Z:T")
	if n := worker.value("SELECT count(*) FROM s"); n != "30" {
		t.Errorf("the worker sees %s rows, want the 30 of the snapshot", n)
	}
	worker.query("COMMIT")
	worker.want("SELECT count(*) FROM s", "T D:7 C:SELECT 1 Z:I")

	worker.query("BEGIN ISOLATION LEVEL REPEATABLE READ")
	worker.want("SET TRANSACTION SNAPSHOT '00000003-0000001B-1'", "E:22023 Z:E")
	worker.query("ROLLBACK")
	leader.query("COMMIT")
	worker.query("BEGIN ISOLATION LEVEL REPEATABLE READ")
	worker.want("SET TRANSACTION SNAPSHOT '"+name+"'", "E:22023 Z:E") // PostgreSQL's own: it ends with its transaction
	worker.query("ROLLBACK")
	k.atRest()
}

// TestSnapshotReadsCopiesOnTheFirstShard holds that the first copy of a reference table fits a stream of changes, which has those of the first shard.
func TestSnapshotReadsCopiesOnTheFirstShard(t *testing.T) {
	k := newKit(t)
	export := func() (first, others string) {
		leader := k.connect()
		leader.query("BEGIN ISOLATION LEVEL REPEATABLE READ")
		first, others, _ = strings.Cut(leader.value("SELECT pg_export_snapshot()"), ",")
		return first, others
	}
	_, others := export()
	k.connect().query("INSERT INTO r VALUES (-1, 'between the snapshots')")
	first, _ := export()
	for range kitShards { // sessions begin on different shards
		worker := k.connect()
		worker.query("BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '" + first + "," + others + "'")
		worker.want("SELECT count(*) FROM r WHERE id = -1", "T D:1 C:SELECT 1 Z:T")
	}
}
