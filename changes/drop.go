package changes

import (
	"context"
	"errors"
	"slices"

	"shardproxy/changes/slots"
	"shardproxy/topology"
	"shardproxy/wire"
)

func (s *session) answerDrop(ctx context.Context, c *command) error {
	_, err := s.drop(ctx, c)
	if err == nil {
		s.out.Write(wire.AppendCommandComplete(nil, dropSlot))
	}
	return err
}

// drop drops the replication slots for DROP_REPLICATION_SLOT, and returns their names. The first shard goes first: it refuses while the stream is read.
func (s *session) drop(ctx context.Context, c *command) (dropped []string, _ error) {
	links, merged := s.links[:1], false
	if s.Shard == "" {
		// Without a row, replication slots of such names on other shards belong to a consumer of single shards.
		if _, err := s.loadStream(ctx, c.slot); err == nil {
			links, merged = s.links, true
		} else if !errors.Is(err, slots.ErrNoStream) {
			return nil, err
		}
	}
	if consumer, _ := slots.Consumer(c.slot, s.Shard); s.Shard != "" && !tableSync.MatchString(c.slot) && s.cluster.Snapshot().Schema.Streamed {
		if err := slots.ForgetCopies(ctx, askFirst(s.cluster), consumer, s.Shard); err != nil { // also if the shard has lost the replication slot
			return nil, err
		}
	}
	for _, l := range links {
		dropped = append(dropped, s.slotOn(l, c.slot))
		sql := dropSlot + " " + topology.Identifier(s.slotOn(l, c.slot))
		if c.wait || l != links[0] { // the other shards may notice a moment later that the stream has ended
			sql += " WAIT"
		}
		_, err := l.rows(sql)
		if e, refused := err.(*wire.Error); err != nil && !(refused && merged && e.Code == wire.CodeUndefinedObject) { // a shard may have lost it
			return nil, err
		}
	}
	if merged {
		s.temporary = slices.DeleteFunc(s.temporary, func(name string) bool { return name == c.slot })
		if err := slots.Forget(ctx, askFirst(s.cluster), c.slot); err != nil {
			return nil, err
		}
	}
	return dropped, nil
}

func (s *session) loadStream(ctx context.Context, name string) (slots.Stream, error) {
	stream, err := slots.Load(ctx, askFirst(s.cluster), name)
	if e, ok := errors.AsType[*wire.Error](err); ok && e.Code == wire.CodeUndefinedTable {
		err = slots.ErrNoStream
	}
	return stream, err
}

// alter answers ALTER_REPLICATION_SLOT. Only FAILOVER has an effect: see parseCreate.
func (s *session) alter(c *command) error {
	if failover, ok := c.options["failover"]; ok {
		option := " (FAILOVER false)"
		if isOn(failover) {
			option = " (FAILOVER true)"
		}
		for _, l := range s.links {
			if _, err := l.rows(alterSlot + " " + topology.Identifier(s.slotOn(l, c.slot)) + option); err != nil {
				return err
			}
		}
	}
	s.out.Write(wire.AppendCommandComplete(nil, alterSlot))
	return nil
}
