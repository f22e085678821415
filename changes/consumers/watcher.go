package consumers

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/topology"
)

const (
	watchEvery = 15 * time.Second
	// watchPerShard makes the pause longer in a large cluster, so that ten shards a second are asked on average.
	watchPerShard = 100 * time.Millisecond
	// looksSpared is how many looks in a row a replication slot that is being read may be above Limits.Max. After a burst of writes, PostgreSQL
	// takes up to half a minute to release WAL that a consumer has confirmed.
	looksSpared = 2
)

// Limits bound the WAL that one replication slot retains, in bytes. 0 is no limit.
type Limits struct {
	Alarm int64 // above it, an alarm names the consumer
	Max   int64 // above it, the replication slot of a consumer is dropped
}

// Alarms reports whether so many retained bytes are a reason for an alarm.
func (l Limits) Alarms(retained int64) bool { return l.Alarm > 0 && retained > l.Alarm }

// Summary is the state of a consumer over all its shards.
type Summary struct {
	Consumer         string
	Behind, Retained int64    // the largest of its replication slots, in bytes
	Overfull         string   // the shard that retains most, if that is above Limits.Alarm
	Gone             []string // the shards that the consumer must copy again
}

// summarize returns a Summary for each consumer of a List.
func summarize(list []Slot, limits Limits) (all []Summary) {
	for _, slot := range list {
		if len(all) == 0 || all[len(all)-1].Consumer != slot.Consumer {
			all = append(all, Summary{Consumer: slot.Consumer})
		}
		s := &all[len(all)-1]
		if slot.Retained > s.Retained && limits.Alarms(slot.Retained) {
			s.Overfull = slot.Shard
		}
		s.Behind, s.Retained = max(s.Behind, slot.Behind), max(s.Retained, slot.Retained)
		if slot.Gone() && (len(s.Gone) == 0 || s.Gone[len(s.Gone)-1] != slot.Shard) { // the slots of a shard follow one another
			s.Gone = append(s.Gone, slot.Shard)
		}
	}
	return all
}

// Watcher looks at the replication slots of all shards now and then, and drops those that retain too much. It asks no shard until a consumer has
// come to the cluster.
type Watcher struct {
	*Cluster
	Limits func() Limits
	Mine   func() bool // reports whether this proxy is the one that watches
	Log    *slog.Logger

	last atomic.Pointer[[]Summary]
	over map[[2]string]int // how many looks in a row have found a replication slot above Limits.Max, by shard and name
}

// Summaries returns what the last look has found, none if another proxy watches.
func (w *Watcher) Summaries() []Summary {
	if last := w.last.Load(); last != nil {
		return *last
	}
	return nil
}

// Run watches until ctx ends.
func (w *Watcher) Run(ctx context.Context) error {
	for {
		if err := sleep.For(ctx, max(watchEvery, time.Duration(len(w.Map().Shards))*watchPerShard)); err != nil {
			return err
		}
		w.look(ctx)
	}
}

func (w *Watcher) look(ctx context.Context) {
	snap, limits := w.Map(), w.Limits()
	if !snap.Schema.Streamed || !w.Mine() {
		w.last.Store(nil)
		return
	}
	list := List(w.read(ctx, members(snap))) // a shard that does not answer has alarms of its own
	w.enforce(ctx, snap, list, limits)
	now := summarize(list, limits)
	w.logAlarms(now)
	w.last.Store(&now)
}

// enforce drops the replication slots of consumers that retain too much, and records that in list.
func (w *Watcher) enforce(ctx context.Context, snap *topology.Snapshot, list []Slot, limits Limits) {
	before := w.over
	w.over = make(map[[2]string]int)
	for i := range list {
		slot := &list[i]
		if slot.Kind == Other || limits.Max == 0 || slot.Retained <= limits.Max {
			continue
		}
		key := [2]string{slot.Shard, slot.Name}
		if w.over[key] = before[key] + 1; slot.State == Reading && w.over[key] <= looksSpared {
			continue
		}
		id, _ := snap.ShardByName(slot.Shard)
		log := w.Log.With("consumer", slot.Consumer, "shard", slot.Shard, "slot", slot.Name, "retained_bytes", slot.Retained)
		if err := w.evict(ctx, &snap.Shards[id], slot.Name); err != nil {
			log.Error("a replication slot retains more than streams.retained_max, and cannot be dropped", "error", err)
			continue
		}
		log.Warn("a replication slot is dropped, as it retained more than streams.retained_max")
		slot.State, slot.Behind, slot.Retained = Missing, 0, 0
	}
}

// logAlarms logs the alarms that the last look did not have.
func (w *Watcher) logAlarms(now []Summary) {
	before := make(map[string]Summary)
	for _, s := range w.Summaries() {
		before[s.Consumer] = s
	}
	for _, s := range now {
		was := before[s.Consumer]
		if s.Overfull != "" && was.Overfull == "" {
			w.Log.Warn("a consumer retains more log than streams.retained_alarm", "consumer", s.Consumer, "shard", s.Overfull, "retained_bytes", s.Retained)
		}
		if len(s.Gone) > 0 && !slices.Equal(s.Gone, was.Gone) {
			w.Log.Warn("a consumer has no usable replication slot on some shards, and must copy them again", "consumer", s.Consumer, "shards", s.Gone)
		}
	}
}
