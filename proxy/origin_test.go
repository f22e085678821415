package proxy

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
)

// TestAlteredRole: a session keeps what it has logged in with on every shard and backend, and the next one has what was set meanwhile.
func TestAlteredRole(t *testing.T) {
	k := newKit(t)
	reset := "ALTER ROLE plain RESET ALL"
	for _, db := range shardDatabases() {
		reset += "; ALTER ROLE plain IN DATABASE " + db + " RESET ALL; ALTER DATABASE " + db + " RESET ALL"
	}
	defer k.pg.Exec(t, "postgres", reset)
	const ask = "SELECT current_setting('timezone') || '/' || current_setting('work_mem') || '/' || " +
		"current_setting('statement_timeout') || '/' || (timestamptz '2024-07-01 23:30+00')::date"
	everywhere := func(c *client, when, want string) {
		t.Helper()
		for _, on := range []string{on1, on2, on3} {
			if got := c.value(on + ask); got != want {
				t.Errorf("%s %s: %s, want %s", when, on, got, want)
			}
		}
	}
	zone := k.connectAs("plain").value("SHOW timezone")
	begins := func(setting string) string {
		return strings.NewReplacer("ZONE", zone).Replace(setting)
	}
	first := k.connectAs("plain")
	everywhere(first, "first session", begins("ZONE/4MB/0/2024-07-01"))

	k.pg.Exec(t, "postgres", "ALTER ROLE plain SET timezone = 'Asia/Tokyo'; ALTER ROLE plain SET work_mem = '7MB'")
	k.srv.Origins.Outdate()
	second := k.connectAs("plain")
	everywhere(second, "second session", "Asia/Tokyo/7MB/0/2024-07-02")
	everywhere(first, "first session", begins("ZONE/4MB/0/2024-07-01"))
	k.freshBackends()
	everywhere(first, "first session on new backends", begins("ZONE/4MB/0/2024-07-01"))
	everywhere(second, "second session on new backends", "Asia/Tokyo/7MB/0/2024-07-02")

	k.pg.Exec(t, "postgres",
		"ALTER ROLE plain RESET work_mem; ALTER ROLE plain IN DATABASE shard_2 SET work_mem = '9MB'; ALTER DATABASE shard_1 SET statement_timeout = '1min'")
	k.srv.Origins.Outdate()
	third := k.connectAs("plain")
	for _, fresh := range []bool{false, true} {
		if fresh {
			k.freshBackends()
		}
		everywhere(third, "third session", "Asia/Tokyo/4MB/1min/2024-07-02")
		everywhere(second, "second session", "Asia/Tokyo/7MB/0/2024-07-02")
		everywhere(first, "first session", begins("ZONE/4MB/0/2024-07-01"))
	}
	first.want("SET timezone = 'Europe/Lisbon'", "C:SET Z:I")
	everywhere(first, "first session behind SET", "Europe/Lisbon/4MB/0/2024-07-02")
	first.want("RESET timezone", "C:RESET Z:I")
	everywhere(first, "first session behind RESET", begins("ZONE/4MB/0/2024-07-01"))
	first.want("SET work_mem = '8MB'", "C:SET Z:I")
	first.want("RESET ALL", "C:RESET Z:I")
	everywhere(first, "first session behind RESET ALL", begins("ZONE/4MB/0/2024-07-01"))
	second.want("SET work_mem TO DEFAULT", "C:SET Z:I")
	second.want("DISCARD ALL", "C:DISCARD ALL Z:I")
	everywhere(second, "second session behind DISCARD ALL", "Asia/Tokyo/7MB/0/2024-07-02")
	second.want("BEGIN", "C:BEGIN Z:T")
	second.want("SET work_mem = '5MB'", "C:SET Z:T")
	everywhere(second, "second session in a transaction", "Asia/Tokyo/5MB/0/2024-07-02")
	second.want("ROLLBACK", "C:ROLLBACK Z:I")
	everywhere(second, "second session behind ROLLBACK", "Asia/Tokyo/7MB/0/2024-07-02")
}

// TestAlteredRoleBehindConnections: a connection that no session has used yet, as it was made to ask something or for a session that left, has
// begun with what was set for the role then, whatever is set when a session comes to it.
func TestAlteredRoleBehindConnections(t *testing.T) {
	k := newKit(t)
	reset := "ALTER ROLE plain RESET ALL"
	defer k.pg.Exec(t, "postgres", reset)
	const ask = on1 + "SELECT current_setting('work_mem') || '/' || current_setting('app.x', true)"
	unused := func() {
		k.freshBackends()
		shard := k.srv.Snapshot().Shards[0]
		pool := k.srv.Pools.Get(backend.Key{Address: shard.Nodes[0].Address(), Database: shard.Nodes[0].Database, User: "plain"}, shard.Name)
		conn, err := pool.Acquire(t.Context(), &backend.Waiter{})
		if err != nil {
			t.Fatal(err)
		}
		pool.Release(conn)
	}
	for _, c := range []struct{ sql, want string }{
		{"ALTER ROLE plain SET work_mem = '7MB'; ALTER ROLE plain SET app.x = 'a'", "7MB/a"},
		{"ALTER ROLE plain SET work_mem = '8MB'; ALTER ROLE plain SET app.x = 'b'", "8MB/b"},
		{reset + "; ALTER ROLE plain SET app.x = ''", "4MB/"},
	} {
		unused()
		k.pg.Exec(t, "postgres", c.sql)
		k.srv.Origins.Outdate()
		session := k.connectAs("plain")
		if got := session.value(ask); got != c.want {
			t.Errorf("%s: %s, want %s", c.sql, got, c.want)
		}
		session.bye()
	}
}

// TestRoleThatNobodyTellsOf: where no shard says what a role begins with, its sessions have what their backends begin with, and not what was set for
// the role of the proxy.
func TestRoleThatNobodyTellsOf(t *testing.T) {
	k := newKit(t)
	defer k.pg.Exec(t, "postgres", "ALTER ROLE plain RESET ALL; ALTER ROLE plain CONNECTION LIMIT -1; ALTER ROLE "+k.super+" RESET ALL")
	k.pg.Exec(t, "postgres",
		"ALTER ROLE "+k.super+" SET work_mem = '9MB'; ALTER ROLE plain SET statement_timeout = '1min'; ALTER ROLE plain CONNECTION LIMIT 0")
	other := k.beside(func(*cluster.Config) {})
	first := other.connectAs("plain")
	k.pg.Exec(t, "postgres", "ALTER ROLE plain CONNECTION LIMIT -1")
	second := other.connectAs("plain")
	const ask = "SELECT current_setting('work_mem') || '/' || current_setting('statement_timeout')"
	for i, c := range []*client{first, second} {
		for _, on := range []string{on1, on2} {
			if got := c.value(on + ask); got != "4MB/1min" {
				t.Errorf("session %d: %s, want 4MB/1min", i+1, got)
			}
		}
	}
}

// TestLiteralsOfPrepared: PostgreSQL reads the literals of a statement when it is prepared, by the settings of that time. Other backends must do so
// too, and what one client has changed since must not reach another that prepares the same text.
func TestLiteralsOfPrepared(t *testing.T) {
	k := newKit(t)
	const sql = "SELECT extract(epoch FROM timestamptz '2024-07-01 00:00')::int, extract(month FROM date '01/02/2024')::int"
	story := func(connect func() *client, fresh func()) (said []string) {
		first := connect()
		first.query("SET timezone = 'UTC'")
		first.told(parse("s", sql))
		note := func(c *client) { said = append(said, c.told(bind("", "s"), executeM("", 0))) }
		note(first)
		for _, change := range []string{
			"SET timezone = 'Asia/Tokyo'", "SET datestyle = 'ISO, DMY'", "BEGIN; SET LOCAL timezone = 'Asia/Dubai'",
			"ROLLBACK", "RESET timezone", "SET search_path = pg_catalog",
		} {
			first.query(change)
			if change != "BEGIN; SET LOCAL timezone = 'Asia/Dubai'" && change != "ROLLBACK" {
				fresh()
			}
			note(first)
			second := connect()
			second.query("SET timezone = 'UTC'")
			second.told(parse("s", sql))
			note(second)
			second.bye()
			said = append(said, first.value("SHOW timezone")+first.value("SHOW datestyle"))
		}
		return said
	}
	want := story(func() *client { return k.direct() }, func() {})
	for i, got := range story(func() *client { return k.connect() }, k.freshBackends) {
		if got != want[i] {
			t.Errorf("%d: %s, want %s", i, got, want[i])
		}
	}
}

func settingsText(of map[string]string) string {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(of)) {
		list = append(list, name+"="+of[name])
	}
	return strings.Join(list, " ")
}

// TestReportedParameters compares with one server what a client is told of parameters: at login, by SET, ROLLBACK and on another backend.
func TestReportedParameters(t *testing.T) {
	k := newKit(t)
	ours := map[string]bool{"application_name": true, "is_superuser": true, "session_authorization": true} // of another role
	story := func(c *client, fresh func()) (lines []string) {
		defer c.bye()
		for _, sql := range []string{
			"SET search_path = pg_catalog", "SET default_transaction_read_only = on", "SET default_transaction_read_only = off",
			"SET DateStyle = 'SQL, DMY'", "BEGIN", "SET search_path = public, pg_temp",
			"SET IntervalStyle = sql_standard", "ROLLBACK", "SELECT set_config('search_path', 'a', false)",
			"RESET search_path", "SELECT 1", "RESET ALL", "DISCARD ALL",
		} {
			c.send(&pgproto3.Query{String: sql})
			_ = c.conn.SetReadDeadline(time.Now().Add(patience))
			told := map[string]string{}
			for ready := false; !ready; {
				m, err := c.f.Receive()
				if err != nil {
					t.Fatal(err)
				}
				if p, ok := m.(*pgproto3.ParameterStatus); ok && !ours[p.Name] {
					told[p.Name] = p.Value
				}
				_, ready = m.(*pgproto3.ReadyForQuery)
			}
			lines = append(lines, sql+": "+settingsText(told))
			fresh()
		}
		return lines
	}
	greeting := func(c *client) string {
		for name := range c.parameters {
			if ours[name] {
				delete(c.parameters, name)
			}
		}
		return settingsText(c.parameters)
	}
	for _, options := range [][]string{
		nil,
		{"options", "-c search_path=pg_catalog -c DateStyle=German"},
		{"TimeZone", "Asia/Tokyo"},
		{
			"options", "-c search_path=a -c DateStyle=German -c statement_timeout=1000 -c client_encoding=SQL_ASCII",
			"search_path", "b", "DateStyle", "SQL, MDY", "statement_timeout", "2000", "client_encoding", "UTF8",
		},
	} {
		proxied, direct := k.connect(options...), k.direct(options...)
		if got, want := greeting(proxied), greeting(direct); got != want {
			t.Errorf("told at login with %v:\n got %s\nwant %s", options, got, want)
		}
		for _, name := range []string{"search_path", "DateStyle", "statement_timeout", "client_encoding"} {
			if got, want := proxied.value("SHOW "+name), direct.value("SHOW "+name); got != want {
				t.Errorf("%s with %v: %s, want %s", name, options, got, want)
			}
		}
	}
	direct, proxied := k.direct(), k.connect()
	want := story(direct, func() {})
	for i, got := range story(proxied, func() { k.srv.Pools.Reconnect(func(*backend.Pool) bool { return true }) }) {
		if got != want[i] {
			t.Errorf("told\n got %s\nwant %s", got, want[i])
		}
	}
}
