package ddl

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// retype reads a change of a column's type.
func (p *Planner) retype(table *topology.Table, c *pg.AlterTableCmd) {
	def := c.Def.GetColumnDef()
	if placesRows(table, c.Name) {
		p.retypeKey(table, c.Name, def)
	}
	if why := p.analysis.Divergence(def.GetRawDefault()); why != "" && (table.Kind.Replicated() || p.Change.Placement != nil) {
		p.analysis.Refuse(&sqltext.Error{
			Code: codeNotSupported, Message: "column " + quoteName(c.Name) + " would hold other values on each shard", Detail: why,
			Hint: "Add a column of the new type, and fill it by UPDATE.",
		})
	}
}

// placesRows reports whether the values of a column decide where rows are: the rows of the table itself, or of its child tables.
func placesRows(table *topology.Table, column string) bool {
	return table.Kind.ByKey() && (column == table.KeyColumn() || slices.Contains(table.ReferredByChildren, column))
}

// retypeKey reads a new type of a column that places rows. If its values may get other hashes, the rows of the table and of its child tables are placed
// anew behind the statement.
func (p *Planner) retypeKey(table *topology.Table, column string, def *pg.ColumnDef) {
	oid, isKey := TypeOID(def.TypeName), column == table.KeyColumn()
	switch {
	case def.RawDefault == nil && def.CollClause == nil && keepsHashes(table, column, def.TypeName):
		p.Change.Retypes = p.Change.Retypes || isKey
	case table.Settled:
		p.changePlacement(&PlacementChange{Table: table, Runs: true, Returns: true})
	case isKey && oid != 0 && topology.KeyTypeOf(oid) == topology.KeyNone:
		p.keyAltered(table)
	default:
		p.changePlacement(&PlacementChange{Table: table, Runs: true, Returns: true, Then: table.KeyColumn()})
	}
}

// keepsHashes reports whether the values of a column keep their hashes in another type, as integers do.
func keepsHashes(table *topology.Table, column string, to *pg.TypeName) bool {
	at := table.ColumnIndex(column)
	if at < 0 {
		return false
	}
	was := &table.Columns[at]
	keyType := topology.KeyTypeOf(was.Type)
	if at == table.Key {
		keyType = table.KeyType
	}
	if keyType != topology.KeyTypeOf(TypeOID(to)) {
		return false
	}
	if keyType != topology.KeyNumeric || len(to.Typmods) == 0 {
		return true
	}
	scale := 0
	if len(to.Typmods) > 1 {
		scale = int(to.Typmods[1].GetAConst().GetIval().GetIval())
	}
	return was.Rounds && was.Scale <= scale
}

// withoutCast leaves out what migration tools write behind each new type: USING user_id::varchar(255). A cast that was written would cut values that are too
// long, and so change shard keys in silence; without it, such a value is an error.
func (p *Planner) withoutCast(table *topology.Table, c *pg.AlterTableCmd) bool {
	def := c.Def.GetColumnDef()
	cast := def.GetRawDefault().GetTypeCast()
	if c.Subtype != pg.AlterTableType_AT_AlterColumnType || !placesRows(table, c.Name) || cast == nil || !keepsHashes(table, c.Name, def.TypeName) {
		return false
	}
	of := sqltree.Names(cast.Arg.GetColumnRef().GetFields())
	if len(of) != 1 || of[0] != c.Name || !proto.Equal(sqltree.Unlocated(cast.TypeName), sqltree.Unlocated(def.TypeName)) {
		return false
	}
	def.RawDefault = nil
	return true
}
