package router

import (
	"cmp"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// NameDatabase puts the name by which the client has connected in the place of current_database(), where the client gets the value or compares it with
// one of its own. JDBC lists no tables if the two differ. Elsewhere the value meets the system catalogs, which have the shard's name.
func (c *Confined) NameDatabase(database string) error {
	if !strings.Contains(strings.ToLower(c.SQL), "current_") {
		return nil
	}
	tree, changed := new(pg.ParseResult), false
	if whole, err := pg.Parse(c.SQL); err == nil { // otherwise the shard reports the error
		tree = whole
	}
	replace := func(at **pg.Node) (column string) {
		if column = databaseColumn(*at); column != "" {
			*at, changed = exprOf("%s::pg_catalog.name", topology.Literal(database)), true
		}
		return column
	}
	given := func(n *pg.Node) bool { return n.GetAConst() != nil || n.GetParamRef() != nil }
	sqltree.Transform(tree.ProtoReflect(), func(n *pg.Node) (*pg.Node, bool) {
		switch target, e := n.GetResTarget(), n.GetAExpr(); {
		case target != nil:
			target.Name = cmp.Or(target.Name, replace(&target.Val))
		case e != nil && given(e.Rexpr):
			replace(&e.Lexpr)
		case e != nil && given(e.Lexpr):
			replace(&e.Rexpr)
		}
		return n, n.GetSubLink() != nil
	})
	var err error
	if changed {
		c.SQL, err = pg.Deparse(tree)
	}
	return err
}

// databaseColumn returns the name of the column that an expression gives, if its value is the name of the current database. Otherwise it returns "".
func databaseColumn(n *pg.Node) string {
	if n.GetSqlvalueFunction().GetOp() == pg.SQLValueFunctionOp_SVFOP_CURRENT_CATALOG {
		return "current_catalog"
	}
	call := n.GetFuncCall()
	if name := strings.Join(sqltree.Names(call.GetFuncname()), "."); strings.TrimPrefix(name, "pg_catalog.") == "current_database" && len(call.Args) == 0 {
		return "current_database"
	}
	return ""
}
