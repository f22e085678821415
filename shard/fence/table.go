package fence

import (
	"slices"

	"shardproxy/topology"
)

// Table is a table that needs a fence. Its names are without quotes.
type Table struct {
	topology.TableName
	Key     string           // the column that is the shard key, "" for a reference or single table
	KeyType topology.KeyType // of a sharded table
	// Colocated says that its rows are co-located with those of another table (topology.Colocation).
	// Foreign keys and globalindex.FenceChildren keep it from having rows that the shard does not own.
	Colocated bool
	// PostgreSQL copies the row triggers of a partitioned table to its partitions, also to later ones, so a partition
	// gets no row triggers of its own. It does not copy statement triggers.
	Partitioned, Partition bool
}

// TableOf describes a table of a schema. The table must be Fenceable.
func TableOf(schema *topology.Schema, t *topology.Table) Table {
	parent := schema.Tables[t.Parent]
	return Table{
		TableName: t.TableName, Key: t.KeyColumn(), KeyType: t.KeyType, Colocated: t.Colocation != nil,
		Partitioned: t.Partitioned, Partition: parent != nil && parent.Partitioned,
	}
}

// Tables returns the sharded, reference and single tables of a schema, sorted by name, with partitions and inheritance
// children. It omits tables whose rows cannot be placed, because they cannot have a fence.
func Tables(schema *topology.Schema) []Table {
	var list []Table
	for _, t := range schema.Tables {
		if t.Fenceable() {
			list = append(list, TableOf(schema, t))
		}
	}
	slices.SortFunc(list, func(a, b Table) int { return a.TableName.Compare(b.TableName) })
	return list
}

// unplaced returns a problem for each table of a schema that cannot have a fence.
func unplaced(schema *topology.Schema) []Problem {
	var list []Problem
	for _, t := range schema.Tables {
		if t.Problem != "" {
			list = append(list, Problem{
				Table: t.TableName, What: "it has no fence, as its rows cannot be placed: " + t.Problem,
				Hint: "shardctl table add says how a table is placed.",
			})
		}
	}
	slices.SortFunc(list, func(a, b Problem) int { return a.Table.Compare(b.Table) })
	return list
}
