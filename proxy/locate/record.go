package locate

import (
	"context"
	"slices"

	"shardproxy/proxy/execute"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// A transaction that relocates rows records that on both shards. So other statements can ask whether rows have left or arrived: see followrows.go.

// relocatedTags returns the tags of a table, and of all tables whose rows may go with its rows.
func relocatedTags(schema *topology.Schema, table *topology.Table) fence.Tags {
	tables := []*topology.Table{table}
	for _, g := range slices.Concat(globalindex.Children(schema, table), globalindex.Followers(schema, table)) {
		tables = append(tables, g.Table)
	}
	return fence.TagsOf(schema, tables)
}

// EnteringGates returns the steps of an operator. Before those of a router.Relocate, its shards enter the gates of its tables.
func (s *Locator) EnteringGates(ctx context.Context, plan router.Op, shards []topology.ShardID, steps func() (string, error)) func() (string, error) {
	op, relocates := plan.(*router.Relocate)
	if !relocates || !s.recordsRelocations() {
		return steps
	}
	return func() (string, error) {
		// No row is locked before all gates are passed: a statement that has closed one may wait for that row.
		if _, err := s.askEach(ctx, shards, len(shards), enterGates, relocatedTags(s.stmt.Snap.Schema, op.Table)); err != nil {
			return "", err
		}
		return steps()
	}
}

// RecordRelocation has the shards record the moves. It leaves with the next statement for each shard.
func (s *Locator) RecordRelocation(ctx context.Context, table *topology.Table, moves []execute.Move) error {
	if !s.recordsRelocations() {
		return nil
	}
	var shards []topology.ShardID
	for _, m := range moves {
		if m.From != m.To {
			shards = append(shards, m.From, m.To)
		}
	}
	slices.Sort(shards)
	call := globalindex.Call{SQL: fence.RecordRelocation, Params: s.cluster.Schema.Secret().RelocationParams(relocatedTags(s.stmt.Snap.Schema, table))}
	for _, shard := range slices.Compact(shards) {
		b, err := s.branches.Use(ctx, shard)
		if err != nil {
			return err
		}
		b.Writes(router.Keys{})
		if err := b.Call(call); err != nil {
			return err
		}
	}
	return nil
}
