package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"shardproxy/internal/pgtest"
	"shardproxy/internal/postgres"
)

// restorePoint is what shardctl restore-point has printed, and what the clients had done by then.
type restorePoint struct {
	marks  []struct{ Shard, Name, LSN, Time string }
	before []int64 // transactions that were acknowledged before the command
	begun  int64   // the last transaction that had begun at its end
}

// TestRestorePoint follows docs/operate/backup.md: it restores base backups and archived log to points that were made under load, some servers by name, some
// by position and some by time. With whole seconds the marks are a second apart, so the test is sure to fail without the barrier.
func TestRestorePoint(t *testing.T) {
	needCluster(t)
	c := newFaultCluster(t)
	ctl := &controller{t, buildShardctl(t).path, strings.Replace(c.proxies[0].DSN, "/app?", "/shardproxy?", 1)}
	servers := append(slices.Clone(c.shards), c.catalog)
	for i, s := range servers {
		baseBackup(t, s)
		if i != 2 { // s3 has no name for its marks
			s.Exec(t, "app", "GRANT EXECUTE ON FUNCTION pg_create_restore_point(text), pg_switch_wal() TO app")
		}
	}
	client := connect(t, c.proxies[0].DSN)
	client.must(t, "CREATE TABLE halves (user_id bigint, tx bigint, email text UNIQUE, PRIMARY KEY (user_id, email))")
	client.must(t, "CREATE TABLE numbered (id bigserial PRIMARY KEY, user_id bigint)")
	client.must(t, "CREATE TABLE everywhere (tx bigint PRIMARY KEY)")

	load := startPointLoad(t, c)
	points := []restorePoint{load.point(ctl, "--whole-seconds")}
	connect(t, ctl.dsn).must(t, "SET limits.waves_above = 1") // the second one has the barrier of large clusters
	points = append(points, load.point(ctl))
	load.end()
	ctl.ok("split", "s1") // the proxies then have a later epoch than the points
	for _, s := range servers {
		s.Exec(t, "postgres", "SELECT pg_switch_wal()")
		waitFor(t, "the log is archived", func() bool {
			ready, err := filepath.Glob(filepath.Join(s.Dir, "pg_wal", "archive_status", "*.ready"))
			return err == nil && len(ready) == 0
		})
	}

	for round, point := range points {
		for _, p := range c.proxies {
			p.kill(t)
			state := filepath.Join(c.dir, p.name+".map")
			if err := errors.Join(os.Remove(state), os.RemoveAll(state+".seen")); err != nil {
				t.Fatal(err)
			}
		}
		for i, s := range servers {
			m := point.marks[i]
			if (m.Name == "") != (i == 2) {
				t.Fatalf("the mark of %s has the name %q", m.Shard, m.Name)
			}
			targets := []string{"lsn = '" + m.LSN + "'\nrecovery_target_inclusive = off", "time = '" + m.Time + "'", "name = '" + m.Name + "'"}
			restoreTo(t, s, targets[(i+round+1)%len(targets)])
		}
		if round == 1 {
			bypassRelays(t, c, ctl)
		}
		for _, p := range c.proxies {
			p.start(t)
		}
		checkRestoredPoint(t, c, ctl, point)
	}
}

func checkRestoredPoint(t *testing.T, c *faultCluster, ctl *controller, point restorePoint) {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), c.proxies[1].DSN)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	numbers := func(sql string) []int64 {
		rows, _ := conn.Query(t.Context(), sql)
		list, err := pgx.CollectRows(rows, pgx.RowTo[int64])
		if err != nil {
			t.Fatalf("%s: %v", sql, err)
		}
		return list
	}
	var restored []int64
	for _, when := range []string{"at once", "after recovery"} {
		if half := numbers("SELECT tx FROM halves GROUP BY tx HAVING count(*) <> 2"); len(half) > 0 {
			t.Fatalf("%s, %d transactions are half there, such as %d", when, len(half), half[0])
		}
		now := numbers("SELECT DISTINCT tx FROM halves ORDER BY tx")
		if restored != nil && !slices.Equal(now, restored) {
			t.Errorf("%d transactions %s, and %d before", len(now), when, len(restored))
		}
		restored = now
		waitFor(t, "no transaction is prepared", func() bool { return strings.TrimSpace(ctl.ok("transactions", "--json")) == "[]" })
	}
	for _, tx := range point.before {
		if _, there := slices.BinarySearch(restored, tx); !there {
			t.Fatalf("transaction %d was committed before the point, and is missing", tx)
		}
	}
	if last := slices.Max(restored); last > point.begun {
		t.Errorf("transaction %d began after the point, and is there", last)
	}
	want := slices.DeleteFunc(restored, func(tx int64) bool { return tx%everywhereEach != 0 })
	if got := numbers("SELECT tx FROM everywhere ORDER BY tx"); !slices.Equal(got, want) {
		t.Errorf("the reference table has the transactions %v, want %v", got, want)
	}
	if highest, next := numbers("SELECT max(id) FROM numbered")[0], numbers("SELECT nextval('numbered_id_seq')")[0]; next <= highest {
		t.Errorf("the sequence gives %d, and a row has %d", next, highest)
	}
	if _, err := conn.Exec(t.Context(), pointTransaction(0)); err != nil {
		t.Errorf("a write after the restore: %v", err)
	}
	ctl.ok("doctor", "--deep") // compares global indexes and reference tables
}

// pointLoad is clients of all proxies. Some write on several shards in each transaction, others on one.
type pointLoad struct {
	t      *testing.T
	end    func()
	random *rand.Rand
	begun  atomic.Int64

	mu    sync.Mutex // guards acked
	acked []int64
}

const everywhereEach = 5 // each transaction with a multiple of this number also writes a reference table

func pointTransaction(tx int64) string {
	random := rand.New(rand.NewPCG(uint64(tx), 0))
	sql := fmt.Sprintf("BEGIN; INSERT INTO halves VALUES (%d, %d, 'a%[2]d'); INSERT INTO halves VALUES (%d, %[2]d, 'b%[2]d');",
		random.IntN(1000), tx, random.IntN(1000))
	if tx%everywhereEach == 0 {
		sql += fmt.Sprintf(" INSERT INTO everywhere VALUES (%d);", tx)
	}
	return sql + " COMMIT"
}

func startPointLoad(t *testing.T, c *faultCluster) *pointLoad {
	var working sync.WaitGroup
	var over atomic.Bool
	l := &pointLoad{t: t, random: pgtest.Random(t), end: func() { over.Store(true); working.Wait() }}
	t.Cleanup(l.end)
	for _, p := range c.proxies {
		client := connect(t, p.DSN)
		waitFor(t, "the proxy knows the tables", func() bool { return lastRow(client, "SELECT count(*) FROM everywhere") != "" })
		for _, write := range []func(context.Context, *pgx.Conn) error{l.several, l.several, l.one} {
			conn, err := pgx.Connect(t.Context(), p.DSN)
			if err != nil {
				t.Fatal(err)
			}
			working.Go(func() {
				defer conn.Close(t.Context())
				for !over.Load() {
					if err := write(t.Context(), conn); err != nil {
						t.Errorf("a client: %v", err)
						return
					}
				}
			})
		}
	}
	return l
}

func (l *pointLoad) several(ctx context.Context, conn *pgx.Conn) error {
	tx := l.begun.Add(1)
	if _, err := conn.Exec(ctx, pointTransaction(tx)); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acked = append(l.acked, tx)
	return nil
}

func (l *pointLoad) one(ctx context.Context, conn *pgx.Conn) error {
	_, err := conn.Exec(ctx, "INSERT INTO numbered (user_id) VALUES ($1)", l.random.IntN(1000))
	return err
}

// point makes a restore point, with transactions before it and behind it.
func (l *pointLoad) point(ctl *controller, flags ...string) (p restorePoint) {
	goOn := func() {
		enough := l.begun.Load() + 50
		waitFor(l.t, "clients go on", func() bool { return l.begun.Load() > enough })
	}
	goOn()
	l.mu.Lock()
	p.before = slices.Clone(l.acked)
	l.mu.Unlock()
	out := ctl.ok(append([]string{"restore-point", "test", "--json"}, flags...)...)
	p.begun = l.begun.Load()
	if err := json.Unmarshal([]byte(out), &p.marks); err != nil || len(p.marks) != shardCount+1 {
		l.t.Fatalf("restore-point printed %s: %v", out, err)
	}
	goOn()
	return p
}

// baseBackup lets a server archive its log, and makes a base backup. Both are beside its folder.
func baseBackup(t *testing.T, s *pgtest.Server) {
	t.Helper()
	s.Exec(t, "postgres", "ALTER SYSTEM SET archive_mode = on")
	s.Exec(t, "postgres", "ALTER SYSTEM SET archive_command = 'cp %p ../archive/%f'")
	archive := filepath.Join(s.Dir, "..", "archive")
	programs, err := pgtest.Binaries()
	if err = errors.Join(err, os.Mkdir(archive, 0o700), postgres.Own(archive), s.Restart()); err != nil {
		t.Fatal(err)
	}
	base := filepath.Join(s.Dir, "..", "base")
	backup := exec.CommandContext(t.Context(), filepath.Join(programs, "pg_basebackup"),
		"-d", s.DSN("postgres"), "-D", base, "--checkpoint=fast", "--no-sync", "--no-manifest", "--wal-method=fetch")
	if out, err := backup.CombinedOutput(); err != nil {
		t.Fatalf("pg_basebackup: %v: %s", err, out)
	}
}

// restoreTo restores a server from its base backup and its archive. target is a setting without "recovery_target_".
func restoreTo(t *testing.T, s *pgtest.Server, target string) {
	t.Helper()
	base := filepath.Join(s.Dir, "..", "base")
	settings := "restore_command = 'cp ../archive/%f %p'\nrecovery_target_action = promote\nrecovery_target_" + target + "\n"
	err := errors.Join(
		os.WriteFile(filepath.Join(base, "postgresql.auto.conf"), []byte(settings), 0o600),
		os.WriteFile(filepath.Join(base, "recovery.signal"), nil, 0o600),
		filepath.WalkDir(base, func(path string, _ fs.DirEntry, err error) error { return errors.Join(err, postgres.Own(path)) }),
	)
	if err != nil {
		t.Fatal(err)
	}
	putBack(t, s, base)
	conn := s.Connect(t, "postgres")
	waitFor(t, "the server accepts writes", func() (primary bool) {
		return conn.QueryRow(t.Context(), "SELECT NOT pg_is_in_recovery()").Scan(&primary) == nil && primary
	})
}

// bypassRelays gives the shards other addresses in the catalog, as after a restore to new servers.
func bypassRelays(t *testing.T, c *faultCluster, ctl *controller) {
	t.Helper()
	dsn, file := c.catalog.DSNAs("app", "app", "app"), filepath.Join(t.TempDir(), "cluster.toml")
	var ports []string
	for i, r := range c.relays {
		_, port, _ := strings.Cut(r.address, ":")
		ports = append(ports, "= "+port+"\n", "= "+strconv.Itoa(c.shards[i].Port)+"\n")
	}
	exported := ctl.ok("export", "--catalog", dsn)
	changed := strings.NewReplacer(ports...).Replace(exported)
	if err := os.WriteFile(file, []byte(changed), 0o600); err != nil || changed == exported {
		t.Fatalf("no address was changed: %v\n%s", err, exported)
	}
	ctl.ok("import", "--catalog", dsn, "-f", file, "--yes")
}
