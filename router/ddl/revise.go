package ddl

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// The proxy has chosen a shard key (topology.Chooser) before it knew the whole migration. A later statement must not fail, or mean less, because of that choice.

// reviseForExclusion makes a table a reference table if it gets an exclusion constraint that its chosen shard key would limit to each shard.
func (p *Planner) reviseForExclusion(s *pg.AlterTableStmt, table *topology.Table, d *definition) {
	comparesKey := func(n *pg.Node) bool {
		pair := n.GetList().GetItems()
		return pair[0].GetIndexElem().GetName() == d.key && sqltree.Last(sqltree.Names(pair[1].GetList().GetItems())) == "="
	}
	spans := func(n *pg.Node) bool {
		k := n.GetAlterTableCmd().Def.GetConstraint()
		return k.GetContype() == pg.ConstrType_CONSTR_EXCLUSION && !slices.ContainsFunc(k.Exclusions, comparesKey)
	}
	if !table.Chosen() || table.InParts() || p.Change.Placement != nil || !slices.ContainsFunc(s.Cmds, spans) {
		return
	}
	d.place("")
	p.warn("an exclusion constraint needs all rows, so table " + quoteName(table.Name) + " is a reference table now: every shard has all of its rows")
	p.changePlacement(&PlacementChange{Table: table, Runs: true})
}

// reviseForFamily gives a table the placement of the table whose partition or inheritance child it becomes, unless a user has placed it. It reports whether it does.
func (p *Planner) reviseForFamily(part, whole *topology.Table) bool {
	if !p.schema.Levels.ByOwners || !p.schema.Open(part) || part.InParts() || whole.Settled || p.Change.Placement != nil {
		return false
	}
	p.changePlacement(&PlacementChange{Table: part, To: whole.Placement(), Runs: true})
	return true
}
