package router

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// TestRandomRelationsAreExact compares queries that load related rows, as ORMs write them, with what a database with all rows gives. Their scans are
// narrowed, their stars are pruned, and their limits go into scans.
func TestRandomRelationsAreExact(t *testing.T) {
	c := newClusterOf(t, movingSnapshot(t, rand.New(rand.NewPCG(*exactSeed, 4))))
	g := &relationGenerator{generator{rng: rand.New(rand.NewPCG(*exactSeed, 5))}}
	for i := range *exactCount {
		sql := g.statement()
		if _, err := c.whole.Prepare(t.Context(), "", sql); err != nil {
			t.Errorf("%s: %v", sql, err)
		}
		if c.check(t, sql, nil); t.Failed() {
			t.Fatalf("statement %d of seed %d", i, *exactSeed)
		}
	}
	t.Logf("%d of %d statements were gathered, %d scans were narrowed", c.finished, *exactCount, c.narrowed)
	if c.narrowed < *exactCount/3 {
		t.Errorf("%d scans were narrowed, want at least %d", c.narrowed, *exactCount/3)
	}
}

// relationGenerator writes a query for some rows of one table, with related rows of others.
type relationGenerator struct{ generator }

// related is a table or view. Its numbers have duplicates, and some have NULLs or no partner.
type related struct {
	name    string
	numbers []string // the first is the shard key
	text    string
}

// order sorts by all columns that a query may use.
func (t related) order() string {
	return " ORDER BY " + t.name + "." + strings.Join(append(slices.Clone(t.numbers), cmp.Or(t.text, t.numbers[0])), ", "+t.name+".")
}

var relatedTables = []related{
	{"users", []string{"id"}, "name"},
	{"projects", []string{"creator_user_id", "id", "id", "budget"}, "title"},
	{"tasks", []string{"user_id", "id"}, "title"},
	{"events", []string{"user_id"}, "kind"},
	{"pgbench_accounts", []string{"aid", "bid", "abalance"}, "filler"},
	{"loose", []string{"user_id"}, "x"},
	{"active_users", []string{"user_id"}, "email"},
	{"user_totals", []string{"uid", "n"}, ""},
	{"pgbench_branches", []string{"bid", "bbalance"}, ""},
}

// table returns a table under a new alias.
func (g *relationGenerator) table(among int) (from string, t related) {
	t = relatedTables[g.rng.IntN(among)]
	alias := g.alias()
	from, t.name = t.name+" "+alias, alias
	return from, t
}

func (g *relationGenerator) number(t related) string { return t.name + "." + g.pick(t.numbers...) }

// link is a condition that relates two tables. Some of its forms allow no narrowing.
func (g *relationGenerator) link(x, y related) string {
	l, r := g.number(x), g.number(y)
	if x.text != "" && y.text != "" && g.chance(20) {
		l, r = x.name+"."+x.text, y.name+"."+y.text
	}
	if g.chance(15) {
		return g.pick(l+" IS NOT DISTINCT FROM "+r, "("+l+" = "+r+" OR "+l+" IS NULL)", "("+l+" = "+r+") IS NOT FALSE")
	}
	return g.pick(l+" = "+r, r+" = "+l) + g.pick("", "", " AND "+g.number(x)+" < 5", " AND "+g.number(y)+" <> 2")
}

// summary is an expression over the rows that are related to those of outer.
func (g *relationGenerator) summary(outer related, depth int) string {
	from, t := g.table(len(relatedTables))
	where := " WHERE " + g.link(t, outer)
	if depth > 0 && g.chance(30) {
		where += " AND " + g.filter(t, depth-1)
	}
	n := g.number(t)
	return g.pick("(SELECT count(*) FROM "+from+where+")", "(SELECT "+n+" FROM "+from+where+" ORDER BY 1 DESC LIMIT 1)",
		"(SELECT sum("+n+") FROM (SELECT * FROM "+from+where+") "+t.name+")", "("+g.filter(outer, 0)+")::int")
}

// filter is a condition on the rows that are related to those of outer.
func (g *relationGenerator) filter(outer related, depth int) string {
	from, t := g.table(len(relatedTables))
	keyed := g.pick("", " AND "+t.name+"."+t.numbers[0]+" = 3")
	if depth > 0 && g.chance(30) {
		keyed += " AND " + g.summary(t, depth-1) + " > 1"
	}
	if n := g.number(outer); g.chance(25) {
		other := g.pick(n+" = 2", n+" IS NULL", g.number(outer)+" IN (1, 3)", n+" IN (SELECT user_id FROM events WHERE user_id = 5)",
			n+" IN (SELECT unnest('{4, NULL}'::int[]))")
		return "(" + n + " IN (SELECT " + g.number(t) + " FROM " + from + " WHERE true" + keyed + ") OR " + other + ")"
	}
	if g.chance(50) {
		return g.pick("", "", "NOT ") + "EXISTS (SELECT " + g.pick("*", "*", "1", "count(*)") + " FROM " + from + " WHERE " + g.link(t, outer) + keyed + ")"
	}
	return g.number(outer) + g.pick(" IN", " IN", " NOT IN") + " (SELECT " + g.number(t) + " FROM " + from + " WHERE true" + keyed +
		g.pick("", "", " ORDER BY 1 LIMIT 9") + ")"
}

// join is a join to outer. It also returns what the join makes visible.
func (g *relationGenerator) join(outer related, depth int) (string, related) {
	from, t := g.table(len(relatedTables))
	kind := g.pick(" LEFT JOIN ", " LEFT JOIN ", " JOIN ")
	x := related{name: g.alias(), numbers: []string{"k"}}
	n := g.number(t)
	switch g.rng.IntN(8) {
	case 0:
		return kind + from + " ON " + g.link(t, outer), t
	case 1:
		return g.pick(" RIGHT JOIN ", " FULL JOIN ") + from + " ON " + n + " = " + g.number(outer), t
	case 2:
		x.numbers = []string{"k", "k", "n"}
		return kind + "(SELECT " + n + " AS k, count(*) AS n FROM " + from + " GROUP BY 1" + g.pick("", "", " ORDER BY 1 LIMIT 3") + ") " + x.name + " ON " +
			g.link(x, outer), x
	case 3:
		other, u := g.table(len(relatedTables))
		query := g.pick("SELECT "+n+" AS k FROM "+from+g.pick(" UNION ALL ", " EXCEPT ")+"SELECT "+g.number(u)+" FROM "+other,
			"SELECT "+g.pick(n, g.number(u))+" AS k FROM "+from+" LEFT JOIN "+other+" ON "+t.name+"."+t.numbers[0]+" = "+u.name+"."+u.numbers[0]+" AND "+
				g.number(u)+" > 3")
		return kind + "(" + query + ") " + x.name + " ON " + g.link(x, outer), x
	case 4:
		return kind + "(SELECT " + g.pick("*", "DISTINCT *", "*, rank() OVER (ORDER BY "+n+")") + " FROM " + from + ") " + t.name + " ON " + g.link(t, outer), t
	}
	inner := "(SELECT " + g.pick("*", t.name+".*") + " FROM " + from + " WHERE " + g.link(t, outer) + g.pick("", t.order()+" LIMIT 2") + ") " + t.name
	if depth > 0 && g.chance(50) {
		more, u := g.join(t, depth-1)
		inner, n = inner+more, g.number(u)
	}
	return kind + "LATERAL (SELECT " + g.pick(n, "max("+n+")", "count(*)") + " AS k FROM " + inner + ") " + x.name + " ON true", x
}

func (g *relationGenerator) statement() string {
	g.names = 0
	from, t := g.table(6)
	with, where := "", " WHERE "+t.name+"."+t.numbers[0]+g.pick(" = 1", " = 3", " IN (2, 5)", " = 77", " > 5")
	switch {
	case g.chance(15):
		from, where = "(SELECT * FROM "+from+where+g.pick("", t.order()+" LIMIT 3")+") "+t.name, " WHERE true"
	case g.chance(15):
		x := g.pick("unnest('{1, 3, NULL, 3}'::int[]) x(k)", "unnest('{2}'::int8[], ARRAY[5, 1]::int[]) x(k, j)", "(SELECT unnest(ARRAY[2, 5]::int2[]) AS k) x")
		from, where = from+g.pick(" JOIN ", " JOIN ", " LEFT JOIN ", " RIGHT JOIN ")+x+" ON x.k = "+g.number(t), " WHERE true"
	case g.chance(10): // one scan is read in two places
		with, from = "WITH c AS (SELECT * FROM "+from+") ", "c "+t.name+" LEFT JOIN c d ON d."+t.numbers[0]+" = "+g.number(t)
	}
	first, last := g.number(t), t
	targets := first
	for range g.rng.IntN(3) {
		var join string
		join, last = g.join([]related{t, last}[g.rng.IntN(2)], 1)
		from, targets = from+join, targets+", "+g.number(last)
	}
	if last.name == t.name || g.chance(30) {
		targets += ", " + g.summary(last, 1)
	}
	if g.chance(25) {
		where += " AND " + g.filter(last, 1)
	}
	if g.chance(25) { // the rows that tie are equal
		return fmt.Sprintf("%sSELECT %s AS o FROM %s%s ORDER BY %s%s LIMIT 4%s", with, first, from, where, g.pick("1", "o", first), g.pick("", " DESC"),
			g.pick("", " OFFSET 2"))
	}
	return with + "SELECT " + targets + " FROM " + from + where
}
