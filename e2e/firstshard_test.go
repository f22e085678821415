package e2e

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/e2e/harness"
	"shardproxy/internal/sleep"
	"shardproxy/internal/sqlstate"
)

const firstShardSchema = `CREATE SCHEMA queue;
	CREATE TABLE users (id int PRIMARY KEY, n int NOT NULL DEFAULT 0);
	CREATE TABLE notes (id serial, user_id int, PRIMARY KEY (user_id, id));
	CREATE TABLE tasks (id int GENERATED ALWAYS AS IDENTITY (CACHE 5) PRIMARY KEY, user_id int REFERENCES users ON DELETE CASCADE);
	CREATE SEQUENCE down INCREMENT -2 MINVALUE -9 CYCLE;
	CREATE TABLE queue.job (name text, n int) PARTITION BY LIST (name);
	CREATE FUNCTION queue.make(q text) RETURNS void LANGUAGE plpgsql AS
		$$ BEGIN EXECUTE format('CREATE TABLE queue.%I PARTITION OF queue.job (PRIMARY KEY (n)) FOR VALUES IN (%L)', q, q); END $$;
	CREATE FUNCTION queue.run(sql text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN EXECUTE sql; END $$;
	CREATE FUNCTION add_note(u int) RETURNS void LANGUAGE plpgsql AS $$ BEGIN INSERT INTO notes (user_id) VALUES (u); END $$`

// TestRemoveFirstShard removes the first shard while clients use all that only this shard has. The proxy of the first attempt dies.
func TestRemoveFirstShard(t *testing.T) {
	needCluster(t)
	harness.Need(t, "pg_dump")
	c := clusterFor(t, harness.Options{Binary: proxyBin, Shards: 3, Args: []string{"--servers", "1", "--replicas", "0", "--proxies", "3", "--spare", "1"}})
	s, shardctl := connect(t, c.DSN()), buildShardctl(t).path
	ctl := &controller{t, shardctl, c.Proxies[0].Admin}
	ctl.ok("table", "add", "--single", "queue.*")
	ctl.ok("table", "add", "--single", "tasks")
	console := connect(t, c.Proxies[0].Admin)
	console.must(t, "SET limits.waves_above = 1")
	byJournal := func(sql string) {
		console.must(t, "PAUSE SHARD s3")
		s.must(t, sql)
		console.must(t, "RESUME SHARD s3")
	}
	s.must(t, firstShardSchema)
	byJournal("ALTER TABLE users ADD before int")
	s.must(t, `SELECT queue.make('mail'); INSERT INTO queue.job VALUES ('mail', 1); SELECT nextval('down');
		INSERT INTO users SELECT generate_series(1, 40); INSERT INTO tasks (user_id) SELECT id FROM users`)
	s.must(t, "CREATE PUBLICATION logs")
	s.must(t,
		"SELECT queue.run('CREATE TABLE queue.log (id serial PRIMARY KEY); INSERT INTO queue.log DEFAULT VALUES; ALTER PUBLICATION logs ADD TABLE queue.log')")
	if _, said, status := ctl.run("shard", "remove", "s1"); status == 0 || !strings.Contains(said, "owns key ranges") {
		t.Errorf("shard remove before the drain: status %d, %s", status, said)
	}
	ctl.ok("shard", "drain", "s1", "--wait", "--finish")
	killDuringHandover(t, c, &controller{t, shardctl, c.Proxies[2].Admin})
	waitFor(t, "the first shard serves again", func() bool { _, err := s.rowsOf("DELETE FROM tasks WHERE false"); return err == nil })

	locker, listener := connect(t, c.DSN()), connect(t, c.DSN())
	locker.must(t, "SELECT pg_advisory_lock(7)")
	listener.must(t, "LISTEN news")
	connect(t, c.Shards[2].Primary().DSN).must(t, "BEGIN; PREPARE TRANSACTION 'shardproxy:dev:s1:00:s3'") // only s1 can tell recovery its outcome
	done := underFirstShardLoad(t, c, func() { ctl.ok("shard", "remove", "s1") })
	for _, lost := range []*session{locker, listener} {
		if _, err := lost.rowsOf("SELECT 1"); err == nil {
			t.Error("a session has lost its state on the first shard, and goes on")
		}
	}
	byJournal("ALTER TABLE users ADD after int")
	s.must(t, "SELECT queue.make('sms'); INSERT INTO queue.job VALUES ('sms', 1); DELETE FROM users WHERE id > 20")
	for sql, want := range map[string]int64{
		"SELECT count(DISTINCT id) FROM notes": done[0] + done[1], "SELECT count(*) FROM tasks": 20 + done[2], "SELECT n FROM users WHERE id = 1": done[3],
		"SELECT count(*) FROM queue.job": 2, "SELECT nextval('down')": -3,
		"INSERT INTO queue.log DEFAULT VALUES RETURNING id": 2, "SELECT count(*) FROM pg_publication_tables WHERE pubname = 'logs'": 1,
		"SELECT count(*) FROM pg_prepared_xacts": 0,
	} {
		if got := firstColumn(s.must(t, sql)); got != fmt.Sprint(want) {
			t.Errorf("%s = %s, want %d", sql, got, want)
		}
	}
	if _, err := superConn(t.Context(), t, c.Shards[0]).Exec(t.Context(), "SELECT nextval('down')"); !sqlstate.Is(err, "2200H") {
		t.Errorf("nextval on the removed shard = %v, want 2200H", err)
	}
	if out := ctl.ok("schema", "changes"); !strings.Contains(out, "before") || !strings.Contains(out, "after") {
		t.Errorf("the journal lacks a change:\n%s", out)
	}
	s.must(t, "DROP PUBLICATION logs")
	growAdd(t, ctl, harness.Shard{Name: "s4", Nodes: c.Spares})
	ctl.ok("verify")
	ctl.ok("fence", "check")
}

// killDuringHandover kills the last proxy while clients have to wait for its handover.
func killDuringHandover(t *testing.T, c *harness.Cluster, last *controller) {
	blocker := connect(t, c.Shards[1].Primary().DSN)
	blocker.must(t, "BEGIN; LOCK shardproxy.journal IN SHARE MODE")
	var command sync.WaitGroup
	defer command.Wait()
	command.Go(func() { last.run("shard", "remove", "s1") })
	waitFor(t, "the handover waits", func() bool {
		return firstColumn(blocker.must(t, "SELECT count(*) FROM pg_locks WHERE NOT granted AND relation = 'shardproxy.journal'::regclass")) != "0"
	})
	if err := syscall.Kill(c.Proxies[2].PID, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	blocker.must(t, "ROLLBACK")
}

// underFirstShardLoad runs work beside four kinds of clients on two proxies, and returns how often each kind has succeeded.
func underFirstShardLoad(t *testing.T, c *harness.Cluster, work func()) (done []int64) {
	ctx := t.Context()
	write := func(sql string) func(*pgx.Conn, int) error {
		return func(conn *pgx.Conn, i int) error {
			pipeline := conn.PgConn().Frontend() // libpq prepares without Describe
			pipeline.Send(&pgproto3.Parse{Query: sql})
			pipeline.Send(&pgproto3.Sync{})
			err := pipeline.Flush()
			for ready := err != nil; !ready; {
				m, lost := pipeline.Receive()
				if e, refused := m.(*pgproto3.ErrorResponse); refused {
					err = pgconn.ErrorResponseToPgError(e)
				}
				if _, ready = m.(*pgproto3.ReadyForQuery); lost != nil {
					return lost
				}
			}
			if err == nil {
				_, err = conn.Exec(ctx, sql, 1+i%20)
			}
			return err
		}
	}
	kinds := []func(*pgx.Conn, int) error{
		write("INSERT INTO notes (user_id) VALUES ($1)"), write("SELECT add_note($1)"), write("INSERT INTO tasks (user_id) VALUES ($1)"),
		func(conn *pgx.Conn, _ int) error {
			return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { return countUnderLock(ctx, tx) })
		},
	}
	counts := make([]atomic.Int64, len(kinds))
	var clients sync.WaitGroup
	running, stop := context.WithCancel(ctx)
	defer clients.Wait()
	defer stop()
	for client := range 2 * len(kinds) {
		conn, err := pgx.Connect(ctx, c.Proxies[client%2].DSN)
		if err != nil {
			t.Fatal(err)
		}
		clients.Go(func() {
			defer conn.Close(ctx)
			for i := 0; sleep.For(running, 20*time.Millisecond) == nil; i++ {
				switch err := kinds[client/2](conn, i); {
				case err == nil:
					counts[client/2].Add(1)
				case sqlstate.Is(err, "40001"):
					t.Logf("client %d: %v", client, err)
				default:
					t.Errorf("client %d: %v", client, err)
					return
				}
			}
		})
	}
	work()
	for i := range counts {
		before := counts[i].Load()
		waitFor(t, "the clients go on", func() bool { return counts[i].Load() > before+10 || t.Failed() })
	}
	stop()
	clients.Wait()
	for i := range counts {
		done = append(done, counts[i].Load())
	}
	return done
}

// countUnderLock loses an update if two sessions have the lock.
func countUnderLock(ctx context.Context, tx pgx.Tx) error {
	var n int
	_, err := tx.Exec(ctx, "SELECT pg_advisory_xact_lock(1)")
	if err == nil {
		err = tx.QueryRow(ctx, "SELECT n FROM users WHERE id = 1").Scan(&n)
	}
	if err == nil {
		_, err = tx.Exec(ctx, "UPDATE users SET n = $1 WHERE id = 1", n+1)
	}
	return err
}
