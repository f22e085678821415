package proxy

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/internal/pgtest"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

func TestMain(m *testing.M) { os.Exit(pgtest.MainNoLeaks(m)) }

const (
	kitShards = 3
	patience  = time.Minute // for what should come at once, and does so unless the machine is very busy
)

// kit is a proxy in this process before three databases of one PostgreSQL, with a middleman before each of them.
type kit struct {
	t     *testing.T
	pg    *pgtest.Server
	super string
	srv   *Server
	addr  string
	mid   []*middleman
	cfg   cluster.Config
	stop  func()
}

// startKit starts a proxy before the shards on pg.
func startKit(t *testing.T, pg *pgtest.Server, change ...func(*cluster.Config)) *kit {
	t.Helper()
	k := &kit{t: t, pg: pg}
	parsed, err := pgconn.ParseConfig(k.pg.DSN("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	k.super = parsed.User
	snapShards := make([]topology.Shard, kitShards)
	for i, db := range shardDatabases() {
		m := newMiddleman(t, fmt.Sprintf("%s:%d", k.pg.Host, k.pg.Port))
		k.mid = append(k.mid, m)
		snapShards[i] = topology.Shard{Name: fmt.Sprintf("s%d", i+1), Nodes: []topology.Node{{Host: "127.0.0.1", Port: m.port(), Database: db}}}
	}
	cfg := kitConfig(t, k.super, snapShards)
	for _, f := range change {
		f(&cfg)
	}
	k.run(cfg)
	return k
}

// kitConfig is that of a proxy before shards.
func kitConfig(t *testing.T, super string, shards []topology.Shard) cluster.Config {
	t.Helper()
	rule := wire.Rule{Type: wire.ConnHost, Databases: []string{"all"}, Users: []string{"all"}, Method: wire.MethodTrust}
	noTLS, err := wire.LoadClientTLS(wire.ClientTLSFiles{Mode: wire.SSLDisable})
	if err != nil {
		t.Fatal(err)
	}
	app := &cluster.User{Name: "app", ServerUser: super}
	return cluster.Config{
		Fixed: cluster.Fixed{
			Cluster: "kit", Database: "app", Topology: kitTopology(t, shards),
			Router: router.Config{CacheEntries: 1000, MaxTokens: 2000, MaxBytes: 1 << 20},
			Log:    slog.New(slog.NewTextHandler(testLog{t}, &slog.HandlerOptions{Level: slog.LevelWarn})),
		},
		Live: cluster.Live{
			Service: app, Access: wire.Rules{rule}, MaxClients: 1000, MaxUnauthenticated: 1000,
			Users: map[string]*cluster.User{
				"app": app, "plain": {Name: "plain", ServerUser: "plain"},
				"pooled": {Name: "pooled", ServerUser: super, Pooling: cluster.SessionPooling},
				"two":    {Name: "two", ServerUser: super, MaxConnections: 2},
			},
			ServerTLS: noTLS, ConnectTimeout: 5 * time.Second,
			Pools:        backend.Limits{Max: 10, Total: 100, Wait: time.Minute, CheckAfter: time.Hour, Statements: 100, Failover: time.Minute, Awaiting: 100},
			MessageBytes: 16 << 20, QueryBytes: 1 << 20, PreparedStatements: 100, FinishBytes: 1 << 20, FinishRows: 10_000, FinishMemory: 4 << 20,
		},
	}
}

// beside is another proxy before the same shards.
func (k *kit) beside(change func(*cluster.Config)) *kit {
	k.t.Helper()
	other := &kit{t: k.t, pg: k.pg, super: k.super}
	cfg := k.cfg
	change(&cfg)
	other.run(cfg)
	return other
}

func (k *kit) run(cfg cluster.Config) {
	t := k.t
	t.Helper()
	k.cfg = cfg
	var err error
	if k.srv, err = NewServer(cfg); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	if err := k.srv.Start(ctx); err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	k.addr = listener.Addr().String()
	var wg sync.WaitGroup
	wg.Go(func() { _ = k.srv.Serve(ctx, listener) })
	wg.Go(func() { _ = k.srv.Run(ctx) })
	k.stop = sync.OnceFunc(func() {
		_ = listener.Close()
		drain, done := context.WithTimeout(context.Background(), 200*time.Millisecond)
		defer done()
		_ = k.srv.Shutdown(drain)
		cancel()
		wg.Wait()
		for _, m := range k.mid {
			m.close()
		}
		k.rollbackAllPrepared()
	})
	t.Cleanup(k.stop)
}

// testLog passes what the proxy logs to the test.
type testLog struct{ t *testing.T }

func (l testLog) Write(p []byte) (int, error) {
	l.t.Log(strings.TrimSpace(string(p)))
	return len(p), nil
}

func (k *kit) rollbackAllPrepared() {
	for i, db := range shardDatabases() {
		for _, gid := range k.ask(i, "SELECT gid FROM pg_prepared_xacts WHERE database = '"+db+"'") {
			k.ask(i, "ROLLBACK PREPARED '"+gid+"'")
		}
	}
}

// keyOn is the n-th key that shard owns.
func (k *kit) keyOn(shard, n int) int64 {
	for key := int64(1); ; key++ {
		if k.srv.Snapshot().Owner(topology.HashInt(key)) == topology.ShardID(shard) {
			if n == 0 {
				return key
			}
			n--
		}
	}
}

// anyEpoch is above the epoch of every fence, so that a direct connection may write the rows that its shard owns.
const anyEpoch = "1000000"

// asMover lets the statements behind it write rows that the shard does not own.
const asMover = "SET session_replication_role = replica; "

// ask gives the first column of a query on the shard itself.
func (k *kit) ask(shard int, sql string) []string {
	k.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	c, err := pgconn.Connect(ctx, k.pg.DSN(shardDatabases()[shard])+"&shardproxy.epoch="+anyEpoch)
	if err != nil {
		k.t.Fatal(err)
	}
	defer c.Close(ctx)
	results, err := c.Exec(ctx, sql).ReadAll()
	if err != nil {
		k.t.Fatalf("%s: %v", sql, err)
	}
	var list []string
	for _, row := range results[len(results)-1].Rows {
		list = append(list, string(row[0]))
	}
	return list
}

// on1 and its like run a statement on that shard, whatever it is.
const (
	on1 = "/* shardproxy: shard=s1 */ "
	on2 = "/* shardproxy: shard=s2 */ "
	on3 = "/* shardproxy: shard=s3 */ "
)

func (k *kit) count(shard int, sql string) int { return len(k.ask(shard, sql)) }

// rowsOf tells for each shard how many rows of t it has.
func (k *kit) rowsOf(where string) (n [kitShards]int) {
	for i := range n {
		n[i] = k.count(i, "SELECT user_id FROM t WHERE "+where)
	}
	return n
}

func (k *kit) prepared() int {
	return k.count(0, "SELECT gid FROM pg_prepared_xacts")
}

func waitFor(t *testing.T, what string, cond func() bool) {
	t.Helper()
	for end := time.Now().Add(patience); !cond(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("waited in vain: %s", what)
		}
	}
}

// atRest waits until no backend is in a session's hands.
func (k *kit) atRest() {
	k.t.Helper()
	waitFor(k.t, "backends come back to their pools", func() bool {
		used, open := 0, 0
		for _, pool := range k.srv.Pools.All() {
			p := pool.Stats()
			used += p.Used
			open += p.Idle
		}
		return used == 0 && open == k.srv.Pools.Open()
	})
}

// cancel sends a CancelRequest and returns when the proxy has dealt with it.
func (k *kit) cancel(c *client) {
	k.t.Helper()
	conn, err := net.Dial("tcp", k.addr)
	if err != nil {
		k.t.Fatal(err)
	}
	defer conn.Close()
	b, err := (&pgproto3.CancelRequest{ProcessID: c.pid, SecretKey: c.key}).Encode(nil)
	if err != nil {
		k.t.Fatal(err)
	}
	_, _ = conn.Write(b)
	_ = conn.SetReadDeadline(time.Now().Add(patience))
	_, _ = io.Copy(io.Discard, conn)
}

// running counts statements on all shards that contain text, those of the asker left out.
func (k *kit) running(text string) int {
	return k.count(0, "SELECT pid FROM pg_stat_activity WHERE state = 'active' AND pid <> pg_backend_pid() AND query LIKE '%"+text+"%'")
}

func itoa(n int64) string { return strconv.FormatInt(n, 10) }

// waitFor2 asks less often, for what takes long by design, such as recovery: a transaction has lost its proxy after 10 s.
func waitFor2(t *testing.T, what string, cond func() bool) {
	t.Helper()
	for end := time.Now().Add(patience); !cond(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("waited in vain: %s", what)
		}
	}
}

// kitTopology is the map of the kit: equal ranges in the order of the shards.
func kitTopology(t testing.TB, shards []topology.Shard) *topology.Snapshot {
	t.Helper()
	s, err := topology.New(topology.Content{
		Cluster: "kit", Epoch: 1, Shards: shards, Ranges: topology.EqualRanges(len(shards)), Rules: topology.DefaultKeyRules(),
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}
