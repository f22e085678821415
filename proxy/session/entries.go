package session

import (
	"slices"
	"strings"

	"shardproxy/router/shardkey"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// ListenFor has a lane's backend keep what the current statement changes in global indexes. The setting ends with the report. Before that, it sets the
// savepoint of proxy/dispatch/conflictrows.go.
func (s *Backends) ListenFor(l *Lane) {
	s.AssumeRole(l)
	for ; l.Marked < s.Stmt.Marks; l.Marked++ {
		l.Execute("SAVEPOINT " + ConflictSavepoint)
	}
	if s.Stmt.Reports && !l.Reports {
		l.Execute("SET LOCAL shardproxy.telling = '1'")
		if len(s.Stmt.Gives) > 0 {
			l.Execute(globalindex.Giving(s.Stmt.Gives))
		}
		if s.MeetsCopies() {
			names := make([]string, len(s.Stmt.Conflicts))
			for i, f := range s.Stmt.Conflicts {
				names[i] = f.Entries.Name
			}
			l.Execute(globalindex.Meet(names, s.Stmt.Refusals.Taken))
		}
		l.Reports = true
	}
}

// checkEntries checks the entries of DEFERRABLE constraints before the transaction commits. It waits here for others who write the same values, as
// nobody finds a deadlock with a transaction that is prepared.
func (s *Control) checkEntries() error {
	for _, l := range s.Lanes {
		if len(l.Late) > 0 {
			l.Query(globalindex.Defer(l.Late, false), QueryHidden)
			_ = l.Conn.Flush() // so that all shards work at the same time; receive reports a failure
		}
	}
	for _, l := range slices.Clone(s.Lanes) {
		if len(l.Late) > 0 {
			if err := s.answers.Receive(l); err != nil {
				return err
			}
		}
	}
	return nil
}

// RewordEntry turns the error of an entry whose value is taken into that of the row's own table. It reports whether the error was one.
func (s *Conversation) RewordEntry(e *wire.Error) bool {
	if e.Code != wire.CodeUniqueViolation || e.Schema != topology.IndexSchema {
		return false
	}
	schema := s.Stmt.Snap.Schema
	if s.Tx.Own != nil {
		schema = s.Tx.Own.Schema
	}
	for _, x := range append(globalindex.All(schema), globalindex.Drawn(schema)...) {
		if x.Entries() == e.Table {
			e.Message, e.Detail = strings.Replace(e.Message, e.Constraint, x.Unique.Name, 1), x.Detail(e.Detail)
			e.Schema, e.Table, e.Constraint, e.Where, e.Position = x.Table.Schema, x.Table.Name, x.Unique.Name, "", 0
			if slices.Contains(s.Tx.HiddenKeys, x.Entries()) {
				e.Detail = ""
			}
			return true
		}
	}
	return false
}

// PlainResult is the list of result formats in a Bind message that asks for text.
var PlainResult = []byte{0, 0}

// RowKey gives the hash of the shard key that an entry has of its row. null says that the row has none.
func RowKey(entries *topology.Table, key string, null bool) (topology.KeyHash, error) {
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
