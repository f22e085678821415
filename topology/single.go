package topology

import (
	"slices"
	"strings"
)

// The rows of a single table are all on the first shard, beside the sequences, advisory locks and LISTEN that job queues use. They have no key, so no move
// takes them along. Every other shard has the table without rows.

// SingleKey stands in a rule or placement comment of a single table, in place of the shard key.
// A proxy of an earlier version finds no such column, and refuses statements that use the table.
const SingleKey = "shardproxy:single"

// SingleComment is the placement comment of a single table.
const SingleComment = keyCommentPrefix + SingleKey

// EveryTable is the name of a table in a rule for a whole schema: new tables of that schema are single tables.
const EveryTable = "*"

// queueSchemas belong to pg-boss and graphile-worker.
var queueSchemas = []string{"pgboss", "graphile_worker"}

// queueTables has the names of the tables of other job queues. A name that ends in * stands for all names that begin like it.
var queueTables = [][]string{
	{"river_job", "river_leader", "river_queue", "river_client", "river_client_queue", "river_migration", "river_notification"},
	{"procrastinate_*"},
	{"oban_*"},
	{"solid_queue_*"},
	{"good_jobs", "good_job_*"},
	{"que_jobs", "que_lockers", "que_values"},
	{"delayed_jobs"},
}

// laravelJobs are the columns by which Laravel's table "jobs" is distinguished from other tables of that name.
var laravelJobs = []string{"queue", "payload", "attempts", "reserved_at", "available_at"}

// SingleSchema reports whether a schema is one for single tables, by a rule or as that of a well-known job queue.
func (r *KeyRules) SingleSchema(schema string) bool {
	return r.Explicit[TableName{schema, EveryTable}] == SingleKey || slices.Contains(queueSchemas, schema)
}

// Names reports whether a rule names the table itself.
func (r *KeyRules) Names(t TableName) bool {
	rule := r.Unhold(t)
	return rule.Column != "" || rule.Reference
}

// BecomesSingle reports whether a new table that no rule names gets the placement comment of a single table.
// The tables of a well-known queue do, unless that queue has tables with another placement already: its statements use them together.
func (s *Schema) BecomesSingle(name TableName, columns []Column) bool {
	if s.Rules.Names(name) {
		return false
	}
	if s.Rules.Explicit[TableName{name.Schema, EveryTable}] == SingleKey {
		return true
	}
	together := func(string) bool { return true }
	if !s.Rules.SingleSchema(name.Schema) {
		if _, sharded := s.Rules.keyOf(name, columns); sharded {
			return false
		}
		lacks := func(column string) bool { return columnIndex(columns, column) < 0 }
		if name.Name == "jobs" {
			return s.MayChoose(name) && !slices.ContainsFunc(laravelJobs, lacks)
		}
		queue := queueOf(name.Name)
		if queue < 0 {
			return false
		}
		together = func(other string) bool { return queueOf(other) == queue }
	}
	for other, t := range s.Tables {
		if other.Schema == name.Schema && t.Kind.Replicated() && together(other.Name) {
			return false
		}
	}
	return s.MayChoose(name)
}

// queueOf returns the index in queueTables of the queue that has a table of this name, -1 if there is none.
func queueOf(table string) int {
	return slices.IndexFunc(queueTables, func(names []string) bool {
		return slices.ContainsFunc(names, func(name string) bool {
			prefix, open := strings.CutSuffix(name, "*")
			return table == name || open && strings.HasPrefix(table, prefix)
		})
	})
}

// OnlySingle reports whether a schema is one for single tables, and has no others. Its functions are then trusted to use no rows of other shards.
func (s *Schema) OnlySingle(schema string) bool {
	if !s.Rules.SingleSchema(schema) {
		return false
	}
	for name, t := range s.Tables {
		if name.Schema == schema && (t.Kind.ByKey() || t.Kind.Replicated()) {
			return false
		}
	}
	return true
}

// Unshared returns the tables that only the first shard has: see Table.Unshared.
func (s *Schema) Unshared() (names []TableName) {
	for name, t := range s.Special() {
		if t.Unshared {
			names = append(names, name)
		}
	}
	return names
}

// placeUnshared places a table without parents that a function of a schema for single tables has made, and reports whether r is one. Any table that was
// made through a proxy has a fence.
func (p *placer) placeUnshared(r *Relation) bool {
	if !p.fenced || r.Fenced || !p.rules.SingleSchema(r.Schema) || p.rules.Names(r.TableName) {
		return false
	}
	r.Kind, r.Key, r.Unshared = Single, -1, true
	return true
}
