package router

import (
	"math/rand/v2"
	"strings"
	"testing"

	"shardproxy/router/shardkey"
	"shardproxy/topology"
)

// TestRandomReducedScansAreExact runs statements whose scans may be grouped, joined or filtered by reference tables.
// The oracle is a database with all rows.
func TestRandomReducedScansAreExact(t *testing.T) {
	for name, of := range map[string]func() *topology.Snapshot{
		"resting": func() *topology.Snapshot { return testSnapshot(t) },
		"moving":  func() *topology.Snapshot { return movingSnapshot(t, rand.New(rand.NewPCG(*exactSeed, 2))) },
	} {
		t.Run(name, func(t *testing.T) {
			c := newClusterOf(t, finishSnapshot(t, of()))
			// The equal rows of this table change no answer.
			c.snap.Schema.Tables[topology.TableName{Schema: "public", Name: "pgbench_branches"}].Primary = []string{"bid", "bbalance"}
			facts := c.snap.Schema.Tables[topology.TableName{Schema: "public", Name: "facts"}]
			for column, oid := range map[string]uint32{
				"g": shardkey.OIDInt4, "s": shardkey.OIDInt2, "i": shardkey.OIDInt4, "m": oidNumeric,
				"u": shardkey.OIDText, "b": oidBool,
			} {
				facts.Columns[facts.ColumnIndex(column)].Type = oid // the rows are made by now
			}
			g := &reduceGenerator{generator{rng: rand.New(rand.NewPCG(*exactSeed, 4))}}
			counts := map[string]int{}
			for i := range *exactCount {
				sql := g.statement()
				if c.check(t, sql, nil); t.Failed() {
					t.Fatalf("statement %d of seed %d", i, *exactSeed)
				}
				if _, _, err := answerOf(t.Context(), c.whole, sql, nil); err == nil {
					c.countReduced(t, sql, counts)
				}
			}
			counts["repartitioned"], counts["sharded"] = c.repartitioned, c.shardedSources
			t.Logf("of %d statements: %v", *exactCount, counts)
			for _, kind := range []string{"repartitioned", "sharded", "grouped", "joined", "filtered", "paired"} {
				if counts[kind] < *exactCount/50 {
					t.Errorf("only %d scans of %d statements were %s", counts[kind], *exactCount, kind)
				}
			}
		})
	}
}

// countReduced counts the scans of a statement by what they do.
func (c *cluster) countReduced(t *testing.T, sql string, counts map[string]int) {
	t.Helper()
	tpl, err := c.router.Template(c.snap, &Env{ID: 1, SearchPath: []string{"public"}, StdStrings: true}, sql, new(Scratch))
	if err != nil {
		t.Fatal(err)
	}
	if !tpl.gathersApart() {
		return
	}
	for _, scan := range tpl.across.gather.Scans {
		for kind, is := range map[string]bool{
			"grouped": scan.Gives == givesPartials, "joined": len(selectOf(scan.pull).FromClause) > 1,
			"filtered": strings.Contains(scan.pull, "public.countries"),
			"paired":   strings.Contains(scan.pull, "bbalance FROM public."),
		} {
			if is {
				counts[kind]++
			}
		}
	}
}

// reduceGenerator joins facts f with countries k and other tables, mostly not by shard keys.
type reduceGenerator struct{ generator }

func (g *reduceGenerator) statement() string {
	switch g.rng.IntN(8) {
	case 0, 1:
		return g.grouped()
	case 2, 3:
		return g.correlated()
	case 4:
		return "SELECT " + g.pick("DISTINCT k.region, f.b", "DISTINCT k.id, count(*) OVER ()", "k.region, f.g", "DISTINCT f::text") + g.from()
	case 5:
		return g.paired()
	}
	return g.colocated()
}

// paired links facts with a reference table by two columns.
func (g *reduceGenerator) paired() string {
	rows := " FROM facts f WHERE f.g = p.bid " + g.pick("AND", "AND", "OR") + " f.i = p.bbalance"
	where := " WHERE " + g.pick("p.bid IN (SELECT id FROM countries WHERE region < 'c')", "p.bbalance > 1",
		"p.bid NOT IN (SELECT id FROM countries WHERE region = 'c' AND id > 0)")
	return g.pick("SELECT p.*, (SELECT sum(m)"+rows+") FROM pgbench_branches p"+where,
		"SELECT p.* FROM pgbench_branches p"+where+" AND NOT EXISTS (SELECT"+rows+")",
		"SELECT p.*, f.id FROM pgbench_branches p "+g.pick("LEFT", "RIGHT")+" JOIN facts f ON (f.g, f.i) = (p.bid, p.bbalance) JOIN tasks t ON t.id = f.s"+
			where)
}

func (g *reduceGenerator) link() string {
	return g.pick("f.g = k.id", "f.g = k.id", "k.id = i", "f.user_id = k.id", "f.u = k.code", "f.u = k.region", "f.s < k.id", "f.m = k.id",
		"f.g IS NOT DISTINCT FROM k.id", "coalesce(f.g, 1) = k.id", "true")
}

// more is nothing, or further conditions.
func (g *reduceGenerator) more() (sql string) {
	for range g.rng.IntN(3) {
		sql += " AND " + g.pick("f.b", "f.d > 0", "f.i IS NULL", "f.user_id IN (1, 2, 3)", "f.user_id = 2", "f.g <> 0", "k.region < 'e'", "k.region < 'e'",
			"k.name IS NULL", "k.code IN ('a', 'b', 'c')",
			"(k.id > 3 OR f.b)", "k.name IN (SELECT code FROM countries WHERE id > 2)", "k.id IN (SELECT id FROM tasks WHERE title > 'c')")
	}
	return sql
}

func (g *reduceGenerator) from() string {
	join := g.pick(" JOIN ", " JOIN ", " LEFT JOIN ", " LEFT JOIN ", " RIGHT JOIN ")
	sql := " FROM " + g.pick("countries k"+join+"facts f", "facts f"+join+"countries k", "countries k"+join+"(facts f JOIN users w ON w.id = f.user_id)") +
		" ON " + g.link() + g.more()
	if g.chance(10) {
		sql = " FROM countries k FULL JOIN facts f ON f.g = k.id"
	}
	return sql + g.pick("", " JOIN tasks t ON t.id = k.id", " LEFT JOIN tasks t ON t.id = f.s", " RIGHT JOIN tasks t ON t.id = f.s",
		" JOIN tasks t ON t.id = f.g AND t.user_id = 1") + " WHERE true" + g.pick("", g.more())
}

func (g *reduceGenerator) aggregate() string {
	sql := g.pick("count(*)", "count(*)", "count(1)", "count(f.j)", "sum(f.i)", "sum(m * (1 - m))", "avg(f.s)", "avg(f.m)", "avg(f.r)", "min(f.u)",
		"max(f.ts)", "bool_or(f.b)", "bit_xor(f.i)", "sum(2)",
		"sum(coalesce(f.i, 7))", "sum(CASE WHEN f.b THEN 1 ELSE 2 END)", "count(f.g IS NULL)", "count(DISTINCT f.s)", "sum(DISTINCT f.m)", "max(k.name)",
		"count(k.name)", "sum(f.i + k.id)", "max(f.i % 2)")
	if g.chance(15) {
		sql += " FILTER (WHERE " + g.pick("f.b", "f.g IS NULL", "f.i IN (1, 2)", "k.id > 2") + ")"
	}
	return sql
}

func (g *reduceGenerator) grouped() string {
	targets := g.aggregate() + g.pick("", ", "+g.aggregate(), ", sum(count(*)) OVER ()", ", (SELECT max(f.s))")
	if g.chance(30) {
		return g.pick("SELECT "+targets+g.from(), "SELECT count FROM (SELECT count(*)::int"+g.from()+") x",
			"SELECT avg FROM (SELECT CASE WHEN false THEN 0 ELSE avg(i) END"+g.from()+") x")
	}
	return "SELECT " + targets + g.from() + " GROUP BY " + g.pick("k.code", "k.region", "f.b, k.id", "f.u", "f.m", "ROLLUP (k.region, f.s)") +
		g.pick("", "", " HAVING count(*) > 2", " HAVING min(f.i) < 0")
}

func (g *reduceGenerator) correlated() string {
	rows := " FROM facts f WHERE " + g.link() + g.more()
	test := g.pick("(SELECT "+g.aggregate()+rows+")::text > '2'", "(SELECT "+g.aggregate()+rows+") IS NULL",
		"EXISTS (SELECT *"+rows+g.pick("", " LIMIT 1", " OFFSET 2")+")", "NOT EXISTS (SELECT 1"+rows+")",
		"k.id "+g.pick("IN", "NOT IN", "> ALL")+" (SELECT f.s"+g.pick(rows, " FROM facts f WHERE f.b", rows+" ORDER BY 1 LIMIT 3")+")")
	outer := " FROM countries k" + g.pick("", "", " JOIN tasks t ON t.id = k.id", " RIGHT JOIN tasks t ON t.id = k.id AND k.name > 'b'") + " WHERE " +
		g.pick("true", "k.region < 'e'", "k.name IS NULL")
	return g.pick("SELECT k.code"+outer+" AND "+test, "SELECT k.code, "+test+outer, "SELECT k.code, (SELECT "+g.aggregate()+rows+")"+outer)
}

func (g *reduceGenerator) colocated() string {
	from := g.pick(
		"users w, facts f, tasks t, countries k WHERE w.id = f.user_id AND t.id = f.g AND k.code = w.country",
		"facts f JOIN tasks t ON t.id = f.g JOIN users w ON w.id = f.user_id JOIN countries k ON k.id = t.id WHERE true",
		"users w LEFT JOIN tasks t ON t.id = w.id AND w.name > 'b' JOIN facts f ON f.user_id = w.id AND w.country <> f.u LEFT JOIN countries k ON "+
			"k.id = f.i WHERE true",
		"tasks t JOIN facts f USING (id) JOIN users w ON w.id = t.user_id, countries k WHERE k.code = w.name",
		"countries k LEFT JOIN facts f ON f.g = k.id JOIN users w ON w.id = f.user_id JOIN tasks t ON t.user_id = w.id WHERE true",
		"users w JOIN facts f ON f.user_id = w.id RIGHT JOIN tasks t ON t.id = f.s JOIN countries k ON k.id = t.id WHERE true",
	) + g.more() + g.pick("", "", " AND w.id = 3", " AND t.user_id = 1", " AND w.email > 'c'")
	return g.pick("SELECT "+g.pick("w.name, f.id, t.title", "k.code", "f.*, w.email", "t.id, w.id, f.user_id", "*")+" FROM "+from,
		"SELECT "+g.aggregate()+" FROM "+from+g.pick("", " GROUP BY w.country", " GROUP BY t.title"), "SELECT w.name, count(*) FROM "+from+" GROUP BY w.id")
}
