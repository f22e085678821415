package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"shardproxy/e2e/harness"
	"shardproxy/internal/pgtest"
	"shardproxy/topology"
)

const releaseOfLevel6 = "05967fb31f3f4ab2245bc5ab707872d23640cf21"

// release is an earlier version, with tables that use what it could do.
type release struct {
	commit string
	level  topology.Level
	tables []releaseTable
}

// releaseTable has statements that write rows for the user whose id replaces "#".
type releaseTable struct{ name, columns, writes string }

func releases() []release {
	tables := []releaseTable{
		{"plans", "id int PRIMARY KEY, price int", "INSERT INTO plans VALUES (#, 0); UPDATE plans SET price = price + 1"},
		{"users", "id int PRIMARY KEY, email text UNIQUE, visits int", "INSERT INTO users VALUES (#, '#@x', 0); UPDATE users SET visits = visits + 1"},
		{"posts", "id int PRIMARY KEY, user_id int NOT NULL REFERENCES users", "INSERT INTO posts VALUES (#, #)"},
		// These need global indexes.
		{"comments", "id serial PRIMARY KEY, post_id int NOT NULL REFERENCES posts ON DELETE CASCADE", "INSERT INTO comments (post_id) VALUES (#)"},
		{
			"likes", "user_id int PRIMARY KEY, post_id int REFERENCES posts ON DELETE CASCADE",
			"INSERT INTO likes VALUES (#, 1); UPDATE posts SET user_id = # WHERE id = 1",
		},
	}
	return []release{
		{"a923381cff888a532c0097498f80516df1740144", 0, tables[:3]},
		{"18276ed17da309c23f9fecd36322a352c6be5b31", 0, tables},
		{releaseOfLevel6, 6, tables},
	}
}

// TestEarlierReleases follows docs/operate/upgrade.md from the real programs of each release. One PostgreSQL gets the same writes.
func TestEarlierReleases(t *testing.T) {
	needCluster(t)
	pg, ctl := pgtest.Start(t), buildShardctl(t)
	for _, r := range releases() {
		t.Run(r.commit[:8], func(t *testing.T) {
			dir, err := harness.TempDir()
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = os.RemoveAll(dir) })
			u := &releaseUpgrade{release: r, ctl: ctl.path, plain: pg.DSN(pg.CreateDatabase(t))}
			u.options = harness.Options{Shards: 2, Keep: filepath.Join(dir, "dev"), Args: []string{"--servers", "1", "--proxies", "2", "--spare", "1"}}
			if t.Run("side by side", u.sideBySide) {
				t.Run("new programs alone", u.newAlone)
			}
		})
	}
}

// releaseUpgrade is one cluster on its way from a release to this version.
type releaseUpgrade struct {
	release
	options harness.Options
	ctl     string // the new shardctl
	plain   string
	users   int
}

// sideBySide fills a cluster of the release, replaces one of its two proxies, and upgrades shards that the new proxy cannot serve.
func (u *releaseUpgrade) sideBySide(t *testing.T) {
	programs := harness.Release(t, u.commit)
	u.options.Binary = filepath.Join(programs, "shardproxy")
	c := clusterFor(t, u.options)
	older := c.DSN()
	for _, table := range u.tables {
		u.run(t, older, "CREATE TABLE "+table.name+" ("+table.columns+")")
	}
	u.write(t, older)

	ctl := &controller{t, u.ctl, c.Proxies[1].Admin}
	ctl.ok("init", "--catalog", c.Catalog, "--migrate-only")
	second := replaceSecondProxy(t, c)
	newer := second.DSN
	(&controller{t, filepath.Join(programs, "shardctl"), ctl.dsn}).ok("shards")

	if u.level >= topology.LowestServedLevel {
		awaitLogin(t, second)
		u.write(t, older, newer)
		ctl.ok("unique", "build")
		u.write(t, older, newer)
		u.run(t, newer, "ALTER TABLE plans ADD CHECK (price >= 0)")
		u.run(t, older, "CREATE INDEX ON users (visits)")
		ctl.ok("split", "s1", "--to", "s2", "--wait", "--finish")
		u.write(t, older, newer)
		return
	}
	wantWaiting(t, second, "older proxies run")
	u.write(t, older)
	if _, said, status := ctl.run("upgrade"); status != 1 || !strings.Contains(said, "older proxies still run") {
		t.Fatalf("upgrade beside an older proxy: status %d, %s; want a refusal", status, said)
	}
	ctl.ok("upgrade", "--force")
	if rows, err := rowsAt(t.Context(), older, "SELECT * FROM users WHERE id = 1"); sqlState(err) != "57P03" {
		t.Errorf("after the upgrade, the older proxy answers %v, %v, want 57P03", rows, err)
	}
	awaitLogin(t, second)
	u.write(t, newer)
}

// newAlone opens the folder of the release, and moves its rows to a further shard.
func (u *releaseUpgrade) newAlone(t *testing.T) {
	u.options.Binary = proxyBin
	c := clusterFor(t, u.options)
	ctl := &controller{t, u.ctl, c.Proxies[0].Admin}
	awaitUpgradeState(t, ctl.dsn, "not due")
	ctl.ok("shard", "add", "s3", "--dsn", c.Spares[0].DSN)
	ctl.ok("split", "s2", "--to", "s3", "--wait", "--finish")
	u.write(t, c.DSN())
	for user := 1; user <= u.users; user++ {
		if _, err := rowsAt(t.Context(), c.DSN(), fmt.Sprintf("INSERT INTO users VALUES (0, '%d@x')", user)); sqlState(err) != "23505" {
			t.Errorf("the address of user %d for another user gives %v, want 23505", user, err)
		}
	}
	u.run(t, c.DSN(), "DELETE FROM posts WHERE id = 1")
	u.compare(t, c.DSN())
	ctl.ok("verify")
	ctl.ok("unique", "check")
	ctl.ok("doctor", "--deep")
}

// write adds users through the proxies in turn. Each proxy must then show all rows.
func (u *releaseUpgrade) write(t *testing.T, proxies ...string) {
	t.Helper()
	for i := range 6 {
		u.users++
		for _, table := range u.tables {
			u.run(t, proxies[i%len(proxies)], strings.ReplaceAll(table.writes, "#", fmt.Sprint(u.users)))
		}
	}
	for _, dsn := range proxies {
		u.compare(t, dsn)
	}
}

func (u *releaseUpgrade) run(t *testing.T, proxy, sql string) {
	t.Helper()
	for _, dsn := range []string{u.plain, proxy} {
		if _, err := rowsAt(t.Context(), dsn, sql); err != nil {
			t.Fatalf("%s on %s: %v", sql, dsn, err)
		}
	}
}

func (u *releaseUpgrade) compare(t *testing.T, proxy string) {
	t.Helper()
	for _, table := range u.tables {
		sql := "SELECT * FROM " + table.name + " ORDER BY 1"
		want, err := rowsAt(t.Context(), u.plain, sql)
		if err != nil {
			t.Fatal(err)
		}
		got, err := rowsAt(t.Context(), proxy, sql)
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Fatalf("%s on %s: %v (-want +got)\n%s", sql, proxy, err, diff)
		}
	}
}

// replaceSecondProxy starts this version with the configuration file and the state file of the second proxy.
func replaceSecondProxy(t *testing.T, c *harness.Cluster) *harness.Proxy {
	t.Helper()
	pid := c.Proxies[1].PID
	if err := syscall.Kill(pid, syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the older proxy ends", func() bool { return syscall.Kill(pid, 0) != nil })
	p, err := c.StartAgain(t.Context(), proxyBin, 1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(p.Log())
		}
		if err := p.Stop(); err != nil {
			t.Error(err)
		}
	})
	return p
}
