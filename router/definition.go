package router

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/ddl"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// definer reads statements that define objects, or maintain them. Package ddl plans most of them, and sees the definer as its ddl.Analysis. What stays
// here depends on a query, on the body of a routine, or on the session's temporary objects.
type definer struct {
	*placer
	planner *ddl.Planner
}

func newDefiner(a *placer) *definer {
	d := &definer{placer: a}
	d.planner = ddl.NewPlanner(d, a.schema, a.sql)
	a.t.DDL = d.planner.Change
	return d
}

var kindOfScope = [...]Kind{ddl.Atomic: All, ddl.Bare: AllBare, ddl.Server: Any}

// definition reads a statement that defines objects, or maintains them. It runs on every shard, so that all have the same schema.
func (a *definer) definition(n *pg.Node) {
	t := a.t
	t.Kind, t.Traits.Write, t.Traits.Schema = All, true, true
	defer a.planner.EventTriggers(n, func(function string) bool { return a.functionWrites(function, map[string]bool{}) })
	if a.definesTemporary(n) || a.definesUnshared(n) {
		return
	}
	t.DDL.ResetsSequences = resetsSequences(n)
	a.planner.Judge(n)
	a.checkCast(n.GetCreateCastStmt())
	switch v := n.GetNode().(type) {
	case *pg.Node_CreateTableAsStmt:
		a.createAs(v.CreateTableAsStmt)
	case *pg.Node_RefreshMatViewStmt:
		a.refresh(v.RefreshMatViewStmt)
	case *pg.Node_CreateTrigStmt:
		a.createTrigger(v.CreateTrigStmt)
	case *pg.Node_TruncateStmt:
		t.Traits.Schema = false
		a.tables(v.TruncateStmt.Relations, true)
		for _, table := range a.planner.Truncate(v.TruncateStmt) {
			a.fireTruncate(table)
		}
	case *pg.Node_LockStmt:
		t.Traits.Schema, t.Traits.Block = false, true
		own := func(n *pg.Node) bool { return n.GetRangeVar().GetSchemaname() == ddl.OwnSchema }
		if slices.ContainsFunc(v.LockStmt.Relations, own) && v.LockStmt.Mode == accessShare {
			// pg_dump locks the tables that one shard has listed. Other shards may lack some of the proxies' tables, such as the progress of moves.
			// One shard is enough: a statement that changes or drops a table needs the locks of all.
			t.Kind = Any
		} else {
			a.tables(v.LockStmt.Relations, false)
		}
	case *pg.Node_DoStmt:
		a.do(v.DoStmt)
	case *pg.Node_CallStmt:
		a.runs(func(sc *scope) { a.expression(&pg.Node{Node: &pg.Node_FuncCall{FuncCall: v.CallStmt.Funccall}}, sc) })
	case *pg.Node_LoadStmt:
		a.unbound("LOAD changes one server process")
		t.Traits.Schema = false
	default:
		r := a.planner.Plan(n)
		t.Kind, t.Traits.Schema, t.Notices, t.Refusal.Unknown = kindOfScope[r.Scope], r.Schema,
			append(t.Notices, r.Warnings...), append(t.Refusal.Unknown, r.Unknown...)
		t.Traits.Temporary = t.Traits.Temporary || t.DDL.Borrowed != nil
		a.cacheable = a.cacheable && n.GetCommentStmt() == nil && t.DDL.Borrowed == nil // the plan may hold literals of the text
	}
}

// accessShare is PostgreSQL's number of the weakest table lock, ACCESS SHARE.
const accessShare = 1

// PerRow implements ddl.Analysis: each shard would only find its own rows.
func (a *definer) PerRow(what string, table *pg.RangeVar, expressions ...*pg.Node) {
	for _, n := range expressions {
		if n == nil {
			continue
		}
		sql, ok := sqltree.Deparse(sqltree.Selecting(n))
		if of, _ := a.table(table); of != nil && ok && !a.rowWork().staysWith(of, strings.TrimPrefix(sql, "SELECT "), "") {
			a.refuse(alone(what, hintAlone))
		}
	}
}

// runs places CALL or DO by what the code does that it runs.
func (a *definer) runs(read func(*scope)) {
	a.t.DDL, a.t.Traits.Schema = nil, a.env.Bound // if bound, it may also define objects
	read(&scope{level: &level{top: true}})
	switch {
	case a.env.Bound:
		a.t.Kind = Any
	case a.refusal == nil:
		a.place(rowset{}, nil)
	}
}

// tables mentions the tables of TRUNCATE and LOCK.
func (a *definer) tables(list []*pg.Node, truncate bool) {
	for _, n := range list {
		if table, known := a.table(n.GetRangeVar()); table != nil {
			a.mention(table)
			if truncate && table.Kind == topology.Other {
				a.elsewhere(table)
			}
			if truncate && a.env.Bound && a.schema.HasIndexes(table) {
				a.reject(&Error{
					Code: codeNotSupported, Message: "TRUNCATE of " + quoteName(table.Name) + " on one shard would leave its unique values on others",
					Hint: "Use DELETE, or TRUNCATE it on all shards.",
				})
			}
		} else if !known {
			a.t.Refusal.Unknown = append(a.t.Refusal.Unknown, n.GetRangeVar().GetRelname())
		}
	}
}

// fireTruncate refuses a TRUNCATE that fires a trigger which does more than to look at the statement: it fires on every shard.
func (a *definer) fireTruncate(table *topology.Table) {
	for _, part := range a.schema.WithParts(table) {
		list, _ := part.Fired(topology.OnTruncate)
		for i := range list {
			if !a.setsRowOnly(&list[i]) {
				a.refuse(&Error{
					Code:    codeNotSupported,
					Message: "trigger function " + quoteName(list[i].Function.Name) + " would run on every shard for TRUNCATE of " + quoteName(part.Name),
					Hint:    "Use DELETE, or disable the trigger.",
				})
			}
		}
	}
}

// Table implements ddl.Analysis.
func (a *definer) Table(v *pg.RangeVar) (*topology.Table, bool) { return a.table(v) }

// NewName implements ddl.Analysis.
func (a *definer) NewName(v *pg.RangeVar) topology.TableName { return a.newName(v) }

// Mention implements ddl.Analysis.
func (a *definer) Mention(table *topology.Table) { a.mention(table) }

// Refuse implements ddl.Analysis.
func (a *definer) Refuse(e *Error) { a.refuse(e) }

// Unknown implements ddl.Analysis.
func (a *definer) Unknown(v *pg.RangeVar) string {
	a.unknown(v)
	return a.unknownTable
}

// Divergence implements ddl.Analysis. The result is a sentence.
func (a *definer) Divergence(expression *pg.Node) (why string) {
	before := a.diverges
	a.diverges = ""
	a.expression(expression, &scope{level: &level{top: true}})
	if why, a.diverges = a.diverges, before; why == "" {
		return ""
	}
	return upper(why) + "."
}

// Default implements ddl.Analysis.
func (a *definer) Default(expression *pg.Node) (varies, draws bool) {
	refusal, kind := a.refusal, a.t.Kind
	varies = a.Divergence(expression) != ""
	if a.refusal != refusal { // nextval, or a function that cannot be seen into
		a.refusal, a.t.Kind, a.t.Refusal.Reason, varies = refusal, kind, refusal, true
	}
	return varies, sqltree.Contains(expression, func(n *pg.Node) bool {
		return sequenceFunctions[sqltree.Last(sqltree.Names(n.GetFuncCall().GetFuncname()))]
	})
}

// resetsSequences reports whether a statement may drop, restart, alter or rename a sequence, also by CASCADE.
func resetsSequences(n *pg.Node) bool {
	switch n.GetNode().(type) {
	case *pg.Node_DropStmt, *pg.Node_DropOwnedStmt, *pg.Node_AlterSeqStmt, *pg.Node_AlterObjectSchemaStmt:
		return true
	case *pg.Node_AlterTableStmt:
		return slices.ContainsFunc(n.GetAlterTableStmt().Cmds, func(c *pg.Node) bool {
			kind := c.GetAlterTableCmd().Subtype
			return kind != pg.AlterTableType_AT_AddColumn && kind != pg.AlterTableType_AT_AddConstraint
		})
	}
	return n.GetTruncateStmt().GetRestartSeqs() || n.GetRenameStmt().GetRelation() != nil
}
