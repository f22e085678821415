package dispatch

import (
	"context"
	"strconv"

	"shardproxy/proxy/session"
	"shardproxy/topology"
	"shardproxy/wire"
)

// CopyWrite says how the other shards repeat what one shard has written in a reference table.
type CopyWrite struct {
	From   topology.ShardID // the shard that has written the rows
	Rows   int              // how many it has written: each other shard must write as many
	Before string           // SQL that the other shards run first, or ""
	Quiet  bool             // the table has triggers, which must not fire on the other shards
}

// WriteCopies has each of the shards run p, which carries the rows.
func (s *sender) WriteCopies(ctx context.Context, c CopyWrite, p Part, shards []topology.ShardID) error {
	var lanes []*session.Lane
	for _, shard := range shards {
		p.Shard = shard
		if c.Quiet {
			if err := s.setCopying(ctx, shard, "on"); err != nil {
				return s.abandon(lanes, err)
			}
		}
		if c.Before != "" {
			l, err := s.Backends.Lane(ctx, shard)
			if err != nil {
				return s.abandon(lanes, err)
			}
			l.Execute(c.Before)
		}
		l, err := s.dispatch(ctx, p, true, false, false)
		if err != nil {
			return s.abandon(lanes, err)
		}
		lanes = append(lanes, l)
	}
	for i, l := range lanes {
		err := s.Answers.Receive(l)
		l.KeepTag, l.Restore = false, nil
		if err == nil {
			if _, n, _ := wire.SplitTag(l.Tag); n != int64(c.Rows) {
				err = wire.Errorf("XX001", "shards differ: %s rows written on %s, %s on %s",
					strconv.Itoa(c.Rows), s.ShardName(c.From), strconv.FormatInt(n, 10), s.ShardName(l.Shard)).
					WithHint("Nothing was changed. Compare the table on both shards.")
			}
		}
		if err != nil {
			return s.abandon(lanes[i+1:], s.onShard(l.Shard, err))
		}
		if c.Quiet {
			if err := s.setCopying(ctx, l.Shard, "off"); err != nil {
				return s.abandon(lanes[i+1:], err)
			}
		}
	}
	return nil
}

// setCopying sets topology.CopyingSetting on a shard, to "on" or "off". While it is on, triggers do not fire again for
// rows that are the result of the triggers on the first shard.
func (s *sender) setCopying(ctx context.Context, shard topology.ShardID, value string) error {
	l, err := s.Backends.Lane(ctx, shard)
	if err == nil {
		l.Execute("SELECT pg_catalog.set_config('" + topology.CopyingSetting + "', '" + value + "', true)")
	}
	return err
}
