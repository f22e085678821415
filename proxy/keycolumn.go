package proxy

import (
	"context"
	"strings"

	"shardproxy/fence"
	"shardproxy/globalindex"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// mark gives a table its mark, and the triggers for its place.
func (s *definer) mark(ctx context.Context, m *router.TableMark) error {
	if err := s.onBegun(fence.Mark(m.Table, m.Text)); err != nil {
		return err
	}
	if err := s.control.readOwnSchema(ctx); err != nil {
		return err
	}
	return s.fencePlaced([]topology.TableName{m.Table})
}

// freeKey gives the SQL that lets a statement change the type of a table's shard key: triggers depend on it, and what has keys of rows must take longer ones.
// bindKey makes the triggers again.
func (s *definer) freeKey(table *topology.Table) (statements []string) {
	schema := s.schema()
	for _, name := range keyTables(schema, table) {
		statements = append(statements, fence.Unplace(name))
	}
	return append(statements, globalindex.FreeKey(schema, table)...)
}

// bindKey makes the triggers that depend on the shard key of a table.
func (s *definer) bindKey(name topology.TableName) error {
	schema := s.tx.own.Schema
	table := schema.Tables[name]
	if err := s.fencePlaced(keyTables(schema, table)); err != nil {
		return err
	}
	if list := globalindex.Renamed(schema, table); schema.Indexed && len(list) > 0 {
		return s.onBegun(strings.Join(list, ";"))
	}
	return nil
}

// keyTables gives the names of a table, of its partitions and children, and of the tables that have shard keys of its rows as their own.
func keyTables(schema *topology.Schema, table *topology.Table) []topology.TableName {
	names := append([]topology.TableName{table.TableName}, schema.KeysOf(table)...)
	for i := 0; i < len(names); i++ {
		for name, t := range schema.Tables {
			if t.Parent == names[i] {
				names = append(names, name)
			}
		}
	}
	return names
}

// keyRenamed is called with a shard's error that a column does not exist, about a text of the proxy's. The column may be a shard key that the proxy has named
// there, and that has got another name by another proxy. Then keyRenamed returns the error by which the statement runs again, or turns e into one by which the
// client runs the transaction again.
func (s *answers) keyRenamed(e *wire.Error) error {
	if len(s.stmt.snap.Moving()) == 0 { // else the proxy names none, see several.owned
		return nil
	}
	was := s.stmt.snap.Schema
	named := false
	for _, t := range was.Tables {
		named = named || t.Kind == topology.Sharded && strings.Contains(e.Message, t.KeyColumn())
	}
	if !named || s.tx.own != nil || s.stmt.muted {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), copyTime)
	defer cancel()
	if err := s.cluster.schema.reload(ctx); err != nil || s.cluster.Snapshot().Schema.Same(was) {
		return nil
	}
	if again := (&staleError{ours: s.routes.snap.Epoch, undone: s.stmt.marks}); s.mayRepeat(again) {
		return again
	}
	e.Code, e.Hint = wire.CodeSerializationFailure, "A column has just got another name. Run the transaction again."
	return nil
}
