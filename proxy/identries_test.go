package proxy

import (
	"fmt"
	"strings"
	"testing"

	"shardproxy/operate/upgrade"
	"shardproxy/shard/globalindex"
)

// newUpgradedKit is a kit with the newest feature level.
func newUpgradedKit(t *testing.T) *kit {
	t.Helper()
	k := newIndexedKit(t)
	k.upgrade(nil)
	return k
}

// upgrade does what shardctl upgrade does.
func (k *kit) upgrade(progress func(string)) []globalindex.Result {
	k.t.Helper()
	u := upgrade.Upgrader{Builder: k.srv.Uniques()}
	u.Progress = progress
	results, err := u.Upgrade(k.t.Context(), true)
	if err != nil {
		k.t.Fatalf("Upgrade = %v, want no error", err)
	}
	return results
}

// shardsLocking counts the shards on which open transactions have used a table or the entries of its primary key.
func (k *kit) shardsLocking(table string) (n int) {
	for shard := range kitShards {
		n += min(1, k.count(shard, "SELECT 1 FROM pg_locks l JOIN pg_class c ON c.oid = l.relation WHERE c.relname IN ('"+table+"', '"+table+"_pkey')"+
			" AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())"))
	}
	return n
}

func TestNoIDIsAcceptedTwice(t *testing.T) {
	k := newUpgradedKit(t)
	a, b := k.connect(), k.connect()
	a.does("CREATE TABLE voucher (id serial PRIMARY KEY, user_id bigint NOT NULL)")
	insert := func(id, shard int) string {
		return fmt.Sprintf("INSERT INTO voucher VALUES (%d, %d)", id, k.keyOn(shard, 0))
	}

	a.does("BEGIN")
	a.does(insert(5, 0))
	if n := k.shardsLocking("voucher"); n > 2 {
		t.Errorf("an INSERT with a given id has reached %d shards, want at most 2", n)
	}
	b.send(join(run(insert(5, 1)))...)
	waitFor(t, "the second INSERT waits for the first", func() bool { return k.count(0, "SELECT 1 FROM pg_locks WHERE NOT granted") > 0 })
	a.does("COMMIT")
	if got := b.answer("Z"); !strings.Contains(got, "E:23505") {
		t.Errorf("the second INSERT of id 5 gives %s, want 23505", got)
	}

	b.does("BEGIN ISOLATION LEVEL REPEATABLE READ")
	b.value("SELECT count(*) FROM voucher")
	a.does(insert(6, 0))
	b.fails(insert(6, 1), "23505")
	b.does("ROLLBACK")
	a.want("SELECT id FROM voucher ORDER BY 1", "T D:5 D:6 C:SELECT 2 Z:I")
}

// TestConflictOfADrawnID has the sequence give numbers that rows of another shard have already.
func TestConflictOfADrawnID(t *testing.T) {
	k := newUpgradedKit(t)
	c := k.connect()
	c.does("CREATE TABLE voucher (id serial PRIMARY KEY, user_id bigint NOT NULL, n int)")
	c.does("CREATE FUNCTION give(i int, u bigint) RETURNS void LANGUAGE sql AS 'INSERT INTO voucher VALUES (i, u) ON CONFLICT DO NOTHING'")
	there, here := k.keyOn(0, 0), k.keyOn(1, 0)
	c.does(fmt.Sprintf("INSERT INTO voucher SELECT g, %d FROM generate_series(1, 3) g", there))
	insert := fmt.Sprintf("INSERT INTO voucher (user_id) VALUES (%d)", here)
	c.want(insert+" ON CONFLICT DO NOTHING", "C:INSERT 0 0 Z:I")
	c.wantPipe("1 2 D:2 C:INSERT 0 1 Z:I", join(run(insert+" ON CONFLICT (id) DO UPDATE SET n = 1 RETURNING id"))...)
	c.fails(insert, "23505")
	c.want(insert+" ON CONFLICT (id) DO NOTHING RETURNING id", "T D:4 C:INSERT 0 1 Z:I")
	c.does(fmt.Sprintf("SELECT give(9, %d)", here))
	c.does(fmt.Sprintf("SELECT give(9, %d)", here))
	c.fails(fmt.Sprintf("SELECT give(9, %d)", there), "0A000")
	c.want("SELECT id FROM voucher ORDER BY 1", "T D:1 D:2 D:3 D:4 D:9 C:SELECT 5 Z:I")
}

func TestIDsLeadToTheirShard(t *testing.T) {
	k := newUpgradedKit(t)
	c := k.connect()
	c.does("CREATE TABLE posts (user_id bigint NOT NULL, n int)")
	c.does("INSERT INTO posts SELECT generate_series(1, 20)")
	c.does("ALTER TABLE posts ADD id serial PRIMARY KEY, ADD token uuid UNIQUE DEFAULT gen_random_uuid()")
	token := c.value("SELECT token FROM posts WHERE id = 7")
	for sql, want := range map[string]string{
		"SELECT id FROM posts WHERE id = 7":                  "T D:7 C:SELECT 1 Z:T",
		"SELECT id FROM posts WHERE id IN (7, 7)":            "T D:7 C:SELECT 1 Z:T",
		"SELECT id FROM posts WHERE token = '" + token + "'": "T D:7 C:SELECT 1 Z:T",
		"UPDATE posts SET n = 1 WHERE id = 7":                "C:UPDATE 1 Z:T",
	} {
		c.does("BEGIN")
		c.want(sql, want)
		if n := k.shardsLocking("posts"); n > 2 {
			t.Errorf("%s has reached %d shards, want at most 2", sql, n)
		}
		c.does("ROLLBACK")
	}
	for shard := range kitShards {
		c.want(fmt.Sprintf("UPDATE posts SET user_id = %d WHERE id = 7", k.keyOn(shard, 0)), "C:UPDATE 1 Z:I")
	}
	c.want("DELETE FROM posts WHERE id = 7", "C:DELETE 1 Z:I")
	c.does("INSERT INTO posts (user_id, id) VALUES (1, 7)")
}
