package define

import (
	"context"
	"strconv"
	"strings"

	"shardproxy/proxy/session"
	"shardproxy/shard/globalindex"
)

// alignDefaults gives all shards the defaults of the first one, where each has taken its own time for a text such as 'now()'.
func (s *change) alignDefaults() error {
	if s.applied.Times == nil {
		return nil
	}
	rows, err := s.Answers.Run(s.Control.FirstBegun(), s.applied.Times.Align())
	if err != nil || rows[0][0] == "" {
		return err
	}
	return s.several.OnBegun(rows[0][0])
}

// alignNumbers makes the numbers that each shard has given the rows of a sharded table, in a new column with a sequence, follow those of the shards before it.
func (s *change) alignNumbers(ctx context.Context) error {
	n := s.applied.Renumbers
	if n == nil {
		return nil
	}
	var before []int // how many rows the earlier shards have
	total := 0
	for _, l := range s.Lanes {
		before = append(before, total)
		if !l.Begun {
			continue
		}
		rows, err := s.Answers.Run(l, "SELECT pg_catalog.count(*) FROM "+n.Table.SQL())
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
	if err := s.Cluster.MovesNot(ctx, n.Table.TableName); err != nil {
		return err
	}
	now := s.Tx.Own.Schema.Tables[n.Table.TableName]
	awake, err := s.quietTriggers(n.Table)
	if err != nil {
		return err
	}
	for i, l := range s.Lanes {
		if l.Begun {
			sql := make([]string, len(n.Columns))
			for k, column := range n.Columns {
				sql[k] = globalindex.Renumber(now, column, before[i], total)
			}
			l.Query(strings.Join(sql, ";"), session.QueryHidden)
			_ = l.Conn.Flush() // so that all shards work at the same time; receive reports a failure
		}
	}
	if err := s.Answers.ReceiveAll(); err != nil || awake == "" {
		return err
	}
	return s.several.OnBegun(awake)
}
