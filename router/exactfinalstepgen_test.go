package router

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"shardproxy/internal/pgtest"
	"shardproxy/router/shardkey"
	"shardproxy/topology"
)

// facts is a table with columns of many types.
const factsTable = `CREATE TABLE facts (user_id bigint NOT NULL, id int NOT NULL, g int, s smallint, i int, n numeric, m numeric(12,3), c text COLLATE "C",
	u text COLLATE "und-x-icu", v varchar(20) COLLATE "und-x-icu", p char(6), d float8, r real, ts timestamptz, dt date,
	a int[], j jsonb, b bool, iv interval, x bit(3),
	PRIMARY KEY (user_id, id))`

const oidFact = 1 // of columns whose type the router does not know

// finishSnapshot is a snapshot with facts, and with all functions of PostgreSQL.
func finishSnapshot(t *testing.T, snap *topology.Snapshot) *topology.Snapshot {
	t.Helper()
	facts := &topology.Table{
		TableName: topology.TableName{Schema: "public", Name: "facts"}, Kind: topology.Sharded, KeyType: topology.KeyInt, Primary: []string{"user_id", "id"},
		Columns: []topology.Column{{Name: "user_id", Type: shardkey.OIDInt8, NotNull: true}, {Name: "id", Type: oidFact, NotNull: true}},
	}
	for _, name := range strings.Fields("g s i n m c u v p d r ts dt a j b iv x") {
		facts.Columns = append(facts.Columns, topology.Column{Name: name, Type: oidFact})
	}
	snap.Schema.Tables[facts.TableName] = facts
	server := pgtest.Shared(t)
	rows, err := server.Connect(t, server.CreateDatabase(t)).Query(context.Background(),
		`SELECT proname, max(CASE provolatile WHEN 'v' THEN 3 WHEN 's' THEN 2 ELSE 1 END), bool_or(prokind = 'a')
		FROM pg_proc WHERE pronamespace = 'pg_catalog'::regnamespace GROUP BY proname`)
	if err != nil {
		t.Fatal(err)
	}
	var (
		name      string
		volatile  int
		aggregate bool
	)
	if _, err = pgx.ForEachRow(rows, []any{&name, &volatile, &aggregate}, func() error {
		snap.Schema.Functions[name] = topology.Function{Volatility: topology.Volatility(" isv"[volatile]), Builtin: true, Aggregate: aggregate}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return snap
}

// fact is a value of a column of facts. Floats are multiples of 1/4, whose sums are the same in any order, and numbers that
// are equal are written the same way: a group may show any of them.
func fact(column string, i int, rng *rand.Rand) string {
	pick := func(list ...string) string { return list[rng.IntN(len(list))] }
	switch column {
	case "id":
		return fmt.Sprint(i)
	case "n":
		return pick("123456789012345678901234567890.123456789", "-0.000000000000001", "7", "-3.25", "99999999.99", "NaN", "0.5", "1000000")
	case "m":
		return pick("1.125", "-2.5", "1000.001", "0")
	case "c", "u", "v", "p":
		return pick("a", "B", "b", "A", "ä", "Z", "z", "é", "_x", "", "a b")
	case "d":
		return fmt.Sprint(float64(rng.IntN(40)-20) / 4)
	case "r": // their sum as real has less digits than that of avg, which is exact
		return fmt.Sprint(float64(rng.IntN(40)-20) / 10)
	case "ts":
		return pick("2024-02-29 23:59:59.999999+00", "1999-12-31 12:00:00+05:30", "infinity", "2024-07-01 00:00:00+02", "0044-03-15 12:00:00+00 BC")
	case "dt":
		return pick("2024-02-29", "1999-12-31", "-infinity", "2024-07-01")
	case "a":
		return pick("{}", "{1,2}", "{NULL,3}", "{{1,2},{3,4}}", "{2}")
	case "j":
		return pick(`{"k": 1}`, `[1, "x\\y"]`, `null`, `"\\u00e4"`, `{"k": {"l": [null]}}`)
	case "b":
		return pick("t", "f")
	case "iv":
		return pick("1 mon", "29 days", "-1 day +02:03:04.5", "0")
	case "x":
		return pick("101", "011", "000")
	}
	return fmt.Sprint(rng.IntN(9) - 3)
}

// finishCases are statements that chance would not find.
var finishCases = []string{
	"SELECT avg(r), count(r) FROM facts",
	"SELECT g, avg(r) FROM facts GROUP BY g ORDER BY g",
	"SELECT stddev(d * 0), sum((SELECT 1)) FROM facts",
	// Some of these roots differ if they are rounded twice.
	"SELECT k, stddev(i * 7919 * k + s), stddev_pop(i::int8 * k * k * k + g) FROM facts, generate_series(1, 1500) k WHERE user_id < 4 GROUP BY k",
	// Equal values that are not the same.
	"SELECT count(DISTINCT x), mode() WITHIN GROUP (ORDER BY x) > 0, sum(scale(x)) FROM (SELECT round(1, id % 3) AS x FROM facts) f",
	// A type without equality.
	"SELECT mode() WITHIN GROUP (ORDER BY s), max(x::text) FROM (SELECT s, j::json AS x FROM facts) f",
	// Divisions by zero that are never reached.
	"SELECT array_agg(DISTINCT 6 / i) FILTER (WHERE i <> 0), count(DISTINCT 6 / s) FILTER (WHERE s <> 0) FROM facts",
	"SELECT count(DISTINCT 6 / s) FILTER (WHERE s <> 0) FROM facts",
	"SELECT mode() WITHIN GROUP (ORDER BY CASE WHEN i <> 0 THEN 6 / i END) FROM facts",
	"SELECT g, mode() WITHIN GROUP (ORDER BY 6 / (i - i + f.s)) FROM (SELECT s AS g, s, i FROM facts) f GROUP BY g HAVING g <> 0",
	"SELECT g, mode() WITHIN GROUP (ORDER BY 6 / s) FROM (SELECT s AS g, s FROM facts) f GROUP BY g ORDER BY g LIMIT 1",
	"SELECT * FROM (SELECT g, mode() WITHIN GROUP (ORDER BY 6 / s) FROM (SELECT s AS g, s FROM facts) f GROUP BY g) x WHERE g <> 0",
	"SELECT rank() OVER (ORDER BY 6 / i), count(*) OVER () FROM facts LIMIT 0",
	// Expressions that must still match those of GROUP BY.
	"SELECT length(u), mode() WITHIN GROUP (ORDER BY length(u)) FROM facts GROUP BY u",
	"SELECT length(u) + 1, mode() WITHIN GROUP (ORDER BY length(u) + 1) FROM facts GROUP BY length(u)",
	"SELECT length(u) + 1 AS k, mode() WITHIN GROUP (ORDER BY length(u)) FROM facts GROUP BY k",
	"SELECT i + s, mode() WITHIN GROUP (ORDER BY i + s) FROM facts GROUP BY user_id, id",
}

// TestRandomFinishesAreExact compares random statements whose final step is one shard's with what a database with all rows
// gives: rows, their order and types. While rows are on two shards, too.
func TestRandomFinishesAreExact(t *testing.T) {
	for name, of := range map[string]func() *topology.Snapshot{
		"resting": func() *topology.Snapshot { return testSnapshot(t) },
		"moving":  func() *topology.Snapshot { return movingSnapshot(t, rand.New(rand.NewPCG(*exactSeed, 2))) },
	} {
		t.Run(name, func(t *testing.T) {
			c := newClusterOf(t, finishSnapshot(t, of()))
			known := map[string]uint32{"s": 21, "n": 1700, "u": 25, "d": 701, "dt": 1082, "b": 16} // set only now: the rows are made by oidFact
			columns := c.snap.Schema.Tables[topology.TableName{Schema: "public", Name: "facts"}].Columns
			for i := range columns {
				columns[i].Type = cmp.Or(known[columns[i].Name], columns[i].Type)
			}
			for _, sql := range finishCases {
				if !c.check(t, sql, nil) {
					t.Errorf("%s is refused, want an answer", sql)
				}
			}
			g := &finishGenerator{generator{rng: rand.New(rand.NewPCG(*exactSeed, 3))}}
			for i := range *exactCount {
				sql := g.statement()
				c.check(t, sql, nil)
				if t.Failed() {
					t.Fatalf("statement %d of seed %d", i, *exactSeed)
				}
			}
			t.Logf("%d of %d statements were finished, %d of them merged, %d texts were changed", c.finished, *exactCount, c.merged, c.owned)
			if c.merged < *exactCount/50 {
				t.Errorf("only %d of %d statements were merged", c.merged, *exactCount)
			}
			if c.finished < *exactCount*3/4 {
				t.Errorf("only %d of %d statements were finished", c.finished, *exactCount)
			}
		})
	}
}

// finishGenerator writes SELECTs over facts that need the rows of all shards together.
type finishGenerator struct{ generator }

func (g *finishGenerator) statement() string {
	switch g.rng.IntN(21) {
	case 0, 1, 2:
		return g.rows()
	case 3:
		return g.window()
	case 4, 5:
		return g.union()
	case 6, 7:
		return g.parts()
	case 8, 9, 10:
		return g.byKey()
	case 11, 12:
		return g.ranked()
	case 13, 14:
		return g.values()
	}
	return g.groups()
}

// union is a set operation, of columns whose types and collations go together, or not.
func (g *finishGenerator) union() string {
	n := 1 + g.rng.IntN(3)
	kinds := make([][]string, n)
	for i := range kinds {
		kinds[i] = [][]string{
			{"g", "s", "i", "f.user_id", "g + s", "NULL", "'5'", "i::bigint", "length(v)"},
			{"c", "c", "v", "lower(c)", "'a'", "NULL", "u COLLATE \"C\"", "j->>'k' COLLATE \"C\""},
			{"u", "u || 'x'", "v", "NULL", "lower(u)"},
			{"n", "d", "i", "r"},
			{"dt", "ts", "NULL"},
			{"a", "ARRAY[g]", "'{1,2}'"},
		}[g.rng.IntN(6)]
	}
	operand := func() string {
		list := make([]string, n)
		for i := range list {
			list[i] = g.pick(kinds[i]...)
		}
		columns := strings.Join(list, ", ")
		switch {
		case g.chance(10):
			return "(SELECT DISTINCT " + columns + " FROM facts f ORDER BY " + strings.Join([]string{"1", "1, 2", "1, 2, 3"}[n-1:n], "") + " LIMIT 4)"
		case g.chance(15):
			return "SELECT " + columns + " FROM facts f WHERE f.user_id = " + g.pick("1", "3", "5")
		}
		return "SELECT " + columns + " FROM facts f" + g.pick("", " WHERE b", " WHERE g > 1", " WHERE f.user_id IN (1, 2, 3)")
	}
	sql := operand()
	plain := g.chance(50)
	for range 1 + g.rng.IntN(2) {
		if plain {
			sql += " UNION ALL " + operand()
			continue
		}
		sql += g.pick(" UNION ", " UNION ALL ", " INTERSECT ", " EXCEPT ", " EXCEPT ALL ", " INTERSECT ALL ") + operand()
	}
	if g.chance(35) {
		from := " FROM (" + sql + ") s(a)"
		return g.pick("SELECT count(*), count(a), min(a)"+from, "SELECT a, count(*)"+from+" GROUP BY a ORDER BY 1, 2",
			"SELECT *"+from+" WHERE a IS NOT NULL"+g.order(n), "SELECT DISTINCT a"+from+" ORDER BY 1"+g.limit())
	}
	return sql + g.order(n)
}

// parts is a statement over several sets of rows of facts.
func (g *finishGenerator) parts() string {
	number := func(alias string) string {
		return alias + "." + g.pick("g", "s", "i", "user_id", "id")
	}
	inner := "(SELECT " + g.pick("max(i)", "min(s)", "count(*)", "sum(g)") + " FROM facts h WHERE " +
		g.pick("h.b", "h.i = f.g", "h.user_id = 3", "h.user_id = f.user_id", "h.g > f.s AND h.b") + ")"
	condition := g.pick("f.b", number("f")+" > "+inner,
		number("f")+" IN (SELECT "+number("h")+" FROM facts h WHERE "+g.pick("h.b", "h.c = 'a'", "h.n > 5", "h.u = f.u")+")",
		"NOT EXISTS (SELECT * FROM facts h WHERE "+number("h")+" = "+number("f")+" AND h.b)", "f.user_id = 2", "f.g IS NULL")
	switch g.rng.IntN(4) {
	case 0:
		return "SELECT f.user_id, f.id, " + inner + " FROM facts f WHERE " + condition + " ORDER BY 1, 2" + g.limit()
	case 1:
		join := g.pick("JOIN", "LEFT JOIN", "RIGHT JOIN")
		return "SELECT f.user_id, f.id, k.user_id, k.id, k.u FROM facts f " + join + " facts k ON " + number("f") + " = " + number("k") +
			g.pick("", " AND k.b", " AND f.b", " AND k.g = 2") +
			" WHERE " + g.pick(condition, "k.g IS NULL", "k.b", "k.user_id = 1") + " ORDER BY 1, 2, 3, 4" + g.limit()
	case 2:
		return "WITH w AS (SELECT g, " + g.aggregate() + " AS x FROM facts f GROUP BY g) SELECT f.user_id, f.id, w.x FROM facts f JOIN w ON w.g = " +
			number("f") + " WHERE " + condition + " ORDER BY 1, 2"
	}
	return "SELECT x, count(*) FROM (SELECT " + g.aggregate() + " AS x, g FROM facts f GROUP BY g) s LEFT JOIN facts f ON f.i = s.g AND " + condition +
		" GROUP BY x ORDER BY 2, 1"
}

func (g *finishGenerator) column() string {
	return g.pick("g", "s", "i", "n", "m", "c", "u", "v", "p", "d", "r", "ts", "dt", "a", "j", "b", "iv", "x", "f.user_id")
}

// scalar is an expression whose values can be put in order.
func (g *finishGenerator) scalar() string {
	return g.pick(g.column(), g.column(), "g + s", "lower(u)", "coalesce(c, 'none')", "n > 0", "date_trunc('day', ts)", "length(v)", "f.g % 2",
		"CASE WHEN b THEN g ELSE 0 END",
		"i::numeric / 3", "u || c COLLATE \"C\"", "a[1]", "j->>'k'", "extract(year FROM dt)", "-g", "g IS NULL")
}

func (g *finishGenerator) from() string {
	sql := g.pick("facts f", "facts AS f", "facts f", "facts f JOIN users w ON w.id = f.user_id", "facts f LEFT JOIN tasks w ON w.user_id = f.user_id",
		"facts f CROSS JOIN countries w")
	if g.chance(60) {
		sql += " WHERE " + g.pick("g > 0", "f.user_id > 3", "b", "f.user_id IN (1, 2, 3)", "EXISTS (SELECT FROM events e WHERE e.user_id = f.user_id)",
			"false", "n <> 'NaN' OR c = 'a'", "i BETWEEN -2 AND 4")
	}
	return sql
}

func (g *finishGenerator) aggregate() string {
	sql := g.pick(
		"count(*)", "count("+g.column()+")", "count("+g.scalar()+")",
		"sum("+g.pick("s", "i", "n", "m", "d", "iv", "f.user_id", "g * 2", "CASE WHEN b THEN i END")+")",
		"avg("+g.pick("s", "i", "n", "m", "d", "r", "iv", "f.user_id", "i + 0.5")+")",
		"min("+g.pick("s", "n", "c", "u", "v", "p", "d", "ts", "dt", "iv", "a", "lower(u)")+")",
		"max("+g.pick("i", "m", "c", "u", "v", "p", "r", "ts", "dt", "iv", "a", "u || 'x'")+")", "bool_and(b)", "bool_or(g > 1)", "every(b)", "bit_and(i)",
		"bit_or(s)", "bit_xor(i)", "bit_or(x)",
		g.pick("count", "sum", "avg")+"(DISTINCT f.user_id)", "count(DISTINCT f.user_id)", "count(DISTINCT "+g.scalar()+")",
		"sum(DISTINCT "+g.pick("i", "m", "s")+")", "avg(DISTINCT i)", "max(DISTINCT u)",
		g.variance(), g.variance(), g.variance(), "var_pop(DISTINCT "+g.pick("i", "m", "f.user_id")+")",
		"string_agg(u, ',' ORDER BY u, id, f.user_id)", "array_agg(i ORDER BY f.user_id, id)",
		"percentile_cont(0.5) WITHIN GROUP (ORDER BY i)", "percentile_disc(0.25) WITHIN GROUP (ORDER BY u)", "mode() WITHIN GROUP (ORDER BY b)",
		"jsonb_agg(j ORDER BY f.user_id, id)", "regr_count(i, s)", "rank(2) WITHIN GROUP (ORDER BY g)", "count(DISTINCT (g, b))")
	if g.chance(20) && !strings.Contains(sql, "facts") {
		sql += " FILTER (WHERE " + g.pick("b", "g > 0", "u < 'b'", "i IS NOT NULL AND s < 3") + ")"
	}
	switch {
	case g.chance(15):
		return "coalesce(" + sql + "::text, 'none')"
	case g.chance(10):
		return "(" + sql + ") IS NULL"
	}
	return sql
}

// variance is over numbers of many sizes and scales.
func (g *finishGenerator) variance() string {
	return g.pick("stddev", "stddev_samp", "stddev_pop", "variance", "var_samp", "var_pop") + "(" +
		g.pick("i", "s", "n", "m", "nullif(n, 'NaN')", "i * 700000000::bigint * s",
			"(i * 6000)::int2", "m / 7", "i * 1e-30", "g * 123457", "CASE WHEN i = 5 THEN 'Infinity' ELSE m END", "d * 0", "r * 0::real", "2.50") + ")"
}

func (g *finishGenerator) groups() string {
	var targets, by []string
	groups := g.rng.IntN(4)
	if g.chance(25) {
		groups = 0
	}
	for i := range groups {
		e := g.scalar()
		if g.chance(15) {
			e = "f.user_id"
		}
		switch g.rng.IntN(4) {
		case 0:
			targets, by = append(targets, e), append(by, fmt.Sprint(i+1))
		case 1:
			alias := fmt.Sprintf("k%d", i)
			targets, by = append(targets, e+" AS "+alias), append(by, alias)
		default:
			targets, by = append(targets, e), append(by, e)
		}
	}
	for range 1 + g.rng.IntN(4) {
		targets = append(targets, g.aggregate())
	}
	if g.chance(5) {
		targets = append(targets, "grouping("+g.scalar()+")")
	}
	sql := "SELECT " + strings.Join(targets, ", ") + " FROM " + g.from()
	if len(by) > 0 {
		list := strings.Join(by, ", ")
		switch {
		case g.chance(5):
			list = "ROLLUP (" + strings.Join(by, ", ") + ")"
		case g.chance(5):
			list = "GROUPING SETS ((), " + strings.Join(by, ", ") + ")"
		}
		sql += " GROUP BY " + list
	}
	if g.chance(30) {
		sql += " HAVING " + g.pick("count(*) > 1", "max(i) > 0", "sum(n) IS NULL OR count(*) < 5", "min(u) < 'b'", "count(DISTINCT g) > 1", "avg(i) > 0.5",
			"true", "bool_or(b)")
	}
	return sql + g.order(len(targets))
}

func (g *finishGenerator) rows() string {
	n := 1 + g.rng.IntN(3)
	var targets []string
	for i := range n {
		e := g.scalar()
		if g.chance(30) {
			e += fmt.Sprintf(" AS o%d", i)
		}
		targets = append(targets, e)
	}
	distinct := g.pick("", "", "DISTINCT ")
	from := g.from()
	switch {
	case distinct == "" && g.chance(20): // rows that differ only in a hidden column
		return "SELECT " + strings.Join(targets, ", ") + " FROM " + strings.Replace(from, "CROSS JOIN countries w", "", 1) + " ORDER BY " + g.scalar() +
			g.pick("", " DESC", " NULLS FIRST", " USING <") +
			", f.user_id, f.id" + g.pick("", ", w.id") + g.limit()
	case distinct == "" && g.chance(15):
		return "SELECT DISTINCT ON (g, lower(u)) " + strings.Join(targets, ", ") + ", g FROM facts f ORDER BY g, lower(u), f.user_id, f.id" + g.limit()
	case distinct == "" && g.chance(15):
		return "SELECT f.*, " + targets[0] + " FROM facts f ORDER BY " + g.pick("c", "u", "f.n", "j") + g.pick("", " DESC") + ", user_id, id" + g.limit()
	}
	return "SELECT " + distinct + strings.Join(targets, ", ") + " FROM " + from + g.order(n)
}

// order is an ORDER BY of all columns, so that there is one right order.
func (g *finishGenerator) order(columns int) string {
	if g.chance(25) {
		return ""
	}
	var list []string
	for _, i := range g.rng.Perm(columns) {
		list = append(list, fmt.Sprint(i+1)+g.pick("", "", " DESC", " NULLS FIRST", " DESC NULLS LAST"))
	}
	return " ORDER BY " + strings.Join(list, ", ") + g.limit()
}

func (g *finishGenerator) limit() string {
	return g.pick("", "", " LIMIT 3", " LIMIT 5 OFFSET 2", " OFFSET 4", " LIMIT ALL OFFSET 1", " FETCH FIRST 4 ROWS WITH TIES",
		" OFFSET 1 FETCH NEXT 3 ROWS ONLY", " LIMIT 0", " LIMIT 2 + 2", " LIMIT 9223372036854775807 OFFSET 7")
}

func (g *finishGenerator) window() string {
	over := g.pick("", "PARTITION BY g", "PARTITION BY lower(u), b", "PARTITION BY b, user_id") + " ORDER BY " + g.scalar() + ", f.user_id, f.id"
	call := g.pick("row_number()", "rank()", "sum(i)", "lag(u)", "first_value(n)", "count(*)", "ntile(3)")
	targets := g.pick("f.user_id, id", "f.*", "*")
	if g.chance(30) {
		return "SELECT " + targets + ", " + call + " OVER w, max(c) OVER (PARTITION BY g) FROM facts f WINDOW w AS (" + over + ") ORDER BY f.user_id, f.id" +
			g.limit()
	}
	return "SELECT " + targets + ", " + call + " OVER (" + over + ") AS o FROM facts f WHERE b OR g > 0 ORDER BY f.user_id, f.id" + g.limit()
}

// ranked has windows and the first rows of an order that is theirs, or nearly.
func (g *finishGenerator) ranked() string {
	value := g.pick(g.scalar(), "point(i, s) <-> '(1,2)'", "length(u) + g")
	by := value + g.pick("", " ASC", " DESC", " NULLS FIRST")
	call := g.pick("rank()", "rank()", "dense_rank()", "dense_rank()", "percent_rank()", "count(*)") + " OVER " +
		g.pick("w", "(w)", "(ORDER BY "+by+")", "(ORDER BY "+by+", g)", "(PARTITION BY b ORDER BY "+by+")", "()")
	if g.chance(15) {
		call = "row_number() OVER (ORDER BY " + by + ", f.user_id, f.id)"
	}
	sql := "SELECT f.user_id, f.id, " + call + " AS o, " + g.pick(value, "u") + " AS e FROM facts f" + g.pick("", " WHERE b") + " WINDOW w AS (ORDER BY " +
		by + ") ORDER BY " +
		g.pick(by, by, by, by+", g", "o", "3 DESC", "e", value+" DESC")
	if g.chance(15) {
		return "SELECT count(*), sum(id), max(o) FROM (" + sql + " FETCH FIRST 3 ROWS WITH TIES) x"
	}
	return sql + ", 1, f.id" + g.pick(" LIMIT 4", g.limit())
}

// values has aggregates that need all values of few columns.
func (g *finishGenerator) values() string {
	aggregate := func() string {
		return g.pick("percentile_cont(0.3) WITHIN GROUP (ORDER BY "+g.pick("s", "i", "d", "m", "iv", "i - s", "length(u)")+")",
			"percentile_disc(ARRAY[0.1, 0.9]) WITHIN GROUP (ORDER BY "+g.pick("s", "n", "u DESC", "c", "dt", "j->>'k'")+")",
			"mode() WITHIN GROUP (ORDER BY "+g.scalar()+")", "cume_dist(1) WITHIN GROUP (ORDER BY s)", "array_agg(DISTINCT "+g.pick("u", "g", "i * 2")+")") +
			g.pick("", "", "", " FILTER (WHERE b)", " FILTER (WHERE g > 0)")
	}
	list := aggregate() + ", " + g.pick(aggregate(), "count(*)", "sum(s)", "avg(n)", "stddev(s)")
	if g.chance(40) {
		return "SELECT " + list + " FROM " + g.from()
	}
	by := g.scalar()
	return "SELECT " + by + " AS k, " + list + " FROM " + g.from() + " GROUP BY " + g.pick("1", "k", by, "ROLLUP ("+by+")") +
		g.pick("", "", " HAVING count(*) > 2") + g.order(3)
}

// byKey has groups, windows or DISTINCT, which keep the shard keys apart or only seem to.
func (g *finishGenerator) byKey() string {
	key := func() string {
		return g.pick("f.user_id", "f.user_id", "f.user_id", "e.user_id", "f.user_id % 2", "f.g", "coalesce(e.user_id, 0)")
	}
	k, other := key(), key()
	from := " FROM " + g.pick("facts f LEFT JOIN tasks e ON e.user_id = f.user_id", "facts f JOIN tasks e ON e.user_id = f.user_id",
		"tasks e LEFT JOIN facts f ON e.user_id = f.user_id",
		"facts f, LATERAL (SELECT f.user_id WHERE f.b) e", "facts f LEFT JOIN LATERAL (SELECT f.user_id WHERE f.b) e ON true")
	inner := "SELECT " + g.pick(
		k+" AS k, count(*) AS n"+from+" GROUP BY "+g.pick("1", "k", "k, f.b", "ROLLUP (k)", "f.b, "+other+", 1", "k, CUBE (f.b)")+
			g.pick("", " HAVING count(*) > 1"),
		"DISTINCT "+k+" AS k, f.s AS n"+from,
		other+" AS k, sum(f.s) OVER (PARTITION BY "+k+") + count(*) OVER ("+g.pick("PARTITION BY "+k, "PARTITION BY "+other, "")+") AS n"+from,
		k+" AS k, rank() OVER "+g.pick("w", "v", "(w ORDER BY f.i)", "o")+" AS n"+from+" WINDOW w AS (PARTITION BY "+k+
			"), v AS (w ORDER BY f.s), o AS (ORDER BY f.s)",
		k+" AS k, "+g.pick("rank()", "sum(count(*))", "count(*)", "max(avg(f.i))")+" OVER w AS n"+from+" GROUP BY 1, f.b WINDOW w AS ("+
			g.pick("", "PARTITION BY f.b", "PARTITION BY "+k)+" ORDER BY sum(f.s))",
	)
	return g.pick(
		inner+g.order(2),
		"SELECT n, count(*), count(DISTINCT k) FROM ("+inner+") x GROUP BY 1"+g.order(3),
		"SELECT k, n FROM ("+inner+") x WHERE "+g.pick("n > 1", "k = 3", "k IN (1, 2, 3)")+g.order(2),
		"WITH x AS ("+inner+") SELECT n, count(w.id) FROM "+g.pick("x LEFT JOIN users w", "x JOIN users w", "users w LEFT JOIN x")+" ON w.id = k GROUP BY n"+
			g.order(2),
		"SELECT k, sum(n) FROM ("+inner+" UNION ALL SELECT user_id, 1 FROM tasks) x GROUP BY k"+g.order(2),
	)
}
