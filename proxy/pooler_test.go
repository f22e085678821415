package proxy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/internal/pgtest"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
	"shardproxy/wire"
)

func poolerDialer(t *testing.T, k *kit) *cluster.Dialer {
	t.Helper()
	cfg := kitConfig(t, k.super, []topology.Shard{{Name: "s1", Nodes: []topology.Node{{Host: k.pg.Host, Port: k.pg.Port, Database: shardDatabases()[0]}}}})
	c, err := cluster.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return c.Dialer
}

// TestTransactionPoolerIsRefused connects through PgBouncer in all of its modes. In transaction mode a session gets what another one has set.
func TestTransactionPoolerIsRefused(t *testing.T) {
	k := newKit(t)
	for _, c := range []struct {
		mode     string
		settings []string
		refused  bool
	}{
		{"session", nil, false},
		{"session", []string{"default_pool_size = 1"}, false}, // the second session waits for the end of the first
		{"transaction", nil, true},
		{"transaction", []string{"server_round_robin = 1", "min_pool_size = 2"}, true},
		{"transaction", []string{"default_pool_size = 1"}, true},
		{"transaction", []string{"server_reset_query_always = 1"}, true},
		{"statement", nil, true},
	} {
		t.Run(c.mode+" "+strings.Join(c.settings, " "), func(t *testing.T) {
			d := poolerDialer(t, k)
			key := backend.Key{Address: fmt.Sprintf("127.0.0.1:%d", k.pg.PgBouncer(t, c.mode, c.settings...)), Database: shardDatabases()[0], User: k.super}
			server, err := d.Dial(t.Context(), key)
			if err == nil {
				defer server.Conn.Close()
			}
			if !c.refused {
				if err != nil {
					t.Fatalf("Dial() = %v, want a connection", err)
				}
				return
			}
			wantPooler(t, err)
		})
	}
}

// TestBusyTransactionPooler connects while others take the pooler's sessions in between.
func TestBusyTransactionPooler(t *testing.T) {
	k := newKit(t)
	address := fmt.Sprintf("127.0.0.1:%d", k.pg.PgBouncer(t, "transaction", "default_pool_size = 4"))
	ctx, cancel := context.WithCancel(t.Context())
	var busy sync.WaitGroup
	for range 12 {
		busy.Go(func() {
			c, err := pgconn.Connect(ctx, "postgres://"+k.super+"@"+address+"/"+shardDatabases()[0]+"?sslmode=disable")
			if err != nil {
				t.Error(err)
				return
			}
			for ctx.Err() == nil {
				_, _ = c.Exec(ctx, "SELECT 1").ReadAll()
			}
			_ = c.Close(context.WithoutCancel(ctx))
		})
	}
	for range 20 {
		_, err := poolerDialer(t, k).Dial(t.Context(), backend.Key{Address: address, Database: shardDatabases()[0], User: k.super})
		wantPooler(t, err)
	}
	cancel()
	busy.Wait()
}

func wantPooler(t *testing.T, err error) {
	t.Helper()
	refusal, ok := errors.AsType[*wire.Error](err)
	if !ok || refusal.Code != wire.CodeObjectNotInPrerequisite || !strings.Contains(refusal.Message, "pooler") || refusal.Hint == "" {
		t.Fatalf("Dial() = %v, want %s, and a hint", err, wire.CodeObjectNotInPrerequisite)
	}
}

// TestShardBehindATransactionPooler has one shard of three behind PgBouncer: its clients are told so at once, and nobody else notices.
func TestShardBehindATransactionPooler(t *testing.T) {
	pg := pgtest.Shared(t)
	k := newKit(t, func(cfg *cluster.Config) {
		shards := slices.Clone(cfg.Topology.Shards)
		shards[1].Nodes = []topology.Node{{Host: "127.0.0.1", Port: pg.PgBouncer(t, "transaction"), Database: shardDatabases()[1]}}
		cfg.Topology = kitTopology(t, shards)
	})
	c := k.connect()
	for shard, want := range []string{"D:0", "E:55000", "D:0"} {
		sql := "SELECT count(*) FROM t WHERE user_id = " + itoa(k.keyOn(shard, 0))
		if got := c.query(sql); !strings.Contains(got, want) {
			t.Errorf("%s on shard %d gave %s, want %s", sql, shard, got, want)
		}
	}
	waitFor(t, "the node is known to be a pooler", func() bool { return k.srv.Nodes()[1].Trouble == backend.Pooled })
}
