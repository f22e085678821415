package session

import (
	"slices"
	"strings"

	"shardproxy/router/shardkey"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// listenFor has a lane's backend keep what the current statement changes in global indexes. The setting ends with the report.
// Before that, it sets the savepoints that attempt.savepoints asks for.
func (s *backends) listenFor(l *lane) {
	s.assumeRole(l)
	s.givePolicyValues(l)
	for ; l.savepoints < s.stmt.attempt.savepoints; l.savepoints++ {
		l.execute("SAVEPOINT " + conflictSavepoint)
	}
	if s.stmt.changes.reports && !l.reports {
		for _, sql := range s.listenSQL() {
			l.execute(sql)
		}
		l.reports = true
	}
}

// listenSQL returns the statements of listenFor.
func (s *backends) listenSQL() []string {
	list := []string{"SET LOCAL shardproxy.telling = '1'"}
	if sql := s.stmt.triggers.setAwaited("DEFERRED"); sql != "" {
		list = append(list, sql)
	}
	if len(s.stmt.changes.gives) > 0 {
		list = append(list, globalindex.Giving(s.stmt.changes.gives))
	}
	if s.meetsCopies() {
		names := make([]string, len(s.stmt.changes.conflicts))
		for i, f := range s.stmt.changes.conflicts {
			names[i] = f.Entries.Name
		}
		list = append(list, globalindex.Meet(names, s.stmt.history.refusals.taken))
	}
	return list
}

// checkEntries checks the entries of DEFERRABLE constraints before the transaction commits.
// It waits here for other transactions that write the same values, as a deadlock with a prepared transaction is not detected.
func (s *control) checkEntries() error {
	for _, l := range s.lanes {
		if len(l.late) > 0 {
			l.start(globalindex.Defer(l.late, false))
		}
	}
	for _, l := range slices.Clone(s.lanes) {
		if len(l.late) > 0 {
			if err := s.answers.receive(l); err != nil {
				return err
			}
		}
	}
	return nil
}

// rewordEntry turns the error of an entry whose value is taken into that of the row's own table. It reports whether the error was one.
func (s *conversation) rewordEntry(e *wire.Error) bool {
	if e.Code != wire.CodeUniqueViolation || e.Schema != topology.IndexSchema {
		return false
	}
	schema := s.stmt.snap.Schema
	if s.tx.own != nil {
		schema = s.tx.own.Schema
	}
	for _, x := range append(globalindex.All(schema), globalindex.Drawn(schema)...) {
		if x.Entries() == e.Table {
			e.Message, e.Detail = strings.Replace(e.Message, e.Constraint, x.Unique.Name, 1), x.Detail(e.Detail)
			e.Schema, e.Table, e.Constraint, e.Where, e.Position = x.Table.Schema, x.Table.Name, x.Unique.Name, "", 0
			if slices.Contains(s.tx.hiddenKeys, x.Entries()) {
				e.Detail = ""
			}
			return true
		}
	}
	return false
}

// plainResult is the list of result formats in a Bind message that asks for text.
var plainResult = []byte{0, 0}

// rowKey gives the hash of the shard key that an entry has of its row. null says that the row has none.
func rowKey(entries *topology.Table, key string, null bool) (topology.KeyHash, error) {
	if null {
		return topology.NullKey, nil
	}
	column := entries.Columns[1]
	hash, state := shardkey.HashParam(topology.KeyTypeOf(column.Type), []byte(key), false, 0, shardkey.Into(&column))
	if state != shardkey.OK {
		return 0, shardkey.ValueError(state)
	}
	return hash, nil
}
