package topology

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
)

// These are limits of a snapshot. They bound how much memory a map from a peer, a file or the catalog can take: some
// 300 MB.
const (
	ShardsMax = 1 << 18
	NodesMax  = 101     // of one shard: a primary with 100 replicas
	nodesAll  = 1 << 22 // of all shards, in a map from a peer or a file
	RangesMax = 1 << 20
	RulesMax  = 1 << 16 // tables that the rules name
)

// Snapshot is the whole map at one epoch. It never changes: a session plans a statement with the snapshot that it has
// loaded. A ShardID is only valid for its snapshot: the next one may give the number to another shard.
type Snapshot struct {
	Cluster string // name of the cluster; "" if the map comes from a configuration file
	Epoch   Epoch
	Shards  []Shard
	Rules   KeyRules // the rules by which tables are to be placed; see SchemaFits
	Schema  *Schema

	moving  []Moving // by ID
	movings *movingIndex

	ranges []KeyRange
	starts []KeyHash // ranges[i].Start, in one list for the search
	owners []ShardID
	radix  []uint32 // for each cell, the range that contains its first hash: see cells
	shift  uint
	names  []ShardID // the shards, by name
	sum    uint64    // see Checksum
}

// NewSnapshot checks that the ranges are in order, cover the ring without overlap, and name known shards. It copies
// both lists. It does not check names and nodes: New does.
func NewSnapshot(epoch Epoch, shards []Shard, ranges []KeyRange, schema *Schema) (*Snapshot, error) {
	if len(shards) == 0 || len(ranges) == 0 {
		return nil, errors.New("topology: a snapshot needs at least one shard and one range")
	}
	if schema == nil {
		schema = &Schema{}
	}
	s := &Snapshot{Epoch: epoch, Shards: slices.Clone(shards), Rules: schema.Rules, Schema: schema, ranges: slices.Clone(ranges)}
	if err := s.index(); err != nil {
		return nil, fmt.Errorf("topology: %w", err)
	}
	s.names = sortedNames(s.Shards)
	s.sum = s.wholeSum()
	return s, nil
}

// sortedNames returns the shards in the order of their names.
func sortedNames(shards []Shard) []ShardID {
	names := make([]ShardID, len(shards))
	for i := range names {
		names[i] = ShardID(i)
	}
	slices.SortFunc(names, func(a, b ShardID) int { return strings.Compare(shards[a].Name, shards[b].Name) })
	return names
}

// Ranges returns the key ranges in order. The caller must not change them.
func (s *Snapshot) Ranges() []KeyRange { return s.ranges }

// Keeps reports whether a shard of s still owns all its keys in next. The shard is found there by its name.
func (s *Snapshot) Keeps(id ShardID, next *Snapshot) bool {
	there, ok := next.ShardByName(s.Shards[id].Name)
	at := 0
	for _, r := range s.ranges {
		if r.Shard != id {
			continue
		}
		for last := r.End - 1; ok; at++ {
			for next.ranges[at].End-1 < r.Start {
				at++
			}
			if ok = next.ranges[at].Shard == there; next.ranges[at].End-1 >= last {
				break
			}
		}
	}
	return ok
}

// SameOwners reports whether each key belongs to a shard of the same name in both maps. If ranges were cut or joined,
// the answer is no.
func (s *Snapshot) SameOwners(other *Snapshot) bool {
	return slices.EqualFunc(s.ranges, other.ranges, func(a, b KeyRange) bool {
		return a.Start == b.Start && s.Shards[a.Shard].Name == other.Shards[b.Shard].Name
	})
}

// WithSchema returns s with another schema.
func (s *Snapshot) WithSchema(schema *Schema) *Snapshot {
	c := *s
	c.Schema = schema
	return &c
}

// NamesOf lists the names of some shards, at most 20 of them.
func (s *Snapshot) NamesOf(shards []ShardID) string {
	const most = 20
	names := make([]string, min(len(shards), most))
	for i := range names {
		names[i] = s.Shards[shards[i]].Name
	}
	list := cmp.Or(strings.Join(names, ", "), "none")
	if len(shards) > most {
		list += fmt.Sprintf(" and %d more", len(shards)-most)
	}
	return list
}

// ShardByName finds a shard in log(n) steps.
func (s *Snapshot) ShardByName(name string) (ShardID, bool) {
	i, found := s.findName(name)
	if !found {
		return -1, false
	}
	return s.names[i], true
}

// findName returns the place of name in names, or the place where it would be.
func (s *Snapshot) findName(name string) (int, bool) {
	return sort.Find(len(s.names), func(i int) int { return strings.Compare(name, s.Shards[s.names[i]].Name) })
}

// Checksum stands for the content without the epoch and the schema: the cluster, shards, nodes, ranges, moves and rules.
// Two proxies with the same epoch and checksum route each key to the same shard. The numbers of the shards do not matter.
func (s *Snapshot) Checksum() uint64 { return s.sum }

// ByName lists the shards in the order of their names. The caller must not change the list.
func (s *Snapshot) ByName() []ShardID { return s.names }

// SchemaFits reports whether the tables of the schema were placed by the rules of the snapshot. If a change has set
// other rules, the schema must be loaded again.
func (s *Snapshot) SchemaFits() bool { return s.Rules.Same(s.Schema.Rules) }
