package define

import (
	"context"
	"strconv"
	"strings"

	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// alignDefaults copies column defaults from the first shard to all shards. Each shard has evaluated a literal such as 'now()' with its own clock.
func (s *change) alignDefaults() error {
	if s.applied.Times == nil {
		return nil
	}
	rows, err := s.QueryFirst(s.applied.Times.Align())
	if err != nil || rows[0][0] == "" {
		return err
	}
	return s.OnShards(rows[0][0])
}

// alignNumbers renumbers a new column with a sequence in a sharded table.
// Each shard has numbered its rows from the start, so its numbers are shifted past those of the shards before it.
func (s *change) alignNumbers(ctx context.Context) error {
	n := s.applied.Renumbers
	if n == nil {
		return nil
	}
	if err := s.involveIfFilled(ctx, n.Table); err != nil {
		return err
	}
	before := make(map[topology.ShardID]int) // how many rows the earlier shards have
	total := 0
	for _, shard := range s.Shards() {
		before[shard] = total
		rows, err := s.Query(ctx, shard, "SELECT pg_catalog.count(*) FROM "+n.Table.SQL())
		if err != nil {
			return err
		}
		count, err := strconv.Atoi(rows[0][0])
		if err != nil {
			return err
		}
		total += count
	}
	if total == 0 {
		return nil
	}
	if err := s.State().Cluster.MovesNot(ctx, n.Table.TableName); err != nil {
		return err
	}
	now := s.own().Tables[n.Table.TableName]
	awake, err := s.quietTriggers(n.Table)
	if err != nil {
		return err
	}
	err = s.OnEach(func(shard topology.ShardID) string {
		sql := make([]string, len(n.Columns))
		for k, column := range n.Columns {
			sql[k] = globalindex.Renumber(now, column, before[shard], total)
		}
		return strings.Join(sql, ";")
	})
	if err != nil {
		return err
	}
	return s.OnShards(awake...)
}
