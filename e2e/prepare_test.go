package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"

	"shardproxy/e2e/harness"
	"shardproxy/internal/pgtest"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// bareCluster is a catalog and two shards on one server, which no proxy has seen yet.
type bareCluster struct {
	pg      *pgtest.Server
	ctl     shardctl
	name    string // of the cluster and of the catalog's database; the shards are NAME_1 and NAME_2
	program string // of the proxies that start from now on
}

// initBare makes the databases, and runs shardctl init.
func initBare(t *testing.T, pg *pgtest.Server, ctl shardctl, name string) *bareCluster {
	t.Helper()
	c := &bareCluster{pg, ctl, name, proxyBin}
	text := fmt.Sprintf("[cluster]\nname = %q\n", name)
	pg.Exec(t, "postgres", "CREATE DATABASE "+name+" OWNER app")
	for i, db := range c.shards() {
		pg.Exec(t, "postgres", "CREATE DATABASE "+db+" OWNER app")
		text += fmt.Sprintf("[[shards]]\nname = \"s%d\"\nnodes = [{host = %q, port = %d, database = %q}]\n", i+1, pg.Host, pg.Port, db)
	}
	file := filepath.Join(t.TempDir(), "cluster.toml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, status := ctl.run(t, "", "init", "--catalog", pg.DSNAs("app", "app", name), "-f", file); status != 0 {
		t.Fatalf("shardctl init: status %d, %s", status, out)
	}
	return c
}

func (c *bareCluster) shards() []string { return []string{c.name + "_1", c.name + "_2"} }

// start starts a proxy. It returns when the proxy listens, which may be before it serves.
func (c *bareCluster) start(ctx context.Context) (*harness.Proxy, error) {
	at, err := harness.FreeAddresses()
	if err != nil {
		return nil, err
	}
	const config = "[[users]]\nname = \"app\"\nsecret = \"app\"\n[server_tls]\nsslmode = \"disable\"\n" +
		"[cluster]\nname = %q\ndatabase = \"app\"\n[catalog]\ndsn = %q\n"
	return harness.Serve(ctx, c.program, at, fmt.Sprintf(config, c.name, c.pg.DSNAs("app", "app", c.name)))
}

// serve starts n proxies at once, and returns the last one when all let clients in.
func (c *bareCluster) serve(t *testing.T, n int) *harness.Proxy {
	t.Helper()
	proxies := make([]*harness.Proxy, n)
	var g errgroup.Group
	for i := range proxies {
		g.Go(func() (err error) {
			proxies[i], err = c.start(t.Context())
			return err
		})
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
	for _, p := range proxies {
		t.Cleanup(func() {
			if err := p.Stop(); err != nil {
				t.Error(err)
			}
		})
		awaitLogin(t, p)
	}
	return proxies[n-1]
}

func awaitLogin(t *testing.T, p *harness.Proxy) {
	t.Helper()
	waitFor(t, "the proxy lets a client in", func() bool {
		_, err := rowsAt(t.Context(), p.DSN, "SELECT 1")
		return err == nil || !p.Alive()
	})
	if !p.Alive() {
		t.Fatalf("the proxy has ended:\n%s", p.Log())
	}
}

// wantInstalled checks on each shard whether it has a fence, and whether it has global indexes.
func (c *bareCluster) wantInstalled(t *testing.T, want string) {
	t.Helper()
	for _, db := range c.shards() {
		rows, err := rowsAt(t.Context(), c.pg.DSNAs("app", "app", db),
			"SELECT to_regclass('shardproxy.fence') IS NOT NULL, to_regnamespace('shardproxy_index') IS NOT NULL")
		if err != nil || strings.Join(rows[0], " ") != want {
			t.Errorf("fence and global indexes of %s = %v, %v, want %s", db, rows, err, want)
		}
	}
}

const membersTable = "CREATE TABLE members (user_id int PRIMARY KEY, email text UNIQUE)"

// wantUniqueOverShards inserts one address for two users of different shards.
func wantUniqueOverShards(t *testing.T, dsn string) {
	t.Helper()
	if _, err := rowsAt(t.Context(), dsn, "INSERT INTO members VALUES (101, 'same')"); err != nil {
		t.Fatal(err)
	}
	for user := 102; user < 110; user++ {
		if _, err := rowsAt(t.Context(), dsn, fmt.Sprintf("INSERT INTO members VALUES (%d, 'same')", user)); sqlState(err) != "23505" {
			t.Errorf("the address of another user for user %d gives %v, want 23505", user, err)
		}
	}
}

// wantWorkOverShards runs statements that call functions of a feature level.
func wantWorkOverShards(t *testing.T, dsn string) {
	t.Helper()
	s := connect(t, dsn)
	s.must(t, "INSERT INTO members SELECT generate_series(1, 10)")
	s.must(t, "UPDATE members SET email = user_id")
	for _, level := range []string{"READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"} {
		s.must(t, "BEGIN ISOLATION LEVEL "+level)
		if got := firstColumn(s.must(t, "SELECT sum(email::int) FROM members")); got != "55" {
			t.Errorf("the sum at %s = %s, want 55", level, got)
		}
		s.must(t, "SELECT FROM members a JOIN members b USING (email) WHERE a.user_id = 1; COMMIT")
	}
	s.must(t, "DELETE FROM members")
}

func TestNewClusterHasFencesAndGlobalIndexes(t *testing.T) {
	dev := needCluster(t)
	pg, ctl := pgtest.Start(t, pgtest.Options{}), buildShardctl(t)
	pg.Exec(t, "postgres", "CREATE ROLE app LOGIN REPLICATION PASSWORD 'app'")
	console := func(t *testing.T, p *harness.Proxy, want string, args ...string) {
		t.Helper()
		out, status := ctl.run(t, p.DSN, args...)
		if status != 0 || !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			t.Errorf("shardctl %v: status %d, want 0 and %q\n%s", args, status, want, out)
		}
	}

	t.Run("dev", func(t *testing.T) {
		if got := onShards(t, dev, "SELECT count(*) FROM shardproxy.fence, shardproxy.secret"); got != len(dev.Shards) {
			t.Errorf("%d shards have a fence and the secret of global indexes, want %d", got, len(dev.Shards))
		}
	})

	t.Run("init, and two proxies at once", func(t *testing.T) {
		c := initBare(t, pg, ctl, "fresh")
		p := c.serve(t, 2)
		c.wantInstalled(t, "t t")
		connect(t, p.DSN).must(t, membersTable)
		wantUniqueOverShards(t, p.DSN)
		console(t, p, "feature level 7 upgrade not due owners on", "status")
		for _, command := range []string{"fence check", "fence install", "unique build", "upgrade"} {
			console(t, p, "", strings.Fields(command)...)
		}
	})

	t.Run("a missing right ends the start, which can be repeated", func(t *testing.T) {
		c := initBare(t, pg, ctl, "refused")
		pg.Exec(t, "postgres", "REVOKE CREATE ON DATABASE refused_2 FROM app")
		var said string
		if p, err := c.start(t.Context()); err != nil {
			said = err.Error()
		} else {
			waitFor(t, "the proxy ends", func() bool { return !p.Alive() })
			said = p.Stop().Error()
		}
		if want := "cannot get their fences and global indexes: shard s2"; !strings.Contains(said, want) || !strings.Contains(said, "permission denied") {
			t.Errorf("the proxy says %s, want %q and the cause", said, want)
		}
		pg.Exec(t, "postgres", "GRANT CREATE ON DATABASE refused_2 TO app")
		c.serve(t, 1)
		c.wantInstalled(t, "t t")
	})

	t.Run("clients wait for a shard that is away", func(t *testing.T) {
		c := initBare(t, pg, ctl, "away")
		pg.Exec(t, "postgres", "ALTER DATABASE away_2 CONNECTION LIMIT 0")
		p, err := c.start(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer p.Stop()
		waitFor(t, "the log names the shard", func() bool {
			return strings.Contains(p.Log(), "clients wait until") && strings.Contains(p.Log(), "shard s2")
		})
		if _, err := rowsAt(t.Context(), p.DSN, "SELECT 1"); sqlState(err) != "57P03" {
			t.Errorf("a login gives %v, want 57P03", err)
		}
		pg.Exec(t, "postgres", "ALTER DATABASE away_2 CONNECTION LIMIT -1")
		awaitLogin(t, p)
		c.wantInstalled(t, "t t")
	})

	t.Run("fences that claim a level without its functions", func(t *testing.T) {
		c := initBare(t, pg, ctl, "before")
		pg.Exec(t, "before", "COMMENT ON TABLE shardproxy.meta IS NULL")
		for i, db := range c.shards() {
			query := inspect.Over(pg.Connect(t, db).PgConn())
			_, err := query(t.Context(), "SET ROLE app; "+membersTable)
			st := fence.State{Shard: fmt.Sprint("s", i+1), Epoch: 1, Owned: topology.EqualRanges(2)[i : i+1]}
			claimed := topology.Levels{Needed: topology.KnownLevel, Installed: topology.KnownLevel}
			if err := errors.Join(err, fence.Install(t.Context(), query, st, nil), fence.RaiseLevels(t.Context(), query, claimed)); err != nil {
				t.Fatal(err)
			}
		}
		p := c.serve(t, 2)
		wantWorkOverShards(t, p.DSN)
		console(t, p, "upgrade not due owners off", "status")
		wantUniqueOverShards(t, p.DSN)
	})

	t.Run("an older proxy is not locked out", func(t *testing.T) {
		c := initBare(t, pg, ctl, "mixed")
		older, err := pgconn.ParseConfig(pg.DSNAs("app", "app", "mixed"))
		if err != nil {
			t.Fatal(err)
		}
		older.RuntimeParams["application_name"] = catalogNameOfLevelZero
		conn, err := pgconn.ConnectConfig(t.Context(), older)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close(t.Context())
		p := c.startWaiting(t, "older proxies run")
		c.wantInstalled(t, "f f")
		if err := conn.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		awaitLogin(t, p)
		c.wantInstalled(t, "t t")
	})

	t.Run("shards with rows from before their catalog wait for the command", func(t *testing.T) {
		c := initBare(t, pg, ctl, "used")
		for i, db := range c.shards() {
			owned := topology.AppendInRanges(nil, topology.KeyInt.HashSQL("g"), topology.EqualRanges(2)[i:i+1])
			pg.Exec(t, db, fmt.Sprintf("SET ROLE app; %s; INSERT INTO members SELECT g FROM generate_series(1, 10) g WHERE %s", membersTable, owned))
		}
		p := c.startWaiting(t, "tables have rows")
		c.wantInstalled(t, "f f")
		console(t, p, "upgrade due", "status")
		console(t, p, "built", "upgrade")
		awaitLogin(t, p)
		wantUniqueOverShards(t, p.DSN)
	})
}

// startWaiting starts a proxy that must wait for shardctl upgrade.
func (c *bareCluster) startWaiting(t *testing.T, because string) *harness.Proxy {
	t.Helper()
	p, err := c.start(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := p.Stop(); err != nil {
			t.Error(err)
		}
	})
	wantWaiting(t, p, because)
	return p
}

// wantWaiting checks that a proxy names the command to its clients, and the reason in its log.
func wantWaiting(t *testing.T, p *harness.Proxy, because string) {
	t.Helper()
	waitFor(t, "the log says "+because, func() bool { return strings.Contains(p.Log(), because) })
	if _, err := rowsAt(t.Context(), p.DSN, "SELECT 1"); sqlState(err) != "57P03" || !strings.Contains(err.Error(), "run shardctl upgrade") {
		t.Errorf("a login gives %v, want 57P03 and the command", err)
	}
}
