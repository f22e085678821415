package proxy

import (
	"strconv"
	"strings"
	"testing"
)

const teamsSchema = `CREATE FUNCTION me() RETURNS int LANGUAGE sql STABLE AS $$ SELECT nullif(current_setting('app.me', true), '')::int $$;
CREATE TABLE teams (team int);
CREATE TABLE members (user_id int NOT NULL, team int, admin bool);
CREATE TABLE tasks (id int PRIMARY KEY, user_id int NOT NULL, team int);
INSERT INTO teams VALUES (0), (1), (2), (3);
INSERT INTO members SELECT i % 6, nullif(i % 5, 4), i = 2 FROM generate_series(1, 10) i;
INSERT INTO tasks SELECT i, i % 7, nullif(i % 5, 4) FROM generate_series(1, 20) i;
CREATE FUNCTION my_teams() RETURNS SETOF int LANGUAGE sql STABLE SECURITY DEFINER AS 'SELECT team FROM members WHERE user_id = me()';
CREATE FUNCTION is_admin() RETURNS bool LANGUAGE sql SECURITY DEFINER AS 'SELECT bool_or(admin) FROM members WHERE user_id = me()';
CREATE FUNCTION leave() RETURNS bigint LANGUAGE sql AS 'DELETE FROM members WHERE user_id = me(); SELECT count(*) FROM tasks WHERE user_id = me()';
CREATE FUNCTION as_three() RETURNS bigint LANGUAGE sql SET app.me = 3 AS 'SELECT sum(id) FROM tasks WHERE user_id = 1';
CREATE POLICY mates ON members USING (user_id = me() OR team IN (SELECT my_teams()));
CREATE POLICY mine ON teams USING (team IN (SELECT team FROM members WHERE user_id = me()));
CREATE POLICY tested ON tasks USING (true);
GRANT ALL ON teams, members, tasks TO plain;
ALTER TABLE teams ENABLE ROW LEVEL SECURITY; ALTER TABLE members ENABLE ROW LEVEL SECURITY; ALTER TABLE tasks ENABLE ROW LEVEL SECURITY`

// TestPoliciesByMembership runs each statement under each policy, in both protocols by turns. The answers must be PostgreSQL's.
func TestPoliciesByMembership(t *testing.T) {
	k := newKit(t)
	c, plain := k.connect(), k.directTo(k.pg.CreateDatabase(t))
	same := func(sql string) { t.Helper(); c.want(sql, plain.query(sql)) }
	piped := func(sql string) {
		t.Helper()
		plain.send(asPipeline(sql)...)
		c.send(asPipeline(sql)...)
		if got, want := c.answer("Z"), plain.answer("Z"); got != want {
			t.Errorf("%s gives %s, want %s", sql, got, want)
		}
	}
	for sql := range strings.SplitSeq(teamsSchema, ";\n") {
		c.does(sql)
		plain.does(sql)
	}
	for i, condition := range []string{
		"EXISTS (SELECT 1 FROM members m WHERE m.team = tasks.team AND m.user_id = me())",
		"is_admin() OR user_id = me()",
		"id > 2 AND NOT EXISTS (SELECT FROM members WHERE user_id = me() AND tasks.team = team)",
		"team NOT IN (SELECT my_teams())",
		"team IN (SELECT team FROM teams)",
		"user_id IN (SELECT b.user_id FROM members a JOIN members b USING (team) WHERE a.user_id = me())",
	} {
		same("ALTER POLICY tested ON tasks USING (" + condition + ")")
		same("SELECT qual, pg_get_expr(polqual, polrelid), pg_get_expr(polqual, polrelid, true) FROM pg_policies " +
			"JOIN pg_policy ON polname = policyname ORDER BY polname")
		same("SELECT count(*) FROM tasks")
		same("SET app.me = " + strconv.Itoa(i%5+1) + "; SET ROLE plain")
		same("SELECT id FROM tasks ORDER BY id")
		piped("UPDATE tasks SET team = team")
		for j, sql := range []string{
			"SELECT t.team, count(*) FROM teams t JOIN tasks USING (team) GROUP BY 1 ORDER BY 1",
			"SELECT id FROM tasks WHERE id = 6",
			"INSERT INTO tasks VALUES (30, 6, 1) RETURNING id",
			"UPDATE tasks SET team = 2 WHERE user_id = 5",
			"DELETE FROM tasks",
			"SELECT leave()",
			"SELECT as_three()",
		} {
			same("BEGIN")
			[]func(string){same, piped}[(i+j)%2](sql)
			same("ROLLBACK")
		}
		same("RESET ROLE")
	}
	same("ALTER TABLE members RENAME team TO club")
	same("DROP POLICY mates ON members; CREATE POLICY own ON members USING (user_id = me())")
	same("SET ROLE plain; PREPARE counted AS SELECT count(*) FROM teams")
	same("EXECUTE counted; DELETE FROM members; EXECUTE counted; ROLLBACK")
	same("BEGIN; DECLARE listed CURSOR FOR SELECT team FROM teams ORDER BY 1; FETCH ALL listed; COPY tasks (user_id) TO STDOUT; COMMIT")
	same("BEGIN; DECLARE late CURSOR FOR SELECT team FROM teams ORDER BY 1; DELETE FROM members; SELECT count(*) FROM teams; FETCH ALL late; ROLLBACK")
	c.fails("SELECT set_config('app.me', '2', true), (SELECT count(*) FROM teams)", "0A000")
	c.fails("/* shardproxy: key=1 */ SELECT * FROM teams", "0A000")

	// The values of an earlier transaction prove nothing.
	old := c.value("SELECT left(v, 64), substr(v, 66) FROM (SELECT current_setting('shardproxy.policy_values') v FROM teams LIMIT 1) t")
	old = old[:64] + " " + old[65:]
	shard := k.direct()
	shard.does("SET ROLE plain; SET shardproxy.policy_values = '" + old + "'")
	shard.fails("SELECT * FROM teams", "42501")

	same("RESET ROLE")
	same("BEGIN; CREATE POLICY open ON teams USING (true); SET LOCAL app.me = nobody; SET ROLE plain; SELECT count(*) FROM teams; ROLLBACK")
	c.fails("CREATE POLICY every ON tasks USING (team IN (SELECT club FROM members WHERE user_id > tasks.id))", "0A000")
	same("ALTER POLICY own ON members USING (club IN (SELECT club FROM members WHERE user_id = me())); SET ROLE plain; SELECT FROM members")
}
