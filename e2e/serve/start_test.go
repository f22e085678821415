package serve

import (
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/internal/pgtest"
)

// TestNoShardAtStart waits for the shards, says so, and ends when it is told to.
func TestNoShardAtStart(t *testing.T) {
	t.Parallel()
	s := pgtest.Start(t)
	s.Exec(t, "postgres", "CREATE ROLE app LOGIN SUPERUSER")
	if err := s.Stop(); err != nil {
		t.Fatal(err)
	}
	settings := shard("s1", s.Host, s.Port, "postgres") + shard("s2", s.Host, s.Port, "template1")
	p, stopped := begin(t, settings), begin(t, settings)
	for _, p := range []*proxy{p, stopped} {
		p.waitLogged(t, "level=WARN msg=\"no shard answers yet\" error=.*connection refused")
		if status, body := p.get(t, "/readyz"); status != http.StatusServiceUnavailable || !strings.Contains(body, "no shard has answered yet") {
			t.Errorf("/readyz: %d %s", status, body)
		}
		if status, _ := p.get(t, "/healthz"); status != http.StatusOK {
			t.Errorf("/healthz: %d", status)
		}
	}
	p.address = p.waitLogged(t, `listening address=(\S+)`)
	cannotConnect(t, p.dsn("app"), "57P03", "(?s)starting up.*No shard has answered yet")
	p.console(t).must(t, "SHOW SHARDS")
	stopped.signal(t, syscall.SIGTERM)
	if state := stopped.await(t); !state.Success() {
		t.Errorf("SIGTERM while it waits for a shard ends it with %v", state)
	}
	if err := s.Restart(); err != nil {
		t.Fatal(err)
	}
	p.waitReady(t)
	connect(t, p.dsn("app")).expect(t, at("s2", "SELECT shard FROM shardproxy.fence"), "s2")
}

// TestFirstShardDownAtStart learns from another one.
func TestFirstShardDownAtStart(t *testing.T) {
	t.Parallel()
	p := start(t, "[pool]\nfailover_timeout = \"1s\"\n"+shard("s1", "127.0.0.3", server.Port(), "s1")+shard("s2", "127.0.0.1", server.Port(), "s2"))
	c := connect(t, p.dsn("app"))
	c.expect(t, at("s2", "SELECT current_database()"), "shop") // only s2 can answer
	c.expect(t, countOf(keyOn(1, 5)), "0")
	c.refuses(t, countOf(keyOn(0, 5)), "57P03", "connection refused")
}

// TestShardsWithRowsAtStart has shards without fences, as an earlier version leaves them with a map in the file.
func TestShardsWithRowsAtStart(t *testing.T) {
	t.Parallel()
	shards, names := databases(t, "earlier")
	for i, name := range names {
		onServer(t, name, rows+";"+insert(keyOn(i, 0), i)+`; CREATE TABLE copied AS SELECT generate_series(1, 20) AS "userId"`)
	}
	const rule = "[tables]\nreference = [\"copied\"]\n"
	wrong, first, second := begin(t, shards), begin(t, rule+shards), begin(t, rule+shards)
	for _, p := range []*proxy{wrong, first, second} {
		p.address = p.waitLogged(t, `listening address=(\S+)`)
		waitFor(t, "/readyz names the reason and the command", func() bool {
			status, body := p.get(t, "/readyz")
			return status == http.StatusServiceUnavailable && strings.Contains(body, "tables have rows") && strings.Contains(body, "run shardctl upgrade")
		})
	}
	cannotConnect(t, first.dsn("app"), "57P03", "run shardctl upgrade")
	wrong.console(t).refuses(t, "UPGRADE", "XX000", "table public.copied has rows that belong on another shard")
	wrong.signal(t, syscall.SIGTERM)
	wrong.await(t)

	console, err := pgconn.Connect(t.Context(), first.dsn("admin", "dbname=shardproxy")) // without the time limit of a client
	if err != nil {
		t.Fatal(err)
	}
	defer console.Close(t.Context())
	if _, err := console.Exec(t.Context(), "UPGRADE").ReadAll(); err != nil {
		t.Fatalf("UPGRADE: %v, want no error", err)
	}
	second.waitReady(t)
	c := connect(t, second.dsn("app"))
	c.expect(t, "SELECT count(*) FROM items", "2")
	c.expect(t, "SELECT count(*) FROM copied", "20")
}
