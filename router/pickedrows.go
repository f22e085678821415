package router

import (
	"cmp"
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// pickedRows rewrites an UPDATE or DELETE that finds its rows by the ctids of a query, so that the query can be gathered:
//
//	ctid IN (SELECT ctid FROM t LIMIT 9)   →   (ctid, version) IN (SELECT ctid, version FROM t LIMIT 9)
//
// The version has the shard key, because each shard has the same ctids. It has xmin, because the write takes a later snapshot, in which another row may
// have the ctid. Other uses of ctid stay as they are, and gatherer.readable refuses them.
type pickedRows struct {
	*gatherer
	written *topology.Table
	aliases []string // other names that the queries give to ctid
}

const versionColumn = "version of shardproxy"

// pickByVersion rewrites one condition of the write n.
func (g *gatherer) pickByVersion(n *pg.Node, target *pg.RangeVar, where *pg.Node) {
	p := &pickedRows{gatherer: g, written: g.table(target, nil)}
	name := cmp.Or(target.Alias.GetAliasname(), target.Relname)
	for _, c := range conjuncts(where) {
		other := p.comparedWith(c, name)
		if other == nil || !g.a.hasOneHeap(p.written) {
			continue
		}
		rewritten := p.compare(n, name, other)
		if rewritten == nil {
			break
		}
		if c.Node = rewritten.Node; p.leaks(n) {
			g.refuse("a ctid is used as a value")
		}
		return
	}
}

// comparedWith returns the column or sub-query that a condition compares with the ctid of the written table, nil if there is none.
func (p *pickedRows) comparedWith(c *pg.Node, name string) *pg.Node {
	own := func(n *pg.Node) bool {
		ref := n.GetColumnRef()
		return isCtid(ref) && (len(ref.Fields) == 1 || ref.Fields[0].GetString_().GetSval() == name)
	}
	e, link := c.GetAExpr(), c.GetSubLink()
	switch {
	case link.GetSubLinkType() == pg.SubLinkType_ANY_SUBLINK && own(link.Testexpr) && (link.OperName == nil || p.a.operator(link.OperName) == "="):
		return c
	case e == nil || p.a.operator(e.Name) != "=":
	case e.Kind == pg.A_Expr_Kind_AEXPR_OP_ANY && own(e.Lexpr) && e.Rexpr.GetSubLink().GetSubLinkType() == pg.SubLinkType_ARRAY_SUBLINK,
		e.Kind == pg.A_Expr_Kind_AEXPR_OP && own(e.Lexpr):
		return e.Rexpr
	case e.Kind == pg.A_Expr_Kind_AEXPR_OP && own(e.Rexpr):
		return e.Lexpr
	}
	return nil
}

// compare returns the condition that compares both ctid and version with other, nil unless other has ctids of the written table.
func (p *pickedRows) compare(n *pg.Node, name string, other *pg.Node) *pg.Node {
	c := exprOf("(1, 2) = (3, 4)")
	e, ctes := c.GetAExpr(), (*withOf(n)).GetCtes()
	e.Lexpr.GetRowExpr().Args = p.identity(name)
	link := other.GetSubLink()
	switch query := link.GetSubselect().GetSelectStmt(); {
	case link == nil:
		if e.Rexpr.GetRowExpr().Args = p.trace(other, joinedOf(n), ctes); e.Rexpr.GetRowExpr().Args == nil {
			return nil
		}
	case len(query.GetTargetList()) != 1 || !p.addVersion(query, 0, ctes):
		return nil
	case link.SubLinkType == pg.SubLinkType_EXPR_SUBLINK:
		e.Rexpr = other
	default:
		c.Node = &pg.Node_SubLink{SubLink: &pg.SubLink{SubLinkType: pg.SubLinkType_ANY_SUBLINK, Testexpr: e.Lexpr, Subselect: link.Subselect}}
	}
	return c
}

// identity returns the ctid and the version of a row of the written table.
func (p *pickedRows) identity(name string) []*pg.Node {
	name = identifier(name)
	return []*pg.Node{
		exprOf("%s.ctid"+checkedTid, name),
		exprOf("ROW(%s.xmin"+checkedXid+", %s.%s)::pg_catalog.text", name, name, identifier(p.written.KeyColumn())),
	}
}

// addVersion adds the version to a query, if its target i is the ctid of the written table.
func (p *pickedRows) addVersion(s *pg.SelectStmt, i int, ctes []*pg.Node) bool {
	sorted := slices.ContainsFunc(s.SortClause, func(n *pg.Node) bool { return ordinal(n.GetSortBy().Node) != 0 })
	if sorted || s.WithClause != nil || s.GroupClause != nil || s.DistinctClause != nil {
		return false
	}
	t := s.TargetList[i].GetResTarget()
	pair := p.trace(t.Val, s.FromClause, ctes)
	if pair == nil {
		return false
	}
	p.aliases = append(p.aliases, t.Name)
	t.Val, s.TargetList = pair[0], append(s.TargetList, pg.MakeResTargetNodeWithNameAndVal(versionColumn, pair[1], 0))
	return true
}

// trace returns the ctid and the version for a column of a FROM list, nil unless the column is the ctid of the written table.
func (p *pickedRows) trace(column *pg.Node, from, ctes []*pg.Node) []*pg.Node {
	fields := sqltree.Names(column.GetColumnRef().GetFields())
	item := itemOf(from, column.GetColumnRef())
	v, query := item.GetRangeVar(), item.GetRangeSubselect().GetSubquery()
	alias := cmp.Or(v.GetAlias(), item.GetRangeSubselect().GetAlias())
	name := cmp.Or(alias.GetAliasname(), v.GetRelname())
	if name == "" || alias.GetColnames() != nil {
		return nil
	}
	at := slices.IndexFunc(ctes, func(n *pg.Node) bool {
		return v.GetSchemaname() == "" && n.GetCommonTableExpr().Ctename == v.GetRelname()
	})
	switch {
	case at >= 0 && ctes[at].GetCommonTableExpr().Aliascolnames == nil:
		query, ctes = ctes[at].GetCommonTableExpr().Ctequery, ctes[:at]
	case at < 0 && v != nil && isCtid(column.GetColumnRef()) && p.table(v, nil) == p.written:
		return p.identity(name)
	}
	i := slices.IndexFunc(query.GetSelectStmt().GetTargetList(), func(n *pg.Node) bool {
		return cmp.Or(n.GetResTarget().Name, targetName(n.GetResTarget().Val)) == sqltree.Last(fields)
	})
	if i < 0 || p.wholes[name] || !p.addVersion(query.GetSelectStmt(), i, ctes) {
		return nil
	}
	name = identifier(name)
	return []*pg.Node{exprOf("%s.%s"+checkedTid, name, identifier(sqltree.Last(fields))), exprOf("%s.%s", name, identifier(versionColumn))}
}

// leaks reports whether the rewritten statement may use a ctid under another name, or may show the added column.
func (p *pickedRows) leaks(n *pg.Node) bool {
	leaks, uses := joinedOf(n) != nil && slices.ContainsFunc(returningOf(n), isBareStar), map[string]int{}
	sqltree.Transform(n.ProtoReflect(), func(n *pg.Node) (*pg.Node, bool) {
		uses[n.GetRangeVar().GetRelname()]++
		name := n.GetString_().GetSval()
		leaks = leaks || name != "" && slices.Contains(p.aliases, name) || n.GetJoinExpr().GetIsNatural()
		return n, isChecked(n)
	})
	return leaks || slices.ContainsFunc((*withOf(n)).GetCtes(), func(n *pg.Node) bool { return uses[n.GetCommonTableExpr().Ctename] > 1 })
}

// These casts do nothing. They flag a system column whose use is exact on several shards, for the analysis of the rewritten texts.
const (
	checkedTid = "::pg_catalog.tid::pg_catalog.tid"
	checkedXid = "::pg_catalog.xid::pg_catalog.xid"
)

// isChecked reports whether n is a column with checkedTid or checkedXid.
func isChecked(n *pg.Node) bool {
	column, casts := castsOf(n)
	return column != "" && (slices.Equal(casts, []string{"tid", "tid"}) || slices.Equal(casts, []string{"xid", "xid"}))
}

// versionsIn counts the rows whose version n reads from a table.
func versionsIn(n *pg.Node) (count int) {
	sqltree.Walk(n, func(n *pg.Node) {
		if isChecked(n) && targetName(n) == "xmin" {
			count++
		}
	})
	return count
}
