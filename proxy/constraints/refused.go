package constraints

import (
	"context"
	"slices"
	"strings"
	"time"

	"shardproxy/internal/timelimit"
	"shardproxy/proxy/attempt"
	"shardproxy/proxy/branch"
	"shardproxy/router/shardkey"
	"shardproxy/topology"
	"shardproxy/wire"
)

// parentMoved handles a foreign key violation of a new child row. The parent may have got another shard key since its look-up.
// If so, parentMoved returns the error that has the statement run again. If the statement cannot run again, it changes e to 40001.
func (s *Settler) parentMoved(_ *branch.Branch, e *wire.Error) error {
	snap := s.cluster.Snapshot()
	t := snap.Schema.Tables[topology.TableName{Schema: e.Schema, Name: e.Table}]
	if s.out.Muted() || t == nil || t.Colocation == nil {
		return nil
	}
	values, ok := uniqueValues(e.Detail, 1)
	_, message, _ := strings.Cut(e.Message, `"`)
	if !ok || !strings.HasPrefix(message, t.Name+`"`) || !slices.Equal(e.KeyColumns(), []string{t.KeyColumn()}) { // else it is about the other table
		return nil
	}
	finder := snap.Schema.Finder(t)
	hash, state := shardkey.HashParam(t.KeyType, []byte(values[0]), false, 0, shardkey.Use{})
	if finder == nil || state != shardkey.OK {
		return nil
	}
	for e, keys := range s.stmt.Entries.Known {
		if e.Entries.Name == finder.Name && e.Place == hash.Signed() && len(keys) == 0 { // the transaction itself may have deleted the row
			return nil
		}
	}
	there, err := s.hasRow(snap, finder.Name, hash.Signed())
	s.cluster.LookUpCache.Forget(finder.Name, hash.Signed())
	if err != nil || !there {
		return nil
	}
	if again := s.stmt.Missed(); again != nil {
		s.client.Waiter.Task.AnnounceBlocking()
		time.Sleep(hostPause) // for all its shards to commit
		return again
	}
	e.Code, e.Hint = wire.CodeSerializationFailure, "The row to which it refers has just moved to another shard. Run the transaction again."
	return nil
}

// hostPause is how long a statement waits before it looks again for a row that is moving.
const hostPause = 10 * time.Millisecond

// keyRenamed handles a shard's error that a column does not exist in a text that the proxy has written.
// The column may be a shard key that was renamed through another proxy.
// If the schema has changed, keyRenamed returns the error that has the statement run again. If the statement cannot run again, it changes e to 40001.
func (s *Settler) keyRenamed(e *wire.Error) error {
	if len(s.stmt.Snap.Moving()) == 0 { // the proxy adds shard keys to texts only during a move: see router/owned.go
		return nil
	}
	was := s.stmt.Snap.Schema
	named := false
	for _, t := range was.Tables {
		named = named || t.Kind.ByKey() && strings.Contains(e.Message, t.KeyColumn())
	}
	if !named || s.tx.Own != nil || s.out.Muted() {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), timelimit.Of(copyTime))
	defer cancel()
	if err := s.cluster.Schema.Reload(ctx); err != nil || s.cluster.Snapshot().Schema.Same(was) {
		return nil
	}
	if again := (&attempt.StaleError{Ours: s.client.Routes.Snap.Epoch, Undone: s.stmt.Attempt.Savepoints > 0}); s.stmt.MayRepeat(again) {
		return again
	}
	e.Code, e.Hint = wire.CodeSerializationFailure, "A column has just got another name. Run the transaction again."
	return nil
}

// wantsKey reports whether an error is that of a foreign key which leads to a table of keys.
func (s *Settler) wantsKey(e *wire.Error) bool {
	schema := s.stmt.Snap.Schema
	table := schema.Tables[topology.TableName{Schema: e.Schema, Name: e.Table}]
	if table == nil {
		return false
	}
	return slices.ContainsFunc(schema.WithWholes(table), func(t *topology.Table) bool {
		return slices.ContainsFunc(t.ForeignKeys, func(f topology.ForeignKey) bool {
			return (f.Name == e.Constraint || t != table) && schema.LeadsToKeys(&f) // a partition's copy may have another name
		})
	})
}

// WantsParent reports whether an error is that of the foreign key from a child table to its parent.
func (s *Settler) WantsParent(e *wire.Error) bool {
	if e.Code != wire.CodeForeignKeyViolation {
		return false
	}
	table := s.stmt.Snap.Schema.Tables[topology.TableName{Schema: e.Schema, Name: e.Table}]
	return table != nil && slices.ContainsFunc(table.ForeignKeys, func(f topology.ForeignKey) bool { return f.Name == e.Constraint && f.Colocation })
}
