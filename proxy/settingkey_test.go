package proxy

import (
	"fmt"
	"strings"
	"testing"
)

// The role plain has no USAGE on schema other, and needs none for policies and views.
const todosSchema = `CREATE SCHEMA other;
CREATE FUNCTION other.me() RETURNS bigint LANGUAGE plpgsql STABLE AS $$ BEGIN RETURN nullif(current_setting('app.me', true), ''); END $$;
CREATE TABLE todos (user_id bigint NOT NULL, n int, shared bool);
INSERT INTO todos SELECT i % 12, i, i % 5 = 0 FROM generate_series(1, 48) i;
CREATE VIEW all_todos AS SELECT * FROM todos;
CREATE VIEW my_todos AS SELECT * FROM todos WHERE user_id = other.me();
CREATE FUNCTION visible() RETURNS bigint LANGUAGE sql AS 'SELECT sum(n) FROM todos';
CREATE FUNCTION total() RETURNS bigint LANGUAGE sql SECURITY DEFINER AS 'SELECT sum(n) FROM todos';
CREATE FUNCTION of_seven() RETURNS bigint LANGUAGE sql SET app.me = 7 AS 'SELECT sum(n) FROM my_todos';
GRANT ALL ON todos, all_todos, my_todos TO plain;
ALTER TABLE todos ENABLE ROW LEVEL SECURITY`

// newTodos returns a client of the proxy, and one of a database with the same rows.
func newTodos(t *testing.T) (k *kit, c, plain *client) {
	t.Helper()
	k = newKit(t)
	c, plain = k.connect(), k.directTo(k.pg.CreateDatabase(t))
	for sql := range strings.SplitSeq(todosSchema, ";\n") {
		c.does(sql)
		plain.does(sql)
	}
	return k, c, plain
}

// TestKeysFromSettings runs each statement under each pair of policies. The answers must be PostgreSQL's, and the statement must use one shard where it can.
func TestKeysFromSettings(t *testing.T) {
	k, c, plain := newTodos(t)
	same := func(sql string) { t.Helper(); c.want(sql, plain.query(sql)) }
	const mine = "USING (user_id = other.me())"
	for i, one := range []struct {
		first, second string
		narrow        string // the commands whose rows have one key
	}{
		{mine, "TO pg_monitor USING (true)", "SELECT UPDATE DELETE"},
		{mine, "FOR SELECT USING (shared)", "UPDATE DELETE"},
		{mine, "FOR DELETE TO plain USING (true)", "SELECT UPDATE"},
		{mine, "USING (user_id = other.me() + 1)", ""},
		{"USING (true)", "AS RESTRICTIVE USING (n > 9 AND (SELECT other.me()) = user_id)", "SELECT UPDATE DELETE"},
		{"USING (true)", "AS RESTRICTIVE TO pg_monitor " + mine, ""},
		{"USING (user_id::text = current_setting('app.me'))", "AS RESTRICTIVE USING (n > 9)", "SELECT UPDATE DELETE"},
		{"USING (user_id = other.me() OR shared)", "FOR INSERT WITH CHECK (true)", ""},
	} {
		same("CREATE POLICY first ON todos " + one.first + "; CREATE POLICY second ON todos " + one.second)
		for sql, narrow := range map[string]bool{
			"SELECT n FROM todos ORDER BY n":                            strings.Contains(one.narrow, "SELECT"),
			"SELECT count(*) FROM todos a JOIN todos b ON a.n > b.n":    strings.Contains(one.narrow, "SELECT"),
			"UPDATE todos SET n = 10":                                   strings.Contains(one.narrow, "UPDATE"),
			"DELETE FROM todos":                                         strings.Contains(one.narrow, "DELETE"),
			"SELECT sum(n) FROM all_todos":                              false,
			"DELETE FROM all_todos WHERE shared":                        false,
			"UPDATE my_todos SET n = -n WHERE n > 36 RETURNING user_id": true,
		} {
			login := run("SELECT set_config($1, $2, true), set_config($3, $4, true)", "role", "plain", "app.me", fmt.Sprint(i))
			request := join(run("BEGIN"), login, run(sql))
			c.wantPipe(plain.roundTrip(request...), request...)
			if n := k.shardsLocking("todos"); narrow != (n == 1) {
				t.Errorf("under %s and %s, %s uses %d shards", one.first, one.second, sql, n)
			}
			same("ROLLBACK")
			same(fmt.Sprintf("BEGIN; SET LOCAL app.me = %d; %s; ROLLBACK", i+1, sql)) // as the owner
		}
		same("DROP POLICY first ON todos; DROP POLICY second ON todos")
	}
	k.atRest()
}

// TestPolicyKeysDependOnTheRole: code that runs with other rights or settings has other rows, and so has a role with a further policy.
func TestPolicyKeysDependOnTheRole(t *testing.T) {
	k, c, plain := newTodos(t)
	same := func(sql string) { t.Helper(); c.want(sql, plain.query(sql)) }
	same("CREATE POLICY mine ON todos USING (user_id = other.me())")
	same("SELECT visible()")

	request := join(run("BEGIN"), run("SELECT set_config($1, $2, true)", "role", "plain"), run("UPDATE all_todos SET n = n + 1"),
		run("COMMIT"), run("SHOW role"))
	c.wantPipe(plain.roundTrip(request...), request...)

	same("SET ROLE plain")
	same("SELECT visible()")
	for user := range 6 {
		same(fmt.Sprint("SET app.me = ", user))
		same("SELECT visible()")
		c.wantPipe(plain.roundTrip(join(run("SELECT sum(n) FROM todos"))...), join(run("SELECT sum(n) FROM todos"))...)
	}
	same("SELECT total()")
	same("SELECT of_seven()")

	const further = "CREATE POLICY further ON todos USING (shared)"
	plain.does("RESET ROLE; " + further + "; SET ROLE plain")
	for shard := range kitShards { // the proxy does not hear of it
		k.ask(shard, further)
	}
	same("SELECT sum(n) FROM todos")
	k.atRest()
}

// TestSettingsReachShardsInUse changes a setting twice in a pipeline, which may have used all shards already.
func TestSettingsReachShardsInUse(t *testing.T) {
	k, c, plain := newTodos(t)
	const all = "SELECT current_setting('app.me') FROM todos"
	changes := []string{"SELECT set_config('app.me', '2', false)", "SELECT set_config('app.me', '3', true)", "SET app.me = 4", "RESET app.me"}
	for _, first := range changes {
		for _, second := range changes {
			for _, before := range [][2]string{{"SELECT", all}, {"BEGIN", all}, {"BEGIN", "SELECT"}} {
				request := join(run("SET app.me = 1"), run(before[0]), run(before[1]), run(first), run(second), run(all))
				if got, want := c.roundTrip(request...), plain.roundTrip(request...); got != want {
					t.Errorf("%q; %s; %s gives %s, want %s", before, first, second, got, want)
				}
				c.want("COMMIT; SHOW app.me", plain.query("COMMIT; SHOW app.me"))
			}
		}
	}
	k.atRest()
}
