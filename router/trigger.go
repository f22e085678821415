package router

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

// The triggers of a reference table fire on the first shard alone; the others are given the rows that came of it (Replicate). So a trigger may set a column to
// now(), but what it does to other tables would be done on one shard only. On the other shards a condition keeps it from firing, which CREATE TRIGGER
// gets here.

const notCopying = "pg_catalog.current_setting('" + topology.CopyingSetting + "', true) IS DISTINCT FROM 'on'"

// createTrigger adds a condition to CREATE TRIGGER on a reference table: the trigger does not fire for rows that are copied from the first
// shard.
func (a *definer) createTrigger(s *pg.CreateTrigStmt) {
	table, _ := a.table(s.Relation)
	if table == nil || !table.Kind.Replicated() || a.env.Bound || a.newer || s.Timing&(1<<6) != 0 || strings.Contains(a.sql, topology.CopyingSetting) {
		return
	}
	edits := guardEdits(a.sql, int(s.Relation.Location), a.env)
	for _, e := range edits {
		a.addEdit(e)
	}
	if edits != nil {
		a.refuseDraw(&Error{
			Code: codeNotSupported, Message: "a trigger on a reference table needs a condition that the proxy gives it",
			Hint: "Send CREATE TRIGGER as a statement of its own.",
		})
	}
}

// GuardedTrigger adds that condition to a result of pg_get_triggerdef.
func GuardedTrigger(sql string, env *Env) string {
	if strings.Contains(sql, topology.CopyingSetting) {
		return sql
	}
	for _, e := range slices.Backward(guardEdits(sql, max(strings.LastIndex(sql, " FOR EACH "), 0), env)) {
		sql = sql[:e.start] + e.before + sql[e.start:]
	}
	return sql
}

// guardEdits returns the insertions that add the condition to CREATE TRIGGER. from is a position before its WHEN.
func guardEdits(sql string, from int, env *Env) []drawEdit {
	lx := sqltext.Lexer{SQL: sql, StdStrings: env.StdStrings, Pos: from}
	depth, when, open, closing, execute := 0, -1, -1, -1, -1
	for tok := lx.Next(); tok != sqltext.TokEnd && execute < 0; tok = lx.Next() {
		switch word := strings.ToLower(sql[lx.Start:lx.Pos]); {
		case tok == sqltext.TokSelf && word == "(":
			if depth++; depth == 1 && when >= 0 && open < 0 {
				open = lx.Pos
			}
		case tok == sqltext.TokSelf && word == ")":
			if depth--; depth == 0 {
				closing = lx.Start
			}
		case tok == sqltext.TokWord && depth == 0 && word == "when":
			when = lx.Start
		case tok == sqltext.TokWord && depth == 0 && word == "execute":
			execute = lx.Start
		}
	}
	switch {
	case execute < 0:
		return nil
	case when < 0:
		return []drawEdit{{start: execute, end: execute, before: "WHEN (" + notCopying + ") ", draw: -1}}
	}
	return []drawEdit{{start: open, end: open, before: notCopying + " AND (", draw: -1}, {start: closing, end: closing, before: ")", draw: -1}}
}

// fires gives the trigger events that a statement may cause in the table that it writes.
func fires(n *pg.Node) topology.TriggerEvents {
	switch v := n.GetNode().(type) {
	case *pg.Node_InsertStmt:
		if len(v.InsertStmt.GetOnConflictClause().GetTargetList()) > 0 {
			return topology.OnInsert | topology.OnUpdate
		}
		return topology.OnInsert
	case *pg.Node_UpdateStmt:
		return topology.OnUpdate
	case *pg.Node_DeleteStmt:
		return topology.OnDelete
	case *pg.Node_MergeStmt:
		var events topology.TriggerEvents
		for _, w := range v.MergeStmt.MergeWhenClauses {
			events |= eventOfAction[w.GetMergeWhenClause().CommandType]
		}
		if v.MergeStmt.WithClause == nil { // which may write, too
			return events
		}
	}
	return topology.OnInsert | topology.OnUpdate | topology.OnDelete
}

var eventOfAction = map[pg.CmdType]topology.TriggerEvents{
	pg.CmdType_CMD_INSERT: topology.OnInsert, pg.CmdType_CMD_UPDATE: topology.OnUpdate, pg.CmdType_CMD_DELETE: topology.OnDelete,
}

// acts reports whether statement n, which writes a table, changes rows of other tables through foreign keys and so fires their triggers.
func (a *catalog) acts(n *pg.Node, table *topology.Table) bool {
	by := a.schema.Acting[table.TableName]
	if len(by) == 0 {
		return false
	}
	events := fires(n)
	if events&topology.OnDelete != 0 && slices.Contains(by, "") {
		return true
	}
	target, set := writes(n)
	return events&topology.OnUpdate != 0 && (target == nil || slices.ContainsFunc(set, func(n *pg.Node) bool {
		return slices.Contains(by, n.GetResTarget().GetName())
	}))
}

// copiable returns "" if the other shards can copy the effects of the table's triggers, else a hint for the client.
func (a triggering) copiable(table *topology.Table, by topology.TriggerEvents) (hint string) {
	list, known := table.Fired(by)
	if !known {
		return "Give the values in the statement."
	}
	for _, t := range list {
		switch {
		case !a.isRead(table, &t):
			return "Let its triggers set columns of the new row and nothing else, without queries or functions of your own."
		case !t.Guarded:
			return "Create its triggers again through the proxy, which gives them a condition: DROP TRIGGER, then CREATE TRIGGER."
		}
	}
	return ""
}

// isRead reports whether the proxy knows what a trigger of table does: it sets columns of the new row, or fire has read its function or passed it over.
func (a triggering) isRead(table *topology.Table, t *topology.Trigger) bool {
	read, fires := a.fired[firingOf(table, t)]
	return a.setsRowOnly(t) || read || !fires && a.fired[passingOf(table, t)]
}

// suppresses reports whether a trigger may keep some rows of an INSERT out.
func (a triggering) suppresses(table *topology.Table) bool {
	list, known := table.Fired(topology.OnInsert)
	for _, t := range list {
		known = known && (!t.Rows || a.isRead(table, &t) && returnsNew(t.Source, false))
	}
	return !known
}
