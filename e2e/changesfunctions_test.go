package e2e

import (
	"fmt"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"shardproxy/wire/wal"
)

// slotFunctions compares the SQL of consumers with a plain server, on an ordinary connection and on a replication connection.
func (c *changesTest) slotFunctions(t *testing.T) {
	const create, drop = "pg_create_logical_replication_slot", "pg_drop_replication_slot"
	run := func(dsn string) (answers []string) {
		conn, err := pgx.Connect(c.ctx, dsn)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close(c.ctx)
		ordinary := func(sql string, args ...any) {
			rows, _ := conn.Query(c.ctx, sql, args...)
			list, err := pgx.CollectRows(rows, pgx.RowToMap)
			answers = append(answers, fmt.Sprint(sql, ": ", list, sqlState(err)))
		}
		ordinary("SELECT slot_name, lsn > '0/0' FROM "+create+"($1, $2, $3)", "fn_a", "pgoutput", false)
		ordinary("SELECT " + create + "('fn_a', 'pgoutput')")
		ordinary("SELECT " + create + "('Fn', 'pgoutput')")
		ordinary("SELECT " + create + "(NULL, 'pgoutput')")
		ordinary("SELECT " + create + "('fn_a', 'pgoutput') WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = 'fn_a')")
		ordinary("SELECT s.n FROM " + create + "(plugin => 'pgoutput', slot_name => 'fn_b') AS s(n)")
		ordinary("SELECT pg_current_wal_lsn() - confirmed_flush_lsn BETWEEN 0 AND 5e6 FROM pg_replication_slots WHERE slot_name = $1", "fn_b")
		ordinary("SELECT "+drop+"(slot_name) FROM pg_replication_slots WHERE slot_name LIKE $1 AND NOT active", "fn_a")
		ordinary("SELECT * FROM " + drop + "('fn_a')")
		for _, sql := range []string{"BEGIN", "CREATE TABLE fn (user_id int)", "SELECT " + create + "('fn_c', 'pgoutput')", "ROLLBACK"} {
			ordinary(sql)
		}
		r := c.reader(t, dsn)
		for _, sql := range []string{
			"CREATE PUBLICATION fn", "CREATE PUBLICATION fn", "ALTER PUBLICATION fn RENAME TO fn2",
			"SELECT 1 FROM pg_logical_emit_message(true, 'beat', '')", "SELECT " + drop + "('fn_b')", "SELECT " + drop + "('fn_b')",
		} {
			rows, err := r.rows(c.ctx, sql)
			answers = append(answers, fmt.Sprint(sql, ": ", rows, sqlState(err)))
		}
		ordinary("DROP PUBLICATION fn2") // each shard must have it
		ordinary("SELECT slot_name FROM pg_replication_slots WHERE slot_name LIKE 'fn%'")
		return answers
	}
	want := run(c.plain.DSN(c.plain.CreateDatabase(t)))
	for i, got := range run(c.DSN()) {
		if got != want[i] {
			t.Errorf("got %s\nwant %s", got, want[i])
		}
	}
}

// currentPosition checks that pg_current_wal_lsn separates earlier changes from later ones, although the stream reads each shard's backlog in one piece.
func (c *changesTest) currentPosition(t *testing.T) {
	c.table(t, "ticks")
	r := c.reader(t, c.DSN())
	made := c.must(t, r, "SELECT lsn FROM pg_create_logical_replication_slot('now', 'pgoutput')")
	const confirmed = "SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = 'now'"
	if shown, err := sortedRows(c.ctx, c.DSN(), confirmed); !slices.Equal(shown, made[0]) || !slices.Equal(c.must(t, r, confirmed)[0], made[0]) {
		t.Errorf("%s = %v, %v, want %v on both kinds of connection", confirmed, shown, err, made)
	}
	for i := 1; i <= 8; i++ {
		c.app.mustf(t, "UPDATE ticks SET id = id WHERE user_id = %d", i)
	}
	now, err := wal.ParseLSN(c.must(t, r, "SELECT pg_current_wal_lsn()")[0][0])
	if err != nil {
		t.Fatal(err)
	}
	for i := 1; i <= 8; i++ {
		c.app.mustf(t, "DELETE FROM ticks WHERE user_id = %d", i)
	}
	c.app.must(t, "INSERT INTO ticks SELECT -g, g FROM generate_series(0, 8) g")
	for _, tx := range c.readTo(t, r, "now", "ticks", 0, "ticks") {
		if earlier := tx.changes[0].kind == 'U'; earlier && tx.end > now || !earlier && tx.commit < now {
			t.Errorf("%v is at %s, on the wrong side of %s", tx.changes, tx.commit, now)
		}
	}
	c.must(t, r, "DROP_REPLICATION_SLOT now WAIT")
}
