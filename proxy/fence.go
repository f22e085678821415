package proxy

import (
	"context"
	"strings"

	"shardproxy/fence"
	"shardproxy/globalindex"
	"shardproxy/router"
	"shardproxy/topology"
)

// define runs a statement on every shard that may change the schema. It puts the fence on the new tables, on every shard and in the same transaction, so
// that no table is ever without one. The client's role does this, as it owns the tables.
func (s *definer) define(ctx context.Context, parts []part) (string, error) {
	read := s.control.readOwnSchema
	if s.stmt.mark != nil || len(s.stmt.restores) > 0 {
		read = nil
	}
	tag, err := s.onAll(ctx, parts, read)
	if err == nil && len(s.stmt.restores) > 0 {
		err = s.onBegun(strings.Join(s.stmt.restores, ";"))
	}
	switch {
	case err != nil || read != nil:
	case s.stmt.mark != nil:
		err = s.mark(ctx, s.stmt.mark)
	default:
		err = s.control.readOwnSchema(ctx)
	}
	if err == nil {
		err = s.alignDefaults()
	}
	if err == nil {
		err = s.alignNumbers(ctx)
	}
	if err == nil {
		s.stmt.ownRead = true
		err = s.followDefinition(ctx)
	}
	return tag, err
}

// defineTable is define for a statement that may create a table. Where only the shards know the type of its shard key, it is refused afterwards if its rows
// cannot be placed.
func (s *definer) defineTable(ctx context.Context, t *router.Template, parts []part) (string, error) {
	tag, err := s.define(ctx, parts)
	if err == nil && t.Create != nil && t.Create.Unsure {
		if _, refused := router.Placed(s.tx.own.Schema, t.Create.Name); refused != nil {
			return "", refused
		}
	}
	return tag, err
}

// followDefinition adds what the shards need for the tables and indexes that the transaction has made.
func (s *definer) followDefinition(ctx context.Context) error {
	if s.tx.own == nil || !s.tx.own.Schema.Fenced {
		return nil
	}
	if s.stmt.retypes {
		if err := s.bindKey(s.stmt.reshapes.TableName); err != nil {
			return err
		}
	}
	if err := s.followTriggers(ctx); err != nil {
		return err
	}
	links := s.changedPart().Links
	if links {
		if err := s.spreadTables(ctx, s.stmt.snap.Schema); err != nil {
			return err
		}
		if err := s.settleTables(ctx); err != nil {
			return err
		}
	}
	made, err := s.followIndexes(ctx)
	if err != nil {
		return err
	}
	if renamed := s.tx.own.Schema.Tables[s.stmt.renames]; renamed != nil && s.tx.own.Schema.Indexed {
		if list := globalindex.Renamed(s.tx.own.Schema, renamed); len(list) > 0 {
			if err := s.onBegun(strings.Join(list, ";")); err != nil {
				return err
			}
		}
	}
	var references []globalindex.Reference
	if links || s.stmt.reshapes != nil {
		if references, err = s.followReferences(ctx); err != nil {
			return err
		}
	}
	if err := s.fenceNew(); err != nil {
		return err
	}
	if err := s.fillIndexes(ctx, made); err != nil {
		return err
	}
	if err := s.bindReferences(ctx, references); err != nil || !links {
		return err
	}
	return s.freeNames()
}

// changedPart gives what the transaction has changed of the schema.
func (s *definer) changedPart() topology.Part {
	return s.tx.own.Schema.Part(s.cluster.Snapshot().Schema, s.stmt.snap.Schema)
}

// fenceNew puts the fence on the tables that have none.
func (s *definer) fenceNew() error {
	ddl, tables := unfenced(s.tx.own.Schema)
	if len(tables) == 0 {
		return nil
	}
	s.tx.own = s.tx.own.WithSchema(s.tx.own.Schema.WithFences(tables))
	return s.onBegun(ddl)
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
