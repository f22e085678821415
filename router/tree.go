package router

import (
	"fmt"
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
)

// transformed is a copy of n after transform.
func transformed(n *pg.Node, f func(*pg.Node) (*pg.Node, bool)) *pg.Node {
	if n == nil {
		return nil
	}
	if other, done := f(n); done {
		return other
	}
	n = proto.Clone(n).(*pg.Node)
	sqltree.Transform(n.ProtoReflect(), f)
	return n
}

// exprOf parses an expression that the proxy has written.
func exprOf(format string, args ...any) *pg.Node {
	return selectOf("SELECT " + fmt.Sprintf(format, args...)).TargetList[0].GetResTarget().Val
}

// selectOf parses a query that the proxy has written.
func selectOf(sql string) *pg.SelectStmt { return sqltree.Parse(sql).GetSelectStmt() }

// deparse gives the text of a query.
func deparse(s *pg.SelectStmt) (sql string, ok bool) {
	return sqltree.Deparse(&pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: s}})
}

// renumber numbers the parameters of a statement from 1 without gaps. It gives the number (0-based) that each had before.
func renumber(s proto.Message) []int {
	var used []int
	each := func(visit func(*pg.ParamRef)) {
		sqltree.Transform(s.ProtoReflect(), func(n *pg.Node) (*pg.Node, bool) {
			if p := n.GetParamRef(); p != nil {
				visit(p)
			}
			return n, false
		})
	}
	each(func(p *pg.ParamRef) { used = append(used, int(p.Number)-1) })
	slices.Sort(used)
	used = slices.Compact(used)
	seen := map[*pg.ParamRef]bool{} // one may stand at two places
	each(func(p *pg.ParamRef) {
		if !seen[p] {
			seen[p] = true
			at, _ := slices.BinarySearch(used, int(p.Number)-1)
			p.Number = int32(at) + 1
		}
	})
	return used
}

func isSubLink(n *pg.Node) bool { return n.GetSubLink() != nil }

// bareName gives the name of a column reference that has no table before it, "" for all other nodes.
func bareName(n *pg.Node) string {
	if c := n.GetColumnRef(); c != nil && len(c.Fields) == 1 {
		return c.Fields[0].GetString_().GetSval()
	}
	return ""
}

// ordinal gives the number by which GROUP BY, ORDER BY or DISTINCT ON name a target, 0 for all other nodes.
func ordinal(n *pg.Node) int {
	if v, ok := n.GetAConst().GetVal().(*pg.A_Const_Ival); ok {
		return int(v.Ival.Ival)
	}
	return 0
}

// isStar reports whether a target is * or relation.*.
func isStar(n *pg.Node) bool {
	v := n.GetResTarget().GetVal()
	if i := v.GetAIndirection(); i != nil {
		return i.Indirection[len(i.Indirection)-1].GetAStar() != nil
	}
	c := v.GetColumnRef()
	return c != nil && c.Fields[len(c.Fields)-1].GetAStar() != nil
}
