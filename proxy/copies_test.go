package proxy

import (
	"strings"
	"testing"

	"shardproxy/topology"
)

// TestCopyInTheWay writes unique values that copies of rows still have, though the rows themselves have given them up.
func TestCopyInTheWay(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.want("CREATE TABLE seats (user_id bigint, seat int UNIQUE, name text, PRIMARY KEY (user_id, seat))", "C:CREATE TABLE Z:I")
	from, to, other := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0)), itoa(k.keyOn(1, 1))
	k.srv.Publish(k.apply(topology.SetMoving{Moving: topology.Moving{ID: 1, Source: "s1", Target: "s2", Ranges: k.srv.Snapshot().Ranges()[0:1]}}))
	copied := func(seats string) {
		k.ask(1, "SET session_replication_role = replica; INSERT INTO seats SELECT "+from+", s, 'copy' FROM unnest('{"+seats+"}'::int[]) s; SELECT 1")
	}
	c.want("INSERT INTO seats VALUES ("+from+", 1)", "C:INSERT 0 1 Z:I")
	copied("1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11")
	c.want("INSERT INTO seats VALUES ("+to+", 1)", "E:23505 Z:I") // the row has it
	c.want("INSERT INTO seats VALUES ("+to+", 2)", "C:INSERT 0 1 Z:I")
	c.want("INSERT INTO seats VALUES ("+to+", 3), ("+other+", 4) RETURNING seat", "T D:3 D:4 C:INSERT 0 2 Z:I")
	c.wantPipe("1 2 C:INSERT 0 1 Z:I", join(run("INSERT INTO seats VALUES ($1, 5)", to))...)

	c.wantPipe("1 2 C:INSERT 0 1 1 2 D:10 C:INSERT 0 1 Z:I",
		join(run("INSERT INTO seats VALUES ($1, 21)", other), run("INSERT INTO seats VALUES ($1, 10) RETURNING seat", other))...)

	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("INSERT INTO seats VALUES ("+to+", 20)", "C:INSERT 0 1 Z:T")
	c.want("UPDATE seats SET seat = 6 WHERE seat = 20", "C:UPDATE 1 Z:T")
	c.wantPipe("1 2 C:INSERT 0 1 Z:T", join(run("INSERT INTO seats VALUES ($1, 7)", to))...)
	c.want("SAVEPOINT a", "C:SAVEPOINT Z:T")
	c.want("INSERT INTO seats VALUES ("+other+", 7)", "E:23505 Z:E") // this transaction has it
	c.want("ROLLBACK TO a", "C:ROLLBACK Z:T")
	c.want("COMMIT", "C:COMMIT Z:I")
	c.want("SELECT seat, count(*) FROM seats WHERE user_id = "+to+" GROUP BY seat ORDER BY seat", "T D:2,1 D:3,1 D:5,1 D:6,1 D:7,1 C:SELECT 5 Z:I")

	// The row goes in the same transaction: its copy must stay, as there may be a rollback.
	c.want("INSERT INTO seats VALUES ("+from+", 8)", "C:INSERT 0 1 Z:I")
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("DELETE FROM seats WHERE seat = 8", "C:DELETE 1 Z:T")
	c.want("INSERT INTO seats VALUES ("+to+", 8)", "E:40001 Z:E")
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	if got := k.ask(1, "SELECT seat FROM seats WHERE name = 'copy' ORDER BY seat"); strings.Join(got, " ") != "1 8 9 11" {
		t.Errorf("copies of seats %v are left, want 1, 8, 9 and 11", got)
	}
	k.atRest()
}

// TestConflictWithCopy has INSERT … ON CONFLICT meet copies of rows: only a row that counts is a conflict.
func TestConflictWithCopy(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.want("CREATE TABLE seats (user_id bigint, seat int UNIQUE, name text, PRIMARY KEY (user_id, seat))", "C:CREATE TABLE Z:I")
	c.want("CREATE UNIQUE INDEX by_name ON seats (lower(name))", "C:CREATE INDEX Z:I")
	c.want("ALTER TABLE seats ADD COLUMN row int, ADD COLUMN door text", "C:ALTER TABLE Z:I")
	c.want("ALTER TABLE seats RENAME COLUMN door TO entrance", "C:ALTER TABLE Z:I")
	c.want("ALTER TABLE seats DROP COLUMN row", "C:ALTER TABLE Z:I")
	c.want("CREATE TABLE tags (user_id bigint PRIMARY KEY, tag text DEFAULT 'None', low text GENERATED ALWAYS AS (lower(tag)) STORED UNIQUE)",
		"C:CREATE TABLE Z:I")
	from, to, other := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0)), itoa(k.keyOn(1, 1))
	k.srv.Publish(k.apply(topology.SetMoving{Moving: topology.Moving{ID: 1, Source: "s1", Target: "s2", Ranges: k.srv.Snapshot().Ranges()[0:1]}}))
	k.ask(1, "SET session_replication_role = replica; INSERT INTO tags VALUES ("+from+"); SELECT 1")
	c.want("INSERT INTO tags VALUES ("+to+") ON CONFLICT (low) DO NOTHING RETURNING low", "T D:none C:INSERT 0 1 Z:I")
	c.want("INSERT INTO seats VALUES ("+from+", 1, 'Ann')", "C:INSERT 0 1 Z:I")
	k.ask(1, "SET session_replication_role = replica; "+
		"INSERT INTO seats SELECT "+from+", s, CASE s WHEN 1 THEN 'Ann' ELSE 'copy' || s END FROM generate_series(1, 20) s; SELECT 1")
	insert := func(row string) string { return "INSERT INTO seats VALUES (" + row + ") ON CONFLICT " }

	c.want(insert(to+", 2")+"DO NOTHING", "C:INSERT 0 1 Z:I")
	c.want(insert(to+", 3")+"(seat) DO NOTHING RETURNING seat", "T D:3 C:INSERT 0 1 Z:I")
	c.want(insert(to+", 4")+"(seat) DO UPDATE SET name = 'met'", "C:INSERT 0 1 Z:I")
	c.want(insert(to+", 5")+"(seat) DO UPDATE SET name = 'met' WHERE false", "C:INSERT 0 1 Z:I")
	c.want(insert(to+", 2), ("+other+", 6), ("+to+", 7), ("+to+", 7")+"DO NOTHING RETURNING seat", "T D:6 D:7 C:INSERT 0 2 Z:I")
	c.want(insert(to+", 30, 'COPY8'")+"(lower(name)) DO NOTHING", "C:INSERT 0 1 Z:I")
	c.want(insert(to+", 31, 'COPY9'")+"(lower(name)) DO UPDATE SET name = 'met'", "C:INSERT 0 1 Z:I")
	c.want("INSERT INTO seats SELECT user_id, seat + 8 FROM seats WHERE user_id = "+to+" AND seat = 2 ON CONFLICT DO NOTHING", "C:INSERT 0 1 Z:I")
	c.wantPipe("1 2 C:INSERT 0 1 1 2 D:12 C:INSERT 0 1 Z:I",
		join(run("INSERT INTO seats VALUES ($1, 11) ON CONFLICT DO NOTHING", other),
			run("INSERT INTO seats VALUES ($1, 12) ON CONFLICT (seat) DO UPDATE SET name = 'met' RETURNING seat", other))...)

	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("SAVEPOINT a", "C:SAVEPOINT Z:T")
	c.want(insert(to+", 13")+"DO NOTHING", "C:INSERT 0 1 Z:T")
	c.want("ROLLBACK TO a", "C:ROLLBACK Z:T")
	c.want(insert(other+", 13")+"(seat) DO UPDATE SET name = 'met'", "C:INSERT 0 1 Z:T")
	c.want(insert(to+", 13")+"(seat) DO UPDATE SET name = 'changed'", "C:INSERT 0 1 Z:T")
	c.want("COMMIT", "C:COMMIT Z:I")
	c.want("SELECT user_id = "+other+", name FROM seats WHERE seat = 13", "T D:t,changed C:SELECT 1 Z:I")

	// The copy is like its row: that is the one to meet.
	c.want(insert(to+", 1")+"DO NOTHING", "C:INSERT 0 0 Z:I")
	c.want(insert(to+", 32, 'ANN'")+"(lower(name)) DO NOTHING", "C:INSERT 0 0 Z:I")
	c.want(insert(to+", 32, 'ANN'")+"(lower(name)) DO UPDATE SET name = 'Anna' RETURNING user_id = "+from, "T D:t C:INSERT 0 1 Z:I")
	c.want(insert(to+", 33, 'Bob'), ("+other+", 34, 'ANNA'), ("+to+", 35, 'Copy14'")+"DO NOTHING RETURNING seat", "T D:33 D:35 C:INSERT 0 2 Z:I")
	c.want("SELECT count(*) FROM seats WHERE name ~ 'met'", "T D:0 C:SELECT 1 Z:I")

	// A new row meets a row of its shard, and a copy of another one.
	c.want("INSERT INTO seats VALUES ("+from+", 40, 'Zoe')", "C:INSERT 0 1 Z:I")
	k.ask(1, "SET session_replication_role = replica; INSERT INTO seats VALUES ("+from+", 40, 'Zoe'); SELECT 1")
	c.want(insert(to+", 33, 'ZOE'")+"DO NOTHING", "C:INSERT 0 0 Z:I")
	c.want(insert(to+", 40, 'BOB'")+"DO NOTHING", "C:INSERT 0 0 Z:I")

	// A move is just writing the copy.
	mover := k.directTo(shardDatabases()[1])
	for _, ends := range []string{"COMMIT", "ROLLBACK"} {
		mover.query("BEGIN")
		mover.query("SET LOCAL session_replication_role = replica")
		mover.want("INSERT INTO seats VALUES ("+from+", 50, 'copy')", "C:INSERT 0 1 Z:T")
		answer := c.ask(insert(to+", 50") + "(seat) DO NOTHING")
		waitFor(t, "the statement waits for the copy", func() bool {
			return k.count(1, "SELECT pid FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()") > 0
		})
		mover.query(ends)
		if got := <-answer; got != "C:INSERT 0 1 Z:I" {
			t.Errorf("INSERT beside a copy that ends with %s = %s, want one row", ends, got)
		}
		c.want("DELETE FROM seats WHERE seat = 50", "C:DELETE 1 Z:I")
	}

	// A row commits before its entry.
	c.want("INSERT INTO seats VALUES ("+from+", 60, 'Eve')", "C:INSERT 0 1 Z:I")
	const replica = "SET session_replication_role = replica; "
	k.ask(1, replica+"INSERT INTO seats VALUES ("+from+", 60, 'Eve'); SELECT 1")
	for shard := range kitShards {
		for _, entry := range k.ask(shard, replica+"DELETE FROM shardproxy_index.seats_seat_key e WHERE seat = 60 RETURNING e::text") {
			direct := k.directTo(shardDatabases()[shard])
			direct.want("SET session_replication_role = replica", "C:SET Z:I")
			looks := k.mid[0].on("FOR SHARE", holdBack)
			answer := c.ask(insert(to+", 60") + "(seat) DO NOTHING")
			select {
			case <-looks.done:
				direct.want("INSERT INTO shardproxy_index.seats_seat_key SELECT ('"+entry+"'::shardproxy_index.seats_seat_key).*", "C:INSERT 0 1 Z:I")
			case got := <-answer:
				t.Fatalf("INSERT beside a row without an entry = %s, and nobody has looked for the row", got)
			}
			close(looks.pass)
			if got := <-answer; got != "C:INSERT 0 0 Z:I" {
				t.Errorf("INSERT beside a row whose entry has just come = %s, want no row", got)
			}
		}
	}
	k.atRest()
}

// TestCopyInTheWayTakesItsChildren removes the copy of a row with the copies of the rows that live with it.
func TestCopyInTheWayTakesItsChildren(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE TABLE projects (id int PRIMARY KEY, user_id bigint NOT NULL)")
	c.does("CREATE TABLE tracks (id int PRIMARY KEY, project int NOT NULL REFERENCES projects ON DELETE CASCADE)")
	c.does("CREATE TABLE plays (track int NOT NULL REFERENCES tracks ON DELETE CASCADE)")
	k.srv.Publish(k.apply(topology.SetMoving{Moving: topology.Moving{ID: 1, Source: "s1", Target: "s2", Ranges: k.srv.Snapshot().Ranges()[0:1]}}))
	k.ask(1, "SET session_replication_role = replica; INSERT INTO projects VALUES (1, "+itoa(k.keyOn(0, 0))+"); INSERT INTO tracks VALUES (2, 1); "+
		"INSERT INTO plays VALUES (2); SELECT 1")
	c.want("INSERT INTO projects VALUES (1, "+itoa(k.keyOn(1, 0))+")", "C:INSERT 0 1 Z:I")
	c.want("SELECT (SELECT count(*) FROM tracks) + (SELECT count(*) FROM plays)", "T D:0 C:SELECT 1 Z:I")
}
