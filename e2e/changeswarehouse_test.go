package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/e2e/harness"
	"shardproxy/internal/pgtest"
)

const warehouseSchema = `
	CREATE TABLE users (id bigint PRIMARY KEY, n bigint NOT NULL);
	CREATE TABLE projects (id bigint PRIMARY KEY, creator_user_id bigint NOT NULL REFERENCES users, n bigint NOT NULL);
	CREATE TABLE tracks (id bigint PRIMARY KEY, project_id bigint NOT NULL REFERENCES projects ON DELETE CASCADE);
	CREATE TABLE plans (id int PRIMARY KEY, n bigint NOT NULL)`

// warehouseOrder makes the warehouse note each UPDATE that does not follow the one before.
const warehouseOrder = `
	CREATE TABLE disorder (what text);
	CREATE FUNCTION ordered() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
		IF NEW.n <> OLD.n + 1 THEN INSERT INTO public.disorder VALUES (format('%s: %s after %s', TG_TABLE_NAME, NEW, OLD)); END IF;
		RETURN NEW; END$$;
	CREATE TRIGGER ordered BEFORE UPDATE ON users FOR EACH ROW EXECUTE FUNCTION ordered();
	CREATE TRIGGER ordered BEFORE UPDATE ON plans FOR EACH ROW EXECUTE FUNCTION ordered();
	ALTER TABLE users ENABLE ALWAYS TRIGGER ordered;
	ALTER TABLE plans ENABLE ALWAYS TRIGGER ordered`

// warehouses fills two plain databases by CREATE SUBSCRIPTION while clients write: one has a subscription for each shard, the other one for all. Then a shard
// joins, gets key ranges, and another one is drained and removed.
func (c *changesTest) warehouses(t *testing.T) {
	pgtest.NeedPgDump(t) // a shard is added
	c.app.must(t, warehouseSchema)
	c.app.must(t, `INSERT INTO users SELECT g, 0 FROM generate_series(1, 200) g; INSERT INTO projects SELECT g, g, 0 FROM generate_series(1, 200) g;
		INSERT INTO tracks SELECT g, g % 200 + 1 FROM generate_series(1, 400) g; INSERT INTO plans VALUES (1, 0);
		CREATE PUBLICATION everything FOR TABLE users, projects, tracks, plans`)
	var dsns [2]string
	for i := range dsns {
		dsns[i] = c.plain.DSN(c.plain.CreateDatabase(t))
		connect(t, dsns[i]).must(t, warehouseSchema+";"+warehouseOrder)
	}
	each, one := connect(t, dsns[0]), connect(t, dsns[1])
	subscribe := func(warehouse *session, name, shard, with string) {
		warehouse.mustf(t, "CREATE SUBSCRIPTION %s CONNECTION '%s&application_name=%[1]s' PUBLICATION everything %[3]s",
			name, shardDSN(c.Proxies[1].DSN, shard), with)
	}
	progress, stop := c.writeForWarehouses(t)
	subscribe(each, "each_s1", "s1", "")
	subscribe(each, "each_s2", "s2", "")
	subscribe(one, "one", "", "")
	for _, dsn := range dsns {
		waitFor(t, "the first copy is done", func() bool {
			rows, err := rowsAt(c.ctx, dsn, "SELECT FROM pg_subscription_rel WHERE srsubstate <> 'r'")
			return err == nil && len(rows) == 0
		})
	}
	progress()

	early := c.reader(t, shardDSN(c.DSN(), "s2"))
	c.must(t, early, "CREATE_REPLICATION_SLOT late_s2 LOGICAL pgoutput")
	c.must(t, early, "SELECT pg_drop_replication_slot('late_s2')") // the note of its copy stays

	growAdd(t, c.ctl, harness.Shard{Name: "s3", Nodes: c.Spares})
	const starts = "SELECT starts FROM shardproxy.streams WHERE name = 'one'"
	before, namesake := onShard(t, c.Shards[0], starts), c.reader(t, shardDSN(c.DSN(), "s3"))
	c.must(t, namesake, "CREATE_REPLICATION_SLOT one LOGICAL pgoutput")
	c.must(t, namesake, "DROP_REPLICATION_SLOT one")
	if after := onShard(t, c.Shards[0], starts); !cmp.Equal(before, after) {
		t.Errorf("a replication slot of s3 with the name of the one stream has changed where that begins: %v, want %v", after, before)
	}
	subscribe(each, "each_s3", "s3", "WITH (create_slot = false, copy_data = false)")
	each.must(t, "ALTER SUBSCRIPTION each_s2 DISABLE") // so the stream of s3 must wait
	c.ctl.ok("shard", "drain", "s2", "--wait", "--finish")
	progress()
	if _, err := c.reader(t, shardDSN(c.DSN(), "s3")).rows(c.ctx, "CREATE_REPLICATION_SLOT late_s3 LOGICAL pgoutput"); sqlState(err) != "55000" {
		t.Errorf("a first copy of s3, after a move from s2 which the consumer has copied: %v, want 55000", err)
	}
	if out, errOut, status := c.ctl.run("shard", "remove", "s2"); status == 0 || !strings.Contains(errOut, "each") {
		t.Errorf("shard remove before the consumer has read all: status %d\n%s%s", status, out, errOut)
	}
	each.must(t, "ALTER SUBSCRIPTION each_s2 ENABLE")
	waitFor(t, "the drained shard can be removed", func() bool {
		_, _, status := c.ctl.run("shard", "remove", "s2")
		return status == 0
	})
	for _, sql := range []string{"ALTER SUBSCRIPTION each_s2 DISABLE", "ALTER SUBSCRIPTION each_s2 SET (slot_name = NONE)", "DROP SUBSCRIPTION each_s2"} {
		each.must(t, sql)
	}
	progress()
	stop()

	for _, dsn := range dsns {
		for _, table := range []string{"users", "projects", "tracks", "plans"} {
			awaitRows(c.ctx, t, c.DSN(), table, func() []string {
				rows, _ := sortedRows(c.ctx, dsn, "SELECT * FROM "+table)
				return rows
			})
		}
		if rows, err := rowsAt(c.ctx, dsn, "SELECT * FROM disorder LIMIT 5"); err != nil || len(rows) > 0 {
			t.Errorf("changes out of order: %v, %v", rows, err)
		}
	}
	one.must(t, "DROP SUBSCRIPTION one")
	each.must(t, "DROP SUBSCRIPTION each_s1")
	each.must(t, "DROP SUBSCRIPTION each_s3")
	for _, server := range []harness.Shard{c.Shards[0], {Nodes: c.Spares}} {
		if left := onShard(t, server, "SELECT slot_name FROM pg_replication_slots UNION ALL SELECT name FROM shardproxy.streams"); len(left) > 0 {
			t.Errorf("after DROP SUBSCRIPTION there is still %v", left)
		}
	}
}

// writeForWarehouses writes on one shard, on two, and on all, until stop. progress waits for some more transactions.
func (c *changesTest) writeForWarehouses(t *testing.T) (progress, stop func()) {
	ctx, cancel := context.WithCancel(c.ctx)
	var writers sync.WaitGroup
	var done atomic.Int64
	for w, proxy := range c.Proxies {
		conn, err := pgconn.Connect(ctx, proxy.DSN)
		if err != nil {
			t.Fatal(err)
		}
		writers.Go(func() {
			defer conn.Close(c.ctx)
			random := rand.New(rand.NewPCG(22, uint64(w)))
			for n := 0; ctx.Err() == nil; n++ {
				a, b := 1+random.IntN(100), 101+random.IntN(100)
				sql := []string{
					fmt.Sprintf("UPDATE users SET n = n + 1 WHERE id = %d", a),
					fmt.Sprintf("BEGIN; UPDATE users SET n = n + 1 WHERE id = %d; UPDATE users SET n = n + 1 WHERE id = %d; COMMIT", a, b),
					fmt.Sprintf("INSERT INTO tracks VALUES (%d, %d)", 1000+2*n+w, b),
					fmt.Sprintf("DELETE FROM tracks WHERE project_id = %d", b),
					"UPDATE plans SET n = n + 1",
				}[random.IntN(5)]
				if _, err := conn.Exec(c.ctx, sql).ReadAll(); err == nil {
					done.Add(1)
				} else if _, again := conn.Exec(c.ctx, "ROLLBACK").ReadAll(); sqlState(err) != "40001" || again != nil {
					t.Errorf("%s: %v", sql, err)
					return
				}
				<-time.After(5 * time.Millisecond) // the pace of the load
			}
		})
	}
	stop = func() {
		cancel()
		writers.Wait()
	}
	t.Cleanup(stop)
	return func() {
		from := done.Load()
		waitFor(t, "the writers go on", func() bool { return done.Load() > from+100 })
	}, stop
}

// awaitRows waits until a consumer has the rows that a table has at dsn.
func awaitRows(ctx context.Context, t *testing.T, dsn, table string, consumer func() []string) {
	t.Helper()
	for deadline := time.Now().Add(waitPatience); ; time.Sleep(100 * time.Millisecond) {
		want, err := sortedRows(ctx, dsn, "SELECT * FROM "+table)
		got := consumer()
		if err == nil && slices.Equal(want, got) {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("table %s: %v (-cluster +consumer):\n%.3000s", table, err, cmp.Diff(want, got))
		}
	}
}
