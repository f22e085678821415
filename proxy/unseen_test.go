package proxy

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

// TestBuiltSQLStaysWithSingleTables: the proxy cannot read the SQL of a queue's function, and asks the shard what it has used.
func TestBuiltSQLStaysWithSingleTables(t *testing.T) {
	c := placing(t).connect()
	c.does("CREATE SCHEMA pgboss; CREATE TABLE pgboss.version (version int PRIMARY KEY)")
	c.does("CREATE FUNCTION pgboss.run(command text) RETURNS int LANGUAGE plpgsql AS $$ BEGIN EXECUTE command; RETURN 1; END $$")
	c.does("INSERT INTO r VALUES (1); INSERT INTO t SELECT generate_series(1, 9)")
	for _, before := range []string{"SELECT", "BEGIN; UPDATE r SET v = NULL; UPDATE t SET v = NULL"} {
		for _, command := range []string{"UPDATE r SET v = 1", "UPDATE t SET v = 1", "SELECT count(*) FROM t", "TRUNCATE r"} {
			c.does(before)
			c.wantPipe("1 2 D:1 C:SELECT 1 Z:"+map[bool]string{true: "I", false: "T"}[before == "SELECT"],
				join(run("SELECT pgboss.run($1)", "INSERT INTO pgboss.version SELECT id FROM r ON CONFLICT DO NOTHING"))...)
			c.fails("SELECT pgboss.run('"+command+"')", "0A000")
			c.does("ROLLBACK")
		}
	}
	c.want("SELECT count(*) FROM t, r WHERE t.v IS NULL AND r.v IS NULL", "T D:9 C:SELECT 1 Z:I")
}

// TestDefinerKeepsCopiesEqual: each shard runs a function of another owner, which reads a reference table that the client may not read.
func TestDefinerKeepsCopiesEqual(t *testing.T) {
	k := newKit(t)
	owner, c, slow := k.connect(), k.connectAs("plain"), k.directTo(shardDatabases()[2])
	define := func(body string) {
		owner.does("CREATE OR REPLACE FUNCTION quote() RETURNS void LANGUAGE plpgsql SECURITY DEFINER AS $$ DECLARE c int; BEGIN " + body + "; END $$")
	}
	owner.does("CREATE TABLE prices (id int PRIMARY KEY, cents int); INSERT INTO prices VALUES (1, 100), (2, 5); INSERT INTO r VALUES (1)")
	for _, body := range []string{
		"SELECT cents INTO c FROM prices @; UPDATE r SET v = c",
		"FOR c IN SELECT cents FROM prices @ LOOP UPDATE r SET v = c; END LOOP",
		"UPDATE r SET v = ARRAY(SELECT cents FROM prices @)",
	} {
		define(strings.Replace(body, "@", "", 1))
		c.fails("SELECT quote()", "0A000")
		for _, order := range []string{"ORDER BY id", "WHERE id = 1"} {
			define(strings.Replace(body, "@", order, 1))
			c.does("SELECT quote()")
		}
	}
	define("UPDATE r SET v = NULL; UPDATE r SET v = (SELECT max(cents) FROM prices)")
	slow.does("BEGIN; LOCK r IN SHARE MODE")
	answer := c.ask("SELECT quote()")
	waitFor(t, "the last shard waits", k.lockIsAwaited)
	owner.does("UPDATE prices SET cents = 200")
	slow.does("COMMIT")
	wantEnd(t, <-answer, "E:40001 Z:I")
	k.wantOnShards("SELECT 1 FROM r WHERE v = '{100}'", 1, 1, 1)
}

// TestCopyInBatchesFiresOnce: a default that the first shard computes makes several statements of one COPY.
func TestCopyInBatchesFiresOnce(t *testing.T) {
	c := newKit(t).connect()
	c.does("CREATE SEQUENCE s; CREATE TABLE loaded (id bigint DEFAULT nextval('s') * 2, user_id int, v text); INSERT INTO r VALUES (1, '')")
	c.does("CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN UPDATE r SET v = v || 'x'; RETURN NULL; END $$")
	c.does("CREATE TRIGGER note AFTER INSERT ON loaded EXECUTE FUNCTION note()")
	want := ""
	for _, size := range []int{1, 100_000} {
		c.send(&pgproto3.Query{String: "COPY loaded (user_id, v) FROM STDIN"})
		for key := range int64(100) {
			c.send(&pgproto3.CopyData{Data: []byte(itoa(key) + "\t" + strings.Repeat("v", size) + "\n")})
		}
		wantEnd(t, c.roundTrip(&pgproto3.CopyDone{}), "C:COPY 100 Z:I")
		want += "x"
		c.want("SELECT v FROM r", "T D:"+want+" C:SELECT 1 Z:I")
	}
}
