package changes

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"shardproxy/changes/slots"
	"shardproxy/internal/sleep"
	"shardproxy/shard/marker"
	"shardproxy/topology"
	"shardproxy/wire"
	"shardproxy/wire/wal"
)

const (
	settleTime = 5 * time.Second // on each shard, for the commits over several shards that are under way when a stream is made
	leaderTime = time.Minute     // for a subscription to reach the snapshot of one of its tables; then it tries again
	pollEvery  = 20 * time.Millisecond
)

// createMerged makes the replication slots of a stream over all shards.
func (s *session) createMerged(ctx context.Context, c *command) (_ made, err error) {
	before, first := s.cluster.Snapshot(), askFirst(s.cluster)
	if err := s.checkUnused(ctx, c.slot); err != nil {
		return made{}, err
	}
	// Store the stream's row first: after a crash, DROP_REPLICATION_SLOT finds the replication slots by that row.
	stream := slots.Stream{Name: c.slot, Starts: map[string]slots.Start{}, Restart: slots.Cut{WALs: map[string]wal.LSN{}}}
	if tableSync.MatchString(c.slot) {
		stream, err = s.follow(ctx, c.slot)
	} else {
		err = slots.Reserve(ctx, first, c.slot)
	}
	if err != nil {
		return made{}, err
	}
	results := make([]made, len(s.links))
	if s.needsCut(c) {
		err = s.createAtCut(ctx, c, results)
	} else {
		err = s.createOnAll(c, results)
	}
	if err == nil {
		err = s.checkOwners(c, before)
	}
	if err == nil {
		err = s.store(ctx, &stream, results)
	}
	if err == nil && !s.hasEachShard(s.cluster.Snapshot()) { // a shard that has joined meanwhile has no replication slot
		err = errMapChanged(c)
	}
	if err != nil {
		err = errors.Join(err, s.endExport())
	}
	// After 42710 the row belongs to another session, which makes the same stream.
	if err != nil && s.undoCreate(c, results) && !errors.As(err, new(*linkError)) && clientError(err).Code != wire.CodeDuplicateObject {
		_ = slots.Forget(ctx, first, c.slot) // the next try replaces the row
	}
	if err == nil && c.temporary {
		s.temporary = append(s.temporary, c.slot)
	}
	var snapshots []string
	for i, l := range s.links {
		if results[i].snapshot != "" {
			snapshots = append(snapshots, l.shard.Name+":"+results[i].snapshot) // as an ordinary session takes them
		}
	}
	return made{at: stream.Confirmed, snapshot: strings.Join(snapshots, ",")}, err
}

// createOnAll makes a replication slot on each link. It fills results, also after an error.
func (s *session) createOnAll(c *command, results []made) error {
	return each(s.links, func(i int) (err error) {
		results[i], err = s.createOn(s.links[i], c)
		return err
	})
}

// checkUnused returns an error if a shard has a replication slot of the consumer.
func (s *session) checkUnused(ctx context.Context, consumer string) error {
	return each(s.links, func(i int) error {
		l := s.links[i]
		rows, err := ask(s.cluster, &l.shard)(ctx, "SELECT slot_name FROM pg_catalog.pg_replication_slots WHERE slot_name IN ("+
			topology.Literal(s.slotOn(l, consumer))+", "+topology.Literal(slots.Name(consumer, l.shard.Name))+")")
		if len(rows) > 0 {
			return wire.Errorf(wire.CodeDuplicateObject, "replication slot \"%s\" already exists", consumer).
				WithDetail("Shard %s has \"%s\".", l.shard.Name, rows[0][0])
		}
		return err
	})
}

// store stores where the replication slots of a new stream begin.
func (s *session) store(ctx context.Context, stream *slots.Stream, results []made) error {
	early, settled, err := s.settle(ctx)
	if err != nil {
		return err
	}
	for i, l := range s.links {
		start := stream.Starts[l.shard.Name]
		start.LSN, start.Early, start.Settled, start.Snapshot = results[i].at, early[i], settled[i], results[i].cut
		if stream.Follows == "" {
			start.WAL = l.shard.Name
			stream.Restart.WALs[start.WAL] = start.LSN
			stream.Restart.At += start.LSN
		}
		stream.Starts[l.shard.Name] = start
	}
	if stream.Follows == "" {
		others, err := s.server.leaders(ctx)
		if err != nil {
			return err
		}
		stream.Restart.At += retiredBytes(others, s.cluster.Snapshot()) // so that one current position holds for all streams
		stream.Confirmed = stream.Restart.At
		return slots.Create(ctx, askFirst(s.cluster), stream)
	}
	if err := slots.SetStarts(ctx, askFirst(s.cluster), stream.Name, stream.Starts); err != nil {
		return err
	}
	return s.awaitLeader(ctx, stream)
}

// settle finds slots.Start.Early and Settled for each link. They are 0 if a prepared transaction does not end in time.
func (s *session) settle(ctx context.Context) (early, settled []wal.LSN, err error) {
	early, settled = make([]wal.LSN, len(s.links)), make([]wal.LSN, len(s.links))
	if err := s.writeMarkers(ctx, marker.Probe, early); err != nil {
		return nil, nil, err
	}
	var late atomic.Bool
	err = each(s.links, func(i int) error {
		query, deadline := ask(s.cluster, &s.links[i].shard), time.Now().Add(settleTime)
		waiting, err := prepared(ctx, query)
		for err == nil && len(waiting) > 0 {
			if late.Load() || time.Now().After(deadline) {
				late.Store(true)
				break
			}
			var still []string
			if err = sleep.For(ctx, pollEvery); err == nil {
				still, err = prepared(ctx, query)
			}
			waiting = slices.DeleteFunc(waiting, func(gid string) bool { return !slices.Contains(still, gid) })
		}
		return err
	})
	if err != nil || late.Load() {
		return settled, settled, err
	}
	return early, settled, s.writeMarkers(ctx, marker.Probe, settled)
}

// writeMarkers writes a marker on the shard of each link, and puts its position into at.
func (s *session) writeMarkers(ctx context.Context, kind marker.Kind, at []wal.LSN) error {
	return each(s.links, func(i int) (err error) {
		at[i], err = slots.WriteMarker(ctx, ask(s.cluster, &s.links[i].shard), kind)
		return err
	})
}

// follow stores the stream for the first copy of a table. A subscription compares the positions of that stream with those of its own, so both must go by
// the same Rounds. The connection does not tell which subscription it belongs to, unless its application_name does.
func (s *session) follow(ctx context.Context, slot string) (slots.Stream, error) {
	all, err := slots.Streams(ctx, askFirst(s.cluster))
	if err != nil {
		return slots.Stream{}, err
	}
	all = slices.DeleteFunc(all, func(other slots.Stream) bool { return other.Follows != "" })
	i := slices.IndexFunc(all, func(other slots.Stream) bool { return other.Name == s.Settings["application_name"] })
	if i < 0 && len(all) != 1 {
		return slots.Stream{}, wire.Errorf(wire.CodeObjectNotInPrerequisite,
			"it is not known which of %d streams over all shards belongs to this subscription", len(all)).
			WithHint("Add application_name=NAME to its CONNECTION, with the name of its replication slot.")
	}
	return slots.Follow(ctx, askFirst(s.cluster), slot, all[max(i, 0)].Name)
}

// awaitLeader waits until the subscription has passed the snapshots of all shards.
// It then takes the table's changes up to its own position from the table's stream, and so gets no row of the copy twice.
func (s *session) awaitLeader(ctx context.Context, stream *slots.Stream) error {
	if err := s.writeMarkers(ctx, marker.Tick, make([]wal.LSN, len(s.links))); err != nil {
		return err
	}
	for deadline := time.Now().Add(leaderTime); time.Now().Before(deadline); {
		leader, err := slots.Load(ctx, askFirst(s.cluster), stream.Follows)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(s.links, func(l *link) bool {
			start := stream.Starts[l.shard.Name]
			return leader.Restart.WALs[start.WAL] < start.CopyEnd()
		}) {
			return nil
		}
		if err := sleep.For(ctx, pollEvery); err != nil {
			return err
		}
	}
	return wire.Errorf(wire.CodeObjectNotInPrerequisite, "subscription \"%s\" is too far behind to copy a table", stream.Follows).
		WithHint("It tries again by itself.")
}
