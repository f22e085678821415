package proxy

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/cluster"
)

// TestRememberedHomeInTransaction inserts a row in a transaction, by the shard that the proxy remembers for its parent. Another proxy has changed the parent before.
func TestRememberedHomeInTransaction(t *testing.T) {
	k := placing(t)
	c := k.connect()
	c.does("CREATE TABLE projects (id int PRIMARY KEY, user_id int NOT NULL)")
	c.does("CREATE TABLE tracks (n int, project int NOT NULL REFERENCES projects ON DELETE CASCADE)")
	other := k.beside(func(*cluster.Config) {}).connect()
	here, there := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0))
	const insert = "INSERT INTO tracks VALUES (2, 1) RETURNING n"
	protocols := map[string]func() string{
		"simple": func() string { return c.query(insert) },
		"extended": func() string {
			return c.roundTrip(&pgproto3.Parse{Query: insert}, &pgproto3.Bind{}, &pgproto3.Describe{ObjectType: 'P'}, &pgproto3.Execute{}, &pgproto3.Sync{})
		},
	}
	const entryLocks = `SELECT 1 FROM pg_locks l JOIN pg_class c ON c.oid = l.relation JOIN pg_database d ON d.oid = l.database
		WHERE d.datname = current_database() AND c.relnamespace = 'shardproxy_index'::regnamespace AND l.mode = 'AccessShareLock'`
	for protocol, run := range protocols {
		for _, before := range []string{here, there} { // the transaction has used the remembered shard before, or another one
			for _, change := range []string{"SELECT 1", "UPDATE projects SET user_id = " + there, "DELETE FROM projects"} {
				what := protocol + ", user " + before + ", " + change
				c.does("DELETE FROM projects; DELETE FROM t")
				c.does("INSERT INTO projects VALUES (1, " + here + ")")
				c.does("INSERT INTO tracks VALUES (1, 1)")
				other.does(change)
				c.does("BEGIN")
				c.does("INSERT INTO t VALUES (" + before + ")")
				got, want, rows := run(), "D:2 C:INSERT 0 1 Z:T", "3"
				if change == "DELETE FROM projects" {
					want, rows = "E:23503 Z:E", "0"
				}
				if !strings.HasSuffix(got, want) || strings.Count(got, "T:") > 1 || strings.Count(got, "E:") > 1 {
					t.Errorf("%s: the INSERT gave %s (%s), want %s", what, got, c.detail, want)
				}
				for shard := range kitShards {
					if change == "SELECT 1" && k.count(shard, entryLocks) > 0 {
						t.Errorf("%s: an entry was read on shard %d, want none", what, shard+1)
					}
				}
				c.does("COMMIT")
				if got := c.value("SELECT (SELECT count(*) FROM t) + (SELECT count(*) FROM tracks)"); got != rows {
					t.Errorf("%s: there are %s rows, want %s", what, got, rows)
				}
			}
		}
	}
}

// TestRememberedHomeWithTrigger has a trigger that reads the parent. On a wrong shard it would fail before the foreign key does.
func TestRememberedHomeWithTrigger(t *testing.T) {
	k := placing(t)
	c := k.connect()
	c.does("CREATE TABLE projects (id int PRIMARY KEY, user_id int NOT NULL, name text)")
	c.does("CREATE TABLE tracks (name text NOT NULL, project int NOT NULL REFERENCES projects ON DELETE CASCADE)")
	c.does("CREATE FUNCTION named() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.name := (SELECT name FROM projects WHERE id = NEW.project); RETURN NEW; END'")
	c.does("CREATE TRIGGER named BEFORE INSERT ON tracks FOR EACH ROW EXECUTE FUNCTION named()")
	c.does("INSERT INTO projects VALUES (1, " + itoa(k.keyOn(0, 0)) + ", 'a')")
	c.does("INSERT INTO tracks (project) VALUES (1)")
	other := k.beside(func(*cluster.Config) {}).connect()
	other.does("DELETE FROM projects")
	other.does("INSERT INTO projects VALUES (1, " + itoa(k.keyOn(1, 0)) + ", 'b')")
	c.does("INSERT INTO tracks (project) VALUES (1)")
	if got := c.value("SELECT name FROM tracks"); got != "b" {
		t.Errorf("the track has the name %s, want b", got)
	}
}
