package proxy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

// besidePlain has a session of the proxy, and one of a database with the same rows.
type besidePlain struct {
	*kit
	c, plain *client
}

// same sends each part of a script as a Query to both sessions.
func (p besidePlain) same(script string) {
	p.t.Helper()
	for sql := range strings.SplitSeq(script, " | ") {
		p.c.want(sql, p.plain.query(sql))
	}
}

func (p besidePlain) samePipe(lists ...[]pgproto3.FrontendMessage) {
	p.t.Helper()
	p.c.wantPipe(p.plain.roundTrip(join(lists...)...), join(lists...)...)
}

const readMe = "SELECT n, current_setting('app.me') FROM todos WHERE user_id = 1 ORDER BY n"

func TestPlaceholders(t *testing.T) {
	k, c, plain := newTodos(t)
	p := besidePlain{k, c, plain}
	p.testTrips()
	p.testScripts()
	p.testBinds()
	p.testOtherSettings()
	k.atRest()
}

func (p besidePlain) testTrips() {
	for name, set := range map[string]func(value int){
		"SET LOCAL": func(v int) { p.same(fmt.Sprint("SET LOCAL app.me = ", v)) },
		"literals": func(v int) {
			p.same(fmt.Sprintf("SELECT set_config('app.me', '%d', true), set_config('app.You', 'é''\\', true) AS you", v))
		},
		"parameter": func(v int) { p.samePipe(run("SELECT pg_catalog.set_config('app.me', $1::text, true)", v)) },
		"parameters": func(v int) {
			p.samePipe(run("SELECT set_config($1, $2, true), set_config($3, $2, true)", "app.me", v, "app.third"))
		},
	} {
		if _, writes := p.leastCost(func(run int) {
			p.same("BEGIN")
			set(run)
			p.same(readMe + " | COMMIT")
		}); writes != 2 {
			p.t.Errorf("%s: the transaction takes %d trips, want 2", name, writes)
		}
	}
}

func (p besidePlain) testScripts() {
	for _, set := range []string{"SELECT set_config('app.me', '3', true)", "SET LOCAL app.me = 003 -- three"} {
		for _, script := range []string{
			"# | SHOW app.me | SELECT sum(n) FROM my_todos | SELECT DISTINCT current_setting('app.me') || n % 1 FROM todos",
			"# | SAVEPOINT a | SET LOCAL app.me = 4 | " + readMe + " | ROLLBACK TO a",
			"# | SET app.me = 5", "# | RESET ALL", "# | COMMIT AND CHAIN", "# | SELECT 1/0 | #", "#\n; SET LOCAL app.me = 'x'",
			"# | SET TRANSACTION ISOLATION LEVEL REPEATABLE READ",
			"# | INSERT INTO todos SELECT i, current_setting('app.me')::int FROM generate_series(1, 9) i",
		} {
			p.same("BEGIN | " + strings.ReplaceAll(script, "#", set) + " | " + readMe + " | ROLLBACK | " + readMe)
		}
	}
	for _, sql := range []string{
		"SET LOCAL app.me = 1, 2", "SET LOCAL app.me = 1_0", "SET LOCAL app.me = '\xff'", "SET LOCAL app.me = " + strings.Repeat("a", 70),
		"SELECT set_config('app.me', '\xff', true)", "SELECT set_config('app.me', NULL, true)", "SELECT set_config('app.me', $1, true)",
		"SELECT set_config('app.me', 1, true)", "SELECT set_config('app.me', 'abc'::varchar(1), true)", "SELECT set_config('app.me', 'a'\n'b', true)",
		"SELECT #, 1", "SELECT # WHERE false", "SELECT # ORDER BY 2", "SELECT # OVER ()", "SELECT other.#", "SELECT # AS " + strings.Repeat("a", 70),
		"EXPLAIN (COSTS OFF) SELECT #", "EXPLAIN (ANALYZE, COSTS OFF, TIMING OFF, SUMMARY OFF) SELECT #",
	} {
		p.same("BEGIN | " + strings.ReplaceAll(sql, "#", "set_config('app.me', '3', true)") + " | " + readMe + " | ROLLBACK")
	}

	p.same("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY | SELECT set_config('app.me', '3', true)")
	if p.count(0, "SELECT pid FROM pg_stat_activity WHERE state = 'idle in transaction' AND backend_xmin IS NOT NULL") < 2 {
		p.t.Error("under REPEATABLE READ, set_config has taken no snapshot on a shard")
	}
	p.same("COMMIT")
}

func (p besidePlain) testBinds() {
	seven := [][]byte{[]byte("7")}
	for _, one := range []struct {
		types []uint32
		bind  pgproto3.Bind
	}{
		{[]uint32{1043}, pgproto3.Bind{Parameters: seven, ParameterFormatCodes: []int16{1}, ResultFormatCodes: []int16{1}}},
		{nil, pgproto3.Bind{Parameters: seven, DestinationPortal: "p"}},
		{[]uint32{23}, pgproto3.Bind{Parameters: seven}},
		{[]uint32{25, 25}, pgproto3.Bind{Parameters: seven}},
		{nil, pgproto3.Bind{}},
		{nil, pgproto3.Bind{Parameters: [][]byte{nil}}},
		{nil, pgproto3.Bind{Parameters: [][]byte{{0}}}},
		{nil, pgproto3.Bind{Parameters: [][]byte{{0xff}}}},
		{nil, pgproto3.Bind{Parameters: seven, ParameterFormatCodes: []int16{2}}},
		{nil, pgproto3.Bind{Parameters: seven, ResultFormatCodes: []int16{0, 0}}},
	} {
		portal := one.bind.DestinationPortal
		p.samePipe(run("BEGIN"), []pgproto3.FrontendMessage{
			&pgproto3.Parse{Query: "SELECT set_config('app.me', $1, true)", ParameterOIDs: one.types}, &one.bind,
			&pgproto3.Describe{ObjectType: 'P', Name: portal}, executeM(portal, 1), executeM(portal, 0),
		}, run(readMe))
		p.same("ROLLBACK")
	}
}

// A module checks and normalises its settings, and set_config may need a privilege.
func (p besidePlain) testOtherSettings() {
	for _, value := range []string{"on", "yes", "1", "perhaps"} {
		p.same("DO 'BEGIN END' | BEGIN | SELECT set_config('plpgsql.check_asserts', '" + value + "', true) | ROLLBACK")
		p.same("BEGIN | SET LOCAL plpgsql.check_asserts = '" + value + "' | ROLLBACK")
	}
	p.same("REVOKE EXECUTE ON FUNCTION set_config FROM PUBLIC | SET ROLE plain")
	for range 2 {
		p.same("BEGIN | SELECT set_config('app.me', '1', true) | ROLLBACK | BEGIN | SET LOCAL app.me = 1 | ROLLBACK")
	}
}
