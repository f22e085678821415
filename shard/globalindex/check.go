package globalindex

import (
	"context"
	"fmt"
	"hash/maphash"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"shardproxy/internal/sleep"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// Difference is how the entries of one global index differ from the rows.
type Difference struct {
	Index
	Rows    int64 // that were read
	Missing int64 // rows that have no entry
	Orphans int64 // entries that have no row
	Swept   bool  // such entries do no harm: see Index.IsSwept
	Err     error // why they could not be compared
}

// Differs reports whether the index gives wrong answers until Mend.
func (d *Difference) Differs() bool { return d.Missing > 0 || d.Orphans > 0 && !d.Swept }

func (d *Difference) String() string {
	return fmt.Sprintf("%d rows have no entry, %d entries have no row", d.Missing, d.Orphans)
}

// checkParts is into how many parts the entries of an index are divided by their place. A power of two.
const checkParts = 1 << 16

// Check compares the entries of all global indexes with the rows, while clients work. It changes nothing. It first compares sums of hashes, without locks.
// Where these differ, if only because a client has written meanwhile, it looks at single rows, and locks them for a moment.
func (b *Builder) Check(ctx context.Context) (list []Difference, err error) {
	schema, err := b.schema(ctx)
	if err != nil {
		return nil, err
	}
	for _, x := range All(schema) {
		if schema.Entries(x.Table, x.Unique) != nil {
			d := Difference{Index: x, Swept: x.IsSwept(schema)}
			d.Err = b.check(ctx, &d)
			list = append(list, d)
		}
	}
	return list, ctx.Err()
}

func (b *Builder) check(ctx context.Context, d *Difference) error {
	sums, err := b.sums(ctx, d)
	if err != nil {
		return err
	}
	var doubted []string
	for part, sum := range sums {
		if sum != 0 {
			doubted = append(doubted, strconv.Itoa(part))
		}
	}
	if len(doubted) == 0 {
		return nil
	}
	where := fmt.Sprintf("(%s OPERATOR(pg_catalog.&) %d) OPERATOR(pg_catalog.=) ANY ('{%s}')", topology.EntryPlace, checkParts-1, strings.Join(doubted, ","))
	err = b.eachOrphan(ctx, &d.Index, where, func(_ string, lost []string) error {
		d.Orphans += int64(len(lost))
		return nil
	})
	if err != nil {
		return err
	}
	for _, shard := range b.Map().Shards {
		err := b.eachEntry(ctx, shard.Name, d.entriesOfRows(), func(entries []string) error {
			n, err := b.countMissing(ctx, &d.Index, shard.Name, slices.DeleteFunc(entries, func(e string) bool { return sums[partOf(e)] == 0 }))
			d.Missing += n
			return err
		})
		if err != nil {
			return fmt.Errorf("shard %s: %w", shard.Name, err)
		}
	}
	return nil
}

// sums returns, for each part, the sum of the hashes of the entries that the rows should have, less that of the entries which are there.
func (b *Builder) sums(ctx context.Context, d *Difference) ([]uint64, error) {
	sums, seed := make([]uint64, checkParts), maphash.MakeSeed()
	stored := "DECLARE " + entriesCursor + " NO SCROLL CURSOR FOR SELECT shardproxy_entry FROM " + Function(d.Entries()) +
		" AS shardproxy_entry WHERE " + ownedEntry
	snap := b.Map()
	return sums, b.eachShard(ctx, snap, func(shard topology.ShardID) error {
		err := b.eachEntry(ctx, snap.Shards[shard].Name, d.entriesOfRows(), func(entries []string) error {
			atomic.AddInt64(&d.Rows, int64(len(entries)))
			for _, e := range entries {
				atomic.AddUint64(&sums[partOf(e)], maphash.String(seed, e))
			}
			return nil
		})
		if err != nil {
			return err
		}
		return b.eachEntry(ctx, snap.Shards[shard].Name, stored, func(entries []string) error {
			for _, e := range entries {
				atomic.AddUint64(&sums[partOf(e)], -maphash.String(seed, e))
			}
			return nil
		})
	})
}

// placeOf reads the place with which the text of an entry begins.
func placeOf(entry string) int64 {
	place, _, _ := strings.Cut(entry[1:], ",")
	return parseCount(place)
}

func partOf(entry string) int64 { return placeOf(entry) & (checkParts - 1) }

// countMissing counts the rows of a shard that should have one of these entries, and still do not after settleTime.
func (b *Builder) countMissing(ctx context.Context, x *Index, shard string, entries []string) (missing int64, err error) {
	if entries, err = b.missingEntries(ctx, x, entries); err != nil || len(entries) == 0 {
		return 0, err
	}
	_ = sleep.For(ctx, settleTime)
	err = patiently(ctx, func() error {
		return b.OnShard(ctx, shard, func(query inspect.Query) error {
			defer func() { _, _ = query(ctx, "COMMIT") }()
			reported, err := tell(ctx, query, x.Tell(entries)) // the rows keep their values until COMMIT
			if err != nil {
				return err
			}
			current := make([]string, len(reported))
			for i, c := range reported {
				current[i] = string(c.Entry)
			}
			current, err = b.missingEntries(ctx, x, current)
			missing = int64(len(current))
			return err
		})
	})
	return missing, err
}

// missingEntries returns the entries that their shards do not have. A shard with a transaction that waits for its recovery counts as having all.
func (b *Builder) missingEntries(ctx context.Context, x *Index, entries []string) (lacking []string, err error) {
	snap, table := b.Map(), Function(x.Entries())
	byOwner := make(map[topology.ShardID][]string)
	for _, e := range entries {
		owner := snap.Owner(topology.HashInt(placeOf(e)))
		byOwner[owner] = append(byOwner[owner], e)
	}
	err = b.askOwners(ctx, snap, byOwner, func(list []string) string {
		return fmt.Sprintf(`SELECT t FROM pg_catalog.unnest(%s) t WHERE NOT EXISTS (%s) AND NOT EXISTS (SELECT FROM %[3]s s
			WHERE s.shardproxy_place OPERATOR(pg_catalog.=) (t::%[3]s).shardproxy_place AND s OPERATOR(pg_catalog.*=) t::%[3]s)`, array(list), Unsettled, table)
	}, func(rows [][]string) { lacking = append(lacking, slices.Concat(rows...)...) })
	return lacking, err
}
