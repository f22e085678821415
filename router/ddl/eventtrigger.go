package ddl

import (
	"regexp"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// An event trigger fires on every shard, and also for the DDL by which the proxy gives a table its fence and its global indexes. A function that writes rows
// would write them once for each shard, with values that differ between the copies of a reference table.

var (
	// writingSQL also matches within string constants: a function may build its write for EXECUTE.
	writingSQL = regexp.MustCompile(`(?i)\b(insert\s+into|delete\s+from|merge\s+into|update(\s+\S+){1,4}\s+set)\b`)
	calledName = regexp.MustCompile(`("(?:[^"]|"")+"|[\pL_][\pL\d_$]*)\s*\(`)
)

// EventTriggers refuses a definition that creates or fires an event trigger whose function writes rows. Call it last: statements about roles and
// databases fire none.
func (p *Planner) EventTriggers(n *pg.Node) {
	refuse := func(function, hint string) {
		p.refuse("event trigger function "+quoteName(function)+" writes rows, and would run on every shard", hint)
	}
	p.Change.EventTrigger = n.GetCreateEventTrigStmt() != nil || n.GetAlterEventTrigStmt() != nil
	if s := n.GetCreateEventTrigStmt(); s != nil {
		if name := sqltree.Last(sqltree.Names(s.Funcname)); p.writesRows(name, map[string]bool{}) {
			refuse(name, "To record DDL, set log_statement = 'ddl' on the first shard, or let the migration tool write its own table.")
		}
		return
	}
	removes := n.GetAlterEventTrigStmt() != nil || n.GetDropStmt().GetRemoveType() == pg.ObjectType_OBJECT_EVENT_TRIGGER
	if removes || !IsDefinition(n) || n.GetTruncateStmt() != nil || p.Change.Roles || p.Change.Database != "" {
		return
	}
	for _, name := range p.schema.EventFunctions() {
		if p.writesRows(name, map[string]bool{}) {
			refuse(name, "Drop the event trigger, or run ALTER EVENT TRIGGER … DISABLE.")
		}
	}
}

// writesRows reports whether the text of a function of users has a write, or calls such a function. seen has the names that were looked at.
func (p *Planner) writesRows(name string, seen map[string]bool) bool {
	if seen[name] {
		return false
	}
	seen[name] = true
	return slices.ContainsFunc(p.schema.Functions[name].Routines, func(r topology.Routine) bool {
		return writingSQL.MatchString(r.Definition) || slices.ContainsFunc(calledName.FindAllStringSubmatch(r.Definition, -1), func(call []string) bool {
			if quoted, ok := strings.CutPrefix(call[1], `"`); ok {
				return p.writesRows(strings.ReplaceAll(strings.TrimSuffix(quoted, `"`), `""`, `"`), seen)
			}
			return p.writesRows(strings.ToLower(call[1]), seen)
		})
	})
}
