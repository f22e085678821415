package e2e

import (
	"fmt"
	"strings"
	"testing"

	"shardproxy/e2e/harness"
)

// TestSingleTables has the rows of single tables stay on the first shard, once, while a shard joins and the first one loses all its keys.
func TestSingleTables(t *testing.T) {
	needCluster(t)
	harness.Need(t, "pg_dump")
	c := clusterFor(t, harness.Options{Binary: proxyBin, Shards: 2, Args: []string{"--servers", "1", "--replicas", "0", "--spare", "1"}})
	s := connect(t, c.DSN())
	ctl := &controller{t, buildShardctl(t).path, c.Proxies[0].Admin}
	ctl.ok("table", "add", "--single", "queue.*")
	ctl.ok("table", "add", "--single", "tasks")
	ctl.ok("table", "add", "--reference", "oban_jobs")
	s.must(t, `CREATE SCHEMA queue;
		CREATE TABLE users (id int PRIMARY KEY);
		CREATE TABLE tasks (id serial PRIMARY KEY, user_id int REFERENCES users ON DELETE CASCADE);
		CREATE TABLE later (id int PRIMARY KEY, user_id int);
		CREATE TABLE queue.job (name text, n int) PARTITION BY LIST (name);
		CREATE FUNCTION queue.make(q text) RETURNS void LANGUAGE plpgsql AS
			$$ BEGIN EXECUTE format('CREATE TABLE queue.%I PARTITION OF queue.job (PRIMARY KEY (n)) FOR VALUES IN (%L)', q, q); END $$;
		CREATE FUNCTION queue.users() RETURNS bigint LANGUAGE plpgsql AS
			$$ BEGIN EXECUTE 'SELECT ' || 1; RETURN (SELECT count(*) FROM users); END $$;
		CREATE TABLE oban_jobs (id int);
		CREATE TABLE oban_producers (id int);
		INSERT INTO oban_producers VALUES (1);
		SELECT queue.make('mail');
		INSERT INTO users SELECT generate_series(1, 40);
		INSERT INTO tasks (user_id) SELECT id FROM users;
		INSERT INTO later SELECT id, id FROM users;
		INSERT INTO queue.job SELECT 'mail', 1000 + id FROM users`)
	shards := c.Shards
	check := func(when, table string, want ...int) {
		t.Helper()
		var got []int
		for _, shard := range shards {
			got = append(got, number(t, onShard(t, shard, "SELECT count(*) FROM "+table)[0][0]))
		}
		if all := firstColumn(s.must(t, "SELECT count(*) FROM "+table)); fmt.Sprint(got) != fmt.Sprint(want) || number(t, all) != want[0] {
			t.Errorf("%s: the shards have %v rows of %s, and clients see %s; want %v", when, got, table, all, want)
		}
	}
	check("beside a reference table of its queue", "oban_producers", 1, 1)
	for _, step := range []struct {
		place  string
		second int
	}{{"single", 0}, {"reference", 40}, {"single", 0}} {
		s.must(t, "ALTER TABLE later SET (shardproxy."+step.place+")")
		check("as a "+step.place+" table", "later", 40, step.second)
	}
	for _, sql := range []string{
		"/* shardproxy: shard=s2 */ INSERT INTO later VALUES (100)",
		"CREATE TABLE notes (user_id int, task int REFERENCES tasks)",
	} {
		if line, failed := s.simple(&entry{sql: sql}).failed(); !failed || !strings.Contains(line, "0A000") {
			t.Errorf("%s: %s, want 0A000", sql, line)
		}
	}
	s.must(t, "DO $$ BEGIN INSERT INTO later VALUES (100); INSERT INTO users VALUES (100); END $$")
	check("behind a block that also writes a sharded table", "later", 41, 0)
	s.must(t, "DO $$ DECLARE n int := 101; BEGIN INSERT INTO later VALUES (n); DELETE FROM users WHERE id <= 2; END $$")
	check("behind a block with a variable", "later", 42, 0)
	check("behind a block with a variable", "tasks", 38, 0)
	if got := firstColumn(s.must(t, "SELECT queue.users()")); got != "39" {
		t.Errorf("a function of the queue counts %s users, want 39", got)
	}

	spare := harness.Shard{Name: "s3", Nodes: c.Spares}
	growAdd(t, ctl, spare)
	shards = append(shards, spare)
	ctl.ok("shard", "drain", "s1", "--wait", "--finish")
	if left := onShard(t, shards[0], "SELECT count(*) FROM users")[0][0]; left != "0" {
		t.Errorf("the first shard still has %s users", left)
	}
	s.must(t, "DELETE FROM users WHERE id <= 10; INSERT INTO tasks (user_id) VALUES (11)")
	check("behind the drain", "tasks", 31, 0, 0)
	check("behind the drain", "queue.job", 40, 0, 0)
	ctl.ok("verify")
	ctl.ok("fence", "check")
	ctl.ok("doctor", "--deep")

	for range shards { // sessions begin on the shards in turn
		dump := strings.Join(output(t, c.DSN(), []string{"pg_dump"}), "\n")
		if n := strings.Count(dump, "mail\t1007\n"); n != 1 {
			t.Fatalf("pg_dump has a job %d times, want once:\n%s", n, dump)
		}
	}
}
