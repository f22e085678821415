package ddl

import (
	"fmt"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// tableLock is a lock that a statement takes on a table, or on the table of an index. Both fields are SQL.
type tableLock struct{ relation, mode string }

const (
	blocksWrites = "SHARE ROW EXCLUSIVE"
	blocksAll    = "ACCESS EXCLUSIVE"
)

// Commutes reports whether a shard ends with the same schema and rows, whether it runs the statement before or after any write that it accepts. inUse
// reports whether other transactions can see a table.
func (c *Change) Commutes(inUse func(*topology.Table) bool) bool {
	return c.judged && !c.Fragile && !slices.ContainsFunc(c.FragileFor, inUse) && c.Times == nil && (c.Placement == nil || c.Placement.Holds == nil)
}

// Judge notes what Commutes and TryLocks need to know of a statement.
func (p *Planner) Judge(n *pg.Node) {
	c := p.Change
	c.judged = true
	lock := func(v *pg.RangeVar, mode string) { c.locks = append(c.locks, tableLock{relationSQL(v), mode}) }
	unless := func(harmless bool, v *pg.RangeVar) {
		if harmless {
			return
		}
		if table, _ := p.analysis.Table(v); table != nil {
			c.FragileFor = append(c.FragileFor, table)
		} else {
			c.Fragile = true
		}
	}
	switch v := n.GetNode().(type) {
	case *pg.Node_CreateStmt:
		for _, parent := range v.CreateStmt.InhRelations { // a default partition may have rows that belong to the new one
			unless(false, parent.GetRangeVar())
		}
	case *pg.Node_AlterTableStmt:
		s := v.AlterTableStmt
		unless(!slices.ContainsFunc(s.Cmds, func(n *pg.Node) bool { return !commutes(n.GetAlterTableCmd()) }), s.Relation)
		if slices.ContainsFunc(s.Cmds, func(n *pg.Node) bool { return locksTable(n.GetAlterTableCmd()) }) {
			lock(s.Relation, blocksAll)
		}
		c.Fragile = c.Fragile || sqltree.Contains(n, func(n *pg.Node) bool { // these change another table, too
			return n.GetPartitionCmd() != nil || n.GetAlterTableCmd().GetSubtype() == pg.AlterTableType_AT_AddInherit
		})
	case *pg.Node_IndexStmt:
		s := v.IndexStmt
		table, _ := p.analysis.Table(s.Relation)
		mayFail := slices.ContainsFunc(slices.Concat(s.IndexParams, s.IndexIncludingParams), func(n *pg.Node) bool {
			return !isShort(table, n.GetIndexElem().GetName())
		})
		unless(!s.Unique && !mayFail && s.WhereClause == nil, s.Relation)
		lock(s.Relation, "SHARE")
	case *pg.Node_CreateTrigStmt:
		unless(false, v.CreateTrigStmt.Relation)
		lock(v.CreateTrigStmt.Relation, blocksWrites)
	case *pg.Node_TruncateStmt:
		c.Fragile = true
		for _, table := range v.TruncateStmt.Relations {
			lock(table.GetRangeVar(), blocksAll)
		}
	case *pg.Node_RenameStmt:
		c.Fragile = true
		if kind := v.RenameStmt.RenameType; kind == pg.ObjectType_OBJECT_TABLE || kind == pg.ObjectType_OBJECT_COLUMN {
			lock(v.RenameStmt.Relation, blocksAll)
		}
	case *pg.Node_CreatePolicyStmt:
		unless(false, v.CreatePolicyStmt.Table)
	case *pg.Node_DropStmt:
		c.Fragile = true // an index, too: the shard may have missed its CREATE INDEX CONCURRENTLY
		for _, object := range v.DropStmt.Objects {
			if kind := v.DropStmt.RemoveType; kind == pg.ObjectType_OBJECT_TABLE || kind == pg.ObjectType_OBJECT_INDEX {
				c.locks = append(c.locks, tableLock{nameSQL(object), blocksAll})
			}
		}
	case *pg.Node_AlterSeqStmt:
		c.Fragile = c.Fragile || slices.ContainsFunc(v.AlterSeqStmt.Options, func(n *pg.Node) bool { return n.GetDefElem().GetDefname() != "owned_by" })
	case *pg.Node_AlterEnumStmt:
		c.Fragile = c.Fragile || v.AlterEnumStmt.OldVal != ""
	case *pg.Node_ViewStmt:
		c.Fragile = c.Fragile || v.ViewStmt.Replace
	case *pg.Node_CreateFunctionStmt:
		c.Fragile = c.Fragile || v.CreateFunctionStmt.Replace
	case *pg.Node_CreateSchemaStmt:
		c.Fragile = c.Fragile || len(v.CreateSchemaStmt.SchemaElts) > 0
	case *pg.Node_CreateEnumStmt, *pg.Node_CompositeTypeStmt, *pg.Node_CreateDomainStmt, *pg.Node_CreateSeqStmt, *pg.Node_CommentStmt:
	default:
		c.Fragile = true
	}
	sqltree.Contains(n, func(n *pg.Node) bool {
		if parent := n.GetConstraint().GetPktable(); parent != nil {
			lock(parent, blocksWrites)
		}
		return false
	})
}

// shortTypes are the OIDs of bool, the integers and floats, date, time, the timestamps, interval and uuid.
var shortTypes = []uint32{16, 20, 21, 23, 700, 701, 1082, 1083, 1114, 1184, 1186, 2950}

// isShort reports whether a table, which may be nil, has a column whose values are never too large for an index.
func isShort(table *topology.Table, column string) bool {
	return table != nil && slices.ContainsFunc(table.Columns, func(c topology.Column) bool { return c.Name == column && slices.Contains(shortTypes, c.Type) })
}

// locksTable reports whether a command of ALTER TABLE is known to need ACCESS EXCLUSIVE.
func locksTable(c *pg.AlterTableCmd) bool {
	switch c.Subtype {
	case pg.AlterTableType_AT_AddColumn, pg.AlterTableType_AT_DropColumn, pg.AlterTableType_AT_AlterColumnType, pg.AlterTableType_AT_ColumnDefault,
		pg.AlterTableType_AT_SetNotNull, pg.AlterTableType_AT_DropNotNull, pg.AlterTableType_AT_DropConstraint:
		return true
	}
	return c.Subtype == pg.AlterTableType_AT_AddConstraint && c.Def.GetConstraint().GetContype() != pg.ConstrType_CONSTR_FOREIGN
}

// commutes is Change.Commutes for a command of ALTER TABLE.
func commutes(c *pg.AlterTableCmd) bool {
	return c.Subtype == pg.AlterTableType_AT_DropNotNull || c.Subtype == pg.AlterTableType_AT_AddColumn && getsConstant(c.Def.GetColumnDef())
}

// getsConstant reports whether each row surely gets the same valid value for a new column, at any time.
func getsConstant(column *pg.ColumnDef) bool {
	notNull, filled := false, false
	for _, n := range column.Constraints {
		switch k := n.GetConstraint(); k.Contype {
		case pg.ConstrType_CONSTR_NULL:
		case pg.ConstrType_CONSTR_NOTNULL:
			notNull = true
		case pg.ConstrType_CONSTR_DEFAULT:
			value := k.RawExpr
			if value.GetTypeCast() != nil {
				value = value.GetTypeCast().Arg
			}
			if filled = !value.GetAConst().GetIsnull(); value.GetAConst() == nil {
				return false
			}
		default:
			return false
		}
	}
	return filled || !notNull
}

// LocksBusy is the result of TryLocks on a shard where a lock was not free.
const LocksBusy = "busy"

// TryLocks returns SQL that waits briefly for the statement's locks, and gives one value. It leaves the locks to the statement if the session has its own time
// limit, and also any error. The result is "" if no lock is known.
func (c *Change) TryLocks() string {
	if len(c.locks) == 0 {
		return ""
	}
	values := make([]string, len(c.locks))
	for i, l := range c.locks {
		values[i] = "(pg_catalog.to_regclass(" + topology.Literal(l.relation) + "), '" + l.mode + "')"
	}
	return "DO " + topology.Literal(fmt.Sprintf(`BEGIN
		IF pg_catalog.current_setting('lock_timeout') = '0' AND pg_catalog.current_setting('statement_timeout') = '0' THEN
			SET LOCAL lock_timeout = '200ms';
			EXECUTE (SELECT pg_catalog.string_agg(pg_catalog.format('LOCK TABLE ONLY %%s IN %%s MODE', c.oid::pg_catalog.regclass, v.mode), ';')
				FROM (VALUES %s) v(name, mode) LEFT JOIN pg_catalog.pg_index i ON i.indexrelid = v.name
				JOIN pg_catalog.pg_class c ON c.oid = coalesce(i.indrelid, v.name) AND c.relkind IN ('r', 'p'));
			SET LOCAL lock_timeout = 0;
		END IF;
	EXCEPTION WHEN lock_not_available THEN
		SET LOCAL shardproxy.locks = '%s';
	WHEN OTHERS THEN
	END`, strings.Join(values, ", "), LocksBusy)) + "; SELECT pg_catalog.current_setting('shardproxy.locks', true)"
}
