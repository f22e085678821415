package router

import pg "github.com/pganalyze/pg_query_go/v6"

// varianceKind distinguishes the aggregates for variance and standard deviation.
type varianceKind struct {
	lost int  // degrees of freedom: 1 for a sample, 0 for a population
	root bool // it is a standard deviation
}

var variances = map[string]varianceKind{
	"variance": {1, false}, "var_samp": {1, false}, "var_pop": {0, false},
	"stddev": {1, true}, "stddev_samp": {1, true}, "stddev_pop": {0, true},
}

// variance combines a variance of integers or numeric from count, sum and sum of squares. It takes the steps of PostgreSQL's
// numeric_stddev_internal, so it has the same digits. NaN and infinities give NaN in both.
func (g *grouper) variance(n *pg.Node, kind varianceKind) *pg.Node {
	args := n.GetFuncCall().Args
	if len(args) != 1 || !hasColumn(args[0]) || !g.a.settledEverywhere(n, false) { // the shards evaluate the argument several times
		g.refuse("such a variance needs all rows")
		return n
	}
	ofSquares := renamed(n, "sum")
	ofSquares.GetFuncCall().Args[0] = replaced(exprOf("$1::pg_catalog.numeric OPERATOR(pg_catalog.*) $1::pg_catalog.numeric"), args[0])
	total := func(partial *pg.Node) *pg.Node { return replaced(exprOf("pg_catalog.sum($1)"), g.column(partial)) }
	count, sum, squares := total(renamed(n, "count")), total(renamed(n, "sum")), total(ofSquares)
	g.in.averages = append(g.in.averages, summed{column: g.add(renamed(n, "sum")), variance: true})

	numerator := replaced(exprOf("($1 OPERATOR(pg_catalog.*) $2) OPERATOR(pg_catalog.-) ($3 OPERATOR(pg_catalog.*) $3)"), count, squares, sum)
	result := replaced(exprOf("$1 OPERATOR(pg_catalog./) ($2 OPERATOR(pg_catalog.*) ($2 OPERATOR(pg_catalog.-) %d))", kind.lost), numerator, count)
	if kind.root {
		result = replaced(exprOf(rootOfVariance), result)
	}
	return replaced(exprOf("CASE WHEN $1 OPERATOR(pg_catalog.<=) %d THEN NULL WHEN $2 OPERATOR(pg_catalog.<=) 0 THEN 0 ELSE $3 END", kind.lost),
		count, numerator, result)
}

// rootOfVariance is the root of $1, rounded once to the scale of $1. sqrt does that, except for a number below 1e32 with less than 16
// decimals, where it may give more decimals. The root of such a number is more than 1e-48 away from a tie, so 64 decimals round correctly.
const rootOfVariance = `CASE WHEN $1 OPERATOR(pg_catalog.<) 1e32 AND pg_catalog.scale($1) OPERATOR(pg_catalog.<) 16
	THEN pg_catalog.round(pg_catalog.sqrt(pg_catalog.round($1, 64)), pg_catalog.scale($1)) ELSE pg_catalog.sqrt($1) END`
