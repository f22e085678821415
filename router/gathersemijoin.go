package router

import (
	"slices"
	"strings"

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
		arm := conjunction(w.filters(use))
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

// filters returns conditions that the rows meet which matter to one use of a scan.
func (w *narrower) filters(use scanUse) (conditions []*pg.Node) {
	var values []*pg.Node
	var key []*node // the columns of one table, each of which is all that one of values follows
	var rest []*pg.Node
	for i, c := range use.columns {
		e := use.columnAt(i)
		if !c.filters || e == nil || arrayTypes[c.node.keyType] == "" {
			continue
		}
		found := w.partners(e, c.outer(), map[*node]bool{c.node: true})
		if conditions = append(conditions, found...); len(c.outer()) == 1 && (key == nil || key[0].relation == c.outer()[0].relation) {
			values, key = append(values, e), append(key, c.outer()[0])
		} else {
			rest = append(rest, found...)
		}
	}
	if len(key) > 1 && isPrimaryKey(key...) { // an index then finds the rows by all these columns
		if query := w.restricted(key, map[*node]bool{}); query != nil {
			row := exprOf("(NULL, NULL)")
			row.GetRowExpr().Args = values
			return append(rest, isIn(row, query))
		}
	}
	return conditions
}

// partners returns conditions on an expression that follows some nodes. There is one for each reference table with a restriction among these nodes and those
// that they follow.
func (w *narrower) partners(e *pg.Node, follows []*node, seen map[*node]bool) (conditions []*pg.Node) {
	for next := slices.Clone(follows); len(next) > 0; next = next[1:] {
		if n := next[0]; !seen[n] {
			seen[n], next = true, append(next, n.follows...)
			if query := w.restricted([]*node{n}, seen); query != nil {
				conditions = append(conditions, isIn(e, query))
			}
		}
	}
	return conditions
}

// restricted returns the query for the values that some columns of one table have in the rows that matter. It is nil unless that is a reference table with a
// restriction. Further tables restrict it only for its primary key: the shards would otherwise all read a table of links, which is often large.
func (w *narrower) restricted(columns []*node, seen map[*node]bool) *pg.SelectStmt {
	r := columns[0].relation
	if !w.readings.named[r] || !r.isTable() || !r.table.Kind.Replicated() || r.table.Policies {
		return nil
	}
	where := slices.DeleteFunc(slices.Clone(r.conditions), func(c *pg.Node) bool { return !w.a.settledEverywhere(c, false) })
	for _, c := range r.columns {
		if c.node != nil && arrayTypes[c.node.keyType] != "" && !seen[c.node] && isPrimaryKey(columns...) {
			seen[c.node] = true
			where = append(where, w.partners(exprOf("%s", identifier(c.name)), c.node.follows, seen)...)
		}
	}
	if len(where) == 0 {
		return nil
	}
	list := make([]string, len(columns))
	for i, n := range columns {
		if list[i] = identifier(n.column()); n.keyType == topology.KeyText { // it may have another collation than the column of the scan
			list[i] += ` COLLATE "default"`
		}
	}
	s := selectOf("SELECT " + strings.Join(list, ", ") + " FROM " + r.table.SQL())
	s.WhereClause = conjunction(where)
	return s
}

// isIn returns the condition e IN (query).
func isIn(e *pg.Node, query *pg.SelectStmt) *pg.Node {
	in := exprOf("NULL IN (SELECT)")
	in.GetSubLink().Testexpr, in.GetSubLink().Subselect = e, &pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: query}}
	return in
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

// isPrimaryKey reports whether some columns of one relation are the primary key of a table.
func isPrimaryKey(columns ...*node) bool {
	var names []string
	for _, n := range columns {
		names = append(names, n.column())
	}
	return names[0] != "" && slices.Equal(slices.Sorted(slices.Values(names)), slices.Sorted(slices.Values(columns[0].relation.table.Primary)))
}
