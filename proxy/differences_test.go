package proxy

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// difference is an example for a row of docs/applications/guarantees.md. Table t has a row for the keys @0 and @1, which are on two shards.
type difference struct {
	steps        []string // "2: " stands for another client, and "waits: " for a statement that ends after that client's COMMIT
	plain, proxy string   // a part of the last answer
}

var differences = map[string]difference{
	"several snapshots": {[]string{
		"CREATE TABLE copied (user_id bigint, v text); INSERT INTO copied TABLE t",
		"2: BEGIN; SELECT FROM copied WHERE user_id = @0 FOR UPDATE; UPDATE t SET v = 'new'",
		"waits: UPDATE copied SET v = (SELECT v FROM t WHERE t.user_id = copied.user_id)",
		"SELECT v FROM copied WHERE user_id = @1",
	}, "D:old", "D:new"},
	"order of commits": {[]string{
		"BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM t WHERE user_id = @0",
		"2: UPDATE t SET v = 'first' WHERE user_id = @0", "2: UPDATE t SET v = 'second' WHERE user_id = @1",
		"SELECT v FROM t ORDER BY v",
	}, "D:old D:old", "D:old D:second"},
	"time in stored code": {[]string{
		"CREATE FUNCTION stamp(u bigint) RETURNS void LANGUAGE sql AS 'UPDATE t SET v = now() WHERE user_id = u'",
		"BEGIN; SELECT stamp(@0); SELECT stamp(@1)", "SELECT count(DISTINCT v) FROM t",
	}, "D:1", "D:2"},
	"late triggers": {[]string{
		"CREATE TABLE posts (user_id bigint, v text); INSERT INTO r VALUES (1, '')",
		"CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE r SET v = v || NEW.v; RETURN NULL; END'",
		"CREATE FUNCTION idle() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'",
		"CREATE TRIGGER note AFTER INSERT ON posts FOR EACH ROW EXECUTE FUNCTION note(); CREATE TRIGGER idle AFTER INSERT ON posts EXECUTE FUNCTION idle()",
		"INSERT INTO posts VALUES (@0, 'a'), (@1, 'b'), (@0, 'a')", "SELECT v = 'aba' FROM r",
	}, "D:t", "D:f"},
	"eager work":    {[]string{"SELECT CASE WHEN (SELECT count(*) FROM t) < 0 THEN (SELECT max(v::int) FROM t) END"}, "C:SELECT 1", "E:22P02"},
	"order of rows": {[]string{"SELECT user_id = @0 FROM t"}, "D:f D:t", "D:t D:f"},
	"gaps": {[]string{
		"CREATE TABLE posts (id serial, user_id bigint)",
		"CREATE FUNCTION post(u bigint) RETURNS void LANGUAGE sql AS 'INSERT INTO posts (user_id) SELECT u WHERE u < 0'",
		"SELECT post(@1)", "SELECT nextval('posts_id_seq') = 1",
	}, "D:t", "D:f"},
	"errors": {[]string{"DO $$ BEGIN PERFORM count(*) FROM t; PERFORM repeat('x', 2000000000); EXCEPTION WHEN OTHERS THEN END $$"}, "C:DO", "E:54000"},
	"waits": {[]string{
		"CREATE MATERIALIZED VIEW m AS SELECT count(*) FROM t; CREATE UNIQUE INDEX ON m (count)",
		"2: BEGIN; REFRESH MATERIALIZED VIEW CONCURRENTLY m", "SET lock_timeout = 50", "TABLE m",
	}, "D:2", "E:55P03"},
	"catalogs": {[]string{"CREATE VIEW here AS SELECT current_database() AS name", "SELECT name = current_database() FROM here"}, "D:t", "D:f"},
	"custom settings": {[]string{
		"CREATE FUNCTION hide() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM set_config('app.' || NEW.v, 'set', false); RETURN NEW; END $$",
		"CREATE TRIGGER hide BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION hide()",
		"UPDATE t SET v = v WHERE user_id = @1", "SELECT current_setting('app.old', true) IS NOT DISTINCT FROM 'set'",
	}, "D:t", "D:f"},
	"unreadable code": {[]string{
		"CREATE FUNCTION peek(text, bool, bool, text) RETURNS xml LANGUAGE internal IMMUTABLE AS 'query_to_xml'",
		"SELECT peek('SELECT count(*) FROM t', false, false, '')::text LIKE '%>2<%'",
	}, "D:t", "D:f"},
}

// TestDifferences shows each difference that the manual lists. One that has been mended fails here, and must leave the manual.
func TestDifferences(t *testing.T) {
	page, err := os.ReadFile("../docs/applications/guarantees.md")
	if err != nil {
		t.Fatal(err)
	}
	listed := regexp.MustCompile(`(?m)^\| \*\*(.*?)\*\* \|`).FindAllStringSubmatch(string(page), -1)
	if len(listed) != len(differences) {
		t.Errorf("the manual lists %d differences, want %d", len(listed), len(differences))
	}
	for _, row := range listed {
		t.Run(row[1], func(t *testing.T) {
			d, ok := differences[row[1]]
			if !ok {
				t.Fatal("there is no example")
			}
			k := newKit(t)
			k.pg.Exec(t, "postgres", "CREATE DATABASE oracle")
			defer k.pg.Exec(t, "postgres", "DROP DATABASE oracle WITH (FORCE)")
			plain := k.directTo("oracle")
			plain.does(kitSchema)
			if got := d.run(k, plain, k.directTo("oracle")); !strings.Contains(got, d.plain) {
				t.Errorf("PostgreSQL gives %s, want %s", got, d.plain)
			}
			if got := d.run(k, k.connect(), k.connect()); !strings.Contains(got, d.proxy) {
				t.Errorf("the proxy gives %s, want %s", got, d.proxy)
			}
		})
	}
}

// run returns the answer to the last step.
func (d difference) run(k *kit, c, other *client) string {
	defer c.query("ROLLBACK")
	defer other.query("ROLLBACK")
	withKeys := strings.NewReplacer("@0", itoa(k.keyOn(0, 0)), "@1", itoa(k.keyOn(1, 0))).Replace
	c.does(withKeys("INSERT INTO t VALUES (@1, 'old'), (@0, 'old')"))
	last := len(d.steps) - 1
	for _, step := range d.steps[:last] {
		switch who, sql, _ := strings.Cut(withKeys(step), ": "); who {
		case "2":
			other.does(sql)
		case "waits":
			answer := c.ask(sql)
			waitFor(k.t, "the statement waits", k.lockIsAwaited)
			other.does("COMMIT")
			<-answer
		default:
			c.does(withKeys(step))
		}
	}
	return c.query(withKeys(d.steps[last]))
}
