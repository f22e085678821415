package proxy

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/backend"
	"shardproxy/wire"
)

// TestChangedResult compares with one PostgreSQL what becomes of prepared statements when the schema changes behind them, whatever backend
// they run on next: a client is never given rows of another form than it was told of.
func TestChangedResult(t *testing.T) {
	k := newKit(t)
	k.pg.Exec(t, "postgres", "DROP DATABASE IF EXISTS plain WITH (FORCE)")
	k.pg.Exec(t, "postgres", "CREATE DATABASE plain")
	stay := func() {}
	plain := &changedWorld{connect: func() *client { return k.directTo("plain") }, next: stay, fresh: stay}
	plain.change = func(sql string) { k.pg.Exec(t, "plain", sql) }
	through := &changedWorld{connect: func() *client { return k.connect() }, next: k.freshBackends, fresh: k.freshBackends}
	through.change = through.changes
	past := &changedWorld{connect: through.connect, next: stay, fresh: k.freshBackends}
	past.change = func(sql string) {
		for _, db := range shardDatabases() {
			k.pg.Exec(t, db, sql)
		}
	}
	const setup = `DROP VIEW IF EXISTS o; DROP FUNCTION IF EXISTS f; DROP TABLE IF EXISTS w, ref; DROP TYPE IF EXISTS mood, mode; ` +
		`CREATE TYPE mood AS ENUM ('ok'); CREATE TYPE mode AS ENUM ('ok'); CREATE TABLE w (user_id int, b int, c varchar(5), m mood); ` +
		`CREATE TABLE ref (id int, b int); ` +
		`CREATE VIEW o AS SELECT user_id, b FROM w; CREATE FUNCTION f() RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 1'`
	const rows = "INSERT INTO w SELECT n, 2, 'x', 'ok' FROM generate_series(1, 9) n; INSERT INTO ref VALUES (1, 2)"
	statements := []string{
		"SELECT * FROM w WHERE user_id = 1", "SELECT b, c FROM w WHERE user_id = 1",
		"SELECT user_id FROM w WHERE user_id = 1 AND b = $1", "SELECT m FROM w WHERE user_id = 1",
		"SELECT * FROM ref", "SELECT * FROM o WHERE user_id = 2", "SELECT f()",
		"SELECT * FROM w", "SELECT * FROM w ORDER BY user_id", "SELECT b, count(*) FROM w GROUP BY b", "SELECT * FROM w UNION SELECT * FROM w",
		"UPDATE w SET c = 'y' WHERE user_id = 1 RETURNING *", "UPDATE w SET c = 'y' RETURNING *", "DELETE FROM w WHERE user_id = $1 AND b = 7",
	}
	for _, change := range []struct{ does, undoes string }{
		{"ALTER TABLE w ADD z int DEFAULT 9", "ALTER TABLE w DROP z"},
		{"ALTER TABLE ref ADD z int DEFAULT 9", "ALTER TABLE ref DROP z"},
		{"ALTER TABLE w DROP b CASCADE", ""},
		{"ALTER TABLE w RENAME b TO bb", "ALTER TABLE w RENAME bb TO b"},
		{"ALTER TABLE w RENAME c TO cc", "ALTER TABLE w RENAME cc TO c"},
		{"DROP VIEW o; ALTER TABLE w ALTER b TYPE text", ""},
		{"DROP VIEW o; ALTER TABLE w ALTER b TYPE bigint", ""},
		{"ALTER TABLE w ALTER c TYPE varchar(9)", ""},
		{"ALTER TABLE w ALTER m TYPE mode USING 'ok'", ""},
		{"ALTER TYPE mood RENAME TO temper", "ALTER TYPE temper RENAME TO mood"},
		{"ALTER TYPE mood ADD VALUE 'bad'", ""},
		{"DROP TABLE w CASCADE", ""},
		{"DROP TABLE w CASCADE; CREATE TABLE w (user_id int, b int, c varchar(5), m mood)", ""},
		{"DROP TABLE w CASCADE; CREATE TABLE w (user_id int, c varchar(5), b int)", ""},
		{"DROP VIEW o; CREATE VIEW o AS SELECT user_id, c AS b FROM w", ""},
		{"DROP FUNCTION f; CREATE FUNCTION f() RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT ''a''::text'", ""},
		{"CREATE INDEX ON w (b)", ""},
	} {
		t.Run(change.does, func(t *testing.T) {
			story := func(w *changedWorld) []string {
				w.changes(setup)
				w.changes(rows)
				return w.story(statements, change.does, change.undoes)
			}
			want := story(plain)
			for _, w := range []struct {
				name  string
				world *changedWorld
			}{{"through the proxy", through}, {"past it", past}} {
				for i, got := range story(w.world) {
					if got != want[i] && (w.world != past || !staysHidden(want[i])) {
						t.Errorf("changed %s\n got %.150s\nwant %.150s", w.name, got, want[i])
					}
				}
			}
		})
	}
}

// staysHidden says that a change that the proxy does not know of shows when the statement runs, not yet when it is prepared anew: it has no
// rows, or only its parameters have changed.
func staysHidden(line string) bool {
	return strings.Contains(line, " anew") && (strings.HasPrefix(line, "DELETE") || strings.Contains(line, "parameters [20]"))
}

// changedWorld is PostgreSQL, or a proxy before it.
type changedWorld struct {
	connect func() *client
	change  func(sql string)
	next    func() // comes behind a change
	fresh   func() // has statements run on other backends from now on
}

// changes runs the statements of a change one after another.
func (w *changedWorld) changes(sql string) {
	c := w.connect()
	defer c.bye()
	for _, one := range strings.Split(sql, "; ") {
		if got := c.query(one); strings.Contains(got, "E:") {
			c.t.Fatalf("%s: %s, want an answer that has no error", one, got)
		}
	}
}

// story is what a client is told that has prepared statements in every way before the schema changes.
func (w *changedWorld) story(statements []string, change, back string) (lines []string) {
	c := w.connect()
	defer c.bye()
	unnamed := make([]*client, len(statements))
	for i := range unnamed {
		unnamed[i] = w.connect()
		defer unnamed[i].bye()
	}
	each := func(when string, f func(i int, args []any, note func(what, said string))) {
		for i, sql := range statements {
			var args []any
			if strings.Contains(sql, "$1") {
				args = []any{"1"}
			}
			f(i, args, func(what, said string) { lines = append(lines, sql+" "+when+" "+what+": "+said) })
		}
	}
	named := func(name string, i int) string { return fmt.Sprint(name, i) }
	runs := func(i int, args []any, note func(what, said string)) {
		described, call := named("described", i), "EXECUTE "+named("q", i)
		if args != nil {
			call += "(1)"
		}
		binary := bind("", described, args...).(*pgproto3.Bind)
		binary.ResultFormatCodes = []int16{1}
		note("described", c.told(bind("", described, args...), executeM("", 0)))
		note("in binary", c.told(binary, executeM("", 0)))
		note("with its portal", c.told(bind("", described, args...), describeP(""), executeM("", 0)))
		if !strings.HasPrefix(statements[i], "DELETE") { // PostgreSQL knows without a look that it has no rows
			note("described again", c.told(describeS(described)))
		}
		note("not described", c.told(bind("", named("silent", i), args...), executeM("", 0)))
		note("by EXECUTE", c.told(&pgproto3.Query{String: call}))
		if args == nil {
			note("as text", c.told(&pgproto3.Query{String: statements[i]}))
		}
		note("unnamed", unnamed[i].told(bind("", "", args...), executeM("", 0)))
	}
	each("prepared", func(i int, _ []any, note func(what, said string)) {
		sql := statements[i]
		note("described", c.told(parse(named("described", i), sql), describeS(named("described", i))))
		note("not described", c.told(parse(named("silent", i), sql)))
		note("by PREPARE", c.told(&pgproto3.Query{String: "PREPARE " + named("q", i) + " AS " + sql}))
		note("unnamed", unnamed[i].told(parse("", sql), describeS("")))
	})
	each("before", runs)
	w.change(change)
	w.next()
	each("changed", runs)
	each("anew", func(i int, args []any, note func(what, said string)) {
		sql, anew, once := statements[i], named("anew", i), named("once", i)
		note("prepared", c.told(parse(anew, sql), describeS(anew)))
		note("run", c.told(bind("", anew, args...), executeM("", 0)))
		note("at once", c.told(parse(once, sql), bind("", once, args...), describeP(""), executeM("", 0)))
	})
	w.fresh()
	each("elsewhere", func(i int, args []any, note func(what, said string)) {
		note("anew", c.told(bind("", named("anew", i), args...), executeM("", 0)))
		note("old", c.told(bind("", named("described", i), args...), executeM("", 0)))
	})
	if back != "" {
		w.change(back)
		w.fresh()
		each("back", runs)
	}
	return lines
}

// freshBackends has all that comes next run on new backends.
func (k *kit) freshBackends() {
	k.atRest()
	k.srv.Pools.Reconnect(func(*backend.Pool) bool { return true })
}

// told gives all that a server says up to ReadyForQuery, with what a client goes by: names and types of columns, the words of errors. Rows
// that come one after another are sorted.
func (c *client) told(messages ...pgproto3.FrontendMessage) string {
	c.t.Helper()
	if _, simple := messages[0].(*pgproto3.Query); !simple {
		messages = append(messages, syncM)
	}
	c.send(messages...)
	_ = c.conn.SetReadDeadline(time.Now().Add(patience))
	var list, rows []string
	for {
		m, err := c.f.Receive()
		if err != nil {
			c.t.Fatal(err)
		}
		if m, ok := m.(*pgproto3.DataRow); ok {
			rows = append(rows, fmt.Sprintf("%q", m.Values))
			continue
		}
		slices.Sort(rows)
		list, rows = append(list, rows...), nil
		switch m := m.(type) {
		case *pgproto3.ParameterDescription:
			list = append(list, fmt.Sprint("parameters ", ownAlike(m.ParameterOIDs...)))
		case *pgproto3.RowDescription:
			for _, f := range m.Fields {
				list = append(list, fmt.Sprintf("%s %v(%d)", f.Name, ownAlike(f.DataTypeOID), f.TypeModifier))
			}
		case *pgproto3.CommandComplete:
			list = append(list, string(m.CommandTag))
		case *pgproto3.ErrorResponse:
			if n := len(list); n > 0 && (list[n-1] == "BindComplete" || strings.HasPrefix(list[n-1], "parameters")) {
				// an error may come with the Bind, or behind it
				list = list[:n-1]
			}
			list = append(list, m.Severity, m.Code, m.Message)
		case *pgproto3.ReadyForQuery:
			return strings.Join(append(list, string(m.TxStatus)), ", ")
		case *pgproto3.ParameterStatus, *pgproto3.NoticeResponse:
		default:
			list = append(list, strings.TrimPrefix(fmt.Sprintf("%T", m), "*pgproto3."))
		}
	}
}

// ownAlike writes the types that a database has made itself alike for all databases.
func ownAlike(oids ...uint32) []uint32 {
	for i, oid := range oids {
		oids[i] = min(oid, wire.OIDFirstOwn)
	}
	return oids
}

// TestTypeOfOpenTransaction: a statement that uses a type which its own transaction has made runs on all shards, also where its text was prepared
// before, by a transaction that was rolled back.
func TestTypeOfOpenTransaction(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	var last string
	for i, end := range []string{"ROLLBACK", "ROLLBACK", "COMMIT"} {
		c.want("BEGIN", "C:BEGIN Z:T")
		c.want("CREATE TYPE mood AS ENUM ('ok')", "C:CREATE TYPE Z:T")
		c.query("CREATE TABLE felt (id int PRIMARY KEY, m mood[])")
		last = "feel" + strconv.Itoa(i)
		c.wantPipe("1 t n Z:T", parse(last, "INSERT INTO felt VALUES ($1, $2::mood[])"), &pgproto3.Describe{ObjectType: 'S', Name: last}, syncM)
		c.wantPipe("2 C:INSERT 0 1 Z:T", bind("", last, i, "{ok}"), executeM("", 0), syncM)
		c.want(end, "C:"+end+" Z:I")
	}
	c.wantPipe("2 C:INSERT 0 1 Z:I", bind("", last, 7, "{ok}"), executeM("", 0), syncM)
	for i := range kitShards {
		if got := k.ask(i, "SELECT id FROM felt ORDER BY id"); !slices.Equal(got, []string{"2", "7"}) {
			t.Errorf("shard %d has %q, want %q", i, got, []string{"2", "7"})
		}
	}
	k.atRest()
}
