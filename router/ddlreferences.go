package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// detachStrays takes the foreign keys that may lead to other shards out of new columns with a default, and adds them by commands of their own. Within the column they
// cannot be NOT VALID, so each shard would look for the default among its own rows.
func (a *definer) detachStrays(s *pg.AlterTableStmt, table *topology.Table) {
	for _, n := range s.Cmds {
		c := n.GetAlterTableCmd()
		def := c.Def.GetColumnDef()
		if c.Subtype != pg.AlterTableType_AT_AddColumn || newColumn(def).Default == 0 ||
			c.MissingOk && slices.ContainsFunc(table.Columns, func(c topology.Column) bool { return c.Name == def.Colname }) {
			continue
		}
		var stray *pg.Constraint // to which DEFERRABLE and the like belong that follow
		def.Constraints = slices.DeleteFunc(def.Constraints, func(n *pg.Node) bool {
			switch k := n.GetConstraint(); {
			case slices.ContainsFunc(a.strays, func(c *pg.Constraint) bool { return c.Pktable == k.Pktable }): // which has a copy of k
				a.strays = append(a.strays, k)
				stray, k.FkAttrs = k, []*pg.Node{{Node: &pg.Node_String_{String_: &pg.String{Sval: def.Colname}}}}
				s.Cmds = append(s.Cmds, &pg.Node{Node: &pg.Node_AlterTableCmd{AlterTableCmd: &pg.AlterTableCmd{
					Subtype: pg.AlterTableType_AT_AddConstraint, Def: n, Behavior: pg.DropBehavior_DROP_RESTRICT,
				}}})
			case stray == nil:
			case k.Contype == pg.ConstrType_CONSTR_ATTR_DEFERRABLE:
				stray.Deferrable = true
			case k.Contype == pg.ConstrType_CONSTR_ATTR_DEFERRED:
				stray.Deferrable, stray.Initdeferred = true, true
			case k.Contype != pg.ConstrType_CONSTR_ATTR_NOT_DEFERRABLE && k.Contype != pg.ConstrType_CONSTR_ATTR_IMMEDIATE:
				stray = nil
			}
			return stray != nil
		})
	}
}
