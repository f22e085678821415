package backend

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"shardproxy/internal/pgtest"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire/wal"
)

// backup stops a server, copies its folder, starts it again, and returns the folder of the copy.
func backup(t *testing.T, s *pgtest.Server) string {
	t.Helper()
	to := filepath.Join(filepath.Dir(s.Dir), "copied")
	if err := s.Stop(); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("cp", "-a", s.Dir, to).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if err := s.Restart(); err != nil {
		t.Fatal(err)
	}
	return to
}

// restore replaces the server's folder by a backup, and starts the server. With pointInTime, the server goes through
// a recovery that ends on a new timeline.
func restore(t *testing.T, s *pgtest.Server, from string, pointInTime bool) {
	t.Helper()
	if err := s.Stop(); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(s.Dir); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("cp", "-a", from, s.Dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if pointInTime {
		if out, err := exec.Command("cp", "-a", filepath.Join(s.Dir, "PG_VERSION"), filepath.Join(s.Dir, "recovery.signal")).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	if err := s.Restart(); err != nil {
		t.Fatal(err)
	}
}

// TestRestoredShards restores the server of a shard in several ways. No session gets a connection to the older data,
// not even before the first look. After a restart or a promotion, sessions go on.
func TestRestoredShards(t *testing.T) {
	for _, c := range []struct {
		name        string
		pointInTime bool
	}{{"a copy that is started as it was", false}, {"a recovery on a new timeline", true}} {
		t.Run(c.name, func(t *testing.T) {
			a := pgtest.Start(t, pgtest.Options{Settings: map[string]string{"restore_command": "false"}})
			copied := backup(t, a)
			var restoreEpoch atomic.Int64
			snap := mapOf(t, 1, nodeOf(a))
			w := NewWatch(WatchConfig{
				Dialer: tcp{}, User: func() string { return "postgres" }, Log: slog.New(slog.NewTextHandler(testLog{t}, nil)),
				Prove: func(context.Context, string, inspect.Query) (Proof, error) {
					return Proof{RestoreEpoch: topology.Epoch(restoreEpoch.Load())}, nil
				},
			}, snap)
			w.lossTime = 0
			pools := NewPools(tcp{}, Limits{Max: 10, Failover: 20 * time.Second, Awaiting: 10})
			w.Steer(pools)
			key := Key{Address: nodeOf(a).Address(), Database: "postgres", User: "postgres"}
			works := func() error {
				var waiter Waiter
				p := pools.Get(key, "s1")
				p.closeIdle()
				for {
					conn, err := p.Acquire(t.Context(), &waiter)
					if err == ErrBack {
						continue
					}
					if err != nil {
						return err
					}
					conn.Broken = true
					p.Release(conn)
					if !conn.Standby { // a server that is still in recovery: sessions do not use such a connection
						return nil
					}
				}
			}
			a.Exec(t, "postgres", "CREATE TABLE t AS SELECT generate_series(1, 100000)")
			keepLooking(t, w)
			s := w.Shard(&snap.Shards[0])
			seen := func() { // seen waits until the watch has seen all that the server has in its log.
				t.Helper()
				var least wal.LSN
				if err := a.Connect(t, "postgres").QueryRow(t.Context(), "SELECT pg_current_wal_flush_lsn() - '0/0'").Scan((*uint64)(&least)); err != nil {
					t.Fatal(err)
				}
				for end := time.Now().Add(time.Minute); ; {
					s.Look()
					s.mu.Lock()
					position := s.seen.old
					s.mu.Unlock()
					if position >= least {
						return
					}
					if time.Now().After(end) {
						t.Fatalf("the watch has not seen the log position %d of the server after a minute", least)
					}
				}
			}
			seen()
			if err := works(); err != nil {
				t.Fatal(err)
			}
			if err := a.Kill(); err != nil { // a crash does not make the data older
				t.Fatal(err)
			}
			if err := a.Restart(); err != nil {
				t.Fatal(err)
			}
			if err := works(); err != nil {
				t.Fatal(err)
			}

			restore(t, a, copied, c.pointInTime)
			var old *RestoredError
			if err := works(); !errors.As(err, &old) || !strings.Contains(old.Why, "its log ends at") {
				t.Fatalf("Acquire from a restored server = %v, want a RestoredError about the end of its log", err)
			}
			s.Missing(key.Address, old)
			wait(t, s, Restored)
			restoreEpoch.Store(7)
			wait(t, s, Fine)
			if err := works(); err != nil {
				t.Errorf("Acquire after the shard was brought back = %v, want a connection", err)
			}

			a.Exec(t, "postgres", "CREATE TABLE t AS SELECT generate_series(1, 100000)")
			seen()
			restore(t, a, copied, c.pointInTime)
			s.Suspect(s.View().Primary)
			wait(t, s, Restored)
			w.Forget("s1") // as RECONNECT does: an operator says that the data is as it should be
			wait(t, s, Fine)
		})
	}
}

// TestFailoverBehindOneAddress: a replica that takes over at the address of the primary may lack the primary's last
// writes. That does not count as an older backup.
func TestFailoverBehindOneAddress(t *testing.T) {
	a := pgtest.Start(t, pgtest.Options{Settings: map[string]string{"restore_command": "false"}})
	replica := backup(t, a)
	snap := mapOf(t, 1, nodeOf(a))
	w := NewWatch(WatchConfig{
		Dialer: tcp{}, User: func() string { return "postgres" }, Log: slog.New(slog.NewTextHandler(testLog{t}, nil)),
		Prove: func(context.Context, string, inspect.Query) (Proof, error) { return Proof{}, nil },
	}, snap)
	keepLooking(t, w)
	s := w.Shard(&snap.Shards[0])
	a.Exec(t, "postgres", "CREATE TABLE lost AS SELECT generate_series(1, 100000)")
	seen := func(what string, is func(r *reach) bool) {
		t.Helper()
		for end := time.Now().Add(time.Minute); ; time.Sleep(time.Millisecond) {
			s.Look()
			s.mu.Lock()
			r, why := s.seen, s.nodes[0].older
			s.mu.Unlock()
			switch {
			case why != nil:
				t.Fatal(why)
			case is(&r):
				return
			case time.Now().After(end):
				t.Fatalf("the watch has not seen %s after a minute", what)
			}
		}
	}
	first := wal.LSN(0)
	seen("the server", func(r *reach) bool { first = r.position; return first > 0 })
	a.Exec(t, "postgres", "CREATE TABLE lost_too AS SELECT generate_series(1, 100000)")
	seen("what will be lost", func(r *reach) bool { return r.position > first })
	restore(t, a, replica, true)
	seen("the server that has taken over", func(r *reach) bool { return r.timeline == 2 })
}

// wait waits until the primary of the shard has the trouble want.
func wait(t *testing.T, s *Shard, want Trouble) {
	t.Helper()
	limit := time.After(time.Minute)
	for {
		news := s.News()
		if s.View().Primary.Trouble() == want {
			return
		}
		select {
		case <-news:
		case <-time.After(time.Second): // a look may have run into its time limit, and the next one comes late where a shard has one node
			s.Look()
		case <-limit:
			t.Fatalf("after a minute the trouble of the primary is %q, want %q", s.View().Primary.Trouble(), want)
		}
	}
}

// keepLooking runs the watch until the test ends.
func keepLooking(t *testing.T, w *Watch) {
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		_ = w.Run(ctx)
		close(done)
	}()
	t.Cleanup(func() {
		stop()
		<-done
	})
}

// TestRemembers restores a server while no proxy runs. The next process knows from the file how far the data was.
func TestRemembers(t *testing.T) {
	a := pgtest.Start(t)
	copied := backup(t, a)
	a.Exec(t, "postgres", "CREATE TABLE t AS SELECT generate_series(1, 100000)")
	snap := mapOf(t, 1, nodeOf(a))
	file := filepath.Join(t.TempDir(), "seen")
	process := func() *Watch {
		return NewWatch(WatchConfig{
			Dialer: tcp{}, User: func() string { return "postgres" }, Seen: file, Log: slog.New(slog.NewTextHandler(testLog{t}, nil)),
			Prove: func(context.Context, string, inspect.Query) (Proof, error) { return Proof{Fence: 3}, nil },
		}, snap)
	}
	t.Run("the first process", func(t *testing.T) {
		w := process()
		keepLooking(t, w)
		s := w.Shard(&snap.Shards[0])
		for limit := time.Now().Add(time.Minute); ; {
			s.mu.Lock()
			known := s.seen.position > 0
			s.mu.Unlock()
			if known {
				break
			}
			if s.Look(); time.Now().After(limit) {
				t.Fatal("the watch has not seen the shard's log position after a minute")
			}
		}
	})
	restore(t, a, copied, false)
	w := process()
	keepLooking(t, w)
	wait(t, w.Shard(&snap.Shards[0]), Restored)

	if err := os.WriteFile(file, []byte("damaged"), 0o600); err != nil {
		t.Fatal(err)
	}
	w = process()
	keepLooking(t, w)
	s := w.Shard(&snap.Shards[0])
	wait(t, s, Fine)
}

// TestDatabaseMadeAnew drops a database and creates it again, as for the restore of a dump. The server and its log go
// on meanwhile, so the log does not show it.
func TestDatabaseMadeAnew(t *testing.T) {
	a := pgtest.Start(t)
	a.Exec(t, "postgres", "CREATE DATABASE d")
	node := nodeOf(a)
	node.Database = "d"
	snap := mapOf(t, 1, node)
	w := NewWatch(WatchConfig{
		Dialer: tcp{}, User: func() string { return "postgres" }, Log: slog.New(slog.NewTextHandler(testLog{t}, nil)),
		Prove: func(context.Context, string, inspect.Query) (Proof, error) { return Proof{}, nil },
	}, snap)
	keepLooking(t, w)
	s := w.Shard(&snap.Shards[0])
	for limit := time.Now().Add(time.Minute); s.View().Primary.sound.Load() == nil; s.Look() {
		if time.Now().After(limit) {
			t.Fatal("the watch has not proven the database after a minute")
		}
	}
	a.Exec(t, "postgres", "DROP DATABASE d WITH (FORCE)")
	a.Exec(t, "postgres", "CREATE DATABASE d")
	s.Suspect(s.View().Primary)
	wait(t, s, Restored)
}

// TestProvenWhileWritten: while a connection is proven, the log grows and the watch sees that. The server's earlier
// answer must not count as older data.
func TestProvenWhileWritten(t *testing.T) {
	a := pgtest.Start(t)
	snap := mapOf(t, 1, nodeOf(a))
	meanwhile := func() {}
	w := NewWatch(WatchConfig{
		Dialer: tcp{}, User: func() string { return "postgres" }, Log: slog.New(slog.NewTextHandler(testLog{t}, nil)),
		Prove: func(context.Context, string, inspect.Query) (Proof, error) {
			f := meanwhile
			meanwhile = func() {}
			f()
			return Proof{}, nil
		},
	}, snap)
	pools := NewPools(tcp{}, Limits{Max: 10, Failover: 20 * time.Second, Awaiting: 10})
	w.Steer(pools)
	s := w.Shard(&snap.Shards[0])
	look := func() {
		var looks sync.WaitGroup
		s.start(t.Context(), &looks)
		looks.Wait()
	}
	look()
	s.View().Primary.sound.Store(nil) // as after a restart
	meanwhile = func() {
		a.Exec(t, "postgres", "CREATE TABLE t AS SELECT generate_series(1, 1000)")
		for before := s.seen.position; s.seen.position == before; {
			a.Exec(t, "postgres", "CHECKPOINT")
			look()
		}
	}
	conn, err := pools.Get(Key{Address: nodeOf(a).Address(), Database: "postgres", User: "postgres"}, "s1").Acquire(t.Context(), &Waiter{})
	if err != nil {
		t.Fatal(err)
	}
	conn.Pool().Release(conn)
}

// TestListedAnew: what is remembered of a node is dropped when the map leaves the node out, or when an operator says
// that its shard begins anew. So it does not hold for a server that comes in the node's place.
func TestListedAnew(t *testing.T) {
	node := func(port int) topology.Node { return topology.Node{Host: "127.0.0.1", Port: port, Database: "d"} }
	with, without := mapOf(t, 1, node(1)), mapOf(t, 2, node(2))
	file := filepath.Join(t.TempDir(), "seen")
	line := `{"node":"` + with.Shards[0].Nodes[0].String() + `","system":7,"timeline":1,"position":99,"database":"5","fence":3,"brought":0}` + "\n"
	if err := os.WriteFile(file, []byte(line), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name  string
		first func(w *Watch)
		knows bool
	}{
		{"at once", func(*Watch) {}, true},
		{"listed anew", func(w *Watch) { w.Shard(&with.Shards[0]); w.Follow(without); w.Follow(with) }, false},
		{"listed anew without a look", func(w *Watch) { w.Follow(without); w.remember(); w.Follow(with) }, false},
		{"forgotten", func(w *Watch) { w.Forget("s1") }, false},
		{"all forgotten", func(w *Watch) { w.Forget("") }, false},
		{"another one forgotten", func(w *Watch) { w.Forget("s2") }, true},
	} {
		w := NewWatch(WatchConfig{Seen: file, Log: slog.New(slog.NewTextHandler(testLog{t}, nil))}, with)
		c.first(w)
		if knows := w.Shard(&with.Shards[0]).nodes[0].reach.system != 0; knows != c.knows {
			t.Errorf("%s: the watch remembers the node's data: %v, want %v", c.name, knows, c.knows)
		}
		if err := os.WriteFile(file, []byte(line), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}
