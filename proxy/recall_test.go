package proxy

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// TestRememberedHomeInTransaction inserts a row in a transaction, by the shard that the proxy remembers for its parent.
// Another proxy has changed the parent before.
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
	c.does("CREATE FUNCTION named() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.name := (SELECT name FROM projects WHERE id = NEW.project); " +
		"RETURN NEW; END'")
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

// TestFenceOfChildren writes rows whose parent is only a copy on their shard, two steps below the table with the shard key.
func TestFenceOfChildren(t *testing.T) {
	k := placing(t)
	c := k.connect()
	c.does("CREATE TABLE projects (id int PRIMARY KEY, user_id int NOT NULL)")
	c.does("CREATE TABLE tracks (id int PRIMARY KEY, project int NOT NULL REFERENCES projects ON DELETE CASCADE)")
	c.does("CREATE TABLE plays (n int, track int NOT NULL REFERENCES tracks ON DELETE CASCADE)")
	from, to := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0))
	c.does("INSERT INTO projects VALUES (1, " + from + "), (2, " + to + ")")
	c.does("INSERT INTO tracks VALUES (1, 1), (2, 2)")
	c.does("INSERT INTO plays VALUES (1, 1), (2, 2)")
	k.ask(1, "DROP TRIGGER shardproxy_guest_insert ON tracks; SELECT 1") // as if the table were from before these triggers
	if _, err := k.srv.Uniques().Build(t.Context(), globalindex.Every); err != nil {
		t.Fatal(err)
	}
	k.srv.Publish(k.apply(topology.SetMoving{Moving: topology.Moving{ID: 1, Source: "s1", Target: "s2", Ranges: k.srv.Snapshot().Ranges()[0:1]}}))
	k.ask(1, "SET session_replication_role = replica; INSERT INTO projects VALUES (1, "+from+"); INSERT INTO tracks VALUES (1, 1); "+
		"INSERT INTO plays VALUES (1, 1); SELECT 1")

	c.does("SET shardproxy.shard = 's2'")
	c.fails("INSERT INTO tracks VALUES (3, 1)", "40001") // as without the copy
	c.fails("INSERT INTO plays VALUES (3, 2), (3, 1)", "40001")
	c.fails("UPDATE plays SET n = 0", "23514")
	c.fails("UPDATE plays SET track = 1 WHERE track = 2", "23514")
	c.fails("DELETE FROM plays WHERE track = 1", "23514")
	c.does("INSERT INTO plays VALUES (4, 2)")
	c.does("RESET shardproxy.shard")

	c.want("INSERT INTO plays VALUES (5, 1), (5, 2)", "C:INSERT 0 2 Z:I")
	c.want("UPDATE plays SET n = n + 1", "C:UPDATE 5 Z:I")
	c.want("DELETE FROM projects WHERE id = 2", "C:DELETE 1 Z:I")
	if got := k.ask(1, "SELECT n FROM plays"); len(got) != 1 || got[0] != "1" {
		t.Errorf("the target has the plays %v, want only the copy, as it was", got)
	}
}
