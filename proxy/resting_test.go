package proxy

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
	"shardproxy/wire"
)

// resting makes all clients rest that can, and waits until these are n.
func (k *kit) resting(n int) {
	k.t.Helper()
	s := k.srv.sessions
	waitFor(k.t, "clients rest", func() bool {
		s.Lull(time.Now(), 0)
		return s.Count().Resting == n
	})
}

// TestRestingKeepsState: a client does not notice that it has rested.
func TestRestingKeepsState(t *testing.T) {
	k := newKit(t)
	c := k.connect("application_name", "sleeper", "timezone", "Asia/Tokyo")
	key := itoa(k.keyOn(1, 0))
	for _, sql := range []string{
		"INSERT INTO t VALUES (" + key + ", 'a')", "CREATE SEQUENCE numbers START 7", "SELECT nextval('numbers')",
		"SET work_mem = '7MB'", "SET timezone = 'UTC'",
		"SET client_min_messages = error", "SET shardproxy.read = 'primary'", "PREPARE p AS SELECT v FROM t WHERE user_id = $1",
	} {
		c.does(sql)
		k.resting(1)
	}
	c.wantPipe("1 1 Z:I", join([]pgproto3.FrontendMessage{parse("named", "SELECT 1"), parse("", "SELECT 2")})...)
	k.resting(1)
	c.wantPipe("2 D:2 C:SELECT 1 2 D:1 C:SELECT 1 Z:I", join([]pgproto3.FrontendMessage{bind("", ""), executeM("", 0), bind("", "named"), executeM("", 0)})...)
	for _, step := range [][2]string{
		{"EXECUTE p (" + key + ")", "a"},
		{"SELECT currval('numbers')", "7"},
		{"SELECT lastval()", "7"},
		{"SHOW work_mem", "7MB"},
		{"SHOW shardproxy.read", "primary"},
		{"RESET timezone", ""},
		{"SHOW timezone", "Asia/Tokyo"},
		{"SET shardproxy.key = '" + key + "'", ""},
		{"SELECT shard FROM shardproxy.fence", "s2"},
	} {
		k.resting(1)
		if step[1] == "" {
			c.does(step[0])
		} else if got := c.value(step[0]); got != step[1] {
			t.Errorf("%s = %s, want %s", step[0], got, step[1])
		}
	}
	k.resting(1)
	c.want("COMMIT", "C:COMMIT Z:I") // without a warning
	k.resting(1)
	if list := k.srv.Clients(); len(list) != 1 || list[0].Application != "sleeper" || list[0].State != "idle" || !list[0].Requested.After(list[0].Connected) {
		t.Errorf("Clients() = %+v, want one idle client of application sleeper", list)
	}
}

// TestRestingBeforeNumbers: the first message after a rest is the Bind of a statement that needs a number.
func TestRestingBeforeNumbers(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE TABLE numbered (user_id int, id int GENERATED ALWAYS AS IDENTITY (CACHE 5))")
	c.wantPipe("1 Z:I", parse("add", "INSERT INTO numbered VALUES (1) RETURNING id"), syncM)
	for _, id := range []string{"1", "2"} {
		k.resting(1)
		c.wantPipe("2 D:"+id+" C:INSERT 0 1 Z:I", bind("", "add"), executeM("", 0), syncM)
	}
}

// TestRestingUnderTLS: the wait for the client is ended inside of a read of TLS, which must go on afterwards.
func TestRestingUnderTLS(t *testing.T) {
	public, private, _ := ed25519.GenerateKey(nil)
	cert, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{NotAfter: time.Now().Add(time.Hour)}, &x509.Certificate{}, public, private)
	if err != nil {
		t.Fatal(err)
	}
	key, _ := x509.MarshalPKCS8PrivateKey(private)
	file := filepath.Join(t.TempDir(), "server.pem")
	if err := os.WriteFile(file, slices.Concat(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})), 0o600); err != nil {
		t.Fatal(err)
	}
	secure, err := wire.LoadServerTLS(wire.ServerTLSFiles{Cert: file, Key: file})
	if err != nil {
		t.Fatal(err)
	}
	k := newKit(t, func(c *cluster.Config) { c.Accept.TLS = secure })
	for i, negotiation := range []string{"postgres", "direct"} {
		conn, err := pgconn.Connect(t.Context(), "postgres://app@"+k.addr+"/app?sslmode=require&sslnegotiation="+negotiation)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close(t.Context())
		for _, size := range []int{1, 100_000, 1} {
			k.resting(1 + i)
			text := strings.Repeat("x", size)
			if result := conn.ExecParams(t.Context(), "SELECT $1::text", [][]byte{[]byte(text)}, nil, nil, nil).Read(); result.Err != nil ||
				string(result.Rows[0][0]) != text {
				t.Fatalf("%s: a text of %d bytes has not come back: %v", negotiation, size, result.Err)
			}
		}
	}
}

// TestRestingOnlyBetweenRounds: a client stays awake while the proxy holds something for it.
func TestRestingOnlyBetweenRounds(t *testing.T) {
	k := newKit(t)
	begun, listens, parsed, halfway, idle := k.connect(), k.connect(), k.connect(), k.connect(), k.connect()
	begun.does("BEGIN")
	listens.does("LISTEN news")
	parsed.send(parse("", "SELEC"), flushM)
	parsed.answer("E")
	query, _ := simpleQuery("SELECT 1").Encode(nil)
	if _, err := halfway.conn.Write(query[:3]); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the first bytes are read", func() bool { // the client may rest until then
		k.srv.sessions.Lull(time.Now(), 0)
		return k.srv.sessions.Count().Awake == 3
	})
	k.resting(1)
	if _, err := halfway.conn.Write(query[3:]); err != nil {
		t.Fatal(err)
	}
	if got, want := halfway.answer("Z"), "T D:1 C:SELECT 1 Z:I"; got != want {
		t.Errorf("a query in two pieces: %s, want %s", got, want)
	}
	parsed.wantPipe("Z:I", join(run("SELECT 'ignored up to Sync'"))...)
	begun.want("SELECT 1", "T D:1 C:SELECT 1 Z:T")
	idle.does("NOTIFY news")
	if got := listens.next(); !strings.HasPrefix(got, "A") {
		t.Errorf("the listener gets %s, want a notification", got)
	}
}

// TestRestingClientsEnd ends clients that rest in all ways. They count for limits until then.
func TestRestingClientsEnd(t *testing.T) {
	k := newKit(t, func(c *cluster.Config) { c.MaxClients = 2 })
	ends := func(c *client, how, want string) {
		t.Helper()
		if got := c.answer("EOF"); got != want {
			t.Errorf("%s: %s, want %s", how, got, want)
		}
		waitFor(t, "one client is left", func() bool { return k.srv.sessions.Count().Clients == 1 })
	}
	last, c := k.connect(), k.connectAs("plain")
	k.resting(2)
	if _, got := k.dial("app"); !strings.Contains(got, "E:53300") {
		t.Errorf("a third client gets %s, want 53300", got)
	}
	c.reset()
	waitFor(t, "the client has left", func() bool { return k.srv.sessions.Count().Clients == 1 })

	c = k.connectAs("plain")
	k.resting(2)
	k.cancel(c)
	c.does("SELECT 1")
	k.resting(2)
	if !k.srv.KillClient(t.Context(), c.pid) {
		t.Error("KillClient has not found the client")
	}
	ends(c, "KillClient", "E:57P01 EOF")

	c = k.connectAs("plain")
	k.resting(2)
	k.relimitUser("plain", func(u *cluster.User) { u.Timeouts.IdleClient = time.Second / 2 })
	ends(c, "the timeout", "E:57P05 EOF")

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := k.srv.Shutdown(ctx); err != nil {
		t.Error(err)
	}
	if got, want := last.answer("EOF"), "E:57P01 EOF"; got != want {
		t.Errorf("Shutdown: %s, want %s", got, want)
	}
}
