package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/shardkey"
	"shardproxy/topology"
)

// Facts are what the conjuncts of a condition say of shard keys. A fact is only taken from a
// condition that removes rows of the very relation it speaks of (sides), and only from operators
// that are not true for NULL: then no row that breaks it can matter to the statement, wherever
// it is stored.

// conditionReader reads one WHERE or ON clause.
type conditionReader struct {
	*reader
	scope    *scope
	filtered sides // the members of scope of which the condition removes rows
}

// condition reads a WHERE or ON clause: its facts and all that is nested in it.
func (a *reader) condition(n *pg.Node, sc *scope, filtered sides) {
	c := &conditionReader{a, sc, filtered}
	c.read(n)
	for _, part := range conjuncts(n) {
		c.noteCondition(part)
	}
}

// read reads the clause, or a part of it that must be true as well.
func (a *conditionReader) read(n *pg.Node) {
	switch v := n.GetNode().(type) {
	case *pg.Node_BoolExpr:
		switch v.BoolExpr.Boolop {
		case pg.BoolExprType_AND_EXPR:
			for _, arg := range v.BoolExpr.Args {
				a.read(arg)
			}
			return
		case pg.BoolExprType_OR_EXPR:
			for node, set := range a.alternatives(v.BoolExpr.Args) {
				node.among = append(node.among, set)
			}
			a.noteArms(v.BoolExpr.Args)
		}
	case *pg.Node_NullTest:
		for node, set := range a.nullFacts(v.NullTest) {
			node.among = append(node.among, set)
		}
	case *pg.Node_AExpr:
		a.unseenOperator(v.AExpr.Name)
		if a.equality(v.AExpr) {
			return
		}
	case *pg.Node_SubLink:
		if a.inQuery(v.SubLink) || a.exists(v.SubLink) {
			return
		}
	}
	a.expression(n, a.scope)
}

// equality takes the facts of a comparison by =, and reads the expressions in it. It returns false for any other form: the caller then has to
// read the expressions.
func (a *conditionReader) equality(e *pg.A_Expr) bool {
	switch {
	case a.operator(e.Name) != "=":
		return false
	case e.Kind == pg.A_Expr_Kind_AEXPR_OP:
		l, r := e.Lexpr.GetRowExpr(), e.Rexpr.GetRowExpr()
		if l == nil || r == nil || len(l.Args) != len(r.Args) {
			a.equal(e.Lexpr, e.Rexpr)
			return true
		}
		for i := range l.Args {
			a.equal(l.Args[i], r.Args[i])
		}
		return true
	}
	for node, set := range a.comparisonFacts(e) {
		node.among = append(node.among, set)
	}
	return false
}

// equal takes the fact that l = r, and reads both expressions.
func (a *conditionReader) equal(l, r *pg.Node) {
	lc, lok := a.scope.resolve(l)
	rc, rok := a.scope.resolve(r)
	if lok && lc.node != nil {
		a.noteParamType(r, lc.node.keyType, false)
	}
	if rok && rc.node != nil {
		a.noteParamType(l, rc.node.keyType, false)
	}
	switch {
	case lok && rok:
		tie(lc, rc, a.filtered)
	case lok && lc.removable(a.filtered):
		a.equalTo(lc.node, r)
		return
	case rok && rc.removable(a.filtered):
		a.equalTo(rc.node, l)
		return
	}
	a.equalAsText(l, r)
	a.equalAsText(r, l)
	a.expression(l, a.scope)
	a.expression(r, a.scope)
}

// equalTo takes the fact that column n is equal to expression e, and reads e.
func (a *conditionReader) equalTo(n *node, e *pg.Node) {
	if set, ok := a.constantList([]*pg.Node{e}, n.keyType); ok && a.inCondition(set) {
		n.among = append(n.among, set)
	}
	if sub := e.GetSubLink(); sub != nil && sub.SubLinkType == pg.SubLinkType_EXPR_SUBLINK {
		n.follow(a.subquery(sub, a.scope))
		return
	}
	a.expression(e, a.scope)
}

// removable reports whether a condition on column c removes rows of the table that c belongs to. filtered are the tables of which the
// condition removes rows.
func (c reference) removable(filtered sides) bool {
	return c.node != nil && c.filters && c.local && filtered.has(c.item)
}

// tie takes the fact that two columns are equal: rows of either table matter only together with rows of the other that have the same value.
func tie(x, y reference, filtered sides) {
	if x.node == nil || y.node == nil || x.node.keyType != y.node.keyType {
		return
	}
	if x.removable(filtered) {
		x.node.follows = append(x.node.follows, y.node)
	}
	if y.removable(filtered) {
		y.node.follows = append(y.node.follows, x.node)
	}
}

// follow takes the fact that n is equal to a value in the only column of rows.
func (n *node) follow(rows rowset) {
	if len(rows.columns) == 1 && !rows.open {
		if other := rows.columns[0].node; other != nil && other.keyType == n.keyType {
			n.follows = append(n.follows, other)
		}
	}
}

// inQuery takes the facts of key IN (SELECT …), which is key = ANY (SELECT …) too: the key has a
// value of the query, and of the query only the rows with the key's value matter.
func (a *conditionReader) inQuery(s *pg.SubLink) bool {
	if s.SubLinkType != pg.SubLinkType_ANY_SUBLINK || a.ownOperator("=") || len(s.OperName) > 0 && a.operator(s.OperName) != "=" {
		return false
	}
	if a.sameRows(s) {
		return true
	}
	keys := []*pg.Node{s.Testexpr}
	if row := s.Testexpr.GetRowExpr(); row != nil {
		keys = row.Args
	}
	rows := a.subquery(s, a.scope)
	for i, k := range keys {
		c, ok := a.scope.resolve(k)
		if !ok || c.node == nil || rows.open || len(rows.columns) != len(keys) {
			continue
		}
		if c.removable(a.filtered) {
			c.node.follow(rowset{columns: rows.columns[i : i+1]})
		}
		if out := rows.columns[i]; out.filters && out.node.keyType == c.node.keyType {
			out.node.follows = append(out.node.follows, c.node)
		}
	}
	return true
}

// exists takes the facts of EXISTS (SELECT … WHERE inner = outer): the outer column has a value of the inner one. It returns false for any other
// condition, of which it has read nothing.
func (a *conditionReader) exists(s *pg.SubLink) bool {
	query := s.Subselect.GetSelectStmt()
	if s.SubLinkType != pg.SubLinkType_EXISTS_SUBLINK || query == nil {
		return false
	}
	a.subquery(s, a.scope)
	inner := a.selected
	if inner.level.aggregate || query.HavingClause != nil || len(query.GroupClause) > 0 { // it may give a row although WHERE leaves none
		return true
	}
	for _, n := range conjuncts(query.WhereClause) {
		e := n.GetAExpr()
		if e.GetKind() != pg.A_Expr_Kind_AEXPR_OP || a.operator(e.Name) != "=" {
			continue
		}
		for _, pair := range [][2]*pg.Node{{e.Lexpr, e.Rexpr}, {e.Rexpr, e.Lexpr}} {
			own, _ := inner.resolve(pair[0])
			other, resolved := inner.resolve(pair[1])
			if c, _ := a.scope.resolve(pair[1]); own.local && resolved && !other.local && c.removable(a.filtered) {
				c.node.follow(rowset{columns: []output{own.output}})
			}
		}
	}
	return true
}

// alternatives gives the facts that hold whichever arm of an OR is true: for each key that every arm limits to constants, the constants of all
// arms.
func (a *conditionReader) alternatives(arms []*pg.Node) map[*node]keySet {
	var facts map[*node]keySet
	for i, arm := range arms {
		here := a.constantFacts(arm)
		if i == 0 {
			facts = here
			continue
		}
		for n, set := range facts {
			if more, ok := here[n]; ok {
				facts[n] = append(set[:len(set):len(set)], more...)
			} else {
				delete(facts, n)
			}
		}
	}
	return facts
}

// noteArms keeps the facts of each arm of an OR, for the tables of which the first one speaks. The arms may limit different columns: see placer.findByArms.
func (a *conditionReader) noteArms(arms []*pg.Node) {
	facts := make([]map[*node]keySet, len(arms))
	for i, arm := range arms {
		facts[i] = a.constantFacts(arm)
	}
	for _, r := range a.sharded {
		if slices.ContainsFunc(r.columns, func(c output) bool { return facts[0][c.node] != nil }) {
			r.ors = append(r.ors, facts)
		}
	}
}

// constantFacts gives the keys that a condition limits to constants. It does not read the expressions of the condition; read does.
func (a *conditionReader) constantFacts(n *pg.Node) map[*node]keySet {
	switch v := n.GetNode().(type) {
	case *pg.Node_AExpr:
		return a.comparisonFacts(v.AExpr)
	case *pg.Node_NullTest:
		return a.nullFacts(v.NullTest)
	case *pg.Node_BoolExpr:
		switch v.BoolExpr.Boolop {
		case pg.BoolExprType_OR_EXPR:
			return a.alternatives(v.BoolExpr.Args)
		case pg.BoolExprType_AND_EXPR:
			facts := map[*node]keySet{}
			for _, arg := range v.BoolExpr.Args {
				for n, set := range a.constantFacts(arg) {
					if old, ok := facts[n]; !ok || len(set) < len(old) {
						facts[n] = set
					}
				}
			}
			return facts
		}
	}
	return nil
}

// placesNull reports whether all rows that have NULL in column c are on the shard of topology.NullKey, and a condition on c removes others.
func (a *conditionReader) placesNull(c reference) bool {
	if !c.removable(a.filtered) || c.nulled || c.node.relation == nil {
		return false
	}
	table := c.node.relation.table
	return table != nil && table.Kind.ByKey() && c.node == c.node.relation.key()
}

// nullFacts gives the key that a condition limits to NULL.
func (a *conditionReader) nullFacts(t *pg.NullTest) map[*node]keySet {
	if c, ok := a.scope.resolve(t.Arg); ok && t.Nulltesttype == pg.NullTestType_IS_NULL && a.placesNull(c) {
		return map[*node]keySet{c.node: {{origin: fromNull, keyType: c.node.keyType, null: shardkey.NullPlaced}}}
	}
	return nil
}

// comparisonFacts are the keys that a comparison limits to constants: key = c, key IN (c, …),
// key = ANY (array), key IS NOT DISTINCT FROM c, and rows of those.
func (a *conditionReader) comparisonFacts(e *pg.A_Expr) map[*node]keySet {
	if a.operator(e.Name) != "=" {
		return nil
	}
	facts := map[*node]keySet{}
	note := func(l, r *pg.Node, read func(*pg.Node, topology.KeyType) (keySet, bool)) {
		if c, ok := a.scope.resolve(l); ok && c.removable(a.filtered) {
			if set, ok := read(r, c.node.keyType); ok && a.inCondition(set) {
				facts[c.node] = set
				a.noteParamType(r, c.node.keyType, e.Kind == pg.A_Expr_Kind_AEXPR_OP_ANY)
			}
		}
	}
	single := func(n *pg.Node, t topology.KeyType) (keySet, bool) {
		s, ok := a.constant(n, t)
		return keySet{s}, ok
	}
	switch e.Kind {
	case pg.A_Expr_Kind_AEXPR_OP:
		l, r := []*pg.Node{e.Lexpr}, []*pg.Node{e.Rexpr}
		if lr, rr := e.Lexpr.GetRowExpr(), e.Rexpr.GetRowExpr(); lr != nil && rr != nil && len(lr.Args) == len(rr.Args) {
			l, r = lr.Args, rr.Args
		}
		for i := range l {
			note(l[i], r[i], single)
			note(r[i], l[i], single)
		}
	case pg.A_Expr_Kind_AEXPR_NOT_DISTINCT:
		for _, sides := range [][2]*pg.Node{{e.Lexpr, e.Rexpr}, {e.Rexpr, e.Lexpr}} {
			if c, ok := a.scope.resolve(sides[0]); ok && a.placesNull(c) {
				note(sides[0], sides[1], single)
				for i := range facts[c.node] {
					facts[c.node][i].null = shardkey.NullPlaced
				}
			}
		}
	case pg.A_Expr_Kind_AEXPR_OP_ANY:
		note(e.Lexpr, e.Rexpr, a.constants)
	case pg.A_Expr_Kind_AEXPR_IN:
		list := e.Rexpr.GetList().GetItems()
		row := e.Lexpr.GetRowExpr()
		if row == nil {
			note(e.Lexpr, e.Rexpr, func(_ *pg.Node, t topology.KeyType) (keySet, bool) { return a.constantList(list, t) })
			break
		}
		for i, key := range row.Args {
			column := make([]*pg.Node, 0, len(list))
			for _, r := range list {
				if args := r.GetRowExpr().GetArgs(); len(args) == len(row.Args) {
					column = append(column, args[i])
				}
			}
			if len(column) == len(list) {
				note(key, &pg.Node{Node: &pg.Node_List{List: &pg.List{Items: column}}},
					func(_ *pg.Node, t topology.KeyType) (keySet, bool) { return a.constantList(column, t) })
			}
		}
	}
	return facts
}
