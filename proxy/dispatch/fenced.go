package dispatch

import (
	"strings"

	"shardproxy/shard/fence"
	"shardproxy/topology"
)

// definer has all shards define the same tables, and makes what belongs to them: fences, global indexes, keys of foreign keys.
type definer struct{ settler }

// changedPart gives what the transaction has changed of the schema.
func (s *definer) changedPart() topology.Part {
	return s.Tx.Own.Schema.Part(s.Cluster.Snapshot().Schema, s.Stmt.Snap.Schema)
}

// unfenced gives the tables of a schema that need a fence and have none, and the SQL that creates the fences.
func unfenced(schema *topology.Schema) (ddl string, tables []topology.TableName) {
	few := make(map[topology.TableName]*topology.Table) // these tables, and their parents
	for name, t := range schema.Special() {
		if t.LacksFence() {
			few[name] = t
			if parent := schema.Tables[t.Parent]; parent != nil {
				few[t.Parent] = parent
			}
		}
	}
	var triggers []string
	for _, t := range fence.Tables(&topology.Schema{Tables: few}) {
		if !schema.Tables[t.TableName].Fenced {
			triggers, tables = append(triggers, fence.Triggers(t)...), append(tables, t.TableName)
		}
	}
	return strings.Join(triggers, ";"), tables
}
