package proxy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/proxy/backend"
	"shardproxy/topology"
)

// TestRememberedParent: a reference needs only the shards of its row and of its parent, and a wrong memory changes no result.
func TestRememberedParent(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does(postsOfLikes)
	c.does(likesOfPosts)
	post := k.valuesOn(2)[0]
	place := topology.HashInt(backend.ParseInt(post)).Signed()
	like := fmt.Sprintf("INSERT INTO likes VALUES (%d, %s)", k.keyOn(0, 0), post)
	c.does(fmt.Sprintf("INSERT INTO posts VALUES (%s, %d)", post, k.keyOn(1, 0)))
	asksEntry := func() bool {
		c.does("BEGIN")
		defer c.does("ROLLBACK")
		lookUp := k.mid[2].on(itoa(place), cutBefore)
		c.does(like)
		return k.mid[2].disarm(lookUp)
	}
	k.srv.LookUpCache.Forget("posts_pkey", place)
	if first, second := asksEntry(), asksEntry(); !first || second {
		t.Errorf("the first like reads the entry of its post: %t, the second: %t, want only the first", first, second)
	}
	for _, want := range []string{"C:INSERT 0 1 Z:I", "E:23503 Z:I"} {
		for shard := range kitShards {
			k.srv.LookUpCache.Note("posts_pkey", place, topology.HashInt(k.keyOn(shard, 0)))
			c.want(like, want)
		}
		c.does("DELETE FROM posts WHERE id = " + post)
		c.want("SELECT count(*) FROM likes", "T D:0 C:SELECT 1 Z:I")
	}
}

// TestWritesKeepTheirPlans: a warm backend plans no query within the functions for entries and keys. Planning costs more than such a query.
func TestWritesKeepTheirPlans(t *testing.T) {
	k := newKit(t)
	k.withLikes(k.connect())
	cfg, err := pgconn.ParseConfig(k.pg.DSN(shardDatabases()[0]))
	if err != nil {
		t.Fatal(err)
	}
	var planned []string
	cfg.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
		// The expressions of the fence follow the search_path of their caller.
		if n.Message == "PLANNER STATISTICS" && (strings.HasPrefix(n.Where, "SQL statement") || strings.HasPrefix(n.Where, "SQL function")) {
			planned = append(planned, n.Where)
		}
	}
	shard, err := pgconn.ConnectConfig(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = shard.Close(t.Context()) }()
	writes := fmt.Sprintf(`BEGIN; SET LOCAL shardproxy.epoch = 99; SET LOCAL shardproxy.telling = '1';
		SET LOCAL client_min_messages = log; SET LOCAL log_planner_stats = on;
		INSERT INTO posts VALUES (9, %d); DELETE FROM posts WHERE id = 9; INSERT INTO likes VALUES (%[1]d, 2);
		SELECT shardproxy_index."posts/here"('{"(1)"}'::text[], '{"1,1"}'::text[]), shardproxy_index.posts_pkey('{"(1,1,1)"}'::text[], '{}'::text[]);
		ROLLBACK`, k.keyOn(0, 0))
	for run := range 30 { // PostgreSQL makes six plans before it keeps one, and ANALYZE discards it
		planned = nil
		if err := shard.Exec(t.Context(), writes).Close(); err != nil {
			t.Fatal(err)
		}
		if planned == nil && run == 0 {
			t.Fatal("the first run shows no planning, want some")
		} else if planned == nil {
			return
		}
	}
	t.Errorf("a warm backend plans these, want none:\n%s", strings.Join(planned, "\n"))
}
