package proxy

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
)

const repeatedTables = `CREATE TABLE notes (id serial PRIMARY KEY, user_id int NOT NULL, n smallint, v varchar(3), price numeric(3, 1), at timestamp,
		days interval day, slot int, UNIQUE (user_id, slot) DEFERRABLE INITIALLY DEFERRED);
	CREATE TABLE parted (user_id int) PARTITION BY RANGE (user_id);
	CREATE TABLE guarded (user_id int);
	ALTER TABLE guarded ENABLE ROW LEVEL SECURITY;
	CREATE TABLE audited (user_id int, query text);
	CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.query = current_query(); RETURN NEW; END';
	CREATE TRIGGER audit BEFORE INSERT ON audited FOR EACH ROW EXECUTE FUNCTION audit()`

// repeatedKit returns a client that keeps its backends, and compare. That runs statements there and on one PostgreSQL, with a key of the first shard for #.
func repeatedKit(t *testing.T, threshold, held int) (k *kit, c *client, compare func(...string)) {
	k = newKit(t, func(cfg *cluster.Config) { cfg.PrepareThreshold, cfg.Pools.Statements = threshold, held })
	k.pg.Exec(t, "postgres", "DROP DATABASE IF EXISTS plain WITH (FORCE)")
	k.pg.Exec(t, "postgres", "CREATE DATABASE plain")
	k.pg.Exec(t, "plain", repeatedTables)
	k.connect().query(repeatedTables)
	c, plain := k.connectAs("pooled"), k.directTo("plain")
	return k, c, func(statements ...string) {
		t.Helper()
		for _, sql := range statements {
			sql = strings.ReplaceAll(sql, "#", itoa(k.keyOn(0, 0)))
			c.position, plain.position = 0, 0
			if got, want := c.query(sql), plain.query(sql); got != want || c.position != plain.position {
				t.Errorf("%s\n got: %s at %d\nwant: %s at %d", sql, got, c.position, want, plain.position)
			}
		}
	}
}

// preparedRuns returns how often the client's backend of the first shard has run statements in place of a Query.
func preparedRuns(c *client, like string) int {
	n, err := strconv.Atoi(c.value(on1 + "SELECT coalesce(sum(generic_plans + custom_plans), 0) FROM pg_prepared_statements " +
		"WHERE name LIKE '%-query' AND statement LIKE $$" + like + "$$"))
	if err != nil {
		c.t.Fatal(err)
	}
	return n
}

func TestRepeatedQueryIsPrepared(t *testing.T) {
	_, c, compare := repeatedKit(t, 3, 100)
	for _, one := range []struct{ sql, prepared string }{ // @ differs in each call
		{"INSERT INTO notes (user_id, n, v) VALUES (#, -@, 'a''@') RETURNING *", "INSERT%($1, $2, $3, %$4%"},
		{"SELECT n, 7 FROM notes WHERE user_id = # AND v = 'a' ORDER BY 1 LIMIT 5", "SELECT n, 7 % = $1 AND v = 'a' ORDER BY 1 LIMIT 5"},
		{"UPDATE notes SET n = n + @, at = '2020-01-0@'::timestamp WHERE id = @ AND v = 'a''@'", "UPDATE%n + $1, at = $2::timestamp%id = $3 AND v = $4%"},
		{"SELECT v FROM notes x WHERE x.user_id = '#' AND id IN (@, 9)", "%user_id = $1 AND id IN ($2, $3)"},
		{"SELECT id FROM notes WHERE user_id = # AND at > 'today'", ""},
		{"SELECT id FROM notes WHERE user_id = # AND at >= 'tomorrow allballs'", ""},
		{"SELECT id FROM notes WHERE user_id = # AND v = current_setting('role')", ""},
		{"SELECT * FROM guarded WHERE user_id = #", ""},
		{"SELECT current_query() FROM notes WHERE user_id = #", ""},
		{"SELECT n AS " + strings.Repeat("n", 64) + " FROM notes WHERE user_id = # ORDER BY 1", ""},
		{"SELECT * FROM parted WHERE user_id = #", ""},
		{"INSERT INTO audited VALUES (#) RETURNING query", ""},
		{"SELECT id FROM notes WHERE user_id = # AND n = -@", ""},
		{"SET enable_seqscan = off; SELECT count(*) FROM notes WHERE user_id = #", ""},
	} {
		before := 0
		for i := 1; i <= 8; i++ {
			if compare(strings.ReplaceAll(one.sql, "@", fmt.Sprint(i))); i == 3 {
				before = preparedRuns(c, "%")
			}
		}
		if got := preparedRuns(c, "%") - before; one.prepared == "" && got != 0 {
			t.Errorf("%s ran %d times as a prepared statement, want never", one.sql, got)
		} else if got = preparedRuns(c, one.prepared); one.prepared != "" && got != 6 {
			t.Errorf("%s ran %d times as %s, want 6", one.sql, got, one.prepared)
		}
	}
}

func TestRepeatedQueryWithLocalSettings(t *testing.T) {
	_, c, compare := repeatedKit(t, 1, 100)
	const sql = "SELECT count(*) FROM notes WHERE user_id = # AND n = NULL"
	compare("INSERT INTO notes (user_id) VALUES (#)", sql)
	for set, want := range map[string]int{
		"SET LOCAL transform_null_equals = on": 0, "SET LOCAL enable_seqscan = off": 0, "SELECT set_config('IntervalStyle', 'sql_standard', true)": 0,
		"SET LOCAL app.tenant = 'a'": 1, "SET LOCAL lock_timeout = '1min'": 1,
	} {
		before := preparedRuns(c, "%")
		compare("BEGIN", set, sql, "COMMIT")
		if got := preparedRuns(c, "%") - before; got != want {
			t.Errorf("after %s, the query ran %d times as a prepared statement, want %d", set, got, want)
		}
	}
}

// TestRepeatedQueryAfterLostMembership takes USAGE on a schema away, which PostgreSQL checks only while it parses.
func TestRepeatedQueryAfterLostMembership(t *testing.T) {
	k, c, _ := repeatedKit(t, 1, 100)
	owner := k.connect()
	owner.does("CREATE ROLE insiders")
	owner.does("CREATE ROLE leaver IN ROLE insiders")
	owner.does("CREATE SCHEMA inside; CREATE TABLE inside.t (user_id int); GRANT SELECT ON inside.t TO PUBLIC; GRANT USAGE ON SCHEMA inside TO insiders")
	sql := "SELECT * FROM inside.t WHERE user_id = " + itoa(k.keyOn(0, 0))
	c.does("SET ROLE leaver")
	c.does(sql)
	if got := preparedRuns(c, "%inside.t%"); got != 1 {
		t.Errorf("the query ran %d times as a prepared statement, want once", got)
	}
	owner.does("REVOKE insiders FROM leaver")
	if got, want := c.query(sql), "E:42501 Z:I"; got != want {
		t.Errorf("after REVOKE, the query got %s, want %s", got, want)
	}
	c.does("RESET ROLE")
	owner.does("DROP SCHEMA inside CASCADE")
	owner.does("DROP ROLE leaver, insiders")
}

// TestRepeatedQueryWithOddValues gives each statement its generic plan first. One statement for each backend also has the proxy evict all the time.
func TestRepeatedQueryWithOddValues(t *testing.T) {
	for _, held := range []int{100, 1} {
		t.Run(fmt.Sprint(held), func(t *testing.T) {
			_, _, compare := repeatedKit(t, 1, held)
			compare("INSERT INTO notes (user_id, n, slot) VALUES (#, 1, 1), (#, 2, 2)")
			for _, one := range [][]string{
				{"UPDATE notes SET n = @ WHERE user_id = # AND slot = 0", "1", "32768", "-32768", "3000000000", "99999999999999999999", "99999.5", "'x'"},
				{"UPDATE notes SET v = @ WHERE user_id = # AND slot = 0", "'a'", "'long'", "'äöü'", "1234"},
				{"UPDATE notes SET price = @ WHERE user_id = # AND slot = 0", "1.5", "100.5"},
				{"UPDATE notes SET days = @ WHERE user_id = # AND slot = 1 RETURNING days", "'1'", "'2'"},
				{"UPDATE notes SET n = n + @ WHERE user_id = # AND slot = 1 RETURNING n", "0", "32767", "2147483647", "2147483648", "0.6"},
				{"UPDATE notes SET slot = @ WHERE user_id = # AND slot = 1 RETURNING slot", "1", "2"},
				{"SELECT n FROM notes WHERE user_id = # AND slot = @", "'1'", "'x'", "'2'", "1.0", "- 1"},
				{"INSERT INTO notes (user_id, at) VALUES (#, @) RETURNING at", "'2020-01-01'", "'never'", "timestamp '2020-01-02'"},
			} {
				usual := strings.ReplaceAll(one[0], "@", one[1])
				for _, value := range one[2:] {
					odd := strings.ReplaceAll(one[0], "@", value)
					compare(slices.Repeat([]string{usual}, 7)...)
					compare(odd, "BEGIN", usual, "SAVEPOINT a", odd, usual, "ROLLBACK TO a", usual, "COMMIT")
				}
			}
			compare("SELECT n, v, price, at, days, slot FROM notes ORDER BY id")
		})
	}
}

// TestRepeatedQueryAfterUnknownChange changes the schema on the shards themselves, as another proxy does before this one hears of it.
func TestRepeatedQueryAfterUnknownChange(t *testing.T) {
	k, _, compare := repeatedKit(t, 1, 100)
	statements := []string{
		"INSERT INTO notes (user_id, n) VALUES (#, 1) RETURNING *",
		"UPDATE notes SET at = '2020-01-01 12:00+05' WHERE user_id = #",
		"SELECT * FROM notes WHERE user_id = # ORDER BY id",
		"UPDATE notes SET n = 2 WHERE user_id = #",
		"DELETE FROM notes WHERE user_id = # AND n = 3 RETURNING *",
	}
	inBlock := slices.Concat([]string{"BEGIN", "INSERT INTO audited VALUES (#)"}, statements, []string{"COMMIT"})
	for i, change := range []string{"ADD a int", "ADD b int, ALTER n TYPE numeric", "ALTER at TYPE timestamptz", "ALTER at TYPE text", "RENAME at TO gone"} {
		compare(statements...)
		for _, db := range append(shardDatabases(), "plain") {
			k.pg.Exec(t, db, "ALTER TABLE notes "+change)
		}
		compare([][]string{statements, inBlock}[i%2]...)
	}
	compare("SELECT count(*) FROM audited", "SELECT n FROM notes WHERE id = 4", "BEGIN", statements[2], "ALTER TABLE notes DROP b", statements[2], "COMMIT")
	compare("CREATE SCHEMA other", "CREATE TABLE other.notes (user_id int, id text)", statements[2], "SET search_path = other", statements[2])
}

// TestRepeatedQueryIsCanceled cancels a Bind that waits for a lock. The shard must not get the text afterwards.
func TestRepeatedQueryIsCanceled(t *testing.T) {
	k, c, compare := repeatedKit(t, 1, 100)
	sql, holder := "SELECT n FROM notes WHERE user_id = "+itoa(k.keyOn(0, 0)), k.direct()
	compare(sql, "BEGIN", "SAVEPOINT a")
	holder.query("BEGIN; LOCK notes")
	c.send(&pgproto3.Query{String: sql})
	waitFor(t, "the statement waits", func() bool {
		return k.count(0, "SELECT 1 FROM pg_locks WHERE NOT granted") > 0 && k.running("user_id = $1") == 1
	})
	k.cancel(c)
	if got, want := c.answer("Z"), "E:57014 Z:E"; got != want {
		t.Errorf("the canceled statement got %s, want %s", got, want)
	}
	holder.query("COMMIT")
	compare("ROLLBACK TO a", sql, "COMMIT")
}

// TestRepeatedReadOfSeveralShards also changes the schema on the shards themselves, so that their prepared statements fail.
func TestRepeatedReadOfSeveralShards(t *testing.T) {
	k, c, compare := repeatedKit(t, 1, 100)
	users := fmt.Sprintf("user_id IN (#, %d)", k.keyOn(1, 0))
	compare(fmt.Sprintf("INSERT INTO notes (user_id, n) VALUES (#, 1), (%d, 2)", k.keyOn(1, 0)))
	reads := []string{
		"SELECT * FROM notes WHERE n = 1 AND " + users,
		"SELECT * FROM notes WHERE " + users + " ORDER BY id DESC",
		"SELECT sum(n) FROM notes WHERE " + users,
		"SELECT slot / 0, price FROM notes WHERE n = 2 AND " + users,
	}
	for _, sql := range reads {
		compare(sql)
		before := preparedRuns(c, "%IN ($1, $2)%")
		if compare(sql); preparedRuns(c, "%IN ($1, $2)%") == before {
			t.Errorf("%s has not run as a prepared statement", sql)
		}
	}
	for _, change := range []string{"ADD a int", "ALTER slot TYPE bigint USING 1", "RENAME price TO gone"} {
		for _, db := range append(shardDatabases(), "plain") {
			k.pg.Exec(t, db, "ALTER TABLE notes "+change)
		}
		compare(slices.Concat(reads, reads, []string{"BEGIN"}, reads, []string{"COMMIT"})...)
	}
}
