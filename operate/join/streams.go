package join

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/changes/consumers"
	"shardproxy/changes/publication"
	"shardproxy/changes/slots"
	"shardproxy/topology"
	"shardproxy/wire/wal"
)

// readers returns the consumers that need a replication slot on the new shard, by their slots on the first shard.
func readers(first consumers.Shard) []consumers.Slot {
	list := slices.DeleteFunc(consumers.List([]consumers.Shard{first}), func(s consumers.Slot) bool {
		return s.Kind != consumers.OneStream && s.Kind != consumers.PerShard && s.Kind != consumers.FirstCopy
	})
	for i := range list {
		list[i].Consumer = cmp.Or(list[i].Stream, list[i].Consumer) // the first copy of a table has slots of its own name
	}
	return list
}

// prepareStreams gives the new shard the publications, and then the replication slots: pgoutput fails at a change that is older than its publication.
// Clients must not wait meanwhile, because making a slot waits for all transactions on its server.
func (a *addition) prepareStreams(ctx context.Context) error {
	if err := a.new.dropSlots(ctx); err != nil {
		return failed("the replication slots of an earlier attempt cannot be dropped", err)
	}
	if _, err := a.publish(ctx); err != nil {
		return failed("the publications cannot be made", err)
	}
	return a.makeSlots(ctx)
}

// settleStreams follows the changes that publications have had since prepareStreams, and lets the replication slots begin behind them.
func (a *addition) settleStreams(ctx context.Context) error {
	changed, err := a.publish(ctx)
	if err != nil || !changed {
		return err
	}
	for consumer := range a.slots {
		sql := "SELECT end_lsn FROM pg_replication_slot_advance(" + topology.Literal(slots.Name(consumer, a.shard.Name)) + ", pg_current_wal_lsn())"
		if err := a.startSlot(ctx, consumer, sql); err != nil {
			return err
		}
	}
	return nil
}

// lookBackStreams cares for the consumers that have come or gone during the addition. The shard is active, so the client cannot cancel that.
func (a *addition) lookBackStreams(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), quietTime)
	defer cancel()
	if err := a.makeSlots(ctx); err != nil {
		a.Log.Warn("a new shard may lack the replication slot of a consumer", "shard", a.shard.Name, "error", err)
		a.note("look at shardctl streams before key ranges move to it: %v", oneLine(err))
	}
}

// publish makes the publications of the new shard like those of the first one. Without consumers, the shard can do without some.
func (a *addition) publish(ctx context.Context) (changed bool, err error) {
	differences, err := a.otherPublications(ctx)
	if err != nil {
		return false, err
	}
	for _, d := range differences {
		// A replication slot can only be advanced over log that is flushed.
		_, err := a.new.query(ctx, "SET LOCAL synchronous_commit = local; "+d.SQL)
		answer, refused := errors.AsType[*pgconn.PgError](err)
		switch {
		case err == nil:
			changed = true
		case !refused:
			return false, err
		default:
			if err := a.doWithout(ctx, d, answer); err != nil {
				return false, err
			}
		}
	}
	return changed, nil
}

func (a *addition) otherPublications(ctx context.Context) ([]publication.Difference, error) {
	want, err := publication.Read(ctx, a.old.query)
	if err != nil {
		return nil, err
	}
	have, err := publication.Read(ctx, a.new.query)
	return have.Differences(want), err
}

// samePublications returns an error if a publication differs, unless the user has been warned of that difference.
func (a *addition) samePublications(ctx context.Context) error {
	differences, err := a.otherPublications(ctx)
	if i := slices.IndexFunc(differences, func(d publication.Difference) bool { return !slices.Contains(a.unpublished, d) }); err == nil && i >= 0 {
		return fmt.Errorf("publication %s of the new shard is not that of %s", differences[i].Name, a.old.name)
	}
	return err
}

// doWithout tells of a publication that the new shard has refused. It returns a Refusal if there are consumers.
func (a *addition) doWithout(ctx context.Context, d publication.Difference, answer *pgconn.PgError) error {
	first := consumers.Read(ctx, a.old.query, a.old.name, true)
	if first.Err != nil {
		return first.Err
	}
	if list := readers(first); len(list) > 0 {
		return refuse(answer.Code, "Run this as a superuser in the database of the new shard, and repeat the command: "+d.SQL,
			"shard %s cannot get publication %s, which consumer %s may need: %s", a.shard.Name, d.Name, list[0].Consumer, answer.Message)
	}
	if !slices.Contains(a.unpublished, d) {
		a.unpublished = append(a.unpublished, d)
		a.note("publication %s is not as on shard %s (%s); run this there as a superuser: %s", d.Name, a.old.name, answer.Message, d.SQL)
	}
	return nil
}

// makeSlots makes the replication slots that consumers lack on the new shard, and drops those that it has made for consumers who have gone since.
func (a *addition) makeSlots(ctx context.Context) error {
	const what = "the replication slots of consumers cannot be made"
	first := consumers.Read(ctx, a.old.query, a.old.name, true)
	if first.Err != nil {
		return failed(what, first.Err)
	}
	if !first.Streamed {
		return nil
	}
	if err := slots.Install(ctx, a.new.query); err != nil {
		return failed(what, err)
	}
	here, wanted := consumers.Read(ctx, a.new.query, a.shard.Name, false), readers(first)
	if here.Err != nil {
		return failed(what, here.Err)
	}
	for consumer := range a.slots {
		if !slices.ContainsFunc(wanted, func(s consumers.Slot) bool { return s.Consumer == consumer }) {
			if err := consumers.Evict(ctx, a.new.query, slots.Name(consumer, a.shard.Name)); err != nil {
				return failed(what, err)
			}
		}
	}
	wanted = slices.DeleteFunc(wanted, func(w consumers.Slot) bool {
		return slices.ContainsFunc(here.Slots, func(s consumers.Slot) bool { return s.Name == slots.Name(w.Consumer, a.shard.Name) })
	})
	if len(wanted) > here.Free {
		return refuse(limitReached, "Raise max_replication_slots there and restart the server, or drop consumers: shardctl streams. A move needs a slot, too.",
			"the server of shard %s has %d free replication slots, and consumers need %d", a.shard.Name, here.Free, len(wanted))
	}
	for _, like := range wanted {
		if err := a.makeSlot(ctx, like); err != nil {
			return err
		}
	}
	return nil
}

// makeSlot makes the replication slot of a consumer, like its slot on the first shard.
func (a *addition) makeSlot(ctx context.Context, like consumers.Slot) error {
	name, options := slots.Name(like.Consumer, a.shard.Name), ""
	if len(name) > slots.NameMax {
		return refuse(nameTooLong, "Give the shard a shorter name.", "the name %s is too long for the replication slot of a consumer", name)
	}
	if like.Failover {
		options = ", failover => true"
	}
	err := a.startSlot(ctx, like.Consumer, "SELECT lsn FROM pg_create_logical_replication_slot("+topology.Literal(name)+", 'pgoutput'"+options+")")
	if err == nil {
		a.note("it has replication slot %s for consumer %s", name, like.Consumer)
		return nil
	}
	what := fmt.Sprintf("replication slot %s cannot be made on shard %s", name, a.shard.Name)
	if answer, ok := errors.AsType[*pgconn.PgError](err); ok {
		if hint, known := slotHints[answer.Code]; known {
			return refuse(answer.Code, hint, "%s: %s", what, answer.Message)
		}
	}
	return failed(what, err)
}

// slotHints has the next step for the usual reasons why a replication slot cannot be made, by SQLSTATE.
var slotHints = map[string]string{
	noPrivilege: "Give the service user REPLICATION on the new server, and repeat the command.",
	lockNotHad:  "It waits for all transactions that write on that server, in any database. End the long ones, and repeat the command.",
	duplicate:   "Another database of that server has the slot. Drop it there with pg_drop_replication_slot, or give the shard another name.",
}

// startSlot runs sql, which returns where the replication slot of a consumer begins, and tells the consumer's stream.
func (a *addition) startSlot(ctx context.Context, consumer, sql string) error {
	at, err := a.new.column(ctx, sql)
	if err != nil {
		return err
	}
	a.slots[consumer] = true
	lsn, err := wal.ParseLSN(at[0])
	if err != nil {
		return err
	}
	return slots.Started(ctx, a.old.query, consumer, a.shard.Name, lsn)
}

// dropSlots drops the replication slots of consumers in a database that is no shard.
func (s *session) dropSlots(ctx context.Context) error {
	found := consumers.Read(ctx, s.query, s.name, false)
	for _, slot := range readers(found) {
		if err := consumers.Evict(ctx, s.query, slot.Name); err != nil {
			return err
		}
	}
	return found.Err
}

// abandon drops the replication slots of a shard that was not added, unless somebody is adding it again.
func (j *Joiner) abandon(ctx context.Context, shard *topology.Shard) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), takeBackTime)
	defer cancel()
	s, err := j.open(ctx, shard.Name, shard.Nodes[0])
	if err == nil {
		defer s.close()
		err = s.lock(ctx)
	}
	if _, there := j.Keeper.Snapshot().ShardByName(shard.Name); err == nil && !there {
		err = s.dropSlots(ctx)
	}
	if err != nil {
		j.Log.Warn("replication slots may be left in the database of a shard that was not added", "shard", shard.Name, "error", err)
	}
}
