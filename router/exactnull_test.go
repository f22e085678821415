package router

import (
	"math/rand/v2"
	"testing"

	"shardproxy/topology"
)

// nullableSnapshot is movingSnapshot with rows that have no shard key, in all sharded tables but users.
func nullableSnapshot(t *testing.T, rng *rand.Rand) *topology.Snapshot {
	t.Helper()
	schema := testSchema()
	for _, table := range schema.Tables {
		if table.Kind == topology.Sharded && table.Key >= 0 && table.Name != "users" {
			table.Columns[table.Key].NotNull = false
		}
	}
	return movingSnapshot(t, rng).WithSchema(schema)
}

// TestNullKeysAreExact runs random statements over rows of which some have no shard key, while rows are on two shards.
func TestNullKeysAreExact(t *testing.T) {
	rng := rand.New(rand.NewPCG(*exactSeed, 2))
	c := newClusterOf(t, nullableSnapshot(t, rng))
	c.foreign = map[*topology.Table][]string{}
	for _, table := range c.sorted() {
		c.foreign[table] = c.foreignRows(t, table)
	}
	for _, sql := range []string{
		"SELECT * FROM events WHERE user_id IS NULL",
		"SELECT * FROM events e LEFT JOIN tasks t ON t.user_id = e.user_id WHERE t.user_id IS NULL",
		"SELECT * FROM events e LEFT JOIN tasks t USING (user_id) WHERE user_id IS NULL",
		"SELECT * FROM (SELECT user_id FROM events) e JOIN tasks t ON t.user_id IS NOT DISTINCT FROM e.user_id WHERE e.user_id IS NULL AND t.user_id IS NULL",
		"SELECT * FROM (SELECT user_id FROM events GROUP BY ROLLUP (user_id)) e WHERE user_id IS NULL",
		"INSERT INTO tasks (id, title, user_id) SELECT 9, 'new', user_id FROM events WHERE user_id IS NULL",
		"DELETE FROM events WHERE user_id IS NULL OR user_id = 3",
		"UPDATE events SET kind = 'new' WHERE user_id IS NOT DISTINCT FROM NULL",
	} {
		c.check(t, sql, nil)
	}
	g := &generator{rng: rng}
	ran := 0
	for i := range *exactCount / 3 {
		if c.check(t, g.statement(), nil) {
			ran++
		}
		if t.Failed() {
			t.Fatalf("statement %d of seed %d", i, *exactSeed)
		}
	}
	t.Logf("%d of %d statements ran", ran, *exactCount/3)
}
