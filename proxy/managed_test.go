package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"shardproxy/internal/pgtest"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
)

// TestAurora has one shard on a server that knows no positions in its log, as Amazon Aurora without logical decoding. What became of a transaction whose
// COMMIT lost its answer is found out all the same.
func TestAurora(t *testing.T) {
	aurora := pgtest.Start(t, pgtest.Options{Settings: map[string]string{"wal_level": "replica"}})
	aurora.Exec(t, "postgres", kitSchema)
	aurora.LikeAurora(t, "postgres")
	between := newMiddleman(t, fmt.Sprintf("%s:%d", aurora.Host, aurora.Port))
	defer between.close()
	k := newKit(t, func(cfg *cluster.Config) {
		shards := slices.Clone(cfg.Topology.Shards)
		shards[0].Nodes = []topology.Node{{Host: "127.0.0.1", Port: between.port(), Database: "postgres"}}
		cfg.Topology = kitTopology(t, shards)
	})
	k.upgrade(nil)
	c := k.connect()
	insert := func(shard, n int) string { return "INSERT INTO t VALUES (" + itoa(k.keyOn(shard, n)) + ", 'a')" }
	for _, sql := range []string{
		insert(0, 0), "BEGIN", insert(0, 1), "COMMIT", "BEGIN", insert(0, 2), insert(1, 0), "COMMIT", "UPDATE t SET v = 'b'", "INSERT INTO r VALUES (1, 'a')",
	} {
		if got := c.query(sql); strings.Contains(got, "E:") {
			t.Fatalf("%s gave %s, want an answer that has no error", sql, got)
		}
	}
	c.want("SELECT count(*) FROM t WHERE v = 'b'", "T D:4 C:SELECT 1 Z:I")
	for n, lost := range []struct {
		act  harm
		want string
	}{{cutAfter, "C:COMMIT Z:I"}, {cutBefore, "E:40001 Z:I"}} {
		c.query("BEGIN")
		c.want(insert(0, 3+n), "C:INSERT 0 1 Z:T")
		between.on("COMMIT", lost.act)
		c.want("COMMIT", lost.want)
	}
}

// TestServiceUserWithoutRights commits over two shards where the service user may not read the secret.
func TestServiceUserWithoutRights(t *testing.T) {
	k := newKit(t, func(cfg *cluster.Config) { cfg.Service = cfg.Users["plain"] })
	c := k.connectAs("plain")
	c.query("BEGIN")
	for shard := range 2 {
		c.want("INSERT INTO t VALUES ("+itoa(k.keyOn(shard, 0))+", 'a')", "C:INSERT 0 1 Z:T")
	}
	c.want("COMMIT", "E:42501 Z:I")
	if n := k.rowsOf("true"); n != [kitShards]int{} {
		t.Errorf("rows of a transaction that was not committed: %v, want %v", n, [kitShards]int{})
	}
}
