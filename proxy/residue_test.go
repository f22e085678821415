package proxy

import (
	"strings"
	"testing"
)

const residueSchema = `CREATE FUNCTION run(sql text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN EXECUTE sql; END $$;
CREATE FUNCTION enter() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM set_config('app.org', new.v, false); RETURN new; END $$;
CREATE FUNCTION enter_set() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM set_config('app.org', '7', false); RETURN NULL; END $$;
CREATE FUNCTION enter_local() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM set_config('app.org', new.v, true); RETURN new; END $$;
CREATE TABLE by_trigger (user_id bigint, v text); CREATE TRIGGER enter BEFORE INSERT ON by_trigger FOR EACH ROW EXECUTE FUNCTION enter();
CREATE TABLE by_local (user_id bigint, v text); CREATE TRIGGER enter BEFORE INSERT ON by_local FOR EACH ROW EXECUTE FUNCTION enter_local();
CREATE TABLE by_deferred (user_id bigint);
CREATE CONSTRAINT TRIGGER enter AFTER INSERT ON by_deferred INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION enter_set();
CREATE TABLE by_cascade (user_id bigint REFERENCES t ON DELETE CASCADE); ` +
	`CREATE TRIGGER enter AFTER DELETE ON by_cascade FOR EACH ROW EXECUTE FUNCTION enter_set();
CREATE TABLE by_default (user_id bigint, v text DEFAULT set_config('app.org', '7', false));
CREATE TABLE by_check (user_id bigint CHECK (set_config('app.org', '7', false) <> ''));
CREATE VIEW by_view AS SELECT set_config('app.org', '7', false);
CREATE TABLE by_policy (user_id bigint); ALTER TABLE by_policy ENABLE ROW LEVEL SECURITY;
CREATE POLICY enter ON by_policy USING (set_config('app.org', '7', false) <> '');
CREATE FUNCTION checked(int) RETURNS bool LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN RETURN set_config('app.org', $1::text, false) <> ''; END $$;
GRANT ALL ON ALL TABLES IN SCHEMA public TO PUBLIC`

// residueKit is a kit with residueSchema on each shard.
func residueKit(t *testing.T, more string) *kit {
	t.Helper()
	k := newKit(t, oneBackend)
	for _, db := range shardDatabases() {
		k.pg.Exec(t, db, residueSchema+";"+more)
	}
	if err := k.srv.Schema.Reload(t.Context()); err != nil {
		t.Fatal(err)
	}
	return k
}

// wantOnAll compares the value of an expression on each shard.
func (c *client) wantOnAll(after, expression, want string) {
	c.t.Helper()
	for _, on := range []string{on1, on2, on3} {
		if got := c.value(on + "SELECT " + expression); got != want {
			c.t.Errorf("after %s: %s%s = %q, want %q", after, on, expression, got, want)
		}
	}
}

const org = "current_setting('app.org', true)"

// TestSettingOfCodeFollowsItsSession: whatever code has changed a setting, its session has the value on all shards, and the next session on none.
func TestSettingOfCodeFollowsItsSession(t *testing.T) {
	k := residueKit(t, "")
	keys := strings.NewReplacer("K1", itoa(k.keyOn(1, 0)), "K2", itoa(k.keyOn(2, 0)))
	for _, c := range []struct{ script, expression, want string }{
		{"INSERT INTO by_trigger VALUES (K1, '7')", org, "7"},
		{"INSERT INTO by_trigger VALUES (K1, '7'), (K2, '7')", org, "7"},
		{"INSERT INTO by_default VALUES (K1)", org, "7"},
		{"INSERT INTO by_check VALUES (K1)", org, "7"},
		{"INSERT INTO by_policy VALUES (K1)", org, "7"},
		{"SELECT * FROM by_view", org, "7"},
		{"INSERT INTO t VALUES (K1)|INSERT INTO by_cascade VALUES (K1)|DELETE FROM t WHERE user_id = K1", org, "7"},
		{"BEGIN|INSERT INTO by_deferred VALUES (K1)|COMMIT", org, "7"},
		{"BEGIN|INSERT INTO by_deferred VALUES (K1)|COMMIT AND CHAIN|SELECT 1|ROLLBACK", org, "7"},
		{"BEGIN|INSERT INTO by_trigger VALUES (K1, '7')", org, "7"},
		{"BEGIN|SET LOCAL app.org = '6'|INSERT INTO by_trigger VALUES (K1, '7')|INSERT INTO by_trigger VALUES (K2, '8')|SELECT 1|COMMIT", org, "8"},
		{"BEGIN|INSERT INTO by_trigger VALUES (K1, '7')|INSERT INTO by_trigger VALUES (K2, '8')|COMMIT", org, "8"},
		{"BEGIN|INSERT INTO by_trigger VALUES (K1, '7')|SET app.org = '8'", org, "8"},
		{"BEGIN|INSERT INTO by_trigger VALUES (K1, '7')|SELECT 1|ROLLBACK", org, ""},
		{"BEGIN|SAVEPOINT a|INSERT INTO by_trigger VALUES (K1, '7')|SELECT 1|ROLLBACK TO a", org, ""},
		{"BEGIN|INSERT INTO by_local VALUES (K1, '7')", org, "7"},
		{"BEGIN|INSERT INTO by_local VALUES (K1, '7')|SELECT 1|COMMIT", org, ""},
		{"UPDATE pg_settings SET setting = '77' WHERE name = 'geqo_threshold'", "nullif(current_setting('geqo_threshold'), '12')", "77"},
		{"SELECT set_config(n, '7', false) FROM (VALUES ('app.org')) v(n)", org, "7"},
		{on2 + "SELECT run('SET app.org = 7')", org, "7"},
		{on2 + "DO $$ BEGIN SET app.org = 7; END $$", org, "7"},
		{on2 + "SELECT run('SET ROLE lent')", "nullif(current_user, 'plain')", "lent"},
		{"SET app.org = 7|" + on2 + "SELECT run('RESET app.org')", org, ""},
		{"SET ROLE lent|RESET SESSION AUTHORIZATION", "nullif(current_user, 'plain')", ""},
		{"BEGIN|SET LOCAL ROLE lent|SET SESSION AUTHORIZATION DEFAULT", "nullif(current_user, 'plain')", ""},
	} {
		for _, extended := range []bool{false, true} {
			first, next := k.connectAs("plain"), k.connectAs("plain")
			for sql := range strings.SplitSeq(keys.Replace(c.script), "|") {
				var got string
				if extended {
					got = first.roundTrip(join(run(sql))...)
				} else {
					got = first.query(sql)
				}
				if strings.Contains(got, "E:") {
					t.Errorf("%s: %s: %s", c.script, sql, got)
				}
			}
			first.wantOnAll(c.script, c.expression, c.want)
			first.query("ROLLBACK")
			next.wantOnAll("another session's "+c.script, c.expression, "")
		}
	}

	c := k.connectAs("plain")
	c.fails(on2+"SELECT run('RESET ALL')", "0A000")
	c.wantPipe("1 2 C:INSERT 0 1 1 2 D:7 C:SELECT 1 Z:I", join(run(keys.Replace("INSERT INTO by_trigger VALUES (K1, '7')")), run(on3+"SELECT "+org))...)
	c.want(keys.Replace("INSERT INTO by_trigger VALUES (K1, '8'); ")+on3+"SELECT "+org, "C:INSERT 0 1 T D:8 C:SELECT 1 Z:I")
	c.roundTrip(join(run("SELECT set_config($1, $2, false)", "app.other", "9"))...)
	c.wantOnAll("set_config with parameters", "current_setting('app.other', true)", "9")
	c.want(keys.Replace("INSERT INTO by_trigger VALUES (K1, 'a'), (K2, 'b')"), "E:0A000 Z:I")
	c.want("SELECT v FROM by_trigger WHERE v IN ('a', 'b')", "T C:SELECT 0 Z:I")
	c.wantOnAll("a refusal", org, "8")

	// The commit in two phases resets the role on its backends.
	for _, script := range []struct{ sql, commit string }{{"SELECT 1", "C:COMMIT Z:I"}, {"SET ROLE plain", "E:0A000 Z:I"}} {
		c.query("SET ROLE lent")
		c.query("BEGIN")
		c.query(keys.Replace("INSERT INTO by_local VALUES (K1, '1'), (K2, '1')"))
		c.query(on2 + "SELECT run('" + script.sql + "')")
		c.want("COMMIT", script.commit)
		c.wantOnAll("a commit in two phases", "current_user", "lent")
	}
	k.atRest()
}

// TestSettingOfDomain: no name in the statement leads to the function that changes the setting.
func TestSettingOfDomain(t *testing.T) {
	k := residueKit(t, "CREATE DOMAIN entered AS int CHECK (checked(VALUE))")
	first, next := k.connect(), k.connect()
	first.query("SELECT 7::entered")
	first.wantOnAll("a cast", org, "7")
	next.wantOnAll("another session's cast", org, "")
}

// TestObjectsOfCodeStayWithTheirSession: the session keeps what a function has left, and the next session finds nothing of it.
func TestObjectsOfCodeStayWithTheirSession(t *testing.T) {
	k := residueKit(t, `CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_advisory_lock(1); RETURN new; END $$;
		CREATE TABLE by_lock (user_id bigint); CREATE TRIGGER hold BEFORE INSERT ON by_lock FOR EACH ROW EXECUTE FUNCTION hold()`)
	const locks = "pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()"
	for _, c := range []struct{ sql, left string }{
		{"SELECT run('CREATE TEMP TABLE left_over ()')", "pg_class WHERE relnamespace = pg_my_temp_schema()"},
		{"SELECT run('SELECT pg_advisory_lock(1)')", locks},
		{"SELECT run('SELECT pg_advisory_lock(1); SELECT 1/0')", locks},
		{"SELECT 1 / (pg_try_advisory_lock(1)::int - 1)", locks},
		{"SELECT run('LISTEN left_over')", "pg_listening_channels()"},
		{"SELECT run('DECLARE left_over CURSOR WITH HOLD FOR SELECT 1')", "pg_cursors WHERE is_holdable"},
		{"SELECT run('PREPARE left_over AS SELECT 1')", "pg_prepared_statement() WHERE from_sql"},
	} {
		first, next := k.connect(), k.connect()
		count := on2 + "SELECT count(*) FROM " + c.left
		first.query(on2 + c.sql)
		first.want(count, "T D:1 C:SELECT 1 Z:I")
		first.bye()
		next.want(count, "T D:0 C:SELECT 1 Z:I")
	}

	first, next := k.connect(), k.connect()
	next.wantPipe("1 2 D:1 C:SELECT 1 Z:I", parse("one", on2+"SELECT 1"), bind("", "one"), executeM("", 0), syncM)
	next.query("BEGIN") // in a transaction, the proxy cannot repeat a failed Bind unnoticed
	first.query(on2 + "SELECT run('DEALLOCATE ALL')")
	next.wantPipe("2 D:1 C:SELECT 1 Z:T", bind("", "one"), executeM("", 0), syncM)
	next.query("COMMIT")
	first.want("INSERT INTO by_lock VALUES (1)", "E:0A000 Z:I")
	k.atRest()
}

// TestPlainStatementLeavesNoResidue: code on other tables, and code that leaves nothing, cost no further statement.
func TestPlainStatementLeavesNoResidue(t *testing.T) {
	k := residueKit(t, `CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN new.v = now(); RETURN new; END $$;
		CREATE TABLE touched (user_id bigint, v text); CREATE TRIGGER touch BEFORE INSERT ON touched FOR EACH ROW EXECUTE FUNCTION touch()`)
	c, key := k.connect(), itoa(k.keyOn(1, 0))
	for _, sql := range []string{
		"INSERT INTO t VALUES (" + key + ", 'set_config')", "SELECT v FROM by_trigger WHERE user_id = " + key, "INSERT INTO touched VALUES (" + key + ")",
	} {
		pid := c.value(on2 + "SELECT pg_backend_pid()")
		c.query(sql)
		if last := k.ask(1, "SELECT query FROM pg_stat_activity WHERE pid = "+pid); len(last) != 1 || last[0] != sql {
			t.Errorf("the last statement of the backend is %q, want %q", last, sql)
		}
	}
}
