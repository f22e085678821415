package changes

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"shardproxy/changes/slots"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
	"shardproxy/wire/replication"
	"shardproxy/wire/wal"
)

// tableSync matches the replication slot that a subscription makes for the first copy of a table.
var tableSync = regexp.MustCompile(`^pg_\d+_sync_(\d+_\d+)$`)

// made is a shard's answer to CREATE_REPLICATION_SLOT.
type made struct {
	at       wal.LSN // 0: the shard has made no replication slot
	snapshot string
	cut      *slots.Snapshot // the first copy reads from this snapshot, and not from that of the replication slot; may be nil
}

// slotOn returns the name that a client's replication slot has on a shard.
func (s *session) slotOn(l *link, slot string) string {
	if s.Shard != "" {
		return slot
	}
	return (&slots.Stream{Name: slot}).Slot(l.shard.Name, l.first)
}

// create makes the replication slots for CREATE_REPLICATION_SLOT.
func (s *session) create(ctx context.Context, c *command) (made, error) {
	for _, l := range s.links {
		if name := s.slotOn(l, c.slot); len(name) > slots.NameMax {
			return made{}, wire.Errorf("42622", "replication slot name \"%s\" is too long", name).WithHint("The limit is %d characters.", slots.NameMax)
		}
	}
	if err := install(ctx, s.cluster); err != nil {
		return made{}, clientError(err)
	}
	create := s.createMerged
	if s.Shard != "" {
		create = s.createSingle
	}
	return create(ctx, c)
}

func (s *session) answerCreate(ctx context.Context, c *command) error {
	result, err := s.create(ctx, c)
	if errors.As(err, new(*linkError)) {
		return err
	} else if err != nil {
		return clientError(err)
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
	m.at, err = wal.ParseLSN(rows[0][1])
	return m, err
}

// checkOwners returns an error if key ranges may have changed their owner since the map before. The snapshots would then have their rows twice, or not at all.
func (s *session) checkOwners(c *command, before *topology.Snapshot) error {
	now := s.cluster.Snapshot()
	held := func(m topology.Moving) bool { return m.Hold != 0 }
	if c.snapshot != replication.NoSnapshot && (now.Epoch != before.Epoch || slices.ContainsFunc(now.Moving(), held)) {
		return errMapChanged(c)
	}
	return nil
}

func errMapChanged(c *command) error {
	return wire.Errorf(wire.CodeSerializationFailure, "the map of shards has changed while replication slot \"%s\" was made", c.slot).WithHint("Try again.")
}

func (s *session) createSingle(ctx context.Context, c *command) (made, error) {
	before := s.cluster.Snapshot()
	result, err := s.createOn(s.links[0], c)
	if err != nil {
		return made{}, err
	}
	if err = s.checkOwners(c, before); err == nil {
		err = s.noteSingle(ctx, c, before, result.at)
	}
	if err != nil {
		s.undoCreate(c, []made{result})
	}
	return result, err
}

// noteSingle tells the first shard about a new replication slot of one shard.
func (s *session) noteSingle(ctx context.Context, c *command, snap *topology.Snapshot, at wal.LSN) error {
	if table := tableSync.FindStringSubmatch(c.slot); table != nil {
		return s.noteCopy(ctx, slots.TableCopy+table[1], snap)
	}
	consumer, named := slots.Consumer(c.slot, s.Shard)
	var renews string // the stream over all shards that may have lost this replication slot
	switch {
	case c.temporary:
	case s.links[0].first:
		renews = c.slot
	case named:
		renews = consumer
	}
	if renews != "" {
		if _, err := s.loadStream(ctx, renews); err == nil {
			return slots.Started(ctx, askFirst(s.cluster), renews, s.Shard, at)
		} else if !errors.Is(err, slots.ErrNoStream) {
			return err
		}
	}
	switch {
	case named && c.snapshot != replication.NoSnapshot:
		return s.noteCopy(ctx, consumer, snap)
	case !named && !c.temporary:
		s.out.Write(notice("over a move, this stream does not wait for the streams of other shards").
			WithHint("For that, give the replication slots names that end with their shard, such as %s.", slots.Name(c.slot, s.Shard)).AppendNotice(nil))
	}
	return nil
}

// noteCopy refuses the first copy of a shard if key ranges have moved since the consumer copied another one.
func (s *session) noteCopy(ctx context.Context, consumer string, snap *topology.Snapshot) error {
	const nothing = ""
	owned := func(shard string) string {
		id, there := snap.ShardByName(shard)
		if ranges := fence.StateOf(snap, max(id, 0)).Owned; there && len(ranges) > 0 {
			return fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, ranges)))
		}
		return nothing
	}
	copies, err := slots.Copies(ctx, askFirst(s.cluster), consumer)
	if err != nil {
		return err
	}
	here := owned(s.Shard)
	for shard, then := range copies {
		if shard != s.Shard && owned(shard) != then {
			return wire.Errorf(wire.CodeObjectNotInPrerequisite,
				"key ranges have moved since this consumer copied shard %s, so it would get some rows twice or never", shard).
				WithHint("Drop its replication slots or subscriptions, empty its tables, and begin again while no key ranges move. " +
					"Or read one stream over all shards.")
		}
	}
	if here == nothing && len(copies) == 0 { // a new shard of a consumer that has the others
		return nil
	}
	return slots.Copied(ctx, askFirst(s.cluster), consumer, s.Shard, here, len(snap.Shards))
}
