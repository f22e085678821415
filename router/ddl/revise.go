package ddl

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// The proxy has chosen a shard key (topology.Chooser) before it knew the whole migration.
// A later statement must not fail, or mean less, because of that choice.

// withdrawChoice makes a table a reference table again if ALTER TABLE does not fit the shard key that the proxy has chosen,
// and does not just drop or reset that key. It returns the table as the statement then finds it. If it is empty, it gets a new choice afterwards.
func (p *Planner) withdrawChoice(s *pg.AlterTableStmt, table *topology.Table) *topology.Table {
	if !table.Chosen() {
		return table
	}
	key := table.KeyColumn()
	var drops, adds, retypes, resets, computes bool
	for _, n := range s.Cmds {
		c := n.GetAlterTableCmd()
		k, column := c.Def.GetConstraint(), c.Def.GetColumnDef()
		switch c.Subtype {
		case pg.AlterTableType_AT_DropColumn:
			drops, computes = drops || c.Name == key, true
		case pg.AlterTableType_AT_AddColumn:
			adds, computes = adds || column.Colname == key, true
		case pg.AlterTableType_AT_AlterColumnType:
			unfit := TypeOID(column.TypeName) != 0 && topology.KeyTypeOf(TypeOID(column.TypeName)) == topology.KeyNone
			retypes = retypes || c.Name == key && (unfit || slices.ContainsFunc(s.Cmds, beyondColumn) && !keepsHashes(table, key, column.TypeName))
			computes = true
		case pg.AlterTableType_AT_AddConstraint:
			resets = resets || slices.Contains(resetBy(k), key)
		case pg.AlterTableType_AT_DropConstraint, pg.AlterTableType_AT_DropNotNull:
		default:
			computes = true
		}
	}
	if misfit := drops && adds || retypes || resets && computes; !misfit {
		return table
	}
	p.warn("the statement does not fit the shard key " + quoteName(key) + " that the proxy has chosen, so table " +
		quoteName(table.Name) + " is a reference table now, unless it is empty and has another owner")
	p.changePlacement(&PlacementChange{Table: table, Runs: true})
	reference := *table
	reference.Kind, reference.Key, reference.KeyType, reference.ReferredByChildren, reference.PlacementComment = topology.Reference,
		-1, topology.KeyNone, nil, topology.PlacementCommentOf("")
	return &reference
}

// reviseForFamily gives a table the placement of the table whose partition or inheritance child it becomes, unless a user has placed it.
// It reports whether it does.
func (p *Planner) reviseForFamily(part, whole *topology.Table) bool {
	if !p.schema.Levels.ByOwners || !p.schema.Open(part) || whole.Settled || p.Change.Placement != nil {
		return false
	}
	p.changePlacement(&PlacementChange{Table: part, To: whole.Placement(), Runs: true})
	return true
}
