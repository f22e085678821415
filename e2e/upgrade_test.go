package e2e

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/e2e/harness"
	"shardproxy/topology"
)

// These are what the released proxies of level 0 do: they read each fence by this text, and connect to the catalog by this name.
const (
	leaseOfLevelZero       = "SELECT epoch, pg_catalog.current_setting('transaction_isolation') FROM shardproxy.fence"
	catalogNameOfLevelZero = "shardproxy catalog"
)

func awaitUpgradeState(t *testing.T, console, want string) {
	t.Helper()
	waitFor(t, "SHOW LEVEL says that an upgrade is "+want, func() bool {
		rows, err := rowsAt(t.Context(), console, "SHOW LEVEL")
		return err == nil && rows[0][2] == want
	})
}

func TestUpgrade(t *testing.T) {
	needCluster(t)
	c := clusterFor(t, harness.Options{Binary: proxyBin, Shards: 2, Args: []string{"--servers", "1", "--spare", "1", "--proxies", "2"}})
	ctl := buildShardctl(t)
	want := func(status int, text string, args ...string) {
		t.Helper()
		out, got := ctl.run(t, c.Proxies[0].Admin, args...)
		if got != status || !strings.Contains(strings.Join(strings.Fields(out), " "), text) {
			t.Fatalf("shardctl %v: status %d, want %d and %q\n%s", args, got, status, text, out)
		}
	}
	wantLockedOut := func(dsn string, locked bool) {
		t.Helper()
		_, err := rowsAt(t.Context(), dsn, leaseOfLevelZero)
		if locked && (err == nil || !strings.Contains(err.Error(), "this proxy is too old")) || !locked && err != nil {
			t.Fatalf("the lease of a proxy of level 0 gives %v, want locked out = %v", err, locked)
		}
	}
	s := connect(t, c.DSN())
	s.must(t, "CREATE TABLE notes (user_id int PRIMARY KEY); INSERT INTO notes SELECT generate_series(1, 10)")
	s.must(t, "CREATE TABLE posts (id serial PRIMARY KEY, user_id int NOT NULL); INSERT INTO posts (user_id) SELECT generate_series(1, 10)")
	s.must(t, "ALTER TABLE posts SET (shardproxy.id_entries = off)")

	// A new cluster has the newest level.
	want(0, "upgrade not due", "status")
	wantLockedOut(c.Shards[0].Primary().DSN, true)

	// A cluster of level 0 with an older proxy stays as it is.
	for _, shard := range c.Shards {
		onShardAsSuper(t, shard, "DROP FUNCTION shardproxy.refuse_old_proxy CASCADE; ALTER TABLE shardproxy.fence_state RENAME TO fence")
		onShardAsSuper(t, shard, "DROP TRIGGER "+topology.SpareTrigger+" ON posts") // its ids lack entries, as at that level
	}
	older, err := pgconn.ParseConfig(c.Catalog)
	if err != nil {
		t.Fatal(err)
	}
	older.RuntimeParams["application_name"] = catalogNameOfLevelZero
	conn, err := pgconn.ConnectConfig(t.Context(), older)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	want(0, "", "fence", "install")
	awaitUpgradeState(t, c.Proxies[0].Admin, "due")
	want(0, "feature level 0 upgrade due", "status")
	want(0, "an upgrade is due", "doctor")
	const named = "older proxies still run: a proxy that uses the catalog as "
	want(1, named, "upgrade")
	want(1, named, "unique", "build")
	wantLockedOut(c.Shards[1].Primary().DSN, false)

	// By force the older proxy is locked out, also of a shard that is added later.
	want(0, "public.posts: 10 rows, done", "upgrade", "--force")
	want(0, "upgrade not due", "status")
	want(0, "The cluster has the feature level of this proxy.", "upgrade")
	s.must(t, "CREATE TABLE events (id serial PRIMARY KEY, user_id int NOT NULL); ALTER TABLE events SET (shardproxy.id_entries = off)")
	want(0, "", "shard", "add", "s3", "--dsn", c.Spares[0].DSN)
	for _, dsn := range []string{c.Shards[0].Primary().DSN, c.Shards[1].Primary().DSN, c.Spares[0].DSN} {
		wantLockedOut(dsn, true)
	}
	want(0, "the shards have the level of this proxy", "doctor")
	s.must(t, "INSERT INTO notes SELECT generate_series(11, 20)")
	want(0, "", "table", "place", "events", "--reference")
	want(0, "", "table", "place", "events", "--key", "user_id")
	want(0, "", "table", "place", "posts", "--reference")
	want(0, "", "table", "place", "posts", "--key", "user_id")
	rows, err := rowsAt(t.Context(), c.Spares[0].DSN,
		"SELECT to_regclass('shardproxy_index.posts_pkey') IS NOT NULL, to_regclass('shardproxy_index.events_pkey') IS NOT NULL")
	if err != nil || rows[0][0] != "t" || rows[0][1] != "f" {
		t.Errorf("on the new shard, posts and events have entries: %v, %v; want only posts", rows, err)
	}
	want(0, "", "unique", "check")

	// A shard from an older backup serves nobody until the command. The others go on.
	onShardAsSuper(t, c.Shards[1], topology.Levels{Needed: topology.KnownLevel}.StoreSQL())
	waitFor(t, "the proxy refuses statements for that shard", func() bool {
		_, err := rowsAt(t.Context(), c.DSN(), "SELECT count(*) FROM notes")
		return err != nil && strings.Contains(err.Error(), "run shardctl upgrade (SQLSTATE 57P03)")
	})
	s.must(t, "/* shardproxy: shard=s1 */ SELECT count(*) FROM notes")
	want(0, "", "upgrade")
	s.must(t, "SELECT count(*) FROM notes")

	// A later version raises the level of one shard: proxies of today stop serving.
	later := topology.Levels{Needed: topology.KnownLevel + 1, Installed: topology.KnownLevel}
	onShardAsSuper(t, c.Shards[1], "COMMENT ON VIEW shardproxy.fence IS "+topology.Literal(later.Comment()))
	tooOld := later.Check().Error()
	waitFor(t, "the proxy refuses statements", func() bool {
		_, err := rowsAt(t.Context(), c.DSN(), "SELECT count(*) FROM notes")
		return err != nil && strings.Contains(err.Error(), tooOld+" (SQLSTATE 57P03)")
	})
	if _, err := pgconn.Connect(t.Context(), c.DSN()); err == nil || !strings.Contains(err.Error(), tooOld) {
		t.Errorf("a login gives %v, want %q", err, tooOld)
	}
	answer, err := http.Get(c.Proxies[0].HTTP + "/readyz") //nolint:noctx // loopback
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	if body, _ := io.ReadAll(answer.Body); answer.StatusCode != http.StatusServiceUnavailable || !strings.Contains(string(body), tooOld) {
		t.Errorf("/readyz gives %d %q, want 503 and %q", answer.StatusCode, body, tooOld)
	}
	if !strings.Contains(c.Log(), "this proxy stops serving") {
		t.Errorf("the log does not say that the proxy stops serving")
	}
	want(1, tooOld, "doctor")
	want(1, tooOld, "upgrade", "--force")
	want(1, tooOld, "fence", "install")
}
