package changes

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"
	"time"

	"shardproxy/changes/mark"
	"shardproxy/changes/slots"
	"shardproxy/topology"
	"shardproxy/wire"
	"shardproxy/wire/pgoutput"
)

const (
	settleTime = 5 * time.Second // for the commits over several shards that are under way when a stream is made
	leaderTime = time.Minute     // for a subscription to reach the snapshot of one of its tables; then it tries again
	pollEvery  = 20 * time.Millisecond
)

// tableSync matches the replication slot that a subscription makes for the first copy of a table.
var tableSync = regexp.MustCompile(`^pg_\d+_sync_(\d+_\d+)$`)

// made is a shard's answer to CREATE_REPLICATION_SLOT.
type made struct {
	at       LSN // 0: the shard has made no replication slot
	snapshot string
}

// slotOn returns the name that a client's replication slot has on a shard.
func (s *session) slotOn(l *link, slot string) string {
	if s.Shard != "" {
		return slot
	}
	return (&slots.Stream{Name: slot}).Slot(l.shard.Name, l.first)
}

// create answers CREATE_REPLICATION_SLOT.
func (s *session) create(ctx context.Context, c *command) error {
	for _, l := range s.links {
		if name := s.slotOn(l, c.slot); len(name) > slots.NameMax {
			return wire.Errorf("42622", "replication slot name \"%s\" is too long", name).WithHint("The limit is %d characters.", slots.NameMax)
		}
	}
	if err := install(ctx, s.cluster); err != nil {
		return told(err)
	}
	create := s.createMerged
	if s.Shard != "" {
		create = s.createSingle
	}
	result, err := create(ctx, c)
	if errors.As(err, new(*linkError)) {
		return err
	} else if err != nil {
		return told(err)
	}
	s.answer(createSlot, texts("slot_name", "consistent_point", "snapshot_name", "output_plugin"), c.slot, result.at.String(), result.snapshot, "pgoutput")
	return nil
}

// undoCreate drops the replication slots that were made before an error. It reports whether none is left.
func (s *session) undoCreate(c *command, results []made) (clean bool) {
	clean = true
	for i, l := range s.links {
		if results[i].at != 0 {
			_, err := l.rows(dropSlot + " " + topology.Identifier(s.slotOn(l, c.slot)))
			clean = clean && err == nil
		}
	}
	return clean
}

func (s *session) createOn(l *link, c *command) (m made, err error) {
	rows, err := l.rows(c.createSQL(s.slotOn(l, c.slot)))
	if err != nil {
		return m, err
	}
	m.snapshot = rows[0][2]
	m.at, err = pgoutput.ParseLSN(rows[0][1])
	return m, err
}

// checkOwners returns an error if key ranges may have changed their owner since the map before. The snapshots would then have their rows twice, or not at all.
func (s *session) checkOwners(c *command, before *topology.Snapshot) error {
	now := s.cluster.Snapshot()
	held := func(m topology.Moving) bool { return m.Hold != 0 }
	joining := func(shard topology.Shard) bool { return shard.State == topology.ShardJoining }
	if c.snapshot != noSnapshot && (now.Epoch != before.Epoch || slices.ContainsFunc(now.Moving(), held)) ||
		s.Shard == "" && (len(now.Shards) != len(s.links) || slices.ContainsFunc(now.Shards, joining)) {
		return wire.Errorf(wire.CodeSerializationFailure, "the map of shards has changed while replication slot \"%s\" was made", c.slot).WithHint("Try again.")
	}
	return nil
}

func (s *session) createSingle(ctx context.Context, c *command) (made, error) {
	before := s.cluster.Snapshot()
	result, err := s.createOn(s.links[0], c)
	if err != nil {
		return made{}, err
	}
	consumer, named := slots.Consumer(c.slot, s.Shard)
	if !named && s.links[0].first {
		consumer = c.slot
	}
	if !named && !c.temporary && !tableSync.MatchString(c.slot) {
		s.out.Write(wire.Errorf("00000", "over a move, this stream does not wait for the streams of other shards").
			WithHint("For that, give the replication slots names that end with their shard, such as %s.", slots.Name(c.slot, s.Shard)).AppendNotice(nil))
	}
	if err = s.checkOwners(c, before); err == nil { // the consumer may read one stream over all shards, which has lost the replication slot here
		err = slots.Started(ctx, askFirst(s.cluster), consumer, s.Shard, result.at)
	}
	if err != nil {
		s.undoCreate(c, []made{result})
	}
	return result, err
}

func (s *session) createMerged(ctx context.Context, c *command) (_ made, err error) {
	before, first := s.cluster.Snapshot(), askFirst(s.cluster)
	if err := s.checkUnused(ctx, c.slot); err != nil {
		return made{}, err
	}
	// The row comes first: by it DROP_REPLICATION_SLOT finds what a crash leaves behind.
	stream := slots.Stream{Name: c.slot, Starts: map[string]slots.Start{}, Restart: slots.Cut{Logs: map[string]LSN{}}}
	if tableSync.MatchString(c.slot) {
		stream, err = s.follow(ctx, c.slot)
	} else {
		err = slots.Create(ctx, first, &stream)
	}
	if err != nil {
		return made{}, err
	}
	results := make([]made, len(s.links))
	err = each(s.links, func(i int) (err error) {
		results[i], err = s.createOn(s.links[i], c)
		return err
	})
	if err == nil {
		err = s.checkOwners(c, before)
	}
	if err == nil {
		err = s.store(ctx, &stream, results)
	}
	if err != nil && s.undoCreate(c, results) && !errors.As(err, new(*linkError)) {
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

// checkUnused returns an error if a shard has a replication slot of the consumer.
func (s *session) checkUnused(ctx context.Context, consumer string) error {
	return each(s.links, func(i int) error {
		l := s.links[i]
		rows, err := ask(s.cluster, &l.shard)(ctx, "SELECT slot_name FROM pg_catalog.pg_replication_slots WHERE slot_name IN ("+
			topology.Literal(s.slotOn(l, consumer))+", "+topology.Literal(slots.Name(consumer, l.shard.Name))+")")
		if len(rows) > 0 {
			return wire.Errorf("42710", "replication slot \"%s\" already exists", consumer).WithDetail("Shard %s has \"%s\".", l.shard.Name, rows[0][0])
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
		start.LSN, start.Early, start.Settled = results[i].at, early[i], settled[i]
		if stream.Follows == "" {
			start.Log = l.shard.Name
			stream.Restart.Logs[start.Log] = start.LSN
			stream.Restart.At += start.LSN
		}
		stream.Starts[l.shard.Name] = start
	}
	if stream.Follows == "" {
		stream.Confirmed = stream.Restart.At
		return slots.Create(ctx, askFirst(s.cluster), stream)
	}
	if err := slots.SetStarts(ctx, askFirst(s.cluster), stream.Name, stream.Starts); err != nil {
		return err
	}
	return s.awaitLeader(ctx, stream)
}

// settle finds slots.Start.Early and Settled for each link. They are 0 if a prepared transaction does not end in time.
func (s *session) settle(ctx context.Context) (early, settled []LSN, err error) {
	early, settled = make([]LSN, len(s.links)), make([]LSN, len(s.links))
	if err := s.markAll(ctx, mark.Probe, early); err != nil {
		return nil, nil, err
	}
	deadline := time.Now().Add(settleTime)
	for _, l := range s.links {
		waiting, err := prepared(ctx, ask(s.cluster, &l.shard))
		for err == nil && len(waiting) > 0 {
			if time.Now().After(deadline) {
				return settled, settled, nil
			}
			var still []string
			if err = pause(ctx, pollEvery); err == nil {
				still, err = prepared(ctx, ask(s.cluster, &l.shard))
			}
			waiting = slices.DeleteFunc(waiting, func(gid string) bool { return !slices.Contains(still, gid) })
		}
		if err != nil {
			return nil, nil, err
		}
	}
	return early, settled, s.markAll(ctx, mark.Probe, settled)
}

// markAll writes a mark on the shard of each link, and puts its position into at.
func (s *session) markAll(ctx context.Context, kind mark.Kind, at []LSN) error {
	return each(s.links, func(i int) (err error) {
		at[i], err = writeMark(ctx, ask(s.cluster, &s.links[i].shard), kind)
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
		return slots.Stream{}, wire.Errorf(wire.CodeObjectNotInPrerequisite, "it is not known which of %d streams over all shards belongs to this subscription", len(all)).
			WithHint("Add application_name=NAME to its CONNECTION, with the name of its replication slot.")
	}
	return slots.Follow(ctx, askFirst(s.cluster), slot, all[max(i, 0)].Name)
}

// awaitLeader waits until the subscription has passed the snapshots of all shards. It then takes everything up to its position from the stream of the table,
// and so nothing that the copy has.
func (s *session) awaitLeader(ctx context.Context, stream *slots.Stream) error {
	if err := s.markAll(ctx, mark.Tick, make([]LSN, len(s.links))); err != nil {
		return err
	}
	for deadline := time.Now().Add(leaderTime); time.Now().Before(deadline); {
		leader, err := slots.Load(ctx, askFirst(s.cluster), stream.Follows)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(s.links, func(l *link) bool {
			start := stream.Starts[l.shard.Name]
			return leader.Restart.Logs[start.Log] < start.LSN
		}) {
			return nil
		}
		if err := pause(ctx, pollEvery); err != nil {
			return err
		}
	}
	return wire.Errorf(wire.CodeObjectNotInPrerequisite, "subscription \"%s\" is too far behind to copy a table", stream.Follows).WithHint("It tries again by itself.")
}
