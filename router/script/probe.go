package script

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
)

// Untyped stands in a Probe for the type of a literal within ROW(…), which has none. No value of this type can be written in SQL.
const Untyped = "pg_catalog.gtsvector"

// Probe returns a query that has the columns of a statement, and writes nothing. It is not meant to run: a shard tells by it what a RowDescription
// leaves out, which are domains, collations and the fields of records. It is "" if there is no such query.
func Probe(sql string) string {
	n := sqltree.One(sql)
	if n == nil {
		return ""
	}
	query, ok := reading(n), true
	sqltree.Walk(query, func(n *pg.Node) {
		if cte := n.GetCommonTableExpr(); cte != nil {
			cte.Ctequery = reading(cte.Ctequery)
			ok = ok && cte.Ctequery != nil
		}
	})
	if query == nil || !ok {
		return ""
	}
	s := query.GetSelectStmt()
	if len(s.TargetList) == 1 && s.FromClause == nil && s.WithClause == nil { // a sub-query would hide the fields of its record
		if link := s.TargetList[0].GetResTarget().Val.GetSubLink(); link.GetSubLinkType() == pg.SubLinkType_EXPR_SUBLINK {
			query, s = link.Subselect, link.Subselect.GetSelectStmt()
		}
	}
	if s.GroupClause == nil && s.DistinctClause == nil && s.LimitOption != pg.LimitOption_LIMIT_OPTION_WITH_TIES { // Untyped cannot be compared
		s.SortClause = nil
		for _, target := range s.TargetList {
			castUntyped(target.GetResTarget().Val.GetRowExpr())
		}
	}
	if probe, ok := sqltree.Deparse(query); ok {
		return probe
	} else if ReadQuery(sql).Writes {
		return ""
	}
	return sql + "\n"
}

// reading returns a SELECT with the columns of a statement, or nil.
func reading(n *pg.Node) *pg.Node {
	query := sqltree.Parse("SELECT")
	s := query.GetSelectStmt()
	var table *pg.RangeVar
	switch v := n.Node.(type) {
	case *pg.Node_SelectStmt:
		return n
	case *pg.Node_InsertStmt:
		table, s.WithClause, s.TargetList = v.InsertStmt.Relation, v.InsertStmt.WithClause, v.InsertStmt.ReturningList
	case *pg.Node_UpdateStmt:
		table, s.WithClause, s.TargetList, s.FromClause = v.UpdateStmt.Relation, v.UpdateStmt.WithClause, v.UpdateStmt.ReturningList, v.UpdateStmt.FromClause
	case *pg.Node_DeleteStmt:
		table, s.WithClause, s.TargetList, s.FromClause = v.DeleteStmt.Relation, v.DeleteStmt.WithClause, v.DeleteStmt.ReturningList, v.DeleteStmt.UsingClause
	default:
		return nil
	}
	version := func(n *pg.Node) bool {
		names := sqltree.Names(n.GetColumnRef().GetFields())
		return len(names) > 0 && (names[0] == "old" || names[0] == "new")
	}
	if sqltree.Contains(query, version) {
		return nil
	}
	if s.TargetList != nil { // else the role may lack the privilege to read
		s.FromClause = slices.Insert(s.FromClause, 0, &pg.Node{Node: &pg.Node_RangeVar{RangeVar: table}})
	}
	return query
}

func castUntyped(row *pg.RowExpr) {
	for i, field := range row.GetArgs() {
		if c := field.GetAConst(); c.GetIsnull() || c.GetSval() != nil {
			row.Args[i] = sqltree.Parse("SELECT NULL::" + Untyped).GetSelectStmt().TargetList[0].GetResTarget().Val
		}
		castUntyped(field.GetRowExpr())
	}
}
