package proxy

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"shardproxy/operate/upgrade"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// upgrade does what shardctl upgrade does.
func (k *kit) upgrade(progress func(string)) []globalindex.Result {
	k.t.Helper()
	u := upgrade.Upgrader{Builder: k.srv.Uniques()}
	results, err := u.Upgrade(k.t.Context(), true, progress)
	if err != nil {
		k.t.Fatalf("Upgrade = %v, want no error", err)
	}
	return results
}

// shardsLocking counts the shards on which open transactions have used a table or the entries of its primary key.
func (k *kit) shardsLocking(table string) (n int) {
	for shard := range kitShards {
		n += min(1, k.count(shard, "SELECT 1 FROM pg_locks l JOIN pg_class c ON c.oid = l.relation WHERE c.relname IN ('"+table+"', '"+table+"_pkey')"+
			" AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())"))
	}
	return n
}

func TestNoIDIsAcceptedTwice(t *testing.T) {
	k := newKit(t)
	a, b := k.connect(), k.connect()
	a.does("CREATE TABLE voucher (id serial PRIMARY KEY, user_id bigint NOT NULL)")
	insert := func(id, shard int) string {
		return fmt.Sprintf("INSERT INTO voucher VALUES (%d, %d)", id, k.keyOn(shard, 0))
	}

	a.does("BEGIN")
	a.does(insert(5, 0))
	if n := k.shardsLocking("voucher"); n > 2 {
		t.Errorf("an INSERT with a given id has reached %d shards, want at most 2", n)
	}
	b.send(join(run(insert(5, 1)))...)
	waitFor(t, "the second INSERT waits for the first", func() bool { return k.count(0, "SELECT 1 FROM pg_locks WHERE NOT granted") > 0 })
	a.does("COMMIT")
	if got := b.answer("Z"); !strings.Contains(got, "E:23505") {
		t.Errorf("the second INSERT of id 5 gives %s, want 23505", got)
	}

	b.does("BEGIN ISOLATION LEVEL REPEATABLE READ")
	b.value("SELECT count(*) FROM voucher")
	a.does(insert(6, 0))
	b.fails(insert(6, 1), "23505")
	b.does("ROLLBACK")
	a.want("SELECT id FROM voucher ORDER BY 1", "T D:5 D:6 C:SELECT 2 Z:I")
}

// TestConflictOfADrawnID has the sequence give numbers that rows of another shard have already.
func TestConflictOfADrawnID(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE TABLE voucher (id serial PRIMARY KEY, user_id bigint NOT NULL, n int)")
	c.does("CREATE FUNCTION give(i int, u bigint) RETURNS void LANGUAGE sql AS 'INSERT INTO voucher VALUES (i, u) ON CONFLICT DO NOTHING'")
	there, here := k.keyOn(0, 0), k.keyOn(1, 0)
	c.does(fmt.Sprintf("INSERT INTO voucher SELECT g, %d FROM generate_series(1, 3) g", there))
	insert := fmt.Sprintf("INSERT INTO voucher (user_id) VALUES (%d)", here)
	c.want(insert+" ON CONFLICT DO NOTHING", "C:INSERT 0 0 Z:I")
	c.wantPipe("1 2 D:2 C:INSERT 0 1 Z:I", join(run(insert+" ON CONFLICT (id) DO UPDATE SET n = 1 RETURNING id"))...)
	c.fails(insert, "23505")
	c.want(insert+" ON CONFLICT (id) DO NOTHING RETURNING id", "T D:4 C:INSERT 0 1 Z:I")
	c.does(fmt.Sprintf("SELECT give(9, %d)", here))
	c.does(fmt.Sprintf("SELECT give(9, %d)", here))
	c.fails(fmt.Sprintf("SELECT give(9, %d)", there), "0A000")
	c.want("SELECT id FROM voucher ORDER BY 1", "T D:1 D:2 D:3 D:4 D:9 C:SELECT 5 Z:I")
}

func TestIDsLeadToTheirShard(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE TABLE posts (user_id bigint NOT NULL, n int)")
	c.does("INSERT INTO posts SELECT generate_series(1, 20)")
	c.does("ALTER TABLE posts ADD id serial PRIMARY KEY, ADD token uuid UNIQUE DEFAULT gen_random_uuid()")
	token := c.value("SELECT token FROM posts WHERE id = 7")
	for sql, want := range map[string]string{
		"SELECT id FROM posts WHERE id = 7":                  "T D:7 C:SELECT 1 Z:T",
		"SELECT id FROM posts WHERE id IN (7, 7)":            "T D:7 C:SELECT 1 Z:T",
		"SELECT id FROM posts WHERE token = '" + token + "'": "T D:7 C:SELECT 1 Z:T",
		"UPDATE posts SET n = 1 WHERE id = 7":                "C:UPDATE 1 Z:T",
	} {
		c.does("BEGIN")
		c.want(sql, want)
		if n := k.shardsLocking("posts"); n > 2 {
			t.Errorf("%s has reached %d shards, want at most 2", sql, n)
		}
		c.does("ROLLBACK")
	}
	for shard := range kitShards {
		c.want(fmt.Sprintf("UPDATE posts SET user_id = %d WHERE id = 7", k.keyOn(shard, 0)), "C:UPDATE 1 Z:I")
	}
	c.want("DELETE FROM posts WHERE id = 7", "C:DELETE 1 Z:I")
	c.does("INSERT INTO posts (user_id, id) VALUES (1, 7)")
}

// hasIDEntries reports whether all shards have the complete entries for the primary key of a table.
func (k *kit) hasIDEntries(table string) bool {
	n := 0
	for shard := range kitShards {
		n += k.count(shard, "SELECT 1 FROM pg_class WHERE oid = to_regclass('shardproxy_index."+table+"_pkey') AND obj_description(oid) LIKE 'CREATE%'")
	}
	return n == kitShards
}

func TestDoingWithoutIDEntries(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	const off, on = "ALTER TABLE events SET (shardproxy.id_entries = off)", "ALTER TABLE events SET (shardproxy.id_entries = on)"
	want := func(after string, entries bool) {
		t.Helper()
		c.does(after)
		if got := k.hasIDEntries("events"); got != entries {
			t.Fatalf("after %s the ids have entries: %v, want %v", after, got, entries)
		}
		for shard := range kitShards {
			c.fails(fmt.Sprintf("INSERT INTO events VALUES (1, %d)", k.keyOn(shard, 0)), "23505")
		}
		c.wantPipe("1 2 D:1 C:SELECT 1 Z:I", join(run("SELECT id FROM events WHERE id = $1", "1"))...)
	}
	c.does("CREATE TABLE events (id serial PRIMARY KEY, user_id bigint NOT NULL)")
	want("INSERT INTO events (user_id) SELECT generate_series(1, 20)", true)
	want("BEGIN; "+off+"; ROLLBACK", true)
	want(off, false)
	c.does("BEGIN")
	c.does("INSERT INTO events (user_id) VALUES (1), (1), (1), (1), (1)")
	if n := k.shardsLocking("events"); n != 1 {
		t.Errorf("an INSERT without entries has reached %d shards, want 1", n)
	}
	c.does("COMMIT")
	k.upgrade(nil)
	want("ALTER TABLE events ADD note text, ALTER id TYPE bigint", false)
	want("ALTER TABLE events SET (shardproxy.reference); ALTER TABLE events SET (shardproxy.key = user_id)", false)
	k.connectAs("plain").fails(on, "42501")
	want(on, true)
	k.connectAs("plain").fails(off, "42501")
	c.fails("ALTER TABLE events SET (shardproxy.id_entries = never)", "22023")
	c.wantPipe("1 2 C:ALTER TABLE Z:I", join(run(off))...)
	want("BEGIN; "+on+"; COMMIT", true)
	want(off, false)
	c.wantPipe("1 2 C:ALTER TABLE Z:I", join(run("ALTER TABLE events RESET (shardproxy.id_entries)"))...)
	want("SELECT 1", true)

	want(off, false)
	want("CREATE TABLE marks (user_id bigint, event bigint REFERENCES events)", true)
	c.fails(off, "0A000")
}

func TestIDEntriesOfPartitions(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE TABLE log (id serial, day int, user_id bigint NOT NULL, PRIMARY KEY (id, day)) PARTITION BY LIST (day)")
	c.does("CREATE TABLE log1 PARTITION OF log FOR VALUES IN (1)")
	c.does("INSERT INTO log (day, user_id) SELECT 1, generate_series(1, 9)")
	for _, entries := range []bool{true, false, true} {
		c.does(fmt.Sprintf("ALTER TABLE log SET (shardproxy.id_entries = %v)", entries))
		c.does("CREATE TABLE log2 PARTITION OF log FOR VALUES IN (2)")
		if old, fresh := k.hasIDEntries("log1"), k.hasIDEntries("log2"); old != entries || fresh != entries {
			t.Errorf("an old partition has entries: %v, a new one: %v; want %v", old, fresh, entries)
		}
		for shard := range kitShards {
			insert := fmt.Sprintf("INSERT INTO log VALUES (1, 1, %d)", k.keyOn(shard, 0))
			c.fails(insert, "23505")
			c.want(insert+" ON CONFLICT DO NOTHING", "C:INSERT 0 0 Z:I")
			c.want(insert+" ON CONFLICT (id, day) DO UPDATE SET user_id = excluded.user_id", "C:INSERT 0 1 Z:I")
		}
		c.does("DROP TABLE log2")
	}
}

// TestUpgradeGivesIDsEntries upgrades from level 0, and interrupts the first attempt. A client writes during the second.
func TestUpgradeGivesIDsEntries(t *testing.T) {
	k := newLevelZeroKit(t)
	k.defineAtLevelZero(k.super, `CREATE TABLE posts (id serial PRIMARY KEY, user_id bigint NOT NULL);
		CREATE TABLE twice (id serial PRIMARY KEY, user_id bigint NOT NULL); SELECT setval('posts_id_seq', 3000)`)
	for shard := range kitShards {
		k.writef(shard, "INSERT INTO posts SELECT g, g FROM generate_series(1, 3000) g WHERE shardproxy.owns(%s)", topology.KeyInt.HashSQL("g"))
	}
	for shard := range 2 {
		k.ask(shard, fmt.Sprintf("SET session_replication_role = replica; INSERT INTO twice VALUES (1, %d); SELECT 1", k.keyOn(shard, 0)))
	}

	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	u := upgrade.Upgrader{Builder: k.srv.Uniques()}
	if _, err := u.Upgrade(ctx, true, func(line string) {
		if strings.Contains(line, "rows so far") {
			interrupt()
		}
	}); err == nil || k.hasIDEntries("posts") {
		t.Fatalf("the interrupted upgrade gives %v, want an error and incomplete entries", err)
	}
	if k.srv.Level.Refusal() == nil {
		t.Error("the proxy serves after an interrupted upgrade, want a refusal")
	}

	// An upgrade also ends if one index fails. Clients work while that index is built later.
	for shard := range kitShards {
		if err := fence.RaiseLevels(t.Context(), k.as(k.super, shard), topology.Levels{Installed: topology.KnownLevel}); err != nil {
			t.Fatal(err)
		}
	}
	u.Changed(t.Context())
	c := k.connect()
	taken := func(table string) {
		t.Helper()
		for shard := range kitShards {
			c.fails(fmt.Sprintf("INSERT INTO %s VALUES (1, %d)", table, k.keyOn(shard, 0)), "23505")
		}
	}
	taken("posts")

	var writing sync.WaitGroup
	var done atomic.Bool
	writer := k.connect()
	writing.Go(func() {
		for i := 2; i < 1000 && !done.Load(); i++ {
			for _, sql := range []string{
				fmt.Sprintf("INSERT INTO posts (user_id) VALUES (%d)", i), fmt.Sprintf("INSERT INTO posts VALUES (-%d, %[1]d)", i),
				fmt.Sprintf("UPDATE posts SET user_id = %d WHERE id = %d", 7*i, i), fmt.Sprintf("DELETE FROM posts WHERE id = %d", 1000+i),
			} {
				if got := writer.query(sql); !strings.HasSuffix(got, " 1 Z:I") {
					t.Errorf("during the upgrade %s gives %s, want one row", sql, got)
					return
				}
			}
		}
	})
	var lines []string
	results := k.upgrade(func(line string) { lines = append(lines, line) })
	done.Store(true)
	writing.Wait()

	if len(results) != 2 || !results[0].Built || len(results[1].Problems) != 1 || !k.hasIDEntries("posts") {
		t.Fatalf("Upgrade = %+v, want posts built, and one duplicate in twice", results)
	}
	if !slices.ContainsFunc(lines, regexp.MustCompile(`^public.posts: \d+ rows so far`).MatchString) {
		t.Errorf("the progress is %q, want the rows of posts", lines)
	}
	found, err := k.srv.Uniques().Check(t.Context())
	if err != nil || len(found) != 1 || found[0].Differs() {
		t.Errorf("Check = %+v, %v; want posts to agree with its entries", found, err)
	}
	taken("posts")
	taken("twice")
	c.want("SELECT id FROM twice WHERE id = 1", "T D:1 D:1 C:SELECT 2 Z:I")
	c.want(fmt.Sprintf("DELETE FROM twice WHERE user_id = %d", k.keyOn(0, 0)), "C:DELETE 1 Z:I")
	if results := k.upgrade(nil); len(results) != 1 || !results[0].Built {
		t.Errorf("without the duplicate Upgrade = %+v, want twice built", results)
	}
}

// TestProcedureThatCommitsKeepsWorking: its tables keep the entries of their ids, whether the procedure or the table comes first.
func TestProcedureThatCommitsKeepsWorking(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	table := func(name string) {
		c.does("CREATE TABLE " + name + " (id serial PRIMARY KEY, user_id bigint NOT NULL)")
	}
	procedure := func(name string) {
		c.does(fmt.Sprintf("CREATE PROCEDURE renew_%[1]s(u bigint) LANGUAGE plpgsql AS $$ BEGIN DELETE FROM %[1]s WHERE user_id = u; "+
			"COMMIT; DELETE FROM public.%[1]s WHERE user_id = u; END $$", name))
	}
	table("newer")
	procedure("newer")
	procedure("later")
	table("later")

	for _, name := range []string{"newer", "later"} {
		c.does(fmt.Sprintf("INSERT INTO %s (user_id) VALUES (%d)", name, k.keyOn(1, 0)))
		c.does(fmt.Sprintf("CALL renew_%s(%d)", name, k.keyOn(1, 0)))
		if n := k.count(1, "SELECT 1 FROM "+name); n != 0 {
			t.Errorf("%s has %d rows after the call, want none", name, n)
		}
		if !k.hasIDEntries(name) {
			t.Errorf("the ids of %s have no entries, want some", name)
		}
		c.does(fmt.Sprintf("INSERT INTO %s VALUES (1, %d)", name, k.keyOn(2, 0))) // the procedure has removed that entry
	}
}
