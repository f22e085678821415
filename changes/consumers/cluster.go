package consumers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"shardproxy/changes/slots"
	"shardproxy/internal/progress"
	"shardproxy/internal/sleep"
	"shardproxy/internal/timelimit"
	"shardproxy/shard/marker"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
	"shardproxy/wire/wal"
)

const (
	parallel  = 16               // shards that are asked at the same time
	shardTime = 10 * time.Second // a shard that takes longer does not answer
	// ConfirmTime is how long the removal of a shard waits for consumers. Some confirm only every ten seconds.
	ConfirmTime = 12 * time.Second
)

// Cluster reaches the replication slots of all shards. Its refusals are *wire.Error.
type Cluster struct {
	Map       func() *topology.Snapshot
	OnPrimary func(ctx context.Context, shard *topology.Shard, f func(inspect.Query) error) error // the shard may have left the map
}

// on runs f on a shard, for shardTime at most.
func (c *Cluster) on(ctx context.Context, shard *topology.Shard, f func(context.Context, inspect.Query) error) error {
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(shardTime))
	defer cancel()
	return c.OnPrimary(ctx, shard, func(query inspect.Query) error { return f(ctx, query) })
}

// read asks shards. shards[0] is the first shard of the map.
func (c *Cluster) read(ctx context.Context, shards []topology.Shard) []Shard {
	found := make([]Shard, len(shards))
	var g errgroup.Group
	g.SetLimit(parallel)
	done := progress.Count(ctx, "reading the replication slots of shards", len(shards))
	for i := range shards {
		g.Go(func() error {
			defer done()
			err := c.on(ctx, &shards[i], func(ctx context.Context, query inspect.Query) error {
				found[i] = Read(ctx, query, shards[i].Name, i == 0)
				return nil
			})
			if err != nil {
				found[i] = Shard{Name: shards[i].Name, Err: fmt.Errorf("shard %s does not answer: %w", shards[i].Name, err)}
			}
			return nil
		})
	}
	_ = g.Wait() // the functions return no error
	return found
}

// members returns the shards on which consumers need replication slots.
func members(snap *topology.Snapshot) []topology.Shard {
	return slices.DeleteFunc(slices.Clone(snap.Shards), func(s topology.Shard) bool { return s.State == topology.ShardJoining })
}

// firstError returns the error of the first shard that could not be read, nil if all were read.
func firstError(found []Shard) error {
	for i := range found {
		if found[i].Err != nil {
			return found[i].Err
		}
	}
	return nil
}

// Slots returns the List of all shards. The error says that the list lacks a shard.
func (c *Cluster) Slots(ctx context.Context) ([]Slot, error) {
	found := c.read(ctx, members(c.Map()))
	return List(found), firstError(found)
}

// Drop drops the replication slots of a consumer, and its streams. It may be repeated after an error.
func (c *Cluster) Drop(ctx context.Context, consumer string) error {
	snap := c.Map()
	found := c.read(ctx, members(snap))
	if found[0].Err != nil {
		return notDropped(consumer, found[0].Err)
	}
	own := slices.DeleteFunc(List(found), func(s Slot) bool { return s.Kind == Other || s.Consumer != consumer && s.Stream != consumer })
	streams := slices.DeleteFunc(found[0].Streams, func(s slots.Stream) bool { return s.Name != consumer && s.Follows != consumer })
	if len(own)+len(streams) == 0 && firstError(found) == nil {
		return wire.Errorf(wire.CodeUndefinedObject, "there is no consumer %q", consumer).
			WithHint(`SHOW STREAMS lists them. Drop a replication slot of the kind "other" on its shard, with pg_drop_replication_slot.`)
	}
	if i := slices.IndexFunc(own, func(s Slot) bool { return s.State == Reading }); i >= 0 {
		return wire.Errorf(wire.CodeObjectInUse, "consumer %q is reading replication slot %s of shard %s", consumer, own[i].Name, own[i].Shard).
			WithHint("Stop the consumer first.")
	}
	done := progress.Count(ctx, "dropping replication slots", len(own))
	for _, slot := range own {
		done()
		if slot.State == Missing || slot.State == Unknown {
			continue
		}
		id, _ := snap.ShardByName(slot.Shard)
		if err := c.on(ctx, &snap.Shards[id], func(ctx context.Context, query inspect.Query) error { return dropSlot(ctx, query, slot.Name) }); err != nil {
			return notDropped(consumer, err)
		}
	}
	for _, stream := range streams {
		if err := c.on(ctx, &snap.Shards[0], func(ctx context.Context, query inspect.Query) error {
			return slots.Forget(ctx, query, stream.Name)
		}); err != nil {
			return notDropped(consumer, err)
		}
	}
	if err := firstError(found); err != nil {
		return notDropped(consumer, err)
	}
	return nil
}

func notDropped(consumer string, err error) error {
	return wire.Errorf(codeOf(err), "consumer %q is not dropped on all shards: %v", consumer, err).WithHint("Repeat the command once that is mended.")
}

// codeOf returns the SQLSTATE of a shard's error, or that for a shard which does not answer.
func codeOf(err error) string {
	if answer, ok := errors.AsType[*wire.Error](err); ok {
		return answer.Code
	}
	return wire.CodeCannotConnectNow
}

// ErrNoAnswer says that a shard does not answer, so nobody knows what its consumers have confirmed.
var ErrNoAnswer = errors.New("the shard does not answer")

// AwaitConfirmed waits until each consumer has confirmed all that a shard has now, for the time within at most. The shard is not the first one.
// It returns the shard's replication slots, for Release.
func (c *Cluster) AwaitConfirmed(ctx context.Context, shard *topology.Shard, within time.Duration) ([]Slot, error) {
	var end wal.LSN
	var refused *wire.Error
	err := c.on(ctx, shard, func(ctx context.Context, query inspect.Query) error {
		var err error
		end, err = slots.WriteMarker(ctx, query, marker.Tick)
		refused, _ = errors.AsType[*wire.Error](err)
		return err
	})
	switch {
	case refused != nil:
		return nil, unsure(shard, refused)
	case err != nil:
		return nil, cmp.Or(ctx.Err(), fmt.Errorf("%w: %w", ErrNoAnswer, err))
	}
	both := []topology.Shard{c.Map().Shards[0], *shard}
	for until, wait := time.Now().Add(within), lookAgain; ; wait = min(2*wait, time.Second) {
		found := c.read(ctx, both)
		if err := firstError(found); err != nil {
			return nil, unsure(shard, err)
		}
		list := slices.DeleteFunc(List(found), func(s Slot) bool { return s.Shard != shard.Name })
		late := slices.DeleteFunc(slices.Clone(list), func(s Slot) bool { return !s.lacks(end) })
		if len(late) == 0 {
			return list, nil
		}
		// An idle consumer gets its time, too: it may be about to connect again.
		if time.Now().After(until) || slices.ContainsFunc(late, func(s Slot) bool { return s.Gone() }) {
			return nil, unconfirmed(late)
		}
		if err := sleep.For(ctx, wait); err != nil {
			return nil, err
		}
	}
}

// lacks reports whether a consumer would miss changes before a position if the shard went. A consumer with a stream for each shard drops its
// replication slot to say that it has finished with the shard.
func (s *Slot) lacks(end wal.LSN) bool {
	if s.Kind == Other || s.Kind == PerShard && s.State == Missing {
		return false
	}
	return s.Gone() || s.Confirmed < end
}

func unsure(shard *topology.Shard, err error) error {
	return wire.Errorf(codeOf(err), "nobody knows whether the consumers have all changes of shard %s: %v", shard.Name, err).WithHint("Try again.")
}

func unconfirmed(late []Slot) error {
	names := make([]string, len(late))
	for i, s := range late {
		names[i] = fmt.Sprintf("%s (%s)", s.Consumer, s.State)
	}
	return wire.Errorf(wire.CodeObjectInUse, "consumers have not confirmed all changes of shard %s: %s", late[0].Shard, strings.Join(names, ", ")).
		WithHint("Let them read to the end, and repeat the command. To give a consumer up on all shards: shardctl streams drop %s.", late[0].Consumer)
}

// Release drops the replication slots of consumers on a shard that has left the map. It returns the other slots of list, and those that it could not
// drop, with the first error.
func (c *Cluster) Release(ctx context.Context, shard *topology.Shard, list []Slot) (left []string, failed error) {
	if slices.ContainsFunc(list, func(s Slot) bool { return s.Stream != "" && s.State == Reading }) {
		c.awaitStreams(ctx, shard, list)
	}
	for _, slot := range list {
		var err error
		if slot.Kind != Other && slot.State != Missing {
			err = c.evict(ctx, shard, slot.Name)
		}
		if failed = cmp.Or(failed, err); err != nil || slot.Kind == Other {
			left = append(left, slot.Name)
		}
	}
	return left, failed
}

// awaitStreams waits for endTime at most, until the streams over all shards have left a shard. They follow the map, and would fail if their reader
// were ended.
func (c *Cluster) awaitStreams(ctx context.Context, shard *topology.Shard, list []Slot) {
	ctx, cancel := context.WithTimeout(ctx, endTime)
	defer cancel()
	_ = c.OnPrimary(ctx, shard, func(query inspect.Query) error { // evict reports a shard that does not answer
		for _, slot := range list {
			for slot.Stream != "" {
				if rows, err := query(ctx, "SELECT 1"+ofSlot(slot.Name)+" AND active"); err != nil || len(rows) == 0 || sleep.For(ctx, lookAgain) != nil {
					break
				}
			}
		}
		return nil
	})
}

func (c *Cluster) evict(ctx context.Context, shard *topology.Shard, slot string) error {
	return c.on(ctx, shard, func(ctx context.Context, query inspect.Query) error { return Evict(ctx, query, slot) })
}
