package changes

import (
	"context"
	"time"

	"shardproxy/changes/slots"
	"shardproxy/shard/marker"
	"shardproxy/wire"
	"shardproxy/wire/wal"
)

const (
	peerEvery = 100 * time.Millisecond // between two looks at the replication slot of another shard
	peerNote  = 10 * time.Second       // after this time the consumer gets a notice of what it waits for
)

// single runs the stream of one shard, with the shard's own positions.
func (r *run) single(ctx, working context.Context) error {
	if err := install(ctx, r.cluster); err != nil {
		return err
	}
	l := r.links[0]
	rows, err := l.rows(slotSQL(r.command.slot))
	if err != nil {
		return err
	}
	confirmed, usable := slotState(rows)
	if !usable {
		return wire.Errorf(wire.CodeUndefinedObject, "replication slot \"%s\" does not exist", r.command.slot).
			WithHint("If shard %s has lost it, by a failover or by a limit on its log, make it again and copy the shard again.", r.Shard)
	}
	from := max(confirmed, r.command.from)
	s, err := r.open(working, l, slots.Start{}, from)
	if err != nil {
		return err
	}
	s.confirm(confirmed)
	for err = r.begin(from, func() { s.confirm(wal.LSN(r.consumer.confirmed.Load())) }); err == nil; err = r.wait(ctx, time.Second) {
		for len(s.queue) > 0 {
			t := s.queue[0]
			if err := r.awaitPeer(ctx, t); err != nil {
				return err
			}
			r.warnOfTruncate(t)
			if err := r.consumer.send([]*transaction{t}, stamp{commit: t.commit, end: t.end}); err != nil {
				return err
			}
			s.pop()
		}
		r.consumer.position = s.reached
	}
	return err
}

// warnOfTruncate warns a consumer that has a stream for each shard of a TRUNCATE that the other streams have too.
func (r *run) warnOfTruncate(t *transaction) {
	if _, named := slots.Consumer(r.command.slot, r.Shard); !named || len(t.truncates) == 0 || r.links[0].first {
		return
	}
	table := t.truncates[0].relations[0].name
	r.cluster.Config.Log.Warn("TRUNCATE comes in the stream of each shard; a consumer that has one table for all may lose rows",
		"slot", r.command.slot, "table", table)
	warning := notice("TRUNCATE of %s only means the rows of shard %s", table, r.Shard).WithHint("If subscriptions share that table, copy it again.")
	warning.Severity = wire.SeverityWarning
	r.consumer.buffer = warning.AppendNotice(r.consumer.buffer)
}

// awaitPeer waits at the marker of a move until the consumer has confirmed what the old owner had before. It does not wait for a consumer that has no
// replication slot there.
func (r *run) awaitPeer(ctx context.Context, t *transaction) error {
	if t.after.Kind != marker.After {
		return nil
	}
	consumer, named := slots.Consumer(r.command.slot, r.Shard)
	old := t.after.Shards[0]
	r.consumer.position = max(r.consumer.position, t.commit)
	for began, noted := time.Now(), false; named; {
		snap := r.cluster.Snapshot()
		id, there := snap.ShardByName(old)
		if !there {
			break
		}
		rows, err := ask(r.cluster, &snap.Shards[id])(ctx, slotSQL(slots.Name(consumer, old)))
		if confirmed, usable := slotState(rows); err == nil && (!usable || confirmed >= t.after.LSN) { // a shard that is down comes back
			break
		}
		if !noted && time.Since(began) > peerNote {
			noted = true
			r.cluster.Config.Log.Warn("a stream of changes waits for that of another shard", "slot", r.command.slot, "waits_for", slots.Name(consumer, old))
			r.consumer.buffer = notice("key ranges have moved here from shard %s: this stream waits until replication slot \"%s\" has confirmed %s",
				old, slots.Name(consumer, old), t.after.LSN).AppendNotice(r.consumer.buffer)
		}
		if err := r.rest(ctx, peerEvery); err != nil {
			return err
		}
	}
	return nil
}
