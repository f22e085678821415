package proxy

import (
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
	"shardproxy/topology"
)

// TestUpdateKey takes rows to other shards in all ways that a statement can come.
func TestUpdateKey(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	a, b, near, far := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0)), itoa(k.keyOn(0, 1)), itoa(k.keyOn(2, 0))
	c.want("INSERT INTO t VALUES ("+a+", 'a'), ("+b+", 'b')", "C:INSERT 0 2 Z:I")
	c.want("PREPARE p AS UPDATE t SET user_id = $1 WHERE user_id = $2", "C:PREPARE Z:I")
	c.want("EXECUTE p ("+near+", "+a+")", "C:UPDATE 1 Z:I")
	c.want("EXECUTE p ("+far+", "+near+")", "C:UPDATE 1 Z:I")
	k.rowsAre(0)
	c.want("EXECUTE p ("+near+", "+far+")", "C:UPDATE 1 Z:I")
	k.rowsAre(0, "a")

	set := "UPDATE t SET user_id = $1 WHERE user_id = $2 RETURNING v, user_id"
	c.wantPipe("1 2 D:a,"+far+" C:UPDATE 1 1 2 D:b,"+a+" C:UPDATE 1 1 2 D:"+a+" D:"+far+" C:SELECT 2 Z:I",
		join(run(set, far, near), run(set, a, b), run("SELECT user_id FROM t ORDER BY v DESC"))...)
	k.rowsAre(0, "b")
	k.rowsAre(1)
	k.rowsAre(2, "a")

	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("UPDATE t SET user_id = user_id WHERE v = 'a'", "C:UPDATE 1 Z:T")
	c.want("SAVEPOINT s", "C:SAVEPOINT Z:T")
	c.want("UPDATE t SET user_id = "+b, "E:23505 Z:E") // the first of the two that come there is in the way of the second
	c.want("ROLLBACK TO s", "C:ROLLBACK Z:T")
	c.want("UPDATE t SET user_id = "+b+", v = v || 'c' WHERE v = 'a' RETURNING *", "T D:"+b+",ac C:UPDATE 1 Z:T")
	c.want("SELECT v FROM t ORDER BY v", "T D:ac D:b C:SELECT 2 Z:T")
	c.want("COMMIT", "C:COMMIT Z:I")
	k.rowsAre(0, "b")
	k.rowsAre(1, "ac")
	k.rowsAre(2)

	c.want("SET datestyle = german", "C:SET Z:I")
	c.want("UPDATE t SET user_id = "+far+" WHERE user_id = "+b, "E:0A000 Z:I")
	k.rowsAre(1, "ac")
	k.atRest()
}

// TestUpdateKeyOfBusyRow waits for who writes the row, and takes what that has written along.
func TestUpdateKeyOfBusyRow(t *testing.T) {
	k := newKit(t)
	a, b := k.connect(), k.connect()
	from, to := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0))
	a.want("INSERT INTO t VALUES ("+from+", 'a')", "C:INSERT 0 1 Z:I")
	for _, test := range []struct{ where, want string }{{"user_id = " + from, "C:UPDATE 1 Z:I"}, {"v = 'a'", "C:UPDATE 0 Z:I"}} {
		a.want("BEGIN", "C:BEGIN Z:T")
		a.want("UPDATE t SET v = 'written' WHERE user_id = "+from, "C:UPDATE 1 Z:T")
		b.send(&pgproto3.Query{String: "UPDATE t SET user_id = " + to + " WHERE " + test.where})
		waitFor(t, "the row is waited for", func() bool { return k.running("FOR UPDATE") > 0 })
		a.want("COMMIT", "C:COMMIT Z:I")
		if got := b.answer("Z"); got != test.want {
			t.Errorf("%s: %s, want %s", test.where, got, test.want)
		}
		if test.want == "C:UPDATE 1 Z:I" {
			k.rowsAre(0)
			k.rowsAre(1, "written")
			a.want("UPDATE t SET user_id = "+from+", v = 'a'", "C:UPDATE 1 Z:I")
		}
	}
	k.rowsAre(0, "written")
	k.atRest()
}

// TestUpdateKeyOfLostShard loses the connection to a shard at each step: all of it is rolled back, and runs again.
func TestUpdateKeyOfLostShard(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	from, to := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0))
	c.want("INSERT INTO t VALUES ("+from+", 'a')", "C:INSERT 0 1 Z:I")
	for _, step := range []struct {
		shard int
		text  string
	}{{0, "FOR UPDATE"}, {1, "OVERRIDING"}, {0, "DELETE FROM"}} {
		k.mid[step.shard].on(step.text, cutBefore)
		c.want("UPDATE t SET user_id = "+to+" WHERE user_id = "+from, "C:UPDATE 1 Z:I")
		k.rowsAre(0)
		k.rowsAre(1, "a")
		c.want("UPDATE t SET user_id = "+from+" WHERE user_id = "+to, "C:UPDATE 1 Z:I")
	}
	k.atRest()
}

// TestUpdateKeyWhileRowsMove updates keys while copies of rows are on shards that do not own them.
func TestUpdateKeyWhileRowsMove(t *testing.T) {
	k, keys, moves := twice(t)
	c := k.connect()
	c.want("CREATE TABLE u (id int PRIMARY KEY, user_id bigint NOT NULL)", "C:CREATE TABLE Z:I")
	c.want("INSERT INTO u VALUES (1, "+keys[0]+")", "C:INSERT 0 1 Z:I")
	k.ask(1, asMover+"INSERT INTO u VALUES (1, "+keys[0]+"); SELECT 1")
	moves()
	c.want("UPDATE t SET v = v || 'er', user_id = user_id WHERE v = 'new'", "C:UPDATE 3 Z:I")
	c.want("UPDATE t SET user_id = "+itoa(k.keyOn(1, 3))+" WHERE v = 'old'", "C:UPDATE 0 Z:I")
	c.want("UPDATE t SET user_id = "+itoa(k.keyOn(1, 3))+" WHERE v = 'newer' AND user_id = "+keys[2], "C:UPDATE 1 Z:I")
	k.rowsAre(0, "newer", "old")
	k.rowsAre(1, "newer", "newer", "old")
	k.rowsAre(2)
	// The copy is in the way of the row itself, until it is removed.
	c.want("UPDATE u SET user_id = "+keys[1], "E:40001 Z:I")
	k.srv.Publish(k.apply(topology.EndMoving{ID: 1}))
	k.ask(1, asMover+"DELETE FROM u; SELECT 1")
	c.want("UPDATE u SET user_id = "+keys[1], "C:UPDATE 1 Z:I")
	k.atRest()
}

// TestUpdateKeyWithOutdatedChildren moves a row through a proxy that has not heard yet which tables live with it.
func TestUpdateKeyWithOutdatedChildren(t *testing.T) {
	k := placing(t)
	c := k.connect()
	c.does("CREATE TABLE projects (id int PRIMARY KEY, user_id int NOT NULL)")
	c.does("INSERT INTO projects VALUES (1, " + itoa(k.keyOn(0, 0)) + ")")
	other := k.beside(func(*cluster.Config) {}).connect()
	moveTo := func(shard int) string {
		return "UPDATE projects SET user_id = " + itoa(k.keyOn(shard, 0)) + " RETURNING id"
	}
	const create = "CREATE TABLE tracks (project int NOT NULL REFERENCES projects ON DELETE CASCADE)"

	other.does(create)
	other.does("INSERT INTO tracks VALUES (1)")
	c.want(moveTo(1), "T D:1 C:UPDATE 1 Z:I")
	if n := k.count(1, "SELECT 1 FROM tracks"); n != 1 {
		t.Errorf("%d tracks have followed their project, want 1", n)
	}
	other.does("DROP TABLE tracks")
	c.wantPipe("1 2 D:1 C:UPDATE 1 Z:I", join(run(moveTo(2)))...)

	other.does(create)
	c.does("BEGIN")
	c.does("UPDATE projects SET id = id") // after that the round cannot run again
	c.want(moveTo(0), "E:40001 Z:E")
	c.does("ROLLBACK")
	c.want(moveTo(0), "T D:1 C:UPDATE 1 Z:I")
}

// TestUpdateKeyBesideStrongerLock waits for a transaction that then raises its lock on the table, as DDL does. An UPDATE holds no lock while it waits.
func TestUpdateKeyBesideStrongerLock(t *testing.T) {
	k := newKit(t)
	c, direct := k.connect(), k.directTo(k.srv.Snapshot().Shards[1].Nodes[0].Database)
	c.does("INSERT INTO t VALUES (" + itoa(k.keyOn(1, 0)) + ", 'a')")
	direct.does("BEGIN; LOCK t IN SHARE ROW EXCLUSIVE MODE")
	c.send(&pgproto3.Query{String: "UPDATE t SET user_id = " + itoa(k.keyOn(2, 0))})
	waitFor(t, "the table is waited for", func() bool {
		return k.count(1, "SELECT 1 FROM pg_locks WHERE relation = 't'::regclass AND NOT granted") > 0
	})
	direct.want("LOCK t; COMMIT", "C:LOCK TABLE C:COMMIT Z:I")
	if got, want := c.answer("Z"), "C:UPDATE 1 Z:I"; got != want {
		t.Errorf("UPDATE = %s, want %s", got, want)
	}
	k.rowsAre(2, "a")
}

// TestCascadeWithOutdatedChildren is TestUpdateKeyWithOutdatedChildren for rows that follow by ON UPDATE CASCADE.
func TestCascadeWithOutdatedChildren(t *testing.T) {
	k := placing(t)
	c := k.connect()
	c.does("CREATE TABLE people (user_id int PRIMARY KEY)")
	c.does("CREATE TABLE projects (id int PRIMARY KEY, user_id int NOT NULL REFERENCES people ON UPDATE CASCADE)")
	c.does("INSERT INTO people VALUES (" + itoa(k.keyOn(0, 0)) + ")")
	c.does("INSERT INTO projects VALUES (1, " + itoa(k.keyOn(0, 0)) + ")")
	other := k.beside(func(*cluster.Config) {}).connect()
	other.does("CREATE TABLE tracks (project int NOT NULL REFERENCES projects ON DELETE CASCADE)")
	other.does("INSERT INTO tracks VALUES (1)")
	c.want("UPDATE people SET user_id = "+itoa(k.keyOn(1, 0)), "C:UPDATE 1 Z:I")
	if n := k.count(1, "SELECT 1 FROM tracks"); n != 1 {
		t.Errorf("%d tracks have followed their project, want 1", n)
	}
	other.does("DROP TABLE tracks")
	c.want("UPDATE people SET user_id = "+itoa(k.keyOn(2, 0)), "C:UPDATE 1 Z:I")
}

// TestUpdateKeyByOwnType has a parameter whose type has another OID on each shard.
func TestUpdateKeyByOwnType(t *testing.T) {
	k := placing(t)
	c := k.connect()
	c.does("CREATE TYPE mood AS ENUM ('calm')")
	c.does("CREATE TABLE moods (user_id int NOT NULL, mood mood)")
	c.does("INSERT INTO moods VALUES (" + itoa(k.keyOn(1, 0)) + ", 'calm')")
	c.wantPipe("1 2 C:UPDATE 1 Z:I", join(run("UPDATE moods SET user_id = $1 WHERE mood = $2", itoa(k.keyOn(2, 0)), "calm"))...)
}
