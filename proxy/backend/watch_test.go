package backend

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"shardproxy/internal/pgtest"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
)

// tcp is a dialer for real servers.
type tcp struct{}

func (tcp) config(key Key) *wire.ConnectConfig {
	tls, err := wire.LoadClientTLS(wire.ClientTLSFiles{Mode: wire.SSLDisable})
	if err != nil {
		panic(err)
	}
	return &wire.ConnectConfig{Network: "tcp", Address: key.Address, User: key.User, Database: key.Database, TLS: tls, Timeout: 5 * time.Second}
}

func (d tcp) Dial(ctx context.Context, key Key) (*wire.ServerConn, error) {
	return wire.Connect(ctx, d.config(key))
}

func (d tcp) Cancel(ctx context.Context, key Key, cancel wire.CancelKey) error {
	return wire.SendCancel(ctx, d.config(key), cancel)
}

// testLog writes log messages to the log of the test.
type testLog struct{ t *testing.T }

func (l testLog) Write(p []byte) (int, error) {
	l.t.Log(strings.TrimSpace(string(p)))
	return len(p), nil
}

func nodeOf(s *pgtest.Server) topology.Node {
	return topology.Node{Host: s.Host, Port: s.Port, Database: "postgres", Role: topology.Replica}
}

// mapOf returns a map with one shard, whose primary is the first node.
func mapOf(t *testing.T, epoch topology.Epoch, nodes ...topology.Node) *topology.Snapshot {
	t.Helper()
	nodes[0].Role = topology.Primary
	snap, err := topology.NewSnapshot(epoch, []topology.Shard{{Name: "s1", Nodes: nodes}}, topology.EqualRanges(1), nil)
	if err != nil {
		t.Fatal(err)
	}
	return snap
}

// watching runs a Watch until the test ends, and returns it with the shard of the map.
func watching(t *testing.T, snap *topology.Snapshot) (*Watch, *Shard) {
	t.Helper()
	log := slog.New(slog.NewTextHandler(testLog{t}, nil))
	w := NewWatch(WatchConfig{Dialer: tcp{}, User: func() string { return "postgres" }, Log: log}, snap)
	keepLooking(t, w)
	return w, w.Shard(&snap.Shards[0])
}

// become waits until the shard is as described: the ports of its primary and its replicas, with an x behind each that
// is not Up.
func become(t *testing.T, s *Shard, want string) {
	t.Helper()
	limit := time.After(time.Minute)
	for {
		news := s.News()
		got := ""
		for _, n := range append([]*Node{s.View().Primary}, s.View().Replicas...) {
			got += fmt.Sprint(" ", n.Port)
			if !n.Up() {
				got += "x"
			}
		}
		if got = got[1:]; got == want {
			return
		}
		select {
		case <-news:
		case <-limit:
			t.Fatalf("after a minute the shard is %s, want %s", got, want)
		}
	}
}

// TestWatchFindsRoles follows a shard through a wrong map, a promotion, and the end and restart of the new primary.
func TestWatchFindsRoles(t *testing.T) {
	a := pgtest.Start(t)
	b, c := a.Replica(t), a.Replica(t)
	_, s := watching(t, mapOf(t, 1, nodeOf(b), nodeOf(a), nodeOf(c)))
	become(t, s, fmt.Sprint(a.Port, " ", b.Port, " ", c.Port)) // the map named the wrong primary
	freshAfter(t, s, time.Now())

	follow(t, c, "") // what it gets from a, and b does not, would keep it from following b
	until(t, c, "SELECT count(*) = 0 FROM pg_stat_wal_receiver")
	var received string
	if err := c.Connect(t, "postgres").QueryRow(t.Context(), "SELECT pg_last_wal_receive_lsn()").Scan(&received); err != nil {
		t.Fatal(err)
	}
	until(t, b, "SELECT pg_last_wal_receive_lsn() >= '"+received+"'")
	b.Exec(t, "postgres", "SELECT pg_promote()")
	become(t, s, fmt.Sprint(b.Port, " ", a.Port, "x ", c.Port, "x")) // two nodes claim to be the primary, and the replica follows none
	follow(t, c, fmt.Sprintf("host=%s port=%d user=postgres", b.Host, b.Port))
	become(t, s, fmt.Sprint(b.Port, " ", a.Port, "x ", c.Port))
	freshAfter(t, s, time.Now())

	if err := b.Kill(); err != nil {
		t.Fatal(err)
	}
	s.Suspect(s.View().Primary)
	become(t, s, fmt.Sprint(b.Port, "x ", a.Port, "x ", c.Port))
	if err := b.Restart(); err != nil {
		t.Fatal(err)
	}
	become(t, s, fmt.Sprint(b.Port, " ", a.Port, "x ", c.Port))
}

// until waits until a query gives true.
func until(t *testing.T, on *pgtest.Server, sql string) {
	t.Helper()
	conn := on.Connect(t, "postgres")
	for end, is := time.Now().Add(time.Minute), false; !is; {
		if err := conn.QueryRow(t.Context(), sql).Scan(&is); err != nil || time.Now().After(end) {
			t.Fatalf("%s: not true after a minute, or %v", sql, err)
		}
	}
}

// follow makes a replica stream from another server, or with "" from none.
func follow(t *testing.T, replica *pgtest.Server, primary string) {
	t.Helper()
	for _, sql := range []string{
		"ALTER SYSTEM SET primary_conninfo = '" + primary + "'",
		"ALTER SYSTEM SET primary_slot_name = ''",
		"SELECT pg_reload_conf()",
	} {
		replica.Exec(t, "postgres", sql)
	}
}

// freshAfter waits until every replica that is Up has all that was committed by the time then.
func freshAfter(t *testing.T, s *Shard, then time.Time) {
	t.Helper()
	for end := time.Now().Add(time.Minute); ; time.Sleep(time.Millisecond) {
		left := ""
		for _, n := range s.View().Replicas {
			if n.Up() && !n.Fresh().After(then) {
				left += fmt.Sprintf(" %d: %v", n.Port, n.Fresh().Sub(then))
			}
		}
		if left == "" {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("after a minute, Fresh() of these replicas (port: time after the commit) is not after the commit:%s", left)
		}
		s.Look()
	}
}

// BenchmarkLook measures what a look costs the node that is asked.
func BenchmarkLook(b *testing.B) {
	node := nodeOf(pgtest.Start(b))
	key := Key{Address: node.Address(), Database: node.Database, User: "postgres"}
	for name, ask := range map[string]func(*Conn) inspect.Query{
		"planned once": func(c *Conn) inspect.Query { return c.rowsPrepared },
		"each time": func(c *Conn) inspect.Query {
			return func(ctx context.Context, sql string) ([][]string, error) { return c.Rows(ctx, sql) }
		},
	} {
		b.Run(name, func(b *testing.B) {
			c, err := dialAlone(b.Context(), tcp{}, key)
			if err != nil {
				b.Fatal(err)
			}
			defer c.close()
			before := cpuOf(b, c.Key.PID)
			for b.Loop() {
				if _, err := inspect.AskStanding(b.Context(), ask(c)); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64((cpuOf(b, c.Key.PID)-before).Microseconds())/float64(b.N), "server-µs/op")
		})
	}
}

// cpuOf returns the CPU time that a process has used.
func cpuOf(b *testing.B, pid uint32) time.Duration {
	b.Helper()
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/schedstat", pid))
	if err != nil {
		b.Skip(err)
	}
	var ran time.Duration // in nanoseconds
	if _, err := fmt.Sscan(string(stat), &ran); err != nil {
		b.Fatal(err)
	}
	return ran
}

// TestFreshIsTrue writes continuously and reads from the replicas: each has all that was committed by the time that
// Fresh returns. One replica applies the log a second late on purpose, and Fresh must show it.
func TestFreshIsTrue(t *testing.T) {
	primary := pgtest.Start(t)
	prompt, late := primary.Replica(t), primary.Replica(t, pgtest.Options{Settings: map[string]string{"recovery_min_apply_delay": "1s"}})
	primary.Exec(t, "postgres", "CREATE TABLE written (n int)")
	_, s := watching(t, mapOf(t, 1, nodeOf(primary), nodeOf(prompt), nodeOf(late)))
	on := primary.Connect(t, "postgres")
	readers := map[int]*pgx.Conn{prompt.Port: prompt.Connect(t, "postgres"), late.Port: late.Connect(t, "postgres")}
	checked := map[int]int{}
	var told []time.Time // when each write was committed
	for begin := time.Now(); time.Since(begin) < 4*time.Second || checked[prompt.Port] < 20 || checked[late.Port] < 20; {
		if time.Since(begin) > 30*time.Second {
			t.Fatalf("after 30 s, Fresh had a time for the replicas only so often: %v, want 20 each", checked)
		}
		if _, err := on.Exec(t.Context(), "INSERT INTO written VALUES ($1)", len(told)); err != nil {
			t.Fatal(err)
		}
		told = append(told, time.Now())
		s.Look()
		for _, n := range s.View().Replicas {
			fresh := n.Fresh()
			want, _ := slices.BinarySearchFunc(told, fresh, time.Time.Compare)
			if want == 0 {
				continue
			}
			var got int
			if err := readers[n.Port].QueryRow(t.Context(), "SELECT count(*) FROM written").Scan(&got); err != nil {
				t.Fatal(err)
			}
			if got < want {
				t.Fatalf("the replica on port %d has %d rows, want the %d that were committed up to Fresh, %v ago", n.Port, got, want, time.Since(fresh))
			}
			if n.Port == prompt.Port || want < len(told) { // the late replica has all rows only if the writer was held up for longer than its delay
				checked[n.Port]++
			}
		}
	}
}

// TestWatchPassesOverAHangingNode has a node that accepts connections and never answers. The other node is looked at
// as before, the hanging one is asked once at a time, and after a while it counts as down.
func TestWatchPassesOverAHangingNode(t *testing.T) {
	hole, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer hole.Close()
	var open, most atomic.Int32
	go func() {
		for {
			conn, err := hole.Accept()
			if err != nil {
				return
			}
			for end := time.Now().Add(time.Second); open.Load() > 0 && time.Now().Before(end); { // the previous connection may still be closing
				time.Sleep(time.Millisecond)
			}
			most.Store(max(most.Load(), open.Add(1)))
			go func() {
				_, _ = io.Copy(io.Discard, conn)
				_ = conn.Close()
				open.Add(-1)
			}()
		}
	}()
	primary := pgtest.Start(t)
	silent := topology.Node{Host: "127.0.0.1", Port: hole.Addr().(*net.TCPAddr).Port, Database: "postgres", Role: topology.Replica}
	_, s := watching(t, mapOf(t, 1, nodeOf(primary), silent))
	for range 5 {
		then := time.Now()
		for !s.View().Primary.Fresh().After(then) {
			if time.Since(then) > 10*time.Second {
				t.Fatal("the primary was not looked at for 10 s, while another node hangs")
			}
			s.Look()
			time.Sleep(time.Millisecond)
		}
	}
	become(t, s, fmt.Sprint(primary.Port, " ", silent.Port, "x"))
	if most.Load() > 1 {
		t.Errorf("%d connections were open to the hanging node at the same time, want 1", most.Load())
	}
}
