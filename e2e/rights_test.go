package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// rightsCase is a script whose statements run as the role that the last line "AS role" names. A statement behind
// "REFUSED" must get 0A000, and work on PostgreSQL.
type rightsCase struct{ name, script string }

var rightsCases = []rightsCase{
	{"columns", `AS app
		CREATE TABLE users (id bigint PRIMARY KEY, name text, secret text)
		CREATE TABLE projects (id bigint PRIMARY KEY, user_id bigint NOT NULL, title text, name text, budget int)
		INSERT INTO users SELECT g, 'n' || g FROM generate_series(1, 9) g
		INSERT INTO projects SELECT g, 10 - g, 'n' || g FROM generate_series(1, 9) g
		GRANT SELECT (id, name) ON users TO clerk
		GRANT SELECT (title, budget), UPDATE (budget) ON projects TO clerk
		AS clerk
		SELECT count(*) FROM users u JOIN projects p ON p.title = u.name
		SELECT u.id, title FROM users u JOIN projects p ON p.title = u.name ORDER BY u.id
		SELECT count(*) FROM users, projects
		SELECT title FROM projects WHERE title IN (SELECT name FROM users WHERE id < 4)
		UPDATE projects p SET budget = u.id FROM users u WHERE p.title = u.name
		SELECT sum(budget) FROM projects
		SELECT u.secret FROM users u JOIN projects p ON p.title = u.name
		SELECT u.* FROM users u JOIN projects p ON p.title = u.name
		SELECT x.name FROM projects p, LATERAL (SELECT * FROM users u WHERE u.name = p.title) x
		SELECT title FROM projects p WHERE EXISTS (SELECT * FROM users u WHERE u.name = p.title)
		SELECT p.name FROM users u LEFT JOIN projects p ON p.budget = u.id WHERE u.id = 99
		SELECT p.budget FROM users u LEFT JOIN projects p ON p.id = u.id WHERE u.id = 99
		REFUSED SELECT count(*) FROM (users u JOIN projects p ON p.title = u.name) AS j`},
	{"defaults", `AS app
		CREATE TABLE notes (user_id int, at timestamptz DEFAULT now())
		GRANT INSERT (user_id) ON notes TO clerk
		AS clerk
		INSERT INTO notes (user_id) VALUES (1), (2), (3), (4)
		INSERT INTO notes VALUES (1, now()), (2, now())`},
	{"views", `AS app
		CREATE TABLE users (id bigint PRIMARY KEY, name text)
		INSERT INTO users SELECT g, 'n' || g FROM generate_series(1, 9) g
		CREATE VIEW counted AS SELECT count(*) AS n FROM users
		CREATE VIEW named AS SELECT id, name FROM users WHERE id < 5
		GRANT SELECT ON counted, named TO clerk
		AS clerk
		SELECT count(*) FROM named a JOIN named b ON a.name < b.name
		REFUSED SELECT n FROM counted
		AS app
		GRANT SELECT, DELETE ON users TO clerk
		AS clerk
		SELECT n FROM counted
		AS app
		REVOKE SELECT ON counted FROM clerk
		AS clerk
		SELECT n FROM counted
		DELETE FROM users WHERE id = (SELECT n FROM counted)
		SELECT count(*) FROM users`},
	{"sequences", `AS app
		CREATE SEQUENCE tickets
		CREATE TABLE notes (id serial, user_id int)
		GRANT INSERT ON notes TO clerk
		AS clerk
		SELECT nextval('tickets')
		INSERT INTO notes (user_id) VALUES (1)
		AS app
		GRANT USAGE ON tickets TO clerk
		AS clerk
		SELECT setval('tickets', 9)
		SELECT nextval('tickets')`},
	{"steps", `AS app
		CREATE TABLE notes (user_id int)
		CREATE TABLE stamps (id int PRIMARY KEY, at timestamptz)
		INSERT INTO notes SELECT generate_series(1, 9)
		GRANT SELECT ON notes TO clerk
		AS clerk
		UPDATE notes SET user_id = user_id + 9
		INSERT INTO stamps VALUES (1, now())
		AS app
		GRANT UPDATE ON notes TO clerk
		GRANT INSERT ON stamps TO clerk
		AS clerk
		REFUSED UPDATE notes SET user_id = user_id + 9
		REFUSED INSERT INTO stamps VALUES (1, now())
		SELECT sum(user_id) FROM notes`},
	{"definer over shards", `AS app
		CREATE TABLE notes (user_id int)
		INSERT INTO notes SELECT generate_series(1, 9)
		CREATE FUNCTION inner_role() RETURNS text LANGUAGE sql AS $$ SELECT current_setting('role') || count(*) FROM notes $$
		CREATE FUNCTION shard_role() RETURNS text LANGUAGE sql AS $$ SELECT current_setting('role') $$
		CREATE FUNCTION run(q text, OUT r text) LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN EXECUTE q INTO r; r := r || current_setting('role'); END $$
		AS clerk
		SELECT run('SELECT current_user'), current_user
		SELECT run('SELECT inner_role()')
		SELECT run($$ SELECT run('SELECT inner_role()') $$)
		SELECT run($$ SELECT count(*) FROM notes WHERE current_setting('ROLE', true) = 'clerk' $$)
		SELECT run($$ SELECT set_config('role', 'none', true) $$)
		SELECT run($$ DO 'BEGIN PERFORM count(*) FROM notes; RESET ROLE; END' $$)
		REFUSED SELECT run('SELECT shard_role()')
		REFUSED SELECT run('SHOW role')
		REFUSED SELECT run($$ SELECT current_setting('ro' || 'le') $$)
		SELECT current_user`},
	{"definer", `AS app
		` + definerSchema + `
		AS clerk
		INSERT INTO likes VALUES (1, 2), (3, 4), (5, 6)
		BEGIN
		INSERT INTO likes VALUES (7, 8)
		INSERT INTO feed VALUES (0, 8, 'forged')
		ROLLBACK
		BEGIN
		SAVEPOINT a
		INSERT INTO likes VALUES (7, 8), (9, -1)
		ROLLBACK TO a
		INSERT INTO likes VALUES (7, 8)
		SELECT DISTINCT author, current_user FROM likes
		COMMIT
		SELECT like_for(9, 10)
		AS app
		SELECT user_id, written_by FROM feed
		SELECT * FROM echoes`},
}

// definerSchema has a SECURITY DEFINER trigger that writes for another user, and a plain trigger behind that write.
const definerSchema = `CREATE TABLE likes (user_id int, target int, author text DEFAULT current_user)
	CREATE TABLE feed (id serial, user_id int CHECK (user_id > 0), written_by text)
	CREATE TABLE echoes (user_id int, written_by text DEFAULT current_user)
	CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ DECLARE me text := current_user; ` +
	`BEGIN INSERT INTO feed (user_id, written_by) VALUES (new.target, me); RETURN NULL; END $$
	CREATE FUNCTION echo() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO echoes VALUES (new.user_id + 1); RETURN NULL; END $$
	CREATE TRIGGER tell AFTER INSERT ON likes FOR EACH ROW EXECUTE FUNCTION tell()
	CREATE TRIGGER echo AFTER INSERT ON feed FOR EACH ROW EXECUTE FUNCTION echo()
	CREATE FUNCTION like_for(u int, t int) RETURNS void LANGUAGE sql SECURITY DEFINER AS $$ INSERT INTO likes VALUES (u, t) $$
	GRANT SELECT, INSERT ON likes TO clerk`

// TestRights: what the proxy does for a statement has the rights that PostgreSQL would use, or the statement is refused.
func TestRights(t *testing.T) {
	plainDSN, proxyDSN := serversWithClerk(t)
	for _, c := range rightsCases {
		for _, v := range variants[:2] {
			t.Run(c.name+"/"+v.name, func(t *testing.T) {
				d := &clerkDiffer{differ: differ{t: t, plain: connect(t, plainDSN), proxy: connect(t, proxyDSN), run: v.run}}
				d.both("DROP SCHEMA public CASCADE; CREATE SCHEMA public; GRANT USAGE ON SCHEMA public TO clerk")
				d.runScript(c)
			})
		}
	}
}

func (d *clerkDiffer) runScript(c rightsCase) {
	for i, line := range strings.Split(c.script, "\n") {
		e := &entry{file: c.name, line: i + 1, sql: strings.TrimSpace(line), expect: "equal", early: true}
		if role, ok := strings.CutPrefix(e.sql, "AS "); ok {
			d.both("SET ROLE " + role)
			continue
		}
		if sql, ok := strings.CutPrefix(e.sql, "REFUSED "); ok {
			e.sql, e.expect = sql, "refused"
		}
		if !d.differ.compare(e) {
			return
		}
	}
}

// TestDefinerOfAnotherUser: the client's user is no member of the trigger's owner. So the work for other shards runs with the client's role where that gives
// the same result, and is refused otherwise.
func TestDefinerOfAnotherUser(t *testing.T) {
	c := needCluster(t)
	for _, shard := range c.Shards {
		onShardAsSuper(t, shard, "DROP ROLE IF EXISTS visitor; CREATE ROLE visitor LOGIN PASSWORD 'app'")
	}
	owner := connect(t, proxyDSN)
	owner.must(t, "CREATE SCHEMA definer; GRANT USAGE ON SCHEMA definer TO visitor; SET search_path = definer")
	t.Cleanup(func() { owner.must(t, "DROP SCHEMA definer CASCADE") })
	for sql := range strings.SplitSeq(strings.ReplaceAll(definerSchema, clerk, "visitor"), "\n") {
		owner.must(t, sql)
	}
	p := startProxy(t, c, "[[users]]\nname = \"visitor\"\nsecret = \"app\"\n")
	visitor := connect(t, strings.Replace(p.DSN, "app:app@", "visitor:app@", 1))
	visitor.must(t, "SET search_path = definer")
	like := func(wantRefusal string) {
		t.Helper()
		tr := visitor.simple(&entry{sql: "INSERT INTO likes VALUES (1, 2)"})
		line, _ := tr.failed()
		if _, refused := tr.refusal(); refused != (wantRefusal != "") || !strings.Contains(line, wantRefusal) || !refused && line != "" {
			t.Errorf("INSERT gives %q, want a refusal with %q", line, wantRefusal)
		}
	}
	like("that work may depend on the role") // the default of echoes.written_by
	connect(t, p.DSN).must(t, "DROP TRIGGER echo ON definer.feed")
	like("the client lacks a privilege")
	owner.must(t, "GRANT USAGE ON feed_id_seq TO visitor")
	like("the client lacks a privilege")
	owner.must(t, "GRANT INSERT ON feed TO visitor")
	like("")
	want := fmt.Sprintf("row %q | %q", "1", "app")
	if got := owner.must(t, "SELECT (SELECT count(*) FROM likes), written_by FROM feed").lines; !slices.Contains(got, want) {
		t.Errorf("likes and feed have %q, want %s", got, want)
	}
}
