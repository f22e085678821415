package proxy

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/topology"
)

const (
	blockSequence = `"public"."s"`
	blockTable    = "CREATE SEQUENCE s CACHE 10; CREATE TABLE b (user_id bigint, id int DEFAULT nextval('s')); ALTER SEQUENCE s OWNED BY b.id"
	nextOfBlock   = "SELECT nextval('s')"
)

func withProxyBlocks(c *cluster.Config) { c.ProxyBlocks = true }

// beginsBlock expects the first number of a new block, and waits until the proxy has drawn the next block too.
func (k *kit) beginsBlock(c *client, first int) {
	k.t.Helper()
	c.want(nextOfBlock, number(first))
	waitFor(k.t, "the block is refilled and has a witness", func() bool {
		_, left, _ := k.srv.Numbers.Blocks.Peek(blockSequence)
		return left == 19 && k.srv.Numbers.Witnessed(blockSequence)
	})
}

// TestProxyBlocksAreShared: sessions share the numbers, but not currval, privileges or the mode of a transaction.
func TestProxyBlocksAreShared(t *testing.T) {
	k := newKit(t, withProxyBlocks)
	a, b, plain := k.connect(), k.connect(), k.connectAs("plain")
	a.does(blockTable + "; CREATE SEQUENCE uncached; CREATE SEQUENCE round CACHE 2 MAXVALUE 4 CYCLE; CREATE SEQUENCE short CACHE 10 MAXVALUE 2")
	k.beginsBlock(a, 1)
	b.want("SELECT currval('s')", "E:55000 Z:I")
	b.want(nextOfBlock, number(2))
	a.want("SELECT currval('s'), lastval()", number("1,1"))
	plain.want(nextOfBlock, "E:42501 Z:I")
	b.does("BEGIN READ ONLY")
	b.want(nextOfBlock, "E:25006 Z:E")
	b.does("ROLLBACK")
	b.does("DISCARD ALL")
	b.want(nextOfBlock, number(3))

	const others = "SELECT nextval('uncached'), nextval('round'), nextval('short')"
	a.want(others, number("1,1,1"))
	b.want(others, number("2,3,2"))
	a.want("SELECT nextval('short')", "E:2200H Z:I")
	a.want("SELECT last_value FROM uncached", number(2))

	a.does("BEGIN; ALTER SEQUENCE s RESTART")
	a.want(nextOfBlock, "T D:1 C:SELECT 1 Z:T")
	a.does("ROLLBACK")
	k.beginsBlock(b, 21)
	a.want(nextOfBlock, number(22))
	k.relimit(func(l *cluster.Live) { l.ProxyBlocks = false })
	a.want(nextOfBlock, number(41))
	b.want(nextOfBlock, number(51))
}

// TestProxyBlocksEnd: a change of the sequence needs neither news nor the setting in the other proxy. setval needs both.
func TestProxyBlocksEnd(t *testing.T) {
	k := newKit(t, withProxyBlocks)
	c := k.connect()
	c.does(blockTable + "; CREATE SEQUENCE uncached")
	k.beginsBlock(c, 1)
	silent := k.beside(func(c *cluster.Config) { c.ProxyBlocks = false }).connect()
	for _, sql := range []string{"ALTER SEQUENCE s RESTART", "TRUNCATE b RESTART IDENTITY", "DROP TABLE b; " + blockTable} {
		silent.does(sql)
		k.beginsBlock(c, 1)
	}
	var news atomic.Int32
	peer := k.beside(func(c *cluster.Config) {
		c.SchemaChanged = func() {
			news.Add(1)
			k.srv.SchemaChanged()
		}
	}).connect()
	if peer.does("SELECT setval('uncached', 5)"); news.Load() != 0 {
		t.Error("setval of a sequence without CACHE was announced")
	}
	c.does("INSERT INTO b VALUES (1, 100)")
	for _, setter := range []*client{peer, k.connect()} {
		for _, sql := range []string{"SELECT setval('s', 100)", "SELECT setval('s', max(id)) FROM b", "SELECT setval('s', n) FROM abs(100) AS n"} {
			setter.want(sql, number(100))
			k.beginsBlock(c, 101)
		}
	}
	if err := k.srv.Schema.Reload(t.Context()); err != nil { // waits for the reads that the news have started
		t.Fatal(err)
	}
}

// TestProxyBlocksWithoutTheFirstShard: rows are inserted while that shard hangs or is away, until the block is empty.
func TestProxyBlocksWithoutTheFirstShard(t *testing.T) {
	k := newKit(t, withProxyBlocks, outlasting(time.Second, 100))
	c := k.connect()
	c.does(blockTable)
	k.beginsBlock(c, 1)
	insert := "INSERT INTO b VALUES (" + itoa(k.keyOn(2, 0)) + ") RETURNING id"
	inserts := func(from, to int) {
		t.Helper()
		for id := from; id <= to; id++ {
			k.srv.Numbers.EndLeases()
			c.want(insert, fmt.Sprintf("T D:%d C:INSERT 0 1 Z:I", id))
		}
	}
	k.mid[0].stall()
	inserts(2, 5)
	k.mid[0].resume()
	k.away(0)
	c = k.connect()
	inserts(6, 20)
	c.want(insert, "E:57P03 Z:I")
}

// TestProxyBlocksOfAProxyThatIsCutOff: the witness and the map show the changes that the proxy cannot see on the first shard.
func TestProxyBlocksOfAProxyThatIsCutOff(t *testing.T) {
	elsewhere := func(k *kit) *client { return k.beside(func(*cluster.Config) {}).connect() }
	for name, change := range map[string]func(*kit){
		"restart":          func(k *kit) { elsewhere(k).does("TRUNCATE b RESTART IDENTITY") },
		"revoke":           func(k *kit) { elsewhere(k).does("REVOKE USAGE ON s FROM plain") },
		"a restore begins": func(k *kit) { k.srv.Publish(k.apply(topology.BurnEpoch{})) },
	} {
		t.Run(name, func(t *testing.T) {
			k := newKit(t, withProxyBlocks, outlasting(time.Second, 100))
			k.connect().does(blockTable + "; GRANT USAGE ON s TO plain; GRANT INSERT ON b TO plain")
			c := k.connectAs("plain")
			k.beginsBlock(c, 1)
			change(k)
			k.away(0)
			k.srv.Numbers.EndLeases()
			c.want("INSERT INTO b VALUES ("+itoa(k.keyOn(2, 0))+")", "E:57P03 Z:I")
		})
	}
}

// TestProxyBlocksEndWithTheServer: after a crash or a failover the sequence may be behind the block.
func TestProxyBlocksEndWithTheServer(t *testing.T) {
	r := newReplicated(t, 0)
	r.relimit(func(l *cluster.Live) { l.ProxyBlocks = true })
	c := r.connect()
	c.does(blockTable)
	r.beginsBlock(c, 1)
	if err := r.pg.Stop(); err != nil {
		t.Fatal(err)
	}
	r.onReplica("SELECT pg_promote()::text")
	r.pg = r.replica // for the cleanup
	r.srv.Numbers.EndLeases()
	var got int
	waitFor(t, "the new primary gives a number", func() bool {
		_, err := fmt.Sscanf(c.query(nextOfBlock), "T D:%d", &got)
		return err == nil
	})
	if got <= 20 {
		t.Errorf("nextval after the failover = %d, want a number behind the old block", got)
	}
}

// TestProxyBlocksUnderLoad: no number comes twice, and the numbers of each session rise.
func TestProxyBlocksUnderLoad(t *testing.T) {
	k := newKit(t, withProxyBlocks)
	k.connect().does("CREATE SEQUENCE s CACHE 3; GRANT USAGE ON s TO plain")
	proxies := []*kit{k, k.beside(func(*cluster.Config) {})}
	got := make([][]int, 8)
	var wg sync.WaitGroup
	for i := range got {
		c := proxies[i%2].connectAs([]string{"app", "plain"}[i/4])
		wg.Go(func() {
			for range 100 {
				var a, b int
				answer := c.query("SELECT nextval('s'), nextval('s')")
				if _, err := fmt.Sscanf(answer, "T D:%d,%d", &a, &b); err != nil {
					t.Errorf("session %d: %s, want two numbers", i, answer)
					return
				}
				got[i] = append(got[i], a, b)
			}
			if !slices.IsSorted(got[i]) {
				t.Errorf("session %d got %v, want rising numbers", i, got[i])
			}
		})
	}
	wg.Wait()
	all := slices.Sorted(slices.Values(slices.Concat(got...)))
	if distinct := len(slices.Compact(all)); distinct != len(all) {
		t.Errorf("%d distinct numbers among %d", distinct, len(all))
	}
}
