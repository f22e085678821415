package define

import (
	"context"
	"slices"

	"shardproxy/router"
	"shardproxy/router/ddl"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// apply runs the client's statement on all shards, within the transaction. It returns the command tag.
func (s *change) apply(ctx context.Context) (string, error) {
	s.applied = s.t.DDL
	if err := s.clearWay(); err != nil {
		return "", err
	}
	if p := s.applied.Placement; p == nil || p.Table == s.applied.Joins { // else the tables of keys have just been made anew
		if err := s.bringValidated(ctx, s.applied.Validates); err != nil {
			return "", err
		}
	}
	if !s.t.Traits.Schema || s.t.Kind != router.All {
		return s.RunClients(ctx, s.shards, s.sql, nil)
	}
	return s.define(ctx, s.RunClients, s.sql)
}

// clearWay drops the triggers of global indexes and of the fence that would keep the statement from dropping a column, changing its type, or attaching the
// table as a partition. followIndexes and fenceNew create them again.
func (s *change) clearWay() error {
	d, schema := s.applied, s.planned()
	statements := slices.Clone(d.Before)
	if d.Retypes {
		statements = append(statements, s.freeKey(d.Reshapes)...)
	}
	for _, t := range d.Unfences {
		statements = append(statements, fence.Unplace(t.TableName))
	}
	free := func(t *topology.Table, all bool, sql func(entries string) string) {
		for i := range t.Uniques {
			if e := schema.FillingEntries(t, &t.Uniques[i]); e != nil && (all || s.reshapesIndex(t, &t.Uniques[i])) {
				statements = append(statements, sql(e.Name))
			}
		}
	}
	if d.Reshapes != nil {
		for _, part := range schema.WithParts(d.Reshapes) {
			free(part, false, globalindex.Unwatch)
		}
	}
	if d.Joins != nil { // PostgreSQL before 14.19, 15.14, 16.10 and 17.6 takes no table whose triggers have transition tables
		free(d.Joins, true, globalindex.Disarm)
		statements = append(statements, globalindex.DisarmKeys(d.Joins))
	}
	if len(statements) == 0 {
		return nil
	}
	if err := s.EnterAll(); err != nil {
		return err
	}
	return s.OnShards(statements...)
}

// onAll is session.DDL.RunClients or RunInstead.
type onAll func(context.Context, []topology.ShardID, string, func(context.Context) error) (string, error)

// define runs a statement that may change the schema. It puts the fence on the new tables, on every shard and in the same transaction, so that no table is
// ever without one. The client's role does this, as it owns the tables.
func (s *change) define(ctx context.Context, run onAll, sql string) (string, error) {
	if b := s.t.DDL.Borrowed; b != nil {
		listed, err := s.borrow(ctx, b)
		if err != nil {
			return "", err
		}
		run, sql = s.RunInstead, listed
	}
	d, read := s.applied, s.ReadSchema
	if d.PlacementComment != nil || len(d.After) > 0 {
		read = nil
	}
	tag, err := run(ctx, s.shards, sql, read)
	if err == nil {
		err = s.KeysError(s.OnShards(d.After...))
	}
	if err == nil && d.EventTrigger {
		err = s.OnEach(func(shard topology.ShardID) string {
			if shard == 0 {
				return ""
			}
			return topology.DisableNotifyingSQL
		})
	}
	switch {
	case err != nil || read != nil:
	case d.PlacementComment != nil:
		err = s.recordPlacement(ctx, d.PlacementComment)
	default:
		err = s.ReadSchema(ctx)
	}
	if err == nil && d.Create != nil && s.hasCreated(d.Create) {
		s.created = d.Create.Name
	}
	if err == nil && d.Create != nil && d.Create.Unsure {
		err = s.placeUnsure(ctx, d.Create.Name)
	}
	if err == nil {
		err = s.alignDefaults()
	}
	if err == nil {
		err = s.alignNumbers(ctx)
	}
	if err == nil {
		s.schemaRead = true
		err = s.followDefinition(ctx)
	}
	if err == nil && d.Lifts != nil && s.own().Levels.ByOwners { // only now the partitioned table has its foreign key
		s.applied = new(ddl.Change)
		err = s.followDefinition(ctx)
	}
	return tag, err
}

// hasCreated reports whether CREATE TABLE has surely made its table. With IF NOT EXISTS it does not lock a table that is there, and a reading of changes finds
// only locked tables. An earlier statement of the transaction may have locked it, though.
func (s *change) hasCreated(create *ddl.CreateTable) bool {
	own := s.own()
	return create.New || s.alone && own != nil && own.Follows(s.before) && s.before.Tables[create.Name] == nil && own.Tables[create.Name] != nil
}

// placeUnsure checks a new table for which the planner did not know the type of the shard key.
// If the column cannot be a shard key, the table gets another placement, or is refused.
func (s *change) placeUnsure(ctx context.Context, name topology.TableName) error {
	schema := s.own()
	_, refused := ddl.Placed(schema, name)
	if refused == nil {
		return nil
	}
	t := schema.Tables[name]
	key, ok := schema.Fallback(name, t.Columns, nil)
	if !ok {
		return refused
	}
	if err := s.recordPlacement(ctx, &ddl.PlacementComment{Table: name, Text: topology.PlacementCommentOf(key)}); err != nil {
		return err
	}
	if schema = s.own(); key != "" || schema.Chooser().Choose(schema.Tables[name]).Kind().Replicated() {
		s.Notice(ddl.FallbackNotice(name.Name, t.KeyColumn(), ddl.UnfitValues, key))
	}
	return nil
}

// followDefinition adds what the shards need for the tables and indexes that the transaction has made.
func (s *change) followDefinition(ctx context.Context) error {
	if s.own() == nil || s.own().Levels.Adopting {
		return nil
	}
	if s.applied.Retypes {
		if err := s.bindKey(s.applied.Reshapes.TableName); err != nil {
			return err
		}
	}
	if err := s.followTriggers(ctx); err != nil {
		return err
	}
	links := s.changedPart().Links
	if links {
		if err := s.releaseChildren(ctx, s.planned()); err != nil {
			return err
		}
	}
	if err := s.followExclusions(ctx); err != nil {
		return err
	}
	placed, err := s.chooseEmpty(ctx)
	if err != nil {
		return err
	}
	s.tellCreated()
	if links = links || placed; links {
		if err := s.keepReferredIDs(ctx); err != nil {
			return err
		}
	}
	made, err := s.followIndexes(ctx)
	if err != nil {
		return err
	}
	if renamed := s.own().Tables[s.applied.Renames]; renamed != nil {
		if err := s.OnShards(globalindex.Renamed(s.own(), renamed)...); err != nil {
			return err
		}
	}
	var references []globalindex.Reference
	if links || s.applied.Reshapes != nil {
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
	if s.applied.AddsPlainColumns && !placed && len(references) == 0 { // no constraint is new
		return nil
	}
	if err := s.deferAwaitedKeys(ctx); err != nil {
		return err
	}
	if err := s.refuseObstacles(); err != nil || !links {
		return err
	}
	return s.freeNames()
}

// changedPart gives what the transaction has changed of the schema.
func (s *change) changedPart() topology.Part {
	return s.own().Part(s.State().Cluster.Snapshot().Schema, s.planned())
}
