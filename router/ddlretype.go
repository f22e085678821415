package router

import (
	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/topology"
)

// retype reads a change of a column's type.
func (a *definer) retype(table *topology.Table, c *pg.AlterTableCmd, isKey bool) {
	def := c.Def.GetColumnDef()
	if isKey {
		a.retypeKey(table, def)
	}
	before := a.diverges
	a.diverges = ""
	a.expression(def.GetRawDefault(), &scope{level: &level{top: true}})
	if a.diverges != "" && (table.Kind == topology.Reference || a.t.Places != nil) {
		a.refuse(&Error{
			Code: codeNotSupported, Message: "column " + quoteName(c.Name) + " would hold other values on each shard", Detail: upper(a.diverges) + ".",
			Hint: "Add a column of the new type, and fill it by UPDATE.",
		})
	}
	a.diverges = before
}

// retypeKey reads a new type of the shard key. If the keys may get other hashes, the table is a reference table while the statement runs.
func (a *definer) retypeKey(table *topology.Table, def *pg.ColumnDef) {
	oid := typeOID(def.TypeName)
	switch {
	case def.RawDefault == nil && def.CollClause == nil && hashesAlike(table, def.TypeName):
		a.t.Retypes = true
	case table.Settled, len(a.schema.Guests(table)) > 0, oid != 0 && topology.KeyTypeOf(oid) == topology.KeyNone:
		a.keyAltered(table)
	default:
		a.changePlace(&Place{Table: table, Runs: true, Then: table.KeyColumn()})
	}
}

// hashesAlike reports whether the shard keys of a table keep their hashes in another type, as integers do.
func hashesAlike(table *topology.Table, to *pg.TypeName) bool {
	if table.KeyType != topology.KeyTypeOf(typeOID(to)) {
		return false
	}
	if table.KeyType != topology.KeyNumeric || len(to.Typmods) == 0 {
		return true
	}
	scale, was := 0, &table.Columns[table.Key]
	if len(to.Typmods) > 1 {
		scale = int(to.Typmods[1].GetAConst().GetIval().GetIval())
	}
	return was.Rounds && was.Scale <= scale
}

// withoutCast leaves out what migration tools write behind each new type: USING user_id::varchar(255). A cast that was written would cut values that are too
// long, and so change shard keys in silence; without it, such a value is an error.
func (a *definer) withoutCast(table *topology.Table, c *pg.AlterTableCmd) bool {
	def := c.Def.GetColumnDef()
	cast := def.GetRawDefault().GetTypeCast()
	if c.Subtype != pg.AlterTableType_AT_AlterColumnType || table.Kind != topology.Sharded || c.Name != table.KeyColumn() || cast == nil || !hashesAlike(table, def.TypeName) {
		return false
	}
	of := names(cast.Arg.GetColumnRef().GetFields())
	if len(of) != 1 || of[0] != c.Name || !proto.Equal(unlocated(cast.TypeName), unlocated(def.TypeName)) {
		return false
	}
	def.RawDefault = nil
	return true
}
