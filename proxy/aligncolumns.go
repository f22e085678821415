package proxy

import (
	"context"
	"strconv"
	"strings"

	"shardproxy/globalindex"
)

// alignDefaults gives all shards the defaults of the first one, where each has taken its own time for a text such as 'now()'.
func (s *definer) alignDefaults() error {
	if s.stmt.times == nil {
		return nil
	}
	rows, err := s.answers.run(s.control.firstBegun(), s.stmt.times.Align())
	if err != nil || rows[0][0] == "" {
		return err
	}
	return s.onBegun(rows[0][0])
}

// alignNumbers makes the numbers that each shard has given the rows of a sharded table, in a new column with a sequence, follow those of the shards before it.
func (s *definer) alignNumbers(ctx context.Context) error {
	n := s.stmt.numbers
	if n == nil {
		return nil
	}
	var before []int // how many rows the earlier shards have
	total := 0
	for _, l := range s.lanes {
		before = append(before, total)
		if !l.begun {
			continue
		}
		rows, err := s.answers.run(l, "SELECT pg_catalog.count(*) FROM "+n.Table.SQL())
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
	if err := s.cluster.movesNot(ctx, n.Table.TableName); err != nil {
		return err
	}
	now := s.tx.own.Schema.Tables[n.Table.TableName]
	awake, err := s.quietTriggers(n.Table)
	if err != nil {
		return err
	}
	for i, l := range s.lanes {
		if l.begun {
			sql := make([]string, len(n.Columns))
			for k, column := range n.Columns {
				sql[k] = globalindex.Renumber(now, column, before[i], total)
			}
			l.query(strings.Join(sql, ";"), queryHidden)
			_ = l.be.Flush() // so that all shards work at the same time; receive reports a failure
		}
	}
	if err := s.answers.receiveAll(); err != nil || awake == "" {
		return err
	}
	return s.onBegun(awake)
}
