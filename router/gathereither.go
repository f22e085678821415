package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
)

// either is an OR that limits a column of a table to the values of some queries, as a feed does:
//
//	user_id IN (SELECT followed_id FROM follows WHERE …) OR user_id = $1
//
// A node cannot follow several others, so this is no fact of the reader. Only scans of tables are narrowed by it.
type either struct {
	queries []*pg.SelectStmt
	others  []*pg.Node // the arms that are about the table alone
}

// eithers finds such conditions on the tables of a scan. The result is by the places in columns, which are those of the scan.
func (f *gatherFrom) eithers(tables []*fromTable, columns []fromColumn) map[int]*either {
	found := map[int]*either{}
	for _, t := range tables {
		for _, c := range t.conditions {
			if column, e := f.either(c, t.name, t.columns); e != nil {
				found[slices.Index(columns, fromColumn{t, slices.Index(t.columns, column)})] = e
			}
		}
	}
	return found
}

func (f *gatherFrom) either(c *pg.Node, name string, columns []string) (column string, e *either) {
	if c.GetBoolExpr().GetBoolop() != pg.BoolExprType_OR_EXPR {
		return "", nil
	}
	e = new(either)
	for _, arm := range c.GetBoolExpr().Args {
		if f.alone(arm, name, columns) {
			e.others = append(e.others, proto.Clone(arm).(*pg.Node))
			continue
		}
		link := arm.GetSubLink()
		tested := sqltree.Last(sqltree.Names(link.GetTestexpr().GetColumnRef().GetFields()))
		if link.GetSubLinkType() != pg.SubLinkType_ANY_SUBLINK || len(link.OperName) > 0 && f.a.operator(link.OperName) != "=" ||
			tested == "" || !f.alone(link.Testexpr, name, columns) || column != "" && column != tested {
			return "", nil
		}
		column, e.queries = tested, append(e.queries, link.Subselect.GetSelectStmt())
	}
	if column == "" {
		return "", nil
	}
	return column, e
}

// linksOf returns, for each query of e, a column like c that follows only the result of that query.
func (w *narrower) linksOf(e *either, c readColumn) (links []readColumn) {
	for _, query := range e.queries {
		link := &node{keyType: c.node.keyType}
		if read := w.readings.all(query); len(read) == 1 && len(read[0].columns) == 1 {
			link.follow(rowset{columns: []output{read[0].columns[0].output}})
		}
		links = append(links, readColumn{output: output{node: link}})
	}
	return links
}
