package doctor

import (
	"context"
	"fmt"
	"slices"

	"shardproxy/changes/consumers"
	"shardproxy/changes/publication"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// streams is what a shard has for the consumers of changes.
type streams struct {
	consumers    *consumers.Shard // nil: it was not read
	publications publication.Set  // the same
}

func (x *examination) readStreams(ctx context.Context, query inspect.Query, shard string, v *visit) (err error) {
	if v.streams.publications, err = publication.Read(ctx, query); err != nil || !x.snap.Schema.Streamed {
		return err
	}
	found := consumers.Read(ctx, query, shard, shard == x.snap.Shards[0].Name)
	v.streams.consumers = &found
	return found.Err
}

// judgePublications adds a finding for each publication that is not as on the first shard.
func (x *examination) judgePublications(shards []shardVisit) {
	want := shards[0].primary.streams.publications
	for i := range shards {
		have := shards[i].primary.streams.publications
		if have == nil || want == nil {
			continue
		}
		for _, d := range have.Differences(want) {
			x.notes.add(checkStreams, Warning, shards[i].Name, fmt.Sprintf("publication %s is not as on %s", d.Name, shards[0].Name),
				"If "+shards[0].Name+" is right, run this on the shard itself: "+d.SQL+".")
		}
	}
}

// judgeConsumers adds findings for consumers that have lost changes, and for those that may fill a disk.
func (x *examination) judgeConsumers(shards []shardVisit) {
	if !x.snap.Schema.Streamed {
		return
	}
	var found []consumers.Shard
	unlimited := make(map[string]bool)
	for i := range shards {
		switch v := &shards[i]; {
		case v.State == topology.ShardJoining:
		case v.primary.streams.consumers == nil:
			found = append(found, consumers.Shard{Name: v.Name, Err: consumers.ErrNoAnswer})
		default:
			found, unlimited[v.Name] = append(found, *v.primary.streams.consumers), v.primary.streams.consumers.Unlimited
		}
	}
	var limits consumers.Limits
	if x.StreamLimits != nil {
		limits = x.StreamLimits()
	}
	list := consumers.List(found)
	for _, slot := range list {
		drop := "shardctl streams drop " + slot.Consumer
		if slot.Kind == consumers.Other {
			drop = "SELECT pg_drop_replication_slot('" + slot.Name + "') on the shard"
		}
		switch {
		case slot.Gone():
			x.notes.add(checkStreams, Error, slot.Shard,
				fmt.Sprintf("the replication slot of consumer %s is %s: the consumer gets no changes of the shard", slot.Consumer, slot.State),
				"It must copy the shard again: docs/reference/streams.md. To give it up: "+drop+".")
		case limits.Alarms(slot.Retained):
			x.notes.add(checkStreams, Warning, slot.Shard,
				fmt.Sprintf("consumer %s is %s, and retains %d MB of log", slot.Consumer, slot.State, slot.Retained>>20),
				"Let it catch up before the disk is full. To give it up: "+drop+".")
		}
		if slot.Kind != consumers.Other && limits.Max == 0 && unlimited[slot.Shard] {
			x.notes.add(checkStreams, Warning, slot.Shard, "nothing limits the log that consumers retain: one that stops fills the disk",
				"Set streams.retained_max of the proxies, or max_slot_wal_keep_size of the server.")
		}
	}
	names := slices.CompactFunc(list, func(a, b consumers.Slot) bool { return a.Consumer == b.Consumer })
	x.notes.ok(checkStreams, "%s; no replication slot is lost, or retains too much", plural(len(names), "consumer"))
}
