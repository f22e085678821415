package consumers

import (
	"cmp"
	"slices"

	"shardproxy/changes/slots"
	"shardproxy/wire/wal"
)

// Kind says how a consumer reads.
type Kind string

const (
	OneStream Kind = "one stream"
	FirstCopy Kind = "first copy" // the short-lived stream by which the subscription of a OneStream copies a table
	PerShard  Kind = "per shard"
	Unsure    Kind = "unknown" // one of the kinds above; unknown which, as the first shard does not answer
	Other     Kind = "other"   // the replication slot belongs to no consumer that the proxies know. They never make or drop it
)

// State is the state of a replication slot.
type State string

const (
	Reading State = "reading"
	Idle    State = "idle"
	Lost    State = "lost" // PostgreSQL has removed WAL that the slot needs
	Missing State = "missing"
	Unknown State = "unknown" // the shard does not answer
)

// Slot is the replication slot that a consumer has on a shard, or should have.
type Slot struct {
	Consumer  string // for Other, the name of the slot
	Kind      Kind
	Stream    string // the name of its slots.Stream, "" if it has none
	Shard     string
	Name      string
	State     State
	Failover  bool // PostgreSQL keeps it on the replicas, too
	Confirmed wal.LSN
	Behind    int64 // bytes of WAL that the consumer has not confirmed
	Retained  int64 // bytes of WAL that the server keeps for the slot

	plain bool // it is permanent, and for pgoutput
}

// Usable reports whether the replication slot is known to exist with its WAL.
func (s *Slot) Usable() bool { return s.State == Reading || s.State == Idle }

// Gone reports whether the consumer has lost changes of the shard.
func (s *Slot) Gone() bool { return s.State == Lost || s.State == Missing }

// List returns the replication slots of the shards, and those that consumers lack, by consumer and then in the order of the shards. shards[0] is the
// first shard of the map.
func List(shards []Shard) []Slot {
	var list []Slot
	kinds := make(map[string]Kind) // of the consumers that need a slot on each shard
	for _, stream := range shards[0].Streams {
		temporary := slices.ContainsFunc(shards[0].Slots, func(s Slot) bool { return s.Name == stream.Name && !s.plain })
		if stream.Follows == "" && !temporary {
			kinds[stream.Name] = OneStream
		}
	}
	for i := range shards {
		for _, slot := range shards[i].Slots {
			slot.Consumer, slot.Kind = slot.Name, Other
			if slot.plain && shards[i].Streamed {
				slot.claim(&shards[0])
			}
			if slot.Kind == PerShard {
				kinds[slot.Consumer] = PerShard
			}
			list = append(list, slot)
		}
	}
	order := make(map[string]int, len(shards))
	for i := range shards {
		order[shards[i].Name] = i
		for consumer, kind := range kinds {
			slot := Slot{Consumer: consumer, Kind: kind, Shard: shards[i].Name, Name: slots.Name(consumer, shards[i].Name), State: Missing}
			if kind == OneStream {
				slot.Stream, slot.Name = consumer, (&slots.Stream{Name: consumer}).Slot(slot.Shard, i == 0)
			}
			if shards[i].Err != nil {
				slot.State = Unknown
			}
			if !slices.ContainsFunc(shards[i].Slots, func(s Slot) bool { return s.Name == slot.Name && s.plain }) {
				list = append(list, slot)
			}
		}
	}
	slices.SortFunc(list, func(a, b Slot) int {
		return cmp.Or(cmp.Compare(a.Consumer, b.Consumer), cmp.Compare(order[a.Shard], order[b.Shard]), cmp.Compare(a.Name, b.Name))
	})
	return list
}

// claim sets the slot's consumer and kind, if the slot's name shows that it belongs to a consumer.
func (s *Slot) claim(first *Shard) {
	consumer, named := slots.Consumer(s.Name, s.Shard)
	for _, stream := range first.Streams {
		if stream.Slot(s.Shard, s.Shard == first.Name) == s.Name {
			s.Consumer, s.Kind, s.Stream = stream.Name, OneStream, stream.Name
			if stream.Follows != "" {
				s.Consumer, s.Kind = stream.Follows, FirstCopy
			}
			return
		}
		named = named && stream.Name != consumer
	}
	switch {
	case named && first.Err != nil:
		s.Consumer, s.Kind = consumer, Unsure
	case named:
		s.Consumer, s.Kind = consumer, PerShard
	}
}
