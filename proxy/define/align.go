package define

import (
	"context"
	"strconv"
	"strings"

	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// alignDefaults gives all shards the defaults of the first one, where each has taken its own time for a text such as 'now()'.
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

// alignNumbers makes the numbers that each shard has given the rows of a sharded table, in a new column with a sequence, follow those of the shards before it.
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
