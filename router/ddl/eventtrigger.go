package ddl

import (
	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
)

// An event trigger fires on every shard, and also for the DDL by which the proxy gives a table its fence and its global indexes. A function that writes rows
// would write them once for each shard, with values that differ between the copies of a reference table.

// EventTriggers refuses a definition that creates or fires an event trigger whose function writes rows. Call it last: statements about roles and
// databases fire none.
func (p *Planner) EventTriggers(n *pg.Node, writesRows func(function string) bool) {
	refuse := func(function, hint string) {
		p.refuse("event trigger function "+quoteName(function)+" writes rows, and would run on every shard", hint)
	}
	p.Change.EventTrigger = n.GetCreateEventTrigStmt() != nil || n.GetAlterEventTrigStmt() != nil
	if s := n.GetCreateEventTrigStmt(); s != nil {
		if name := sqltree.Last(sqltree.Names(s.Funcname)); writesRows(name) {
			refuse(name, "To record DDL, set log_statement = 'ddl' on the first shard, or let the migration tool write its own table.")
		}
		return
	}
	removes := n.GetAlterEventTrigStmt() != nil || n.GetDropStmt().GetRemoveType() == pg.ObjectType_OBJECT_EVENT_TRIGGER
	if removes || !IsDefinition(n) || n.GetTruncateStmt() != nil || p.Change.Roles || p.Change.Database != "" {
		return
	}
	for _, name := range p.schema.EventFunctions() {
		if writesRows(name) {
			refuse(name, "Drop the event trigger, or run ALTER EVENT TRIGGER … DISABLE.")
		}
	}
}
