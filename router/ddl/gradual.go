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

// Judge notes whether shards can apply a statement one by one: see Change.Fragile. A DO block has several statements.
func (p *Planner) Judge(n *pg.Node) {
	c := p.Change
	lock := func(v *pg.RangeVar, mode string) { c.locks = append(c.locks, tableLock{relationSQL(v), mode}) }
	unless := func(survives bool, v *pg.RangeVar) {
		if survives {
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
		survives := !slices.ContainsFunc(s.Cmds, func(n *pg.Node) bool { return !survivesCommand(n.GetAlterTableCmd()) })
		if unless(survives, s.Relation); survives {
			lock(s.Relation, blocksAll)
		}
		c.Fragile = c.Fragile || sqltree.Contains(n, func(n *pg.Node) bool { return n.GetPartitionCmd() != nil })
	case *pg.Node_IndexStmt:
		s := v.IndexStmt
		table, _ := p.analysis.Table(s.Relation)
		mayFail := slices.ContainsFunc(slices.Concat(s.IndexParams, s.IndexIncludingParams), func(n *pg.Node) bool { return !isShort(table, n.GetIndexElem().GetName()) })
		unless(!s.Unique && !mayFail && s.WhereClause == nil, s.Relation)
		lock(s.Relation, "SHARE")
	case *pg.Node_CreateTrigStmt:
		unless(false, v.CreateTrigStmt.Relation)
	case *pg.Node_CreatePolicyStmt:
		unless(false, v.CreatePolicyStmt.Table)
	case *pg.Node_DropStmt:
		for _, object := range v.DropStmt.Objects {
			if kind := v.DropStmt.RemoveType; kind == pg.ObjectType_OBJECT_TABLE || kind == pg.ObjectType_OBJECT_INDEX {
				c.locks = append(c.locks, tableLock{nameSQL(object), blocksAll})
			}
		}
	case *pg.Node_AlterSeqStmt:
		c.Fragile = c.Fragile || slices.ContainsFunc(v.AlterSeqStmt.Options, func(n *pg.Node) bool { return n.GetDefElem().GetDefname() != "owned_by" })
	case *pg.Node_AlterEnumStmt:
		c.Fragile = c.Fragile || v.AlterEnumStmt.OldVal != ""
	case *pg.Node_CreateEnumStmt, *pg.Node_CompositeTypeStmt, *pg.Node_CreateDomainStmt, *pg.Node_CreateSchemaStmt, *pg.Node_CreateSeqStmt,
		*pg.Node_CommentStmt, *pg.Node_ViewStmt, *pg.Node_CreateFunctionStmt, *pg.Node_DoStmt, *pg.Node_LockStmt:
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

// survivesCommand reports whether no row can make a command of ALTER TABLE fail, and statements that do not name what it drops go on working.
func survivesCommand(c *pg.AlterTableCmd) bool {
	switch c.Subtype {
	case pg.AlterTableType_AT_ColumnDefault, pg.AlterTableType_AT_DropNotNull, pg.AlterTableType_AT_DropColumn, pg.AlterTableType_AT_DropConstraint:
		return true
	case pg.AlterTableType_AT_AddConstraint:
		return c.Def.GetConstraint().GetContype() == pg.ConstrType_CONSTR_CHECK && c.Def.GetConstraint().GetSkipValidation()
	case pg.AlterTableType_AT_AddColumn:
		return survivesColumn(c.Def.GetColumnDef())
	}
	return false
}

// survivesColumn reports whether each row surely gets a valid value for a new column.
func survivesColumn(column *pg.ColumnDef) bool {
	notNull, filled := false, false
	for _, n := range column.Constraints {
		switch k := n.GetConstraint(); k.Contype {
		case pg.ConstrType_CONSTR_NULL:
		case pg.ConstrType_CONSTR_NOTNULL:
			notNull = true
		case pg.ConstrType_CONSTR_DEFAULT:
			value := k.RawExpr
			for value.GetTypeCast() != nil {
				value = value.GetTypeCast().Arg
			}
			now := value.GetSqlvalueFunction() != nil || sqltree.Last(sqltree.Names(value.GetFuncCall().GetFuncname())) == "now"
			if filled = !value.GetAConst().GetIsnull(); value.GetAConst() == nil && !now {
				return false
			}
		default:
			return false
		}
	}
	return filled || !notNull
}

// LockPolitely returns SQL that takes the statement's locks by short attempts, so that clients do not queue behind a long wait. It leaves the locks to the statement
// if the session has its own lock_timeout, or keeps a client waiting anyway: only then would a deadlock be found. The result is "" if no lock is known.
func (c *Change) LockPolitely() string {
	if len(c.locks) == 0 {
		return ""
	}
	values := make([]string, len(c.locks))
	for i, l := range c.locks {
		values[i] = "(pg_catalog.to_regclass(" + topology.Literal(l.relation) + "), '" + l.mode + "')"
	}
	return "DO " + topology.Literal(fmt.Sprintf(`BEGIN
		WHILE pg_catalog.current_setting('lock_timeout') = '0' LOOP
			BEGIN
				SET LOCAL lock_timeout = '200ms';
				EXECUTE (SELECT pg_catalog.string_agg(pg_catalog.format('LOCK TABLE ONLY %%s IN %%s MODE', c.oid::pg_catalog.regclass, v.mode), ';')
					FROM (VALUES %s) v(name, mode) LEFT JOIN pg_catalog.pg_index i ON i.indexrelid = v.name
					JOIN pg_catalog.pg_class c ON c.oid = coalesce(i.indrelid, v.name) AND c.relkind IN ('r', 'p'));
				SET LOCAL lock_timeout = 0;
				RETURN;
			EXCEPTION WHEN lock_not_available THEN
				EXIT WHEN EXISTS (SELECT FROM pg_catalog.pg_locks WHERE NOT granted AND pg_catalog.pg_backend_pid() = ANY (pg_catalog.pg_blocking_pids(pid)));
				PERFORM pg_catalog.pg_sleep(0.5);
			WHEN OTHERS THEN
				RETURN;
			END;
		END LOOP;
	END`, strings.Join(values, ", ")))
}
