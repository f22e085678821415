package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
)

// groups makes the Gather of a statement with aggregates. Each shard gives one row for each group, with partial aggregates. For a DISTINCT
// aggregate the shards also group by its argument, unless that is the shard key. Windows are computed over the combined groups.
func (b *finalStepper) groups() (*Gather, string) {
	g := &grouper{finalStepper: b, in: &Scan{Gives: GivesGroups}, by: map[string]int{}, ofKeys: b.countsKeys()}
	final := b.last()
	for i, n := range final.GroupClause {
		if g.sets = g.sets || n.GetGroupingSet() != nil; n.GetGroupingSet() != nil {
			final.GroupClause[i] = g.set(n)
			continue
		}
		final.GroupClause[i] = g.group(n)
	}
	each := func(n *pg.Node) *pg.Node { return transformed(n, g.combined) }
	b.targets(final, each)
	final.HavingClause = each(final.HavingClause)
	for i, n := range final.WindowClause {
		final.WindowClause[i] = each(n)
	}
	b.orders(final, false, each)
	if len(final.GroupClause) == 0 && final.HavingClause == nil && !g.combines {
		b.refuse("an aggregate in a sub-query may be one of the query around it")
	}
	for _, i := range g.loose {
		final.GroupClause = append(final.GroupClause, collectedColumn(i))
	}
	if len(g.loose) > 0 && g.sets {
		b.refuse("grouping sets beside other columns")
	}
	if len(b.collected) == 0 {
		b.add(exprOf("pg_catalog.count(*)"))
	}
	pull := b.pull()
	pull.GroupClause = positions(g.grouped)
	return b.texts(g.in, pull, final)
}

// grouper is the finisher of a statement with aggregates.
type grouper struct {
	*finalStepper
	in      *Scan
	by      map[string]int // GROUP BY: which columns of the fragment its expressions are
	grouped []int          // the columns by which the fragment is grouped
	loose   []int          // columns that are one in a group, as PostgreSQL knows by a primary key
	sets    bool
	ofKeys  bool // see countsKeys

	combines bool // it has an aggregate outside of sub-queries
}

// set gives the members of a grouping set as columns.
func (g *grouper) set(n *pg.Node) *pg.Node {
	n = proto.Clone(n).(*pg.Node)
	set := n.GetGroupingSet()
	for i, inner := range set.Content {
		if inner.GetGroupingSet() != nil {
			set.Content[i] = g.set(inner)
		} else {
			set.Content[i] = g.group(inner)
		}
	}
	return n
}

// group makes a member of GROUP BY a column.
func (g *grouper) group(n *pg.Node) *pg.Node {
	if i := ordinal(n); i != 0 {
		for k, t := range g.s.TargetList {
			if isStar(t) {
				break
			}
			if k == i-1 {
				n = t.GetResTarget().Val
			}
		}
	} else if t := g.groupedTarget(n); t != nil {
		n = t
	}
	if ordinal(n) != 0 || n.GetRowExpr() != nil || !g.a.settledEverywhere(n, false) {
		g.refuse("GROUP BY of such an expression")
	}
	i := g.add(n)
	g.by[g.key(n)] = i
	g.grouped = append(g.grouped, i)
	return collectedColumn(i)
}

// combined gives the expression in Final that stands for expression n of the statement.
func (g *grouper) combined(n *pg.Node) (*pg.Node, bool) {
	switch v := n.GetNode().(type) {
	case *pg.Node_String_, *pg.Node_AConst, *pg.Node_List:
		return n, false
	case *pg.Node_SubLink:
		g.refuse("a sub-query beside an aggregate")
		return n, true
	case *pg.Node_JsonObjectAgg, *pg.Node_JsonArrayAgg:
		g.refuse("a JSON aggregate needs all rows")
		return n, true
	case *pg.Node_FuncCall:
		if i, ok := g.by[g.key(n)]; ok {
			return collectedColumn(i), true
		}
		if v.FuncCall.Over == nil && g.a.isAggregate(v.FuncCall) {
			return g.aggregate(n), true
		}
		return n, false
	case *pg.Node_ColumnRef:
		if i, ok := g.by[g.key(n)]; ok {
			return collectedColumn(i), true
		}
		if fields := v.ColumnRef.Fields; fields[len(fields)-1].GetAStar() != nil {
			g.refuse("* beside an aggregate")
			return n, true
		}
		i := g.add(n)
		if !slices.Contains(g.loose, i) {
			g.loose = append(g.loose, i)
		}
		return collectedColumn(i), true
	}
	if len(g.by) > 0 {
		if i, ok := g.by[g.key(n)]; ok {
			return collectedColumn(i), true
		}
	}
	return n, false
}

// aggregate gives the expression in Final that combines the partial results of an aggregate exactly. It has the aggregate's type.
func (g *grouper) aggregate(n *pg.Node) *pg.Node {
	g.combines = true
	f := n.GetFuncCall()
	parts := sqltree.Names(f.Funcname)
	name := parts[len(parts)-1]
	fn := g.a.schema.Functions[name]
	if !fn.Builtin || len(parts) > 1 && parts[0] != "pg_catalog" || f.AggWithinGroup || f.AggOrder != nil || f.FuncVariadic ||
		!g.a.settledEverywhere(n, true) {
		g.refuse("aggregate " + name + " needs all rows")
		return n
	}
	kind, isVariance := variances[name]
	switch {
	case f.AggDistinct && (!g.ofKeys || isVariance):
		return g.distinct(n, name)
	case isVariance:
		return g.variance(n, kind)
	}
	switch name {
	case "count":
		return replaced(exprOf("COALESCE(pg_catalog.sum($1), 0)::pg_catalog.int8"), g.column(n))
	case "sum":
		i := g.add(n)
		return replaced(exprOf("pg_catalog.sum($1)::"+typePlaceholder, g.source, i+1), collectedColumn(i))
	case "avg":
		if g.a.isVolatile(n) {
			g.refuse("its sum and its count would be of different values")
		}
		sum, count := g.add(renamed(n, "sum")), g.add(renamed(n, "count"))
		g.in.averages = append(g.in.averages, summed{column: sum})
		return replaced(exprOf("pg_catalog.sum($1) OPERATOR(pg_catalog./) pg_catalog.sum($2)::"+averagePlaceholder, g.source, sum+1),
			collectedColumn(sum), collectedColumn(count))
	case "min", "max", "bool_and", "bool_or", "every", "bit_and", "bit_or", "bit_xor":
		return replaced(exprOf("pg_catalog.%s($1)", name), g.column(n))
	}
	g.refuse("aggregate " + name + " needs all rows")
	return n
}

// renamed gives the same call with another function of pg_catalog.
func renamed(n *pg.Node, name string) *pg.Node {
	n = proto.Clone(n).(*pg.Node)
	n.GetFuncCall().Funcname = []*pg.Node{pg.MakeStrNode("pg_catalog"), pg.MakeStrNode(name)}
	return n
}

// distinct is a DISTINCT aggregate over a column by which the fragment is grouped. That column is NULL where FILTER rejects a row.
func (g *grouper) distinct(n *pg.Node, name string) *pg.Node {
	f := n.GetFuncCall()
	_, isVariance := variances[name]
	if !isVariance && !slices.Contains([]string{"count", "sum", "avg", "min", "max"}, name) || len(f.Args) != 1 ||
		f.Args[0].GetRowExpr() != nil || g.record(bareName(f.Args[0])) || isVariance && !hasColumn(f.Args[0]) || !g.a.settledEverywhere(n, false) {
		g.refuse("aggregate " + name + " needs all rows")
		return n
	}
	value := f.Args[0]
	if f.AggFilter != nil {
		value = replaced(exprOf("CASE WHEN $1 THEN $2 END"), f.AggFilter, value)
	}
	i := g.add(value)
	g.grouped = append(g.grouped, i)
	n = proto.Clone(n).(*pg.Node)
	n.GetFuncCall().Args, n.GetFuncCall().AggFilter = []*pg.Node{collectedColumn(i)}, nil
	return n
}

func hasColumn(n *pg.Node) bool {
	return sqltree.Contains(n, func(n *pg.Node) bool { return n.GetColumnRef() != nil })
}

// summed is a column of partial sums. Only its type tells whether the final step is exact: see Gather.Fit.
type summed struct {
	column   int
	variance bool // of a variance, not of an avg
}

func (s summed) fits(oid uint32) bool {
	if s.variance {
		return isExactType(oid)
	}
	return averageDivisor[oid] != ""
}
