package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/topology"
)

// In lineitem JOIN part ON l_partkey = p_partkey WHERE p_brand = 'x', with part a reference table, each shard knows which of its line items matter. So the
// scan gets the condition l_partkey IN (SELECT p_partkey FROM part WHERE p_brand = 'x'). The links are those of a Narrowing, and reach into sub-queries.

// semiJoin adds such conditions to the scans that may read a large part of a table.
func (w *narrower) semiJoin() {
	for i, scan := range w.f.Scans {
		narrowing := w.f.NarrowingOf(i, &Args{})
		if scan.t.Kind != Scatter || narrowing != nil && !narrowing.Broad {
			continue
		}
		use, filter := w.filterOf(i)
		if filter == nil {
			continue
		}
		if form := w.formWith(use, filter); form != nil {
			w.f.Scans[i] = form
		}
		if narrowing == nil {
			continue
		}
		if form := w.formWith(use, conjunction([]*pg.Node{w.added[narrowing.Form], filter})); form != nil {
			narrowing.Form = form
		}
	}
}

// filterOf returns a use of a scan, and a condition that the rows meet which matter to any of its uses. The condition is nil if there is none.
func (w *narrower) filterOf(scan int) (last scanUse, filter *pg.Node) {
	var arms []*pg.Node
	for _, use := range w.uses {
		if use.scan != scan {
			continue
		}
		var all []*pg.Node
		for i, c := range use.columns {
			if e := use.columnAt(i); c.filters && e != nil {
				all = append(all, w.partners(e, c.node, c.outer(), map[*node]bool{})...)
			}
		}
		arm := conjunction(all)
		if arm == nil {
			return use, nil
		}
		if last = use; !slices.ContainsFunc(arms, func(n *pg.Node) bool { return proto.Equal(n, arm) }) {
			arms = append(arms, arm)
		}
	}
	if len(arms) > 1 {
		return last, pg.MakeBoolExprNode(pg.BoolExprType_OR_EXPR, arms, 0)
	}
	return last, conjunction(arms)
}

// partners returns conditions on e, the expression of a column that follows some nodes. There is one for each reference table with a restriction among these
// nodes and those that they follow.
func (w *narrower) partners(e *pg.Node, column *node, follows []*node, seen map[*node]bool) (conditions []*pg.Node) {
	if seen[column] || arrayTypes[column.keyType] == "" {
		return nil
	}
	seen[column] = true
	for next := slices.Clone(follows); len(next) > 0; next = next[1:] {
		n := next[0]
		if seen[n] {
			continue
		}
		seen[n], next = true, append(next, n.follows...)
		if values := w.restricted(n, seen); values != nil {
			in := exprOf("NULL IN (SELECT)")
			in.GetSubLink().Testexpr, in.GetSubLink().Subselect = e, &pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: values}}
			conditions = append(conditions, in)
		}
	}
	return conditions
}

// restricted returns the query for the values that n has in the rows that matter. It is nil unless n is a column of a reference table with a restriction.
// Further tables restrict it only if n is its primary key: the shards would otherwise all read a table of links, which is often large.
func (w *narrower) restricted(n *node, seen map[*node]bool) *pg.SelectStmt {
	r := n.relation
	if !w.readings.named[r] || !r.isTable() || !r.table.Kind.Replicated() || r.table.Policies {
		return nil
	}
	where := slices.DeleteFunc(slices.Clone(r.conditions), func(c *pg.Node) bool { return !w.a.settledEverywhere(c, false) })
	for _, c := range r.columns {
		if c.node != nil && n.isPrimaryKey() {
			where = append(where, w.partners(exprOf("%s", identifier(c.name)), c.node, c.node.follows, seen)...)
		}
	}
	if len(where) == 0 {
		return nil
	}
	value := identifier(n.column())
	if n.keyType == topology.KeyText { // the column may have another collation than that of the scan
		value += ` COLLATE "default"`
	}
	s := selectOf("SELECT " + value + " FROM " + identifier(r.table.Schema) + "." + identifier(r.table.Name))
	s.WhereClause = conjunction(where)
	return s
}

// column returns the name that n has in its table, "" if it is no column of a table.
func (n *node) column() string {
	if n.relation == nil || n.relation.table == nil {
		return ""
	}
	if i := slices.IndexFunc(n.relation.columns, func(c output) bool { return c.node == n }); i >= 0 {
		return n.relation.table.Columns[i].Name
	}
	return ""
}

func (n *node) isPrimaryKey() bool {
	name := n.column()
	return name != "" && slices.Equal(n.relation.table.Primary, []string{name})
}
