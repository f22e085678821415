package define

import (
	"context"
	"reflect"
	"slices"
	"strings"

	"shardproxy/router/ddl"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// recordPlacement stores the placement comment of a table, and creates the fence triggers for that placement.
func (s *change) recordPlacement(ctx context.Context, m *ddl.PlacementComment) error {
	if err := s.OnShards(fence.CommentSQL(m.Table, m.Text)); err != nil {
		return err
	}
	if err := s.ReadSchema(ctx); err != nil {
		return err
	}
	return s.fencePlaced([]topology.TableName{m.Table})
}

// recordCreated is recordPlacement for a table that the statement has created. It takes one round trip, and does not read the schema.
func (s *change) recordCreated(name topology.TableName, comment string) error {
	s.NoteSchema(s.own().WithPlacementComment(name, comment))
	return s.OnShards(fence.TriggersWithComment(fence.TableOf(s.own(), s.own().Tables[name]), comment))
}

// fenceNew puts the fence on the tables that have none.
func (s *change) fenceNew() error {
	sql, tables := unfenced(s.own())
	if len(tables) == 0 {
		return nil
	}
	s.NoteSchema(s.own().WithFences(tables))
	return s.OnShards(sql)
}

// fenceDetached gives a table that was a partition its own row triggers: PostgreSQL has taken away the copies of its parent's.
func (s *change) fenceDetached() error {
	detached := make(map[topology.TableName]*topology.Table)
	for name, t := range s.changedPart().Now.Tables {
		if was := s.planned().Tables[name]; was != nil && was.Whole != nil && t.Whole == nil {
			detached[name] = t
		}
	}
	return s.createFenceTriggers(detached)
}

// createFenceTriggers creates the triggers of the fence for tables, on all shards of the transaction.
func (s *change) createFenceTriggers(tables map[topology.TableName]*topology.Table) error {
	var triggers []string
	for _, t := range fence.Tables(&topology.Schema{Tables: tables}) {
		triggers = append(triggers, fence.Triggers(t)...)
	}
	return s.OnShards(triggers...)
}

// fencePlaced creates the row triggers of the fence for tables that were fenced before they got their present placement.
func (s *change) fencePlaced(names []topology.TableName) error {
	few := make(map[topology.TableName]*topology.Table)
	for _, name := range names {
		if t := s.own().Tables[name]; t.Fenced {
			few[name] = t
		}
	}
	return s.createFenceTriggers(few)
}

// unfenced gives the tables of a schema that need a fence and have none, and the SQL that creates the fences.
func unfenced(schema *topology.Schema) (sql string, tables []topology.TableName) {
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

// guardCopies creates the trigger of globalindex.SpareCopies on the changed tables that refer to a reference table. It also fences the changed child tables.
func (s *change) guardCopies() error {
	own := s.own()
	changed := s.changedPart().Now.Tables
	concerns := func(name topology.TableName) bool { return changed[name] != nil }
	guards := func(schema *topology.Schema, concerns func(topology.TableName) bool) []string {
		return append(globalindex.SpareCopies(schema, concerns), globalindex.FenceChildren(schema, concerns)...)
	}
	done := guards(s.before, func(name topology.TableName) bool { // an earlier statement of the transaction has changed these
		was := s.before.Tables[name]
		return concerns(name) && reflect.DeepEqual(was, changed[name]) && !own.HasDropped(s.before, was.SQL())
	})
	return s.OnShards(slices.DeleteFunc(guards(own, concerns), func(sql string) bool { return slices.Contains(done, sql) })...)
}
