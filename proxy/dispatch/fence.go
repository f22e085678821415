package dispatch

import (
	"context"
	"strings"

	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// define runs a statement on every shard that may change the schema. It puts the fence on the new tables, on every shard and in the same transaction, so
// that no table is ever without one. The client's role does this, as it owns the tables.
func (s *definer) define(ctx context.Context, parts []Part) (string, error) {
	return s.defineTable(ctx, nil, parts)
}

// defineTable is define for a statement that may create a table. create is nil if it does not.
func (s *definer) defineTable(ctx context.Context, create *router.CreateTable, parts []Part) (string, error) {
	read := s.Control.ReadOwnSchema
	if s.Stmt.Mark != nil || len(s.Stmt.Restores) > 0 {
		read = nil
	}
	tag, err := s.onAll(ctx, parts, read)
	if err == nil && len(s.Stmt.Restores) > 0 {
		err = s.onBegun(strings.Join(s.Stmt.Restores, ";"))
	}
	switch {
	case err != nil || read != nil:
	case s.Stmt.Mark != nil:
		err = s.mark(ctx, s.Stmt.Mark)
	default:
		err = s.Control.ReadOwnSchema(ctx)
	}
	if err == nil && create != nil && create.Unsure {
		err = s.placeUnsure(ctx, create.Name)
	}
	if err == nil {
		err = s.alignDefaults()
	}
	if err == nil {
		err = s.alignNumbers(ctx)
	}
	if err == nil {
		s.Stmt.OwnRead = true
		err = s.followDefinition(ctx)
	}
	return tag, err
}

// placeUnsure is for a new table of whose shard key only the shards knew the type. If the column cannot be a shard key, the table gets another place, or is refused.
func (s *definer) placeUnsure(ctx context.Context, name topology.TableName) error {
	schema := s.Tx.Own.Schema
	_, refused := router.Placed(schema, name)
	if refused == nil {
		return nil
	}
	t := schema.Tables[name]
	key, ok := schema.Fallback(name, t.Columns, nil)
	if !ok {
		return refused
	}
	if err := s.mark(ctx, &router.TableMark{Table: name, Text: topology.MarkOf(key)}); err != nil {
		return err
	}
	if schema = s.Tx.Own.Schema; key != "" || schema.HomeColumn(schema.Tables[name]) == "" {
		s.SendNotice(wire.SeverityNotice, "00000", router.FallbackNotice(name.Name, t.KeyColumn(), router.UnfitValues, key))
	}
	return nil
}

// followDefinition adds what the shards need for the tables and indexes that the transaction has made.
func (s *definer) followDefinition(ctx context.Context) error {
	if s.Tx.Own == nil || !s.Tx.Own.Schema.Fenced {
		return nil
	}
	if s.Stmt.Retypes {
		if err := s.bindKey(s.Stmt.Reshapes.TableName); err != nil {
			return err
		}
	}
	if err := s.followTriggers(ctx); err != nil {
		return err
	}
	links := s.changedPart().Links
	if links {
		if err := s.spreadTables(ctx, s.Stmt.Snap.Schema); err != nil {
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
	if renamed := s.Tx.Own.Schema.Tables[s.Stmt.Renames]; renamed != nil && s.Tx.Own.Schema.Indexed {
		if list := globalindex.Renamed(s.Tx.Own.Schema, renamed); len(list) > 0 {
			if err := s.onBegun(strings.Join(list, ";")); err != nil {
				return err
			}
		}
	}
	var references []globalindex.Reference
	if links || s.Stmt.Reshapes != nil {
		if references, err = s.followReferences(ctx); err != nil {
			return err
		}
	}
	if err := s.fenceNew(); err != nil {
		return err
	}
	if err := s.fenceDetached(); err != nil {
		return err
	}
	if err := s.guardCopies(); err != nil {
		return err
	}
	if err := s.fillIndexes(ctx, made); err != nil {
		return err
	}
	if err := s.bindReferences(ctx, references); err != nil {
		return err
	}
	if err := s.armPartitions(); err != nil {
		return err
	}
	if err := s.refuseObstacles(); err != nil || !links {
		return err
	}
	return s.freeNames()
}

// fenceNew puts the fence on the tables that have none.
func (s *definer) fenceNew() error {
	ddl, tables := unfenced(s.Tx.Own.Schema)
	if len(tables) == 0 {
		return nil
	}
	s.Tx.Own = s.Tx.Own.WithSchema(s.Tx.Own.Schema.WithFences(tables))
	return s.onBegun(ddl)
}

// fenceDetached gives a table that was a partition its own row triggers: PostgreSQL has taken away the copies of its parent's.
func (s *definer) fenceDetached() error {
	detached := make(map[topology.TableName]*topology.Table)
	for name, t := range s.changedPart().Now.Tables {
		if was := s.Stmt.Snap.Schema.Tables[name]; was != nil && was.Whole != nil && t.Whole == nil {
			detached[name] = t
		}
	}
	return s.createFenceTriggers(detached)
}

// createFenceTriggers creates the triggers of the fence for tables, on all shards of the transaction.
func (s *definer) createFenceTriggers(tables map[topology.TableName]*topology.Table) error {
	var triggers []string
	for _, t := range fence.Tables(&topology.Schema{Tables: tables}) {
		triggers = append(triggers, fence.Triggers(t)...)
	}
	if len(triggers) == 0 {
		return nil
	}
	return s.onBegun(strings.Join(triggers, ";"))
}
