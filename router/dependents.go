package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
)

// dependents gives the columns of s that stand outside of aggregates although GROUP BY does not have them. PostgreSQL allows that where GROUP
// BY has the primary key of their table. The final step does not know that key, so its GROUP BY must have these columns; that makes no other
// groups. copies says that the final step does not have reference tables either.
func (a *catalog) dependents(s *pg.SelectStmt, env *cteEnv, copies bool) (columns []*pg.Node) {
	grouped := map[string]bool{}
	for _, n := range s.GroupClause {
		if n.GetGroupingSet() != nil {
			return nil
		}
		if i := ordinal(n); i > 0 && i <= len(s.TargetList) {
			n = s.TargetList[i-1].GetResTarget().GetVal()
		}
		grouped[columnName(n)] = true
	}
	if len(grouped) == 0 {
		return nil
	}
	used := a.unaggregated(s)
	var from func(*pg.Node)
	from = func(n *pg.Node) {
		if j := n.GetJoinExpr(); j != nil {
			from(j.Larg)
			from(j.Rarg)
			return
		}
		v := n.GetRangeVar()
		if v == nil || len(v.GetAlias().GetColnames()) > 0 || v.Schemaname == "" && env.find(v.Relname) != nil {
			return
		}
		table, _ := a.table(v)
		name := v.Relname
		if v.Alias != nil {
			name = v.Alias.Aliasname
		}
		in := func(set map[string]bool, column string) bool { return set[column] || set[name+"."+column] }
		if table == nil || table.Kind.Replicated() && !copies || len(table.Primary) == 0 ||
			slices.ContainsFunc(table.Primary, func(c string) bool { return !in(grouped, c) }) {
			return
		}
		for _, c := range table.Columns {
			if (in(used, c.Name) || in(used, "*")) && !in(grouped, c.Name) {
				columns = append(columns, exprOf("%s.%s", identifier(name), identifier(c.Name)))
			}
		}
	}
	for _, n := range s.FromClause {
		from(n)
	}
	return columns
}

// unaggregated gives the names of the columns that s uses outside of aggregates, FROM and WHERE.
func (a *catalog) unaggregated(s *pg.SelectStmt) map[string]bool {
	used := map[string]bool{}
	behind := proto.Clone(&pg.SelectStmt{
		TargetList: s.TargetList, HavingClause: s.HavingClause, SortClause: s.SortClause, DistinctClause: s.DistinctClause, WindowClause: s.WindowClause,
	})
	sqltree.Transform(behind.ProtoReflect(), func(n *pg.Node) (*pg.Node, bool) {
		if f := n.GetFuncCall(); f != nil && f.Over == nil && a.isAggregate(f) || jsonAggregates(n) {
			return n, true
		}
		used[columnName(n)] = true
		return n, false
	})
	return used
}

// columnName is a reference to a column as it is written, without quotes; "" for all else.
func columnName(n *pg.Node) (name string) {
	for i, f := range n.GetColumnRef().GetFields() {
		if i > 0 {
			name += "."
		}
		if f.GetAStar() != nil {
			name += "*"
		}
		name += f.GetString_().GetSval()
	}
	return name
}
