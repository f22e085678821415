package proxy

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"

	"shardproxy/internal/pgtest"
)

// newNamesKit has tables with many kinds of unique values, on the shards and in one plain database.
func newNamesKit(t *testing.T) *albumKit {
	t.Helper()
	k := newAlbumKit(t)
	for _, c := range []*client{k.connect(), k.plain()} {
		k.do(c, "CREATE TABLE people (user_id bigint PRIMARY KEY)", "INSERT INTO people VALUES (U0), (U1), (U2)",
			"CREATE TABLE names (id int PRIMARY KEY, user_id bigint NOT NULL REFERENCES people, name text, n int NOT NULL DEFAULT 0)",
			"CREATE UNIQUE INDEX ON names (lower(name)) WHERE n < 2",
			"CREATE TABLE parts (id int PRIMARY KEY, name_id int NOT NULL REFERENCES names ON DELETE CASCADE, n int NOT NULL DEFAULT 0)",
			"CREATE TABLE bits (id numeric UNIQUE, part_id int NOT NULL REFERENCES parts ON DELETE CASCADE)",
			"CREATE TABLE ranks (user_id bigint NOT NULL, id int UNIQUE, rank int UNIQUE DEFERRABLE INITIALLY DEFERRED)")
	}
	return k
}

// In these statements # is one of a few numbers, and @ a user.
var (
	namesWrites = []string{
		"INSERT INTO names VALUES (#, @, 'a#')",
		`INSERT INTO names VALUES (#, @, 'A#'), (#, @, 'b"\(#')`,
		"INSERT INTO names VALUES (#, @) ON CONFLICT (id) DO UPDATE SET n = names.n + 1 RETURNING user_id, n",
		"INSERT INTO names VALUES (#, @), (#, @) ON CONFLICT (id) DO NOTHING",
		"INSERT INTO names VALUES (#, @, 'a#') ON CONFLICT DO NOTHING",
		"INSERT INTO names SELECT #, user_id FROM people WHERE user_id = @ ON CONFLICT (id) DO NOTHING",
		"UPDATE names SET name = 'a#' WHERE id = #",
		"UPDATE names SET user_id = @ WHERE id = #",
		"DELETE FROM names WHERE id = #",
		"DELETE FROM names WHERE user_id = @",
		"INSERT INTO parts VALUES (#, #)",
		"INSERT INTO parts SELECT #, id FROM names WHERE user_id = @ ORDER BY id LIMIT 1",
		"WITH n AS (INSERT INTO names VALUES (#, @) RETURNING id) INSERT INTO parts SELECT #, id FROM n",
		"DELETE FROM parts WHERE id = #",
		"INSERT INTO bits VALUES (#, #)",
		"INSERT INTO bits VALUES (#.0, #)",
		"DELETE FROM bits WHERE id = #",
		"INSERT INTO ranks VALUES (@, #, #)",
		"DELETE FROM ranks WHERE id = #",
	}
	namesReads = []string{
		"SELECT user_id, n FROM names WHERE id = #",
		"SELECT count(*) FROM names WHERE lower(name) = 'a#' AND n < 2",
		"SELECT name_id FROM parts WHERE id IN (#, #) ORDER BY 1",
		"SELECT id, part_id FROM bits WHERE id = #",
	}
	namesHoles = regexp.MustCompile(`[#@]`)
)

func (k *albumKit) anyOf(random *rand.Rand, forms ...string) string {
	return k.users.Replace(namesHoles.ReplaceAllStringFunc(forms[random.IntN(len(forms))], func(hole string) string {
		if hole == "@" {
			return "U" + strconv.Itoa(random.IntN(kitShards))
		}
		return strconv.Itoa(random.IntN(4))
	}))
}

// anyViolation makes answers comparable: a row may violate two constraints, and the shards check foreign keys first.
func anyViolation(answer string) string {
	return strings.Replace(answer[max(0, strings.Index(answer, "E:")):], "23503", "23505", 1)
}

// TestEntriesWithoutRowsChangeNothing reuses few values beside one PostgreSQL, so most statements meet the entries of deleted or rolled back rows.
func TestEntriesWithoutRowsChangeNothing(t *testing.T) {
	k, random := newNamesKit(t), pgtest.Random(t)
	c, plain := k.connect(), k.plain()
	var history []string
	lasting := false
	same := func(forms ...string) (failed bool) {
		sql, asking := k.anyOf(random, forms...), askings[random.IntN(2)]
		history = append(history, sql)
		got, want := c.roundTrip(asking.messages(sql)...), plain.roundTrip(asking.messages(sql)...)
		if strings.Contains(want, "E:2350") && lasting && !strings.Contains(sql, "names") && !strings.Contains(sql, "ranks") {
			// An old snapshot cannot tell that a parent has no entry.
			got = strings.Replace(got, "E:40001", "E:23503", 1)
		}
		lasting = strings.Contains(sql, "ISOLATION") || lasting && !strings.HasSuffix(want, "Z:I")
		if anyViolation(got) != anyViolation(want) {
			t.Fatalf("%s\n%s = %s (%s), want %s", strings.Join(history[max(0, len(history)-40):], ";\n"), asking.name, got, c.detail, want)
		}
		return strings.Contains(want, "E:")
	}
	for range 150 {
		same(namesWrites...)
		same("BEGIN", "BEGIN", "BEGIN ISOLATION LEVEL REPEATABLE READ", "BEGIN ISOLATION LEVEL SERIALIZABLE")
		for range random.IntN(5) {
			if same("SAVEPOINT s"); same(namesWrites...) || random.IntN(5) == 0 {
				same("ROLLBACK TO s")
			}
			if same(namesReads...); random.IntN(20) == 0 {
				k.srv.Entries.Sweep(t.Context())
			}
		}
		same("COMMIT", "COMMIT", "ROLLBACK")
		same(namesReads...)
	}
	k.wantEntriesRight()
}

// TestFewValuesBesideTheSweeper lets the clients of two proxies fight for few values, while both sweep without a pause.
func TestFewValuesBesideTheSweeper(t *testing.T) {
	k, random := newNamesKit(t), pgtest.Random(t)
	proxies, watcher := []*kit{k.kit, k.second()}, k.connect()
	clients := make([]*client, 6)
	for i := range clients {
		clients[i] = proxies[i%2].connect()
		clients[i].does("SET lock_timeout = '200ms'") // deadlocks would take most of the time
	}
	expected := regexp.MustCompile(`E:(23505|23503|40001|40P01|55P03|25P02)`)
	transaction := [][]string{{"BEGIN", "BEGIN", "BEGIN ISOLATION LEVEL REPEATABLE READ"}, namesWrites, {"COMMIT", "COMMIT", "ROLLBACK"}}
	for range 15 {
		var wg sync.WaitGroup
		for i, c := range clients {
			wg.Go(func() {
				for range 8 {
					for _, forms := range transaction {
						sql := k.anyOf(random, forms...)
						if got := c.query(sql); strings.Contains(got, "E:") && !expected.MatchString(got) {
							t.Errorf("%s = %s (%s), want success or a conflict", sql, got, c.detail)
						}
					}
					if i < len(proxies) {
						proxies[i].srv.Entries.Sweep(t.Context())
					}
				}
			})
		}
		wg.Wait()
		for _, table := range []string{"names", "parts", "bits", "ranks"} {
			rows := watcher.query("SELECT count(*) FROM " + table)
			watcher.want("SELECT count(DISTINCT id + 0) FROM "+table, rows)
			for id := range 4 {
				watcher.want(fmt.Sprintf("SELECT FROM %s WHERE id = %d", table, id), watcher.query(fmt.Sprintf("SELECT FROM %s WHERE id + 0 = %d", table, id)))
			}
		}
	}
	proxies[1].srv.Entries.Sweep(t.Context())
	k.wantEntriesRight()
}

// TestValueWaitsForItsWriter takes a value that an open transaction of another shard has taken, or has given up.
func TestValueWaitsForItsWriter(t *testing.T) {
	k := newNamesKit(t)
	first, second := k.connect(), k.second().connect()
	const insert, remove = "INSERT INTO names VALUES (1, U0)", "DELETE FROM names WHERE user_id = U0"
	for _, begin := range []string{"BEGIN", "BEGIN ISOLATION LEVEL REPEATABLE READ"} {
		for _, test := range []struct{ before, open, end, want string }{
			{remove, insert, "COMMIT", "E:23505 Z:E"},
			{remove, insert, "ROLLBACK", "C:INSERT 0 1 Z:T"},
			{remove, insert, "ROLLBACK TO s", "C:INSERT 0 1 Z:T"},
			{insert, remove, "COMMIT", "C:INSERT 0 1 Z:T"},
			{insert, remove, "ROLLBACK", "E:23505 Z:E"},
		} {
			k.do(first, test.before, "BEGIN", "SAVEPOINT s", test.open)
			second.does(begin)
			got, waited := k.behind(second, asQuery(k.users.Replace("INSERT INTO names VALUES (1, U1)")), func() { first.does(test.end) })
			if got != test.want || !waited {
				t.Errorf("%s, behind %s and %s: INSERT = %s, waited %v; want %s after a wait", begin, test.open, test.end, got, waited, test.want)
			}
			second.query("ROLLBACK")
			first.query("ROLLBACK")
			k.do(first, remove)
		}
	}
	k.do(first, "BEGIN", insert)
	second.fails("INSERT INTO parts VALUES (1, 1)", "23503")
	second.want("SELECT FROM names WHERE id = 1", "T C:SELECT 0 Z:I")
	second.want(k.users.Replace("SET LOCAL lock_timeout = 50; INSERT INTO names VALUES (1, U1)"), "C:SET E:55P03 Z:I")
}

// TestProxyDiesBehindTheEntry leaves entries of which no sweeper knows.
func TestProxyDiesBehindTheEntry(t *testing.T) {
	k := newAlbumKit(t)
	dying, c, open, ids := k.second(), k.connect(), k.connect(), k.valuesOn(2)
	insert := func(i int, user string) string { return "INSERT INTO tickets VALUES (" + ids[i] + ", " + user + ")" }
	c.does("CREATE TABLE tickets (id int PRIMARY KEY, user_id bigint NOT NULL)")
	if err := dying.srv.Schema.Reload(t.Context()); err != nil {
		t.Fatal(err)
	}
	k.do(dying.connect(), "BEGIN", insert(0, "U0"), insert(1, "U0"), insert(2, "U0"))
	dying.stop()
	k.do(c, insert(0, "U0"), insert(1, "U1"))
	k.do(open, "BEGIN", insert(3, "U1"))
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { // behind its sweep, Mend waits for the writers of the table
		waitFor(t, "Mend removes the entry", func() bool { return k.count(2, "SELECT id FROM shardproxy_index.tickets_pkey") < 4 })
		open.does("COMMIT")
	})
	results, err := k.srv.Uniques().Mend(t.Context())
	var removed int64
	for _, r := range results {
		removed, err = removed+r.Removed, errors.Join(err, r.Err)
	}
	if removed != 1 || err != nil {
		t.Errorf("Mend has removed %d entries, %v; want only the one without a row and a writer", removed, err)
	}
	k.wantEntriesRight()
}

func TestOldSnapshotFindsASweptRow(t *testing.T) {
	k := newNamesKit(t)
	c, reader, id := k.connect(), k.second().connect(), k.valuesOn(2)[0]
	k.do(c, "INSERT INTO names VALUES ("+id+", U0)")
	k.do(reader, "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT FROM people WHERE user_id = U0")
	c.does("DELETE FROM names WHERE id = " + id)
	waitFor(t, "the sweeper removes the entry", func() bool { return k.count(2, "SELECT id FROM shardproxy_index.names_pkey") == 0 })
	reader.want("SELECT n FROM names WHERE id = "+id, "T D:0 C:SELECT 1 Z:T")
}

// TestEntriesWaitForARestorePoint stands in for the barrier with its lock on all shards, and with its prepared transaction.
func TestEntriesWaitForARestorePoint(t *testing.T) {
	k := newNamesKit(t)
	c, ids := k.connect(), k.valuesOn(2)
	var lockers []*client
	for _, database := range shardDatabases() {
		lockers = append(lockers, k.directTo(database))
	}
	for i, barrier := range [][2]string{
		{"BEGIN; LOCK shardproxy.commits IN SHARE MODE", "ROLLBACK"},
		{"BEGIN; PREPARE TRANSACTION 'shardproxy:other:barrier!#'", "ROLLBACK PREPARED 'shardproxy:other:barrier!#'"},
	} {
		onAll := func(sql string) {
			for n, l := range lockers {
				l.does(strings.ReplaceAll(sql, "#", strconv.Itoa(n)))
			}
		}
		onAll(barrier[0])
		got, waited := k.behind(c, asQuery(k.users.Replace("INSERT INTO names VALUES ("+ids[i]+", U0)")), func() { onAll(barrier[1]) })
		if got != "C:INSERT 0 1 Z:I" || !waited {
			t.Errorf("INSERT behind %s = %s, waited %v; want success after a wait", barrier[0], got, waited)
		}
		onAll(barrier[0])
		k.do(c, "DELETE FROM names WHERE user_id = U0")
		got, waited = k.behind(c, asQuery(k.users.Replace("INSERT INTO names VALUES ("+ids[i]+", U2)")), func() { onAll(barrier[1]) })
		if got != "C:INSERT 0 1 Z:I" || !waited {
			t.Errorf("INSERT of a value that was given up behind %s = %s, waited %v; want success after a wait", barrier[0], got, waited)
		}
	}
}

// TestEntriesOfHiddenRows forces row level security on a table that has entries without rows.
func TestEntriesOfHiddenRows(t *testing.T) {
	k := newAlbumKit(t)
	k.connect().does("GRANT CREATE ON SCHEMA public TO plain")
	c, other := k.connectAs("plain"), k.second()
	k.do(c, "CREATE TABLE secrets (id int PRIMARY KEY, user_id bigint NOT NULL)", "CREATE POLICY adds ON secrets FOR INSERT WITH CHECK (true)",
		"INSERT INTO secrets VALUES (0, U0), (1, U0), (2, U0), (3, U0)")
	if err := other.srv.Schema.Reload(t.Context()); err != nil {
		t.Fatal(err)
	}
	other.connect().does("DELETE FROM secrets WHERE id = 0") // only the service user can tell later that this row is gone
	k.do(c, "DELETE FROM secrets WHERE id = 1", "BEGIN", "DELETE FROM secrets WHERE id = 2",
		"ALTER TABLE secrets ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY", "INSERT INTO secrets VALUES (1, U1), (2, U1)", "COMMIT",
		"INSERT INTO secrets VALUES (0, U1)")
	c.wantDetail(k.users.Replace("INSERT INTO secrets VALUES (3, U1)"), "23505", "")
	c.want(k.users.Replace("INSERT INTO secrets VALUES (4, U1); INSERT INTO secrets VALUES (4, U2)"), "C:INSERT 0 1 E:23505 Z:I")
	k.wantEntriesRight()
}

// TestHintsBeforeManyEntries has a report that begins with hints, and goes on with seals when the transaction's locks are used up.
func TestHintsBeforeManyEntries(t *testing.T) {
	k := newNamesKit(t)
	c := k.connect()
	for _, rows := range []string{"50", "600"} {
		k.do(c, "TRUNCATE names CASCADE", "INSERT INTO names SELECT g, U0, g FROM generate_series(1, "+rows+") g", "INSERT INTO names VALUES (0, U1, '7x')")
		c.fails(k.users.Replace("UPDATE names SET name = name || 'x' WHERE user_id = U0"), "23505")
		k.do(c, "DELETE FROM names WHERE id = 0", "UPDATE names SET name = name || 'x' WHERE user_id = U0")
		k.wantEntriesRight()
	}
}

// TestMergeBehindADelete gives a value to a user of another shard, while the entry of the deleted row is still there.
func TestMergeBehindADelete(t *testing.T) {
	k := newNamesKit(t)
	c := k.connect()
	writes := []string{"INSERT INTO names VALUES (1, U1) ON CONFLICT (id) DO UPDATE SET user_id = excluded.user_id"}
	if c.value("SELECT current_setting('server_version_num')::int >= 150000") == "t" {
		const merge = "MERGE INTO names t USING (VALUES (1, U1)) s(id, user_id) ON t.id = s.id WHEN NOT MATCHED THEN INSERT VALUES (s.id, s.user_id)"
		writes = append(writes, merge, merge+" WHEN MATCHED THEN UPDATE SET user_id = s.user_id")
	}
	k.do(c, "INSERT INTO names VALUES (1, U0)")
	for _, sql := range writes {
		k.do(c, "BEGIN", "DELETE FROM names WHERE id = 1", sql)
		c.want("SELECT user_id FROM names WHERE id = 1", k.users.Replace("T D:U1 C:SELECT 1 Z:T"))
		c.does("ROLLBACK")
	}
	k.wantEntriesRight()
}

// TestMadeUpHints has a trigger that only the shard knows write the part of the report that has no seals.
func TestMadeUpHints(t *testing.T) {
	k := newNamesKit(t)
	c, id := k.connect(), k.valuesOn(2)[0]
	k.do(c, "INSERT INTO names VALUES ("+id+", U0)")
	entry := k.ask(2, "SELECT e::text FROM shardproxy_index.names_pkey e")[0]
	k.ask(1, `CREATE FUNCTION forge() RETURNS trigger LANGUAGE plpgsql AS
		$$ BEGIN PERFORM set_config('shardproxy.told_0', NEW.name, true); NEW.name := NULL; RETURN NEW; END $$;
		CREATE TRIGGER forge BEFORE INSERT ON names FOR EACH ROW EXECUTE FUNCTION forge()`)
	for i, test := range []struct{ hint, want string }{
		{`-"names_pkey"` + entry, "C:INSERT 0 1 Z:I"},
		{`+"names_pkey"` + strings.Replace(entry, k.users.Replace(",U0,"), ",U1,", 1), "C:INSERT 0 1 Z:I"},
		{`+"albums_pkey"(1,U1,77)`, "C:INSERT 0 1 Z:I"},
		{`-"shardproxy:gone:songs"(1)`, "E:42501 Z:I"},
	} {
		c.want(k.users.Replace(fmt.Sprintf("INSERT INTO names VALUES (%d, U1, '%s')", 1000+i, test.hint)), test.want)
	}
	k.wantEntriesRight()
}

// TestEntriesWithoutRowsOutliveDDL passes values of several types from shard to shard, with a schema change between the DELETE and the INSERT.
// The columns have the names of variables and key words of PL/pgSQL.
func TestEntriesWithoutRowsOutliveDDL(t *testing.T) {
	k := newAlbumKit(t)
	c, plain := k.connect(), k.plain()
	same := func(statements ...string) {
		t.Helper()
		for _, sql := range statements {
			sql = k.users.Replace(sql)
			if got, want := c.roundTrip(askings[0].messages(sql)...), plain.roundTrip(askings[0].messages(sql)...); got != want {
				t.Fatalf("%s = %s (%s), want %s", sql, got, c.detail, want)
			}
		}
	}
	t.Cleanup(func() { k.watcher.does("DROP SCHEMA IF EXISTS one, two, three CASCADE") })
	for _, each := range []*client{c, plain} {
		k.do(each, "CREATE SCHEMA one", "CREATE SCHEMA two", "SET search_path = one, two, three", "CREATE EXTENSION citext",
			"SET TimeZone = 'Asia/Tokyo'", "SET DateStyle = 'SQL, DMY'", "SET extra_float_digits = -3", "SET IntervalStyle = sql_standard",
			"CREATE TYPE tone AS ENUM ('low', 'high')",
			`CREATE TABLE things (user_id bigint NOT NULL, e citext UNIQUE, v timestamptz UNIQUE, by tone UNIQUE, loop float8 UNIQUE,
				found int UNIQUE, entry interval UNIQUE, new bytea UNIQUE, r text[] UNIQUE)`)
	}
	values := []string{"'Ab'", "'01/02/2020 03:04'", "'low'", "0.1234567890123456", "7", "'-1 2:03:04'", `'\x00ff'`, `'{"a,b",NULL}'`}
	for i, change := range []string{
		"SELECT 1",
		"ALTER TABLE things RENAME COLUMN v TO t",
		"ALTER TABLE things SET SCHEMA two",
		"ALTER SCHEMA two RENAME TO three",
		"ALTER TABLE things RENAME TO old; CREATE TABLE things (LIKE old INCLUDING ALL)",
		"DROP TABLE things; ALTER TABLE old RENAME TO things",
		"ALTER TABLE things RENAME CONSTRAINT things_e_key TO other",
		"ALTER TABLE things ALTER found TYPE bigint",
		"ALTER TYPE tone RENAME TO pitch",
		"TRUNCATE things",
	} {
		same("DELETE FROM things", change, fmt.Sprintf("INSERT INTO things VALUES (U%d, %s)", i%3, strings.Join(values, ", ")))
		// The sweeper now doubts entries that have a row.
		same("BEGIN", "DELETE FROM things", "ROLLBACK")
		k.srv.Entries.Sweep(t.Context())
		for at, value := range values {
			same(fmt.Sprintf("INSERT INTO things VALUES (U%d, %s%s)", (i+1)%3, strings.Repeat("NULL, ", at), value))
		}
		same("SELECT * FROM things WHERE e = 'aB'", "SELECT * FROM things WHERE found = 7")
	}
}
