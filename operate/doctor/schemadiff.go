package doctor

import (
	"context"
	"fmt"
	"slices"

	"shardproxy/topology/fingerprint"
	"shardproxy/topology/inspect"
)

// SchemaDifference is a difference between the schemas of two shards. Err is set for a shard whose schema could not
// be read.
type SchemaDifference struct {
	Shard, Than string
	fingerprint.Difference
	Err error
}

// CompareSchemas compares the schemas of the named shards with that of the first of them. Without names, it compares
// all shards with the first one that answers, with whose schema statements are planned. A change that is under way
// does not count as a difference.
func (d *Doctor) CompareSchemas(ctx context.Context, names ...string) ([]SchemaDifference, error) {
	x := &examination{Config: &d.cfg, snap: d.cfg.Snapshot()}
	shards := make([]shardVisit, 0, len(x.snap.Shards))
	for i := range x.snap.Shards {
		if len(names) == 0 {
			shards = append(shards, shardVisit{Shard: &x.snap.Shards[i]})
		}
	}
	for _, name := range names {
		id, ok := x.snap.ShardByName(name)
		if !ok {
			return nil, fmt.Errorf("there is no shard %q", name)
		}
		shards = append(shards, shardVisit{Shard: &x.snap.Shards[id]})
	}
	each(ctx, "reading schemas", len(shards), func(i int) {
		v := &shards[i]
		v.primary.node = v.Nodes[0]
		within, cancel := context.WithTimeout(ctx, x.ShardTime)
		defer cancel()
		v.primary.err = x.OnNode(within, v.primary.node, func(query inspect.Query) error { return readSum(within, query, &v.primary) })
	})
	var list []SchemaDifference
	reference := first(shards)
	for i := range shards {
		if err := shards[i].primary.err; err != nil {
			list = append(list, SchemaDifference{Shard: shards[i].Name, Err: err})
		}
	}
	if reference == nil || len(names) > 0 && shards[0].primary.err != nil {
		return list, ctx.Err()
	}
	var others []*shardVisit
	for i := range shards {
		if v := &shards[i]; v.answers() && v.primary.sum != reference.primary.sum {
			others = append(others, v)
		}
	}
	for i, found := range x.lasting(ctx, reference, others) {
		for _, difference := range found {
			list = append(list, SchemaDifference{Shard: others[i].Name, Than: reference.Name, Difference: difference})
		}
	}
	for _, n := range x.notes { // schemas that could not be read
		list = append(list, SchemaDifference{Shard: n.Subject, Err: fmt.Errorf("%s", n.Detail)})
	}
	slices.SortStableFunc(list, func(a, b SchemaDifference) int { return x.compareNames(a.Shard, b.Shard) })
	return list, ctx.Err()
}

// compareNames compares two shards by their places in the map.
func (x *examination) compareNames(a, b string) int {
	i, _ := x.snap.ShardByName(a)
	j, _ := x.snap.ShardByName(b)
	return int(i) - int(j)
}
