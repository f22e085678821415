package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
)

// ORMs write (SELECT * FROM songs s WHERE …) x, and use one column of x. Such a * is replaced by the columns that are used, so that no others are gathered.

// pruneStars replaces * in the sub-queries of top, from the outside in.
func (g *gatherer) pruneStars(top *pg.SelectStmt) {
	env := withAllCTEs(top.ProtoReflect(), nil)
	g.pruneFrom(top, env)
	sqltree.WalkMessage(top.ProtoReflect(), func(n *pg.Node) {
		if link := n.GetSubLink(); link.GetSubLinkType() == pg.SubLinkType_EXISTS_SUBLINK {
			g.pruneStar(link.Subselect.GetSelectStmt(), env, func(string) bool { return false })
		}
		g.pruneFrom(n.GetSelectStmt(), env)
	})
}

// pruneFrom replaces * in the sub-queries that stand in the FROM list of s.
func (g *gatherer) pruneFrom(s *pg.SelectStmt, env *cteEnv) {
	if s.GetLarg() != nil {
		g.pruneFrom(s.Larg, env)
		g.pruneFrom(s.Rarg, env)
	}
	if s == nil || slices.ContainsFunc(s.TargetList, isBareStar) {
		return
	}
	for next := slices.Clone(s.FromClause); len(next) > 0; next = next[1:] {
		if j := next[0].GetJoinExpr(); j != nil && !j.IsNatural && j.Alias == nil { // others hide which columns are used
			next = append(next, j.Larg, j.Rarg)
		}
		sub := next[0].GetRangeSubselect()
		query := sub.GetSubquery()
		if !slices.ContainsFunc(query.GetSelectStmt().GetTargetList(), isStar) || len(sub.Alias.GetColnames()) > 0 {
			continue
		}
		sub.Subquery = nil // its names do not mean its own result
		used, name := g.usedIn(s.ProtoReflect(), env), sub.Alias.GetAliasname()
		sub.Subquery = query
		if _, columns, _ := g.columnNames(next[0], env); !g.usesRow(used, name, columns) {
			g.pruneStar(query.GetSelectStmt(), env, func(column string) bool { return used.has(name, column) })
		}
	}
}

// usesRow reports whether a query may use the whole rows of a member of FROM: as x, as x.*, or as x.f, which calls f(x).
func (g *gatherer) usesRow(used usedColumns, name string, columns []string) bool {
	for c := range used {
		_, function := g.a.schema.Functions[c.column]
		if c.table == "" && c.column == name || c.table == name && (c.column == "" || function && !slices.Contains(columns, c.column)) {
			return true
		}
	}
	return false
}

// pruneStar replaces * in a query with one member of FROM by the columns that are used.
func (g *gatherer) pruneStar(s *pg.SelectStmt, env *cteEnv, used func(column string) bool) {
	byNumber := func(n *pg.Node) bool { return ordinal(n.GetSortBy().GetNode()) != 0 }
	if len(s.GetFromClause()) != 1 || len(s.DistinctClause)+len(s.GroupClause) > 0 || slices.ContainsFunc(s.SortClause, byNumber) {
		return
	}
	name, columns, known := g.columnNames(s.FromClause[0], env)
	v := s.FromClause[0].GetRangeVar()
	if !known || name == "" || v != nil && !g.gathers(g.table(v, env)) || len(slices.Compact(slices.Sorted(slices.Values(columns)))) < len(columns) {
		return
	}
	var targets []*pg.Node
	dropped := false
	for _, n := range s.TargetList {
		if !isStarOf(n, name) {
			targets = append(targets, n)
			continue
		}
		for _, c := range columns {
			if dropped = dropped || !used(c); used(c) {
				targets = append(targets, pg.MakeResTargetNodeWithVal(exprOf("%s.%s", identifier(name), identifier(c)), 0))
			}
		}
	}
	if !dropped {
		return
	}
	if s.TargetList = targets; len(targets) == 0 {
		s.TargetList = selectOf("SELECT 1").TargetList
	}
	if v != nil {
		g.pruned[v] = name
	}
}

// isStarOf reports whether a target is * or name.*.
func isStarOf(n *pg.Node, name string) bool {
	return isBareStar(n) || isStar(n) && columnName(n.GetResTarget().Val) == name+".*"
}

// columnNames returns the name of a table or sub-query in FROM, and the names of its columns. known is false if it may have others.
func (g *gatherer) columnNames(n *pg.Node, env *cteEnv) (name string, columns []string, known bool) {
	if v := n.GetRangeVar(); v != nil {
		if name = v.Relname; v.Alias != nil {
			name = v.Alias.Aliasname
		}
		if table := g.table(v, env); table != nil {
			return name, tableColumns(table, v.Alias), true
		}
		return name, nil, false
	}
	alias, s := n.GetRangeSubselect().GetAlias(), n.GetRangeSubselect().GetSubquery().GetSelectStmt()
	known = len(s.GetTargetList()) > 0 && s.WithClause == nil
	for _, target := range s.GetTargetList() {
		switch t := target.GetResTarget(); {
		case t.Name != "":
			columns = append(columns, t.Name)
		case isStar(target) && len(s.FromClause) == 1:
			of, inner, all := g.columnNames(s.FromClause[0], env)
			columns, known = append(columns, inner...), known && all && isStarOf(target, of)
		case !isStar(target) && (t.Val.GetColumnRef() != nil || t.Val.GetFuncCall() != nil):
			columns = append(columns, targetName(t.Val))
		default:
			known = false
		}
	}
	copy(columns, sqltree.Names(alias.GetColnames()))
	return alias.GetAliasname(), columns, known
}

// demandPrivileges makes the text of s need the right to read all columns that * has stood for, until undo is called. PostgreSQL checks that right
// also for columns that it does not read.
func (g *gatherer) demandPrivileges(s *pg.SelectStmt) (undo func()) {
	var added []func()
	var visit func(*pg.SelectStmt)
	visit = func(s *pg.SelectStmt) {
		if s.GetLarg() != nil {
			visit(s.Larg)
			visit(s.Rarg)
		}
		if from := s.GetFromClause(); len(from) == 1 && g.pruned[from[0].GetRangeVar()] != "" {
			added = append(added, addCondition(s, exprOf("true OR %s.* IS NULL", identifier(g.pruned[from[0].GetRangeVar()]))))
		}
	}
	if len(g.pruned) > 0 {
		sqltree.Walk(&pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: s}}, func(n *pg.Node) { visit(n.GetSelectStmt()) })
	}
	return func() {
		for _, undo := range added {
			undo()
		}
	}
}
