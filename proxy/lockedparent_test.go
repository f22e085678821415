package proxy

import (
	"fmt"
	"testing"

	"shardproxy/proxy/cluster"
)

func (k *kit) withTaggedPosts() *client {
	c := k.connect()
	c.does("CREATE TABLE posts (id bigint PRIMARY KEY, user_id int NOT NULL)")
	c.does("CREATE TABLE tags (id int UNIQUE, post_id bigint NOT NULL REFERENCES posts ON DELETE CASCADE)")
	return c
}

// TestChildBehindParentIsCheap wants a child row to cost as many statements as a row with a shard key.
func TestChildBehindParentIsCheap(t *testing.T) {
	k := placing(t)
	c, user, post := k.withTaggedPosts(), k.keyOn(1, 0), int64(0)
	c.does("CREATE TABLE seats (id int UNIQUE, user_id int NOT NULL)")
	c.does("CREATE TABLE marks (id int, post_id bigint NOT NULL REFERENCES posts ON DELETE CASCADE)")
	c.does("CREATE TABLE visits (id int, user_id int NOT NULL)")
	ids := k.valuesOn(1)
	for protocol, insert := range map[string]func(table string, id, key any){
		"simple": func(table string, id, key any) { c.does(fmt.Sprintf("INSERT INTO %s VALUES (%v, %v)", table, id, key)) },
		"extended": func(table string, id, key any) {
			c.wantPipe("1 2 C:INSERT 0 1 Z:T", join(run("INSERT INTO "+table+" VALUES ($1, $2)", id, key))...)
		},
	} {
		for child, keyed := range map[string]string{"tags": "seats", "marks": "visits"} {
			c.does("BEGIN")
			post += 2
			insert("posts", post, user)
			insert("posts", post+1, k.keyOn(2, 0))
			c.does("SAVEPOINT s; SELECT FROM posts WHERE user_id = " + itoa(user) + "; RELEASE s")
			got, _ := k.leastCost(func(run int) { insert(child, ids[run], post) })
			want, _ := k.leastCost(func(run int) { insert(keyed, ids[run], user) })
			if t.Logf("%s, %s: %d statements", protocol, child, got); got != want {
				t.Errorf("%s: a row of %s costs %d statements, want %d", protocol, child, got, want)
			}
			c.does("COMMIT")
			ids = ids[4:]
		}
	}
	k.wantEntriesRight()
}

// TestChildBehindChangedParent inserts a parent on one shard. When its child follows, it is on another shard, or gone.
func TestChildBehindChangedParent(t *testing.T) {
	k := placing(t)
	c := k.withTaggedPosts()
	other := k.beside(func(*cluster.Config) {}).connect()
	here, there := "INSERT INTO posts VALUES (1, "+itoa(k.keyOn(0, 0))+")", "INSERT INTO posts VALUES (1, "+itoa(k.keyOn(1, 0))+")"
	move := "UPDATE posts SET user_id = " + itoa(k.keyOn(1, 0))
	const inserted, refused = "C:INSERT 0 1 Z:T", "E:23503 Z:E"
	for _, test := range []struct{ before, own, meanwhile, want string }{
		{"", "SAVEPOINT s; " + here + "; ROLLBACK TO s", there, inserted},
		{"", here + "; ROLLBACK AND CHAIN", there, inserted},
		{"", here + "; COMMIT; BEGIN", move, inserted},
		{"", here + "; " + move, "", inserted},
		{"", here + "; DELETE FROM posts; " + there, "", inserted},
		{"", here + "; " + there + " ON CONFLICT (id) DO UPDATE SET user_id = excluded.user_id", "", inserted},
		{there, here + " ON CONFLICT DO NOTHING", "", inserted},
		{there, "DO $$BEGIN " + here + "; EXCEPTION WHEN unique_violation THEN PERFORM count(*) FROM posts; END$$", "", inserted},
		{"", here + "; ALTER TABLE posts ADD title text", "", inserted},
		{there, "DELETE FROM posts; " + here + "; DELETE FROM posts", "", refused},
		{"", here + "; TRUNCATE posts CASCADE", "", refused},
	} {
		c.does("DELETE FROM posts; " + test.before)
		c.does("BEGIN; " + test.own)
		other.does("SELECT; " + test.meanwhile)
		c.does("SELECT FROM posts") // no shard joins with the child, so its round cannot run again
		if got := c.query("INSERT INTO tags VALUES (1, 1)"); got != test.want {
			t.Errorf("after %s, the child's INSERT = %s, want %s", test.own, got, test.want)
		}
		c.does("COMMIT")
	}
	k.wantEntriesRight()
}

// TestChildrenOfParentsWithOneHash has two ids with the same hash on different shards.
func TestChildrenOfParentsWithOneHash(t *testing.T) {
	k := placing(t)
	c := k.withTaggedPosts()
	for shard, post := range []int64{1, 1 << 32} {
		c.does(fmt.Sprintf("INSERT INTO posts VALUES (%d, %d); INSERT INTO tags VALUES (%d, %[1]d)", post, k.keyOn(shard, 0), shard))
	}
	c.want("SELECT id FROM tags WHERE post_id IN (1, 4294967296) ORDER BY id", "T D:0 D:1 C:SELECT 2 Z:I")
	c.want("SELECT count(*) FROM tags WHERE post_id = 4294967296", "T D:1 C:SELECT 1 Z:I")
	c.want("DELETE FROM tags WHERE post_id IN (1, 4294967296)", "C:DELETE 2 Z:I")
}
