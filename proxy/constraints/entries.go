package constraints

import (
	"slices"
	"strings"

	"shardproxy/proxy/branch"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// ListenFor has a branch's backend keep what the current statement changes in global indexes. The setting ends with the report.
// Before that, it sets the savepoints that attempt.Attempt.Savepoints asks for.
func (s *Settler) ListenFor(b *branch.Branch) {
	s.tx.AssumeRole(b, s.AssumedRole())
	if s.IsDeferring() { // a deferred statement has no values for policies
		s.tx.GivePolicyValues(b, nil)
	} else {
		s.tx.GivePolicyValues(b, s.tx.PolicyValues)
	}
	s.tx.SetSavepoints(b)
	if s.changes.reports && !b.Reports {
		for _, sql := range s.listenSQL() {
			b.Execute(sql)
		}
		b.Reports, b.Hints = true, s.changes.hints != nil
	}
}

// listenSQL returns the statements of ListenFor.
func (s *Settler) listenSQL() []string {
	reporting := globalindex.Sealed
	if s.changes.hints != nil {
		if reporting = globalindex.Hints; s.changes.keysFirst {
			reporting = globalindex.KeysFirst
		}
	}
	list := []string{reporting.SQL()}
	if sql := s.triggers.setAwaited("DEFERRED"); sql != "" {
		list = append(list, sql)
	}
	if len(s.changes.gives) > 0 {
		list = append(list, globalindex.Giving(s.changes.gives))
	}
	if s.meetsCopies() {
		names := make([]string, len(s.changes.conflicts))
		for i, f := range s.changes.conflicts {
			names[i] = f.Entries.Name
		}
		list = append(list, globalindex.Meet(names, s.stmt.History.Retries.Taken))
	}
	return list
}

// rewordEntry turns the error of an entry whose value is taken into that of the row's own table. It reports whether the error was one.
func (s *Settler) rewordEntry(e *wire.Error) bool {
	if e.Code != wire.CodeUniqueViolation || e.Schema != topology.IndexSchema {
		return false
	}
	schema := s.branches.Schema.Current()
	for _, x := range append(globalindex.All(schema), globalindex.Drawn(schema)...) {
		if x.Entries() == e.Table {
			e.Message, e.Detail = strings.Replace(e.Message, e.Constraint, x.Unique.Name, 1), x.Detail(e.Detail)
			e.Schema, e.Table, e.Constraint, e.Where, e.Position = x.Table.Schema, x.Table.Name, x.Unique.Name, "", 0
			if slices.Contains(s.open.hiddenKeys, x.Entries()) {
				e.Detail = ""
			}
			return true
		}
	}
	return false
}
