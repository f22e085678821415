package define

import (
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// freeKey returns the SQL that lets a statement change the type of a table's shard key.
// It drops the triggers that depend on the column, and widens the columns that store copies of the key. bindKey creates the triggers again.
func (s *change) freeKey(table *topology.Table) (statements []string) {
	schema := s.current()
	for _, name := range keyTables(schema, table) {
		statements = append(statements, fence.Unplace(name))
	}
	return append(statements, globalindex.FreeKey(schema, table)...)
}

// bindKey makes the triggers that depend on the shard key of a table.
func (s *change) bindKey(name topology.TableName) error {
	schema := s.own()
	table := schema.Tables[name]
	if err := s.fencePlaced(keyTables(schema, table)); err != nil {
		return err
	}
	return s.OnShards(globalindex.Renamed(schema, table)...)
}

// keyTables returns the names of a table, of its tables of keys, and of its partitions and inheritance children.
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
