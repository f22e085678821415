package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/e2e/harness"
	"shardproxy/internal/pgtest"
	"shardproxy/shard/fence"
	"shardproxy/topology/inspect"
)

const onlineTables = `CREATE TABLE users (id int PRIMARY KEY, email text UNIQUE);
	CREATE TABLE posts (id int PRIMARY KEY, user_id int NOT NULL REFERENCES users);
	CREATE TABLE comments (id serial PRIMARY KEY, post_id int NOT NULL REFERENCES posts ON DELETE CASCADE);
	CREATE TABLE likes (user_id int NOT NULL, post_id int REFERENCES posts ON DELETE CASCADE, PRIMARY KEY (user_id, post_id))`

// onlineRound returns statements for two new users, whose ids are n with one more digit. Some must fail. Rounds do not depend on each other.
func onlineRound(n int64) []string {
	return strings.Split(strings.ReplaceAll(`INSERT INTO users VALUES (#1, 'first#')
		INSERT INTO users VALUES (#2, 'first#')
		UPDATE users SET email = 'second#' WHERE id = #1
		INSERT INTO users VALUES (#2, 'first#')
		SELECT id FROM users WHERE email = 'first#'
		INSERT INTO posts VALUES (#1, #1), (#2, #2); INSERT INTO likes VALUES (#1, #2), (#2, #1); INSERT INTO comments (post_id) VALUES (#1), (#2)
		DELETE FROM posts WHERE id = #2
		INSERT INTO likes VALUES (#1, #2)
		SELECT user_id FROM likes WHERE post_id IN (#1, #2)`, "#", fmt.Sprint(n)), "\n")
}

// onlineUpgrade is a cluster that the release of level 6 has made, and one PostgreSQL that gets the same statements.
type onlineUpgrade struct {
	*bareCluster
	t      *testing.T
	plain  string
	rounds atomic.Int64
}

// TestOnlineUpgrade follows docs/operate/upgrade.md from level 6.
func TestOnlineUpgrade(t *testing.T) {
	needCluster(t)
	pg, programs, ctl := pgtest.Start(t), harness.Release(t, releaseOfLevel6), buildShardctl(t)
	pg.Exec(t, "postgres", "CREATE ROLE app LOGIN SUPERUSER PASSWORD 'app'")
	for name, test := range map[string]func(*onlineUpgrade, *harness.Proxy){
		"load": (*onlineUpgrade).underLoad, "restore": (*onlineUpgrade).withOlderBackups,
	} {
		t.Run(name, func(t *testing.T) {
			c := initBare(t, pg, shardctl{filepath.Join(programs, "shardctl")}, "online_"+name)
			c.program = filepath.Join(programs, "shardproxy")
			older, err := c.start(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer older.Stop()
			awaitLogin(t, older)
			u := &onlineUpgrade{bareCluster: c, t: t, plain: pg.DSN(pg.CreateDatabase(t))}
			connect(t, u.plain).must(t, onlineTables)
			connect(t, older.DSN).must(t, onlineTables)
			u.load(older)()
			c.ctl, c.program = ctl, proxyBin
			u.want(older, 0, "", "init", "--catalog", pg.DSNAs("app", "app", c.name), "--migrate-only")
			test(u, older)
		})
	}
}

// underLoad runs both versions side by side, and then upgrades in two attempts. No client may notice.
func (u *onlineUpgrade) underLoad(older *harness.Proxy) {
	t, before := u.t, u.ownObjects(1)
	first, second := u.serve(t, 1), u.serve(t, 1)
	u.want(first, 0, "feature level 6 upgrade available", "status")
	u.want(first, 0, "an upgrade is available", "doctor")
	u.want(first, 1, "older proxies still run", "upgrade")
	undo := []string{"adopt", u.pg.DSNAs("app", "app", u.name+"_1"), "--catalog", u.pg.DSNAs("app", "app", u.name), "--dsn", first.DSN, "--undo"}
	u.want(first, 1, "run shardctl upgrade first", undo...)
	u.want(first, 0, "", "unique", "build")
	u.want(first, 0, "", u.addShard(3)...)
	u.want(first, 0, "", "split", "s1", "--to", "s3", "--wait")
	u.want(first, 1, "key ranges are moving", "upgrade", "--force")
	console := &controller{t, u.ctl.path, first.DSN}
	for _, id := range openMoves(console) {
		console.ok("finish", id)
		waitForMove(t, console, id, "phase", "cleaned")
	}
	u.wantObjects("at level 6", before, 3)
	stop := u.load(first, second)
	u.load(older)()
	u.stopOlder(older)

	open := connect(t, u.pg.DSN(u.name+"_2"))
	open.must(t, "BEGIN; CREATE TABLE unfinished ()") // the upgrade waits for it
	ctx, interrupt := context.WithCancel(t.Context())
	var upgrading sync.WaitGroup
	upgrading.Go(func() { _, _ = rowsAt(ctx, consoleOf(first), "UPGRADE") })
	waitFor(t, "another shard has new functions", func() bool { return cmp.Diff(before, u.ownObjects(3)) != "" })
	interrupt()
	upgrading.Wait()
	awaitUpgradeState(t, consoleOf(second), "begun")
	u.want(second, 1, "has begun", u.addShard(4)...)
	if out, _ := u.ctl.run(t, second.DSN, "doctor"); !strings.Contains(out, "has begun") {
		t.Errorf("the doctor says %s, want that the upgrade has begun", out)
	}
	open.must(t, "ROLLBACK")
	u.want(second, 0, "", "upgrade")
	awaitUpgradeState(t, consoleOf(first), "not due")
	stop()
	u.wantExact(first)

	upgraded := u.ownObjects(1)
	connect(t, first.DSN).must(t, "DROP TABLE likes, comments, posts, users")
	connect(t, first.DSN).must(t, onlineTables)
	u.wantObjects("of new tables, against those of upgraded tables", upgraded, 3)
}

// withOlderBackups puts a backup of level 6 in the place of each shard of an upgraded cluster.
func (u *onlineUpgrade) withOlderBackups(older *harness.Proxy) {
	t := u.t
	u.stopOlder(older)
	for _, db := range u.shards() {
		u.pg.Exec(t, "postgres", "CREATE DATABASE backup_"+db+" TEMPLATE "+db)
		backup := u.pg.Connect(t, "backup_"+db)
		if err := fence.BeginRestore(t.Context(), inspect.Over(backup.PgConn()), fence.Restore{Epoch: 1}, "test"); err != nil {
			t.Fatal(err)
		}
		_ = backup.Close(t.Context())
	}
	p := u.serve(t, 1)
	u.want(p, 0, "", "upgrade")
	upgraded := u.ownObjects(1)
	for i, db := range u.shards() {
		u.pg.Exec(t, "postgres", "DROP DATABASE "+db+" WITH (FORCE)")
		u.pg.Exec(t, "postgres", "ALTER DATABASE backup_"+db+" RENAME TO "+db)
		u.want(p, 0, "the backup has level 6", "shard", "restore", fmt.Sprint("s", i+1))
		u.want(p, 0, "", "shard", "restore", fmt.Sprint("s", i+1), "--yes")
		waitFor(t, "all shards serve", func() bool {
			_, err := rowsAt(t.Context(), p.DSN, "SELECT count(*) FROM users")
			return err == nil
		})
	}
	u.wantObjects("after the restore", upgraded, 2)
	u.load(p)()
	u.wantExact(p)
}

func consoleOf(p *harness.Proxy) string { return strings.Replace(p.DSN, "/app?", "/shardproxy?", 1) }

// want runs shardctl, and checks its status and a part of its output.
func (u *onlineUpgrade) want(p *harness.Proxy, status int, text string, args ...string) {
	u.t.Helper()
	if out, got := u.ctl.run(u.t, p.DSN, args...); got != status || !strings.Contains(strings.Join(strings.Fields(out), " "), text) {
		u.t.Fatalf("shardctl %v: status %d, want %d and %q\n%s", args, got, status, text, out)
	}
}

// addShard creates a database, and returns the command that makes it shard n.
func (u *onlineUpgrade) addShard(n int) []string {
	db := fmt.Sprint(u.name, "_", n)
	u.pg.Exec(u.t, "postgres", "CREATE DATABASE "+db+" OWNER app")
	return []string{"shard", "add", fmt.Sprint("s", n), "--dsn", u.pg.DSNAs("app", "app", db)}
}

func (u *onlineUpgrade) stopOlder(older *harness.Proxy) {
	u.t.Helper()
	if err := older.Stop(); err != nil {
		u.t.Fatal(err)
	}
	waitFor(u.t, "the catalog has lost the older proxy", func() bool {
		return len(u.rows(u.plain, "SELECT pid FROM pg_stat_activity WHERE application_name ~ '^shardproxy catalog.*6'")) == 0
	})
}

// load starts a client for each proxy. stop returns when each client has done ten more rounds.
func (u *onlineUpgrade) load(proxies ...*harness.Proxy) (stop func()) {
	var clients sync.WaitGroup
	var stopping atomic.Bool
	for _, p := range proxies {
		proxy, plain := u.open(p.DSN), u.open(u.plain)
		clients.Go(func() {
			for left := 10; left > 0 && !u.t.Failed(); {
				for _, sql := range onlineRound(u.rounds.Add(1)) {
					want, wantErr := plain(u.t.Context(), sql)
					if got, err := proxy(u.t.Context(), sql); !cmp.Equal(got, want) || (err == nil) != (wantErr == nil) || sqlState(err) != sqlState(wantErr) {
						u.t.Errorf("%s = %v, %v, want %v, %v", sql, got, err, want, wantErr)
						return
					}
				}
				if stopping.Load() {
					left--
				}
			}
		})
	}
	u.t.Cleanup(clients.Wait)
	return func() {
		stopping.Store(true)
		clients.Wait()
	}
}

func (u *onlineUpgrade) open(dsn string) inspect.Query {
	conn, err := pgconn.Connect(u.t.Context(), dsn)
	if err != nil {
		u.t.Fatal(err)
	}
	u.t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return inspect.Over(conn)
}

func (u *onlineUpgrade) rows(dsn, sql string) [][]string {
	u.t.Helper()
	rows, err := rowsAt(u.t.Context(), dsn, sql)
	if err != nil {
		u.t.Fatalf("%s: %v", sql, err)
	}
	return rows
}

// wantExact checks that the constraints hold for the rows of every round, and compares all rows.
func (u *onlineUpgrade) wantExact(p *harness.Proxy) {
	u.t.Helper()
	proxy := u.open(p.DSN)
	for n := range u.rounds.Load() {
		if _, err := proxy(u.t.Context(), fmt.Sprintf("INSERT INTO users VALUES (0, 'second%d')", n+1)); sqlState(err) != "23505" {
			u.t.Fatalf("an address of round %d for another user gives %v, want 23505", n+1, err)
		}
	}
	const sql = `DELETE FROM posts WHERE id % 20 = 1; SELECT * FROM users ORDER BY 1; SELECT * FROM posts ORDER BY 1;
		SELECT post_id FROM comments ORDER BY 1; SELECT * FROM likes ORDER BY 1`
	if diff := cmp.Diff(u.rows(u.plain, sql), u.rows(p.DSN, sql)); diff != "" {
		u.t.Errorf("the rows differ (-want +got)\n%s", diff)
	}
	u.want(p, 0, "", "verify")
	u.want(p, 0, "the shards have the level of this proxy", "doctor", "--deep")
	u.t.Logf("%d rounds", u.rounds.Load())
}

// ownObjects returns the definitions of the triggers, and of the objects of schema shardproxy_index, on shard n. It leaves out the tags, which are random.
func (u *onlineUpgrade) ownObjects(n int) [][]string {
	u.t.Helper()
	return u.rows(u.pg.DSN(fmt.Sprint(u.name, "_", n)), `SELECT regexp_replace(d, '!shardproxy_refer_\w+|\d+', '#', 'g') FROM (
		SELECT pg_get_functiondef(oid) FROM pg_proc WHERE pronamespace = 'shardproxy_index'::regnamespace OR proname IN ('demand_proof', 'decide_ahead')
		UNION ALL SELECT concat(tgenabled, pg_get_triggerdef(oid)) FROM pg_trigger WHERE NOT tgisinternal
		UNION ALL SELECT indexdef FROM pg_indexes WHERE schemaname = 'shardproxy_index') o(d) ORDER BY 1`)
}

func (u *onlineUpgrade) wantObjects(what string, want [][]string, shards int) {
	u.t.Helper()
	for n := 1; n <= shards; n++ {
		if diff := cmp.Diff(want, u.ownObjects(n)); diff != "" {
			u.t.Errorf("shard s%d, functions and triggers %s (-want +got)\n%s", n, what, diff)
			return
		}
	}
}
