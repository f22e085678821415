package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/internal/pgtest"
)

const restoredRows = 2000

// TestRestoredShard restores the server of a shard from a backup that is older than two moves, once as it was and once to a new timeline. Nobody
// is ever told a wrong count, clients of other shards notice nothing, and a command brings the shard back.
func TestRestoredShard(t *testing.T) {
	needCluster(t)
	c := newFaultCluster(t)
	ctl := &controller{t, buildShardctl(t).path, strings.Replace(c.proxies[0].DSN, "/app?", "/shardproxy?", 1)}
	client := connect(t, c.proxies[0].DSN)
	client.must(t, "CREATE TABLE restored (user_id bigint PRIMARY KEY, v text)")
	client.must(t, "CREATE TABLE restored_plans (id int PRIMARY KEY, v int)")
	client.must(t, "INSERT INTO restored_plans VALUES (1, 0)")
	client.mustf(t, "INSERT INTO restored SELECT k, 'old' FROM generate_series(1, %d) k", restoredRows)
	brief := func() {
		for _, p := range c.proxies {
			p.console(t).must(t, "SET pool.failover_timeout = '2s'")
		}
	}
	brief()
	for _, args := range [][]string{{"shard", "restore", "s1"}, {"shard", "restore", "s1", "--yes"}, {"shard", "restore", "nobody"}} {
		want := "SQLSTATE 55000"
		if args[2] == "nobody" {
			want = "SQLSTATE 42704"
		}
		if out, errOut, status := ctl.run(args...); status != 1 || out != "" || !strings.Contains(errOut, want) {
			t.Errorf("%v: status %d, %q, %q", args, status, out, errOut)
		}
	}
	for i, pointInTime := range []bool{false, true} {
		s2 := c.shards[1]
		copied := filepath.Join(filepath.Dir(s2.Dir), fmt.Sprint("backup", i))
		copyServer(t, s2, copied, pointInTime)

		// What the backup does not know of: a part of s2 goes for good, all that s4 has comes and is still there, and a reference table changes.
		ctl.ok("split", "s2", "--to", "s3", "--wait", "--finish")
		ctl.ok("shard", "drain", "s4", "--wait")
		client = connect(t, c.proxies[0].DSN) // that proxy has been started anew
		client.must(t, "UPDATE restored_plans SET v = v + 1")
		client.must(t, "UPDATE restored SET v = 'new'")
		restoredCycle(t, c, ctl, brief, copied)

		ctl.ok("shard", "undrain", "s4")
		for _, id := range openMoves(ctl) {
			ctl.ok("finish", id)
			waitForMove(t, ctl, id, "phase", "cleaned")
		}
		ctl.ok("rebalance", "--wait", "--finish")
		ctl.ok("verify")
		ctl.ok("fence", "check")
		ctl.ok("doctor", "--deep")
	}
}

// restoredCycle restores s2 and brings it back.
func restoredCycle(t *testing.T, c *faultCluster, ctl *controller, brief func(), copied string) {
	t.Helper()
	watch := watchRestored(t, c)
	putBack(t, c.shards[1], copied)
	awaitKeptOut(t, c)
	for i := range 2 {
		if ready := get(t, c.proxies[i].HTTP+"/readyz"); !strings.Contains(ready, "was restored from an older backup") {
			t.Errorf("readyz says %q", ready)
		}
	}
	if !strings.Contains(get(t, c.proxies[0].HTTP+"/metrics"), "shardproxy_node_alarms 1") {
		t.Error("the metrics have no alarm")
	}
	refusedRestored(t, c.proxies[1].DSN)
	if out, _, status := ctl.run("fence", "install"); status != 1 || !strings.Contains(out, "shardctl shard restore s2") {
		t.Errorf("fence install: status %d, %s", status, out)
	}
	if out, _, status := ctl.run("doctor"); status != 1 || !strings.Contains(out, "shardctl shard restore s2") {
		t.Errorf("doctor: status %d, %s", status, out)
	}
	watch.end()
	for _, p := range c.proxies { // none of them remembers anything
		p.kill(t)
	}
	for _, p := range c.proxies {
		p.start(t)
	}
	brief()
	refusedRestored(t, c.proxies[0].DSN)
	awaitKeptOut(t, c)

	watch = watchRestored(t, c)
	plan := ctl.ok("shard", "restore", "s2")
	for _, want := range []string{"deleted", "fetched", "copied", "lost", "Nothing was changed yet"} {
		if !strings.Contains(plan, want) {
			t.Errorf("the plan does not say %q:\n%s", want, plan)
		}
	}
	t.Log(plan)
	killRestore(t, c, ctl)
	refusedRestored(t, c.proxies[1].DSN)
	out := ctl.ok("shard", "restore", "s2", "--yes")
	t.Log(out)
	for i := range 2 {
		client := connect(t, c.proxies[i].DSN)
		waitFor(t, "the shard serves again", func() bool { return lastRow(client, "SELECT count(*) FROM restored") != "" })
		if got := lastRow(client, "SELECT count(*) FROM restored"); got != fmt.Sprint(restoredRows) {
			t.Errorf("%s rows, want %d", got, restoredRows)
		}
	}
	watch.end()
	if got, want := onShard(t, c.harnessShards().Shards[1], "SELECT v FROM restored_plans"),
		onShard(t, c.harnessShards().Shards[0], "SELECT v FROM restored_plans"); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("the reference table has %v, and %v on s1", got, want)
	}
	if got := onShard(t, c.harnessShards().Shards[1], "SELECT count(*) FROM restored WHERE v = 'new'")[0][0]; got == "0" {
		t.Error("no row came back as its former owner has it")
	}
}

func awaitKeptOut(t *testing.T, c *faultCluster) {
	t.Helper()
	for _, p := range c.proxies {
		waitFor(t, "the shard is kept out", func() bool {
			return strings.Contains(strings.Join(p.console(t).must(t, "SHOW NODES").lines, "\n"), "was restored from an older backup")
		})
	}
}

// killRestore ends the command once it has begun to change something.
func killRestore(t *testing.T, c *faultCluster, ctl *controller) {
	t.Helper()
	config, err := pgx.ParseConfig(ctl.dsn)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	config.OnNotice = func(*pgconn.PgConn, *pgconn.Notice) { cancel() }
	conn, err := pgx.ConnectConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	if _, err := conn.PgConn().Exec(ctx, "RESTORE SHARD s2").ReadAll(); err == nil {
		t.Error("the command came to its end")
	}
	waitFor(t, "the command has ended", func() bool {
		return onShard(t, c.harnessShards().Shards[1], "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'shardproxy: add shard%'")[0][0] ==
			"0"
	})
	if got := onShard(t, c.harnessShards().Shards[1], "SELECT count(*) FROM shardproxy.restores WHERE ended_at IS NULL")[0][0]; got == "0" {
		t.Error("the command was killed before it began, or after its end")
	}
}

// refusedRestored asks for all rows by a new connection: that must be refused, with the command that helps.
func refusedRestored(t *testing.T, dsn string) {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), dsn)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	var n int
	err = conn.QueryRow(t.Context(), "SELECT count(*) FROM restored").Scan(&n)
	var refused *pgconn.PgError
	if !errors.As(err, &refused) || refused.Code != "57P03" || !strings.Contains(refused.Message, "older backup") ||
		!strings.Contains(refused.Hint, "shardctl shard restore s2") {
		t.Errorf("all rows: %d, %v", n, err)
	}
}

// restoredWatch is clients that count all rows, and others that work on another shard.
type restoredWatch struct {
	t       *testing.T
	stop    context.CancelFunc
	working sync.WaitGroup
	counts  atomic.Int64
	others  atomic.Int64
}

func watchRestored(t *testing.T, c *faultCluster) *restoredWatch {
	ctx, stop := context.WithCancel(t.Context())
	w := &restoredWatch{t: t, stop: stop}
	t.Cleanup(stop)
	key := 0 // one of s1
	if _, err := fmt.Sscan(onShard(t, c.harnessShards().Shards[0], "SELECT min(user_id) FROM restored")[0][0], &key); err != nil {
		t.Fatal(err)
	}
	// Where a statement is prepared does not matter, so that may be done on the shard that is about to go.
	var prepared sync.WaitGroup
	for _, p := range c.proxies[:2] {
		dsn := p.DSN
		prepared.Add(1)
		w.working.Go(func() {
			for ctx.Err() == nil {
				w.count(ctx, dsn)
			}
		})
		w.working.Go(func() {
			ready := sync.OnceFunc(prepared.Done)
			defer ready()
			conn, err := pgx.Connect(ctx, dsn)
			if err != nil {
				t.Error(err)
				return
			}
			defer conn.Close(context.WithoutCancel(ctx))
			for ctx.Err() == nil {
				began := time.Now()
				if _, err := conn.Exec(ctx, "UPDATE restored SET v = v WHERE user_id = $1", key); err != nil && ctx.Err() == nil {
					t.Errorf("a client of another shard: %v", err)
					return
				}
				if took := time.Since(began); took > 30*time.Second {
					t.Errorf("a client of another shard waited for %v", took)
				}
				w.others.Add(1)
				ready()
			}
		})
	}
	prepared.Wait()
	return w
}

// count asks by one connection until that breaks.
func (w *restoredWatch) count(ctx context.Context, dsn string) {
	conn, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return
	}
	defer conn.Close(context.WithoutCancel(ctx))
	for ctx.Err() == nil && !conn.IsClosed() {
		var n int
		if err := conn.QueryRow(ctx, "SELECT count(*) FROM restored").Scan(&n); err != nil {
			continue
		}
		if w.counts.Add(1); n != restoredRows {
			w.t.Errorf("a client counted %d rows, want %d", n, restoredRows)
			return
		}
	}
}

func (w *restoredWatch) end() {
	w.t.Helper()
	w.stop()
	w.working.Wait()
	if w.others.Load() == 0 {
		w.t.Error("nobody has worked on another shard")
	}
}

// openMoves lists the moves that have not ended.
func openMoves(ctl *controller) (ids []string) {
	ctl.t.Helper()
	for _, line := range strings.Split(ctl.ok("moves"), "\n")[1:] {
		if words := strings.Fields(line); len(words) > 0 {
			ids = append(ids, words[0])
		}
	}
	return ids
}

// copyServer makes a cold copy of a server's folder. With pointInTime it is one that recovers to a new timeline.
func copyServer(t *testing.T, s *pgtest.Server, to string, pointInTime bool) {
	t.Helper()
	if err := s.Stop(); err != nil {
		t.Fatal(err)
	}
	copyFolder(t, s.Dir, to)
	if pointInTime {
		copyFolder(t, filepath.Join(to, "PG_VERSION"), filepath.Join(to, "recovery.signal"))
		f, err := os.OpenFile(filepath.Join(to, "postgresql.auto.conf"), os.O_APPEND|os.O_WRONLY, 0)
		if err == nil {
			_, err = f.WriteString("restore_command = 'false'\n")
			err = errors.Join(err, f.Close())
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Restart(); err != nil {
		t.Fatal(err)
	}
}

// putBack starts a server with the folder of a copy.
func putBack(t *testing.T, s *pgtest.Server, copied string) {
	t.Helper()
	if err := s.Stop(); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(s.Dir); err != nil {
		t.Fatal(err)
	}
	copyFolder(t, copied, s.Dir)
	if err := s.Restart(); err != nil {
		t.Fatal(err)
	}
}

func copyFolder(t *testing.T, from, to string) {
	t.Helper()
	if out, err := exec.Command("cp", "-a", from, to).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}
