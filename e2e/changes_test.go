package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/e2e/harness"
	"shardproxy/internal/pgtest"
	"shardproxy/wire/wal"
)

// changesTest is two shards on one server, with two proxies and a spare server; and a plain server, for comparison and for warehouses.
type changesTest struct {
	*harness.Cluster
	ctx   context.Context
	app   *session
	ctl   *controller
	plain *pgtest.Server
}

// TestChanges reads logical replication through proxies, as a program in Go, pg_recvlogical and subscriptions do.
func TestChanges(t *testing.T) {
	needCluster(t)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	c := &changesTest{ctx: ctx, Cluster: clusterFor(t, harness.Options{
		Binary: proxyBin, Shards: 2, Args: []string{"--servers", "1", "--spare", "1", "--proxies", "2"},
	})}
	c.app, c.ctl = connect(t, c.DSN()), &controller{t, buildShardctl(t).path, c.Proxies[0].Admin}
	c.plain = pgtest.Start(t, pgtest.Options{Settings: map[string]string{
		"wal_retrieve_retry_interval": "100ms", "max_logical_replication_workers": "12", "max_worker_processes": "16",
	}})
	t.Run("as from one server", c.asFromOneServer)
	t.Run("positions", c.positions)
	t.Run("a key that is used again", c.reusedKeys)
	t.Run("slot functions", c.slotFunctions)
	t.Run("current position", c.currentPosition)
	t.Run("snapshots", c.snapshots)
	t.Run("the first copy is a cut", c.firstCopyIsCut)
	t.Run("refusals", c.refusals)
	t.Run("a lost slot", c.lostSlot)
	t.Run("pg_recvlogical", c.recvlogical)
	t.Run("warehouses", c.warehouses)
}

// reader opens a replication connection, which ends with the test.
func (c *changesTest) reader(t *testing.T, dsn string) *changeReader {
	t.Helper()
	r, err := dialChanges(c.ctx, dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.close)
	return r
}

func (c *changesTest) must(t *testing.T, r *changeReader, sql string) [][]string {
	t.Helper()
	rows, err := r.rows(c.ctx, sql)
	if err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return rows
}

// readTo reads transactions with changes, up to the one that inserts the row with the key 0 into a table. It confirms none, and ends the stream.
func (c *changesTest) readTo(t *testing.T, r *changeReader, slot, publication string, from wal.LSN, table string) (list []changeTx) {
	t.Helper()
	ctx, cancel := context.WithTimeout(c.ctx, waitPatience)
	defer cancel()
	err := r.start(ctx, slot, publication, from)
	for last := false; err == nil && !last; {
		var tx changeTx
		if tx, err = r.next(ctx); len(tx.changes) > 0 {
			list = append(list, tx)
			last = slices.ContainsFunc(tx.changes, func(c rowChange) bool { return c.table == table && strings.HasPrefix(c.key, "0") })
		}
	}
	if err := errors.Join(err, r.stop(ctx)); err != nil {
		t.Fatalf("reading %s: %v, after %v", slot, err, list)
	}
	return list
}

// changeTexts returns a text for each transaction. The order within a transaction, and that between shards, does not count.
func changeTexts(list []changeTx) (texts []string) {
	for _, tx := range list {
		var changes []string
		for _, c := range tx.changes {
			changes = append(changes, c.String())
		}
		slices.Sort(changes)
		texts = append(texts, strings.Join(changes, "; "))
	}
	slices.Sort(texts)
	return texts
}

// asFromOneServer compares the streams with that of a plain server, for a consumer that reads when all is over. "proxy:" marks SQL for the proxy alone.
func (c *changesTest) asFromOneServer(t *testing.T) {
	plainDSN := c.plain.DSN(c.plain.CreateDatabase(t))
	plain := connect(t, plainDSN)
	both := func(statements ...string) {
		for _, sql := range statements {
			sql, alone := strings.CutPrefix(sql, "proxy:")
			if c.app.must(t, sql); !alone {
				plain.must(t, sql)
			}
		}
	}
	both(`CREATE TYPE mood AS ENUM ('sad', 'ok');
		CREATE TABLE users (id bigint PRIMARY KEY, email text UNIQUE, mood mood);
		CREATE TABLE plans (id int PRIMARY KEY, name text);
		CREATE TABLE gone (id int PRIMARY KEY);
		CREATE TABLE notes (id int PRIMARY KEY, user_id bigint NOT NULL, secret text, n int);
		CREATE TABLE log (user_id bigint, day int, PRIMARY KEY (user_id, day)) PARTITION BY RANGE (day);
		CREATE TABLE log_1 PARTITION OF log DEFAULT;
		CREATE TABLE ends (id int, user_id bigint, PRIMARY KEY (id, user_id));
		CREATE PUBLICATION p FOR TABLE users, plans, gone, log, ends`)
	one, oracle := c.reader(t, c.DSN()), c.reader(t, plainDSN)
	singles := []*changeReader{c.reader(t, shardDSN(c.DSN(), "s1")), c.reader(t, shardDSN(c.DSN(), "s2"))}
	for slot, r := range map[string]*changeReader{"one": one, "oracle": oracle, "each_s1": singles[0], "each_s2": singles[1]} {
		c.must(t, r, "CREATE_REPLICATION_SLOT "+slot+" TEMPORARY LOGICAL pgoutput NOEXPORT_SNAPSHOT")
	}
	notes := "notes (id, user_id, n) WHERE (id > 2)"
	if pgtest.Major(t) < 15 {
		notes = "notes"
	}
	both("INSERT INTO users SELECT g, 'u' || g, 'ok' FROM generate_series(1, 8) g",
		"INSERT INTO plans VALUES (1, 'a'), (2, NULL)",
		"INSERT INTO gone VALUES (1)",
		"INSERT INTO notes VALUES (9, 9, 'before it is published', 0)",
		"ALTER PUBLICATION p ADD TABLE "+notes,
		"INSERT INTO notes SELECT g, g, 'secret', g FROM generate_series(1, 6) g",
		"BEGIN; UPDATE users SET email = email || '!'; SAVEPOINT a; DELETE FROM users; ROLLBACK TO a; UPDATE plans SET name = 'b'; COMMIT",
		"BEGIN; DELETE FROM users; ROLLBACK",
		"INSERT INTO log SELECT g, g FROM generate_series(1, 5) g",
		"ALTER TABLE users ADD COLUMN n int",
		"UPDATE users SET n = 1 WHERE id < 6",
		"/* shardproxy: shard=s2 */ SELECT pg_logical_emit_message(true, 'outbox', 'within')",
		"/* shardproxy: shard=s2 */ SELECT pg_logical_emit_message(false, 'outbox', 'outside')",
		"SELECT pg_logical_emit_message(false, 'beat', 'alone')",
		"BEGIN; UPDATE users SET n = 3 WHERE id = 1; SELECT pg_logical_emit_message(true, 'outbox', '1'); COMMIT",
		"BEGIN; SELECT pg_logical_emit_message(true, 'outbox', 'all'); UPDATE users SET n = 4; COMMIT",
		"BEGIN; SELECT pg_logical_emit_message(true, 'outbox', 'never'); ROLLBACK",
		"proxy:ALTER TABLE users SET (shardproxy.reference)",
		"UPDATE users SET n = 2",
		"proxy:ALTER TABLE users SET (shardproxy.key = id)",
		"DELETE FROM users WHERE id > 3",
		"ALTER TABLE plans RENAME TO tariffs",
		"DELETE FROM tariffs",
		"DROP TABLE gone",
		"INSERT INTO notes SELECT g, g, repeat('x', 100), g FROM generate_series(100, 20000) g", // it goes to disk
		"BEGIN; INSERT INTO log VALUES (7, 7), (1, 7); TRUNCATE log, tariffs; INSERT INTO log VALUES (7, 7), (1, 7); COMMIT",
		"INSERT INTO ends SELECT 0, g FROM generate_series(1, 8) g")

	want := c.readTo(t, oracle, "oracle", "p", 0, "ends")
	got := c.readTo(t, one, "one", "p", 0, "ends")
	if diff := cmp.Diff(changeTexts(want), changeTexts(got)); diff != "" {
		t.Errorf("the one stream (-plain +proxy):\n%.3000s", diff)
	}
	truncating := got[len(got)-2].changes
	if kinds := string([]byte{truncating[1].kind, truncating[2].kind, truncating[3].kind, truncating[4].kind}); kinds != "ITTI" {
		t.Errorf("TRUNCATE stands in its transaction as %v", truncating)
	}
	flat := func(list []changeTx) (all []string) {
		for _, tx := range list {
			for _, c := range tx.changes {
				all = append(all, c.String())
			}
		}
		slices.Sort(all)
		return all
	}
	want = append(want, changeTx{changes: []rowChange{{kind: 'T', table: "log_1"}}}) // each shard truncates its own rows
	got = append(c.readTo(t, singles[0], "each_s1", "p", 0, "ends"), c.readTo(t, singles[1], "each_s2", "p", 0, "ends")...)
	if diff := cmp.Diff(flat(want), flat(got)); diff != "" {
		t.Errorf("the streams of the shards (-plain +proxy):\n%.3000s", diff)
	}
	moods := c.must(t, one, "SELECT 'public.mood'::regtype::oid")
	for _, r := range one.relations {
		if r.Name == "users" && fmt.Sprint(r.Columns[2].TypeOID) != moods[0][0] {
			t.Errorf("the stream has OID %d for the type mood, want %s as on the first shard", r.Columns[2].TypeOID, moods[0][0])
		}
	}
	c.app.must(t, "DROP PUBLICATION p; DROP TABLE users, tariffs, notes, log, ends")
}

// table makes a table with a publication of the same name, and rows with the keys 1 to 20. Both end with the test.
func (c *changesTest) table(t *testing.T, name string) {
	t.Helper()
	c.app.mustf(t, "CREATE TABLE %s (id int PRIMARY KEY, user_id bigint NOT NULL); CREATE PUBLICATION %[1]s FOR TABLE %[1]s", name)
	c.app.mustf(t, "INSERT INTO %s SELECT g, g FROM generate_series(1, 20) g", name)
	t.Cleanup(func() { c.app.mustf(t, "DROP PUBLICATION %s; DROP TABLE %[1]s", name) })
}

// positions checks that each proxy gives the same positions, that a stream goes on at each of them, and that rows which change their shard are deleted first.
func (c *changesTest) positions(t *testing.T) {
	c.table(t, "items")
	r := c.reader(t, c.DSN())
	c.must(t, r, "CREATE_REPLICATION_SLOT pos LOGICAL pgoutput NOEXPORT_SNAPSHOT")
	for i := range 6 {
		c.app.mustf(t, "UPDATE items SET user_id = user_id + 1; INSERT INTO items VALUES (%d, %[1]d)", 21+i)
		c.app.mustf(t, "DELETE FROM items WHERE id = %d", i+1)
	}
	c.app.must(t, "INSERT INTO items SELECT -g, g FROM generate_series(0, 8) g")
	first := c.readTo(t, r, "pos", "items", 0, "items")
	m := &mirror{tables: map[string]map[string]string{"items": {}}}
	for i := 1; i <= 20; i++ {
		m.tables["items"][fmt.Sprint(i)] = fmt.Sprint(i, "|", i)
	}
	for _, tx := range first {
		m.apply(tx.changes)
	}
	if want, err := sortedRows(c.ctx, c.DSN(), "SELECT * FROM items"); err != nil || len(m.faults) > 0 || !slices.Equal(m.rows("items"), want) {
		t.Errorf("the stream gives %v with the faults %v, want %v, %v", m.rows("items"), m.faults, want, err)
	}
	again := func(from wal.LSN, want []changeTx) {
		t.Helper()
		got := c.readTo(t, c.reader(t, c.Proxies[1].DSN), "pos", "items", from, "items")
		if diff := cmp.Diff(want, got, cmp.AllowUnexported(changeTx{}, rowChange{})); diff != "" {
			t.Errorf("from %s at the other proxy (-first +now):\n%s", from, diff)
		}
	}
	again(0, first)
	again(first[3].end, first[4:])
	again(first[7].commit, first[7:])

	err := r.start(c.ctx, "pos", "items", 0)
	for tx := (changeTx{}); err == nil && tx.end != first[5].end; {
		tx, err = r.next(c.ctx)
	}
	if err := errors.Join(err, r.confirm(first[5].end), r.stop(c.ctx)); err != nil {
		t.Fatal(err)
	}
	again(0, first[6:])
	c.must(t, r, "DROP_REPLICATION_SLOT pos")
	if left := onShard(t, c.Shards[0], "SELECT slot_name FROM pg_replication_slots WHERE slot_name LIKE 'pos%' "+
		"UNION ALL SELECT name FROM shardproxy.stream_rounds WHERE name = 'pos'"); len(left) > 0 {
		t.Errorf("after DROP_REPLICATION_SLOT there is still %v", left)
	}
}

// reusedKeys checks that a key is freed on one shard before another transaction takes it on the other. Else a subscription would stop for good.
func (c *changesTest) reusedKeys(t *testing.T) {
	c.table(t, "tickets")
	c.app.must(t, "DELETE FROM tickets")
	r := c.reader(t, c.DSN())
	c.must(t, r, "CREATE_REPLICATION_SLOT reuse TEMPORARY LOGICAL pgoutput NOEXPORT_SNAPSHOT")
	for round := range 2 {
		c.ctl.ok("unique", "mend") // no entry of a deleted row is left to order the two
		for id := 1; id <= 20; id++ {
			c.app.mustf(t, "INSERT INTO tickets VALUES (%d, %d)", id, id+round)
		}
		for id := 1; id <= 20 && round < 1; id++ {
			c.app.mustf(t, "DELETE FROM tickets WHERE user_id = %d", id+round)
		}
	}
	c.app.must(t, "INSERT INTO tickets SELECT -g, g FROM generate_series(0, 8) g")
	m := &mirror{tables: map[string]map[string]string{"tickets": {}}}
	for _, tx := range c.readTo(t, r, "reuse", "tickets", 0, "tickets") {
		m.apply(tx.changes)
	}
	if rows := m.rows("tickets"); len(m.faults) > 0 || len(rows) != 29 {
		t.Errorf("the stream gives %v with the faults %v, want 29 rows", rows, m.faults)
	}
}

// snapshots checks the first copy in each of its ways: it has the rows from before the replication slot, each once.
func (c *changesTest) snapshots(t *testing.T) {
	c.table(t, "things")
	c.app.must(t, "CREATE TABLE kinds (id int PRIMARY KEY); INSERT INTO kinds VALUES (1)")
	const begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; "
	for _, shards := range [][]string{{""}, {"s1", "s2"}} {
		var users, importers []*changeReader
		for _, shard := range shards {
			dsn := shardDSN(c.DSN(), shard)
			user := c.reader(t, dsn)
			c.must(t, user, begin)
			c.must(t, user, "CREATE_REPLICATION_SLOT used"+shard+" TEMPORARY LOGICAL pgoutput USE_SNAPSHOT")
			made := c.must(t, c.reader(t, dsn), "CREATE_REPLICATION_SLOT exported"+shard+" TEMPORARY LOGICAL pgoutput")
			conn, err := pgconn.Connect(c.ctx, dsn)
			if err != nil {
				t.Fatal(err)
			}
			importer := &changeReader{PgConn: conn}
			defer importer.close()
			c.must(t, importer, begin+"SET TRANSACTION SNAPSHOT '"+made[0][2]+"'")
			users, importers = append(users, user), append(importers, importer)
		}
		c.app.must(t, "INSERT INTO things SELECT g, g FROM generate_series(21, 30) g")
		for _, readers := range [][]*changeReader{users, importers} {
			var things, kinds, copied, own int
			for _, r := range readers {
				things += len(c.must(t, r, `SELECT "id" FROM "public"."things" t WHERE t.id > 0`))
				kinds += len(c.must(t, r, "SELECT * FROM kinds"))
				own += len(c.must(t, r, "SELECT nspname FROM pg_namespace WHERE nspname LIKE 'shardproxy%'"))
				var out bytes.Buffer
				if _, err := r.CopyTo(c.ctx, &out, "COPY public.things TO STDOUT (FORMAT binary)"); err != nil {
					t.Fatal(err)
				}
				copied += (out.Len() - 21) / 22 // a header and a trailer, and 22 bytes a row
				c.must(t, r, "COMMIT")
			}
			if things != 20 || copied != 20 || kinds != 1 || own != 0 {
				t.Errorf("shards %q: %d rows, %d by COPY, %d of the reference table, %d schemas of shardproxy; want 20, 20, 1, 0",
					shards, things, copied, kinds, own)
			}
		}
		c.app.must(t, "DELETE FROM things WHERE id > 20")
	}
}

func sqlState(err error) string {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.Code
	}
	return fmt.Sprint(err)
}

func (c *changesTest) refusals(t *testing.T) {
	c.table(t, "rows")
	const options = " LOGICAL 0/0 (proto_version '1', publication_names 'rows')"
	all, single, busy := c.reader(t, c.DSN()), c.reader(t, shardDSN(c.DSN(), "s2")), c.reader(t, c.Proxies[1].DSN)
	c.must(t, busy, "CREATE_REPLICATION_SLOT busy LOGICAL pgoutput")
	if err := busy.start(c.ctx, "busy", "rows", 0); err != nil {
		t.Fatal(err)
	}
	for _, refused := range []struct {
		on        *changeReader
		sql, code string
	}{
		{all, "CREATE_REPLICATION_SLOT x LOGICAL test_decoding", "0A000"},
		{all, "CREATE_REPLICATION_SLOT x PHYSICAL", "0A000"},
		{all, "CREATE_REPLICATION_SLOT shardproxy_move_1 LOGICAL pgoutput", "42939"},
		{all, `CREATE_REPLICATION_SLOT "X" LOGICAL pgoutput`, "42602"},
		{all, "CREATE_REPLICATION_SLOT " + strings.Repeat("x", 62) + " LOGICAL pgoutput", "42622"},
		{all, "CREATE_REPLICATION_SLOT x LOGICAL pgoutput (SNAPSHOT 'export'", "42601"},
		{all, "CREATE_REPLICATION_SLOT x LOGICAL pgoutput USE_SNAPSHOT", "XX000"}, // outside of a transaction, as PostgreSQL says it
		{all, "CREATE_REPLICATION_SLOT busy LOGICAL pgoutput", "42710"},
		{all, "BASE_BACKUP", "0A000"},
		{all, "START_REPLICATION 0/0", "0A000"},
		{all, "START_REPLICATION SLOT x" + options, "42704"},
		{all, "START_REPLICATION SLOT busy" + options, "55006"},
		{all, "DROP_REPLICATION_SLOT busy", "55006"},
		{all, "DROP_REPLICATION_SLOT x", "42704"},
		{all, "SELECT count(*) FROM rows", "0A000"},
		{all, "SELECT * FROM rows LIMIT 1", "0A000"},
		{all, "SELECT pg_drop_replication_slot('busy')", "55006"},
		{all, "SELECT pg_drop_replication_slot('busy'), 1", "0A000"},
		{all, "SELECT pg_create_logical_replication_slot('x', 'pgoutput', true)", "0A000"},
		{all, "SELECT pg_create_logical_replication_slot('x', 'test_decoding')", "0A000"},
		{all, "BEGIN; CREATE PUBLICATION x; COMMIT", "0A000"},
		{all, "DELETE FROM rows", "25006"},
		{single, "START_REPLICATION SLOT x" + options, "42704"},
		{single, "DELETE FROM rows", "25006"},
	} {
		if _, err := refused.on.rows(c.ctx, refused.sql); sqlState(err) != refused.code {
			t.Errorf("%s: %v, want %s", refused.sql, err, refused.code)
		}
		if got := c.must(t, refused.on, "IDENTIFY_SYSTEM"); !strings.HasPrefix(got[0][3], "app") {
			t.Errorf("after %s: IDENTIFY_SYSTEM = %v", refused.sql, got)
		}
	}
	for dsn, code := range map[string]string{shardDSN(c.DSN(), "s9") + "&replication=database": "3D000", c.DSN() + "&replication=true": "0A000"} {
		if _, err := pgconn.Connect(c.ctx, dsn); sqlState(err) != code {
			t.Errorf("%s: %v, want %s", dsn, err, code)
		}
	}
	c.abandonedCreate(t, all)
	busy.close()
	c.must(t, all, "DROP_REPLICATION_SLOT busy WAIT")
}

// abandonedCreate hangs up while a shard waits for a transaction. The shard must stop waiting, and the rest must be removable.
func (c *changesTest) abandonedCreate(t *testing.T, r *changeReader) {
	const waits = "SELECT FROM pg_locks WHERE NOT granted AND locktype = 'transactionid'"
	blocker, impatient := connect(t, c.Shards[1].Primary().DSN), c.reader(t, c.DSN())
	blocker.must(t, "BEGIN; SELECT pg_current_xact_id()")
	impatient.Exec(c.ctx, "CREATE_REPLICATION_SLOT impatient LOGICAL pgoutput")
	waitFor(t, "the shards wait for the transaction", func() bool { return len(onShard(t, c.Shards[0], waits)) > 0 })
	_ = impatient.Conn().Close()
	waitFor(t, "no shard waits any more", func() bool { return len(onShard(t, c.Shards[0], waits)) == 0 })
	blocker.must(t, "ROLLBACK")
	c.must(t, r, "DROP_REPLICATION_SLOT impatient WAIT")
}

// lostSlot follows the hint that a consumer gets when a shard has lost its replication slot.
func (c *changesTest) lostSlot(t *testing.T) {
	c.table(t, "parts")
	r := c.reader(t, c.DSN())
	c.must(t, r, "CREATE_REPLICATION_SLOT lost LOGICAL pgoutput")
	c.app.must(t, "UPDATE parts SET id = id + 100")
	onShard(t, c.Shards[1], "SELECT pg_drop_replication_slot('lost_s2')")
	if _, err := r.rows(c.ctx, "START_REPLICATION SLOT lost LOGICAL 0/0 (proto_version '1', publication_names 'parts')"); sqlState(err) != "55000" ||
		!strings.Contains(err.Error(), "shard s2") {
		t.Fatalf("START_REPLICATION without the slot of s2: %v, want 55000 that names the shard", err)
	}
	single := c.reader(t, shardDSN(c.DSN(), "s2"))
	c.must(t, single, "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
	c.must(t, single, "CREATE_REPLICATION_SLOT lost_s2 LOGICAL pgoutput USE_SNAPSHOT")
	copied := len(c.must(t, single, "SELECT * FROM parts"))
	single.close()
	c.app.must(t, "INSERT INTO parts SELECT -g, g FROM generate_series(0, 8) g")
	list := c.readTo(t, r, "lost", "parts", 0, "parts")
	if len(list) != 2 || len(list[0].changes)+copied != 20 || len(list[1].changes) != 9 {
		t.Errorf("after a copy of %d rows the stream has %v, want the other rows of 20, and then 9", copied, list)
	}
	c.must(t, r, "DROP_REPLICATION_SLOT lost")
}

func (c *changesTest) recvlogical(t *testing.T) {
	c.table(t, "words")
	binaries, err := pgtest.Binaries()
	if err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(binaries, "pg_recvlogical")
	if _, err := exec.LookPath(program); err != nil {
		t.Skip("this PostgreSQL has no pg_recvlogical")
	}
	for i, shard := range []string{"", "s2"} {
		dsn := shardDSN(c.DSN(), shard)
		run := func(args ...string) string {
			ctx, cancel := context.WithTimeout(c.ctx, waitPatience)
			defer cancel()
			out, err := exec.CommandContext(ctx, program, append(args, "--dbname", dsn, "--slot", "recv", "--no-loop")...).CombinedOutput()
			if err != nil {
				t.Fatalf("pg_recvlogical %v: %v\n%q", args, err, out)
			}
			return string(out)
		}
		run("--create-slot", "--plugin", "pgoutput")
		from := wal.LSN(0)
		for _, id := range []int{7770 + i, 8880 + i} { // the second run goes on where the first has confirmed
			c.app.mustf(t, "DELETE FROM words WHERE id = 0; INSERT INTO words VALUES (%d, %d), (0, %[2]d)", id, keyOn(t, c.Cluster, shardCount-1, 0))
			r := c.reader(t, dsn)
			from = c.readTo(t, r, "recv", "words", from, "words")[0].end
			end := from.String()
			out := run("--start", "--file", "-", "--endpos", end, "-o", "proto_version=1", "-o", "publication_names=words")
			if strings.Contains(out, fmt.Sprint(id-1110)) || !strings.Contains(out, fmt.Sprint(id)) {
				t.Errorf("shard %q: pg_recvlogical has written %q, want only the transaction that inserts %d", shard, out, id)
			}
		}
		run("--drop-slot")
	}
}
