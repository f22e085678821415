package gain

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"sync"
	"time"

	"shardproxy/internal/timelimit"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

const (
	measuredMax = 8 // shards on which the tables are measured, however many there are
	measureTime = 5 * time.Second
)

// sizesQuery waits only briefly for a table that a migration has locked.
const sizesQuery = `SET lock_timeout = '1s';
	SELECT n.nspname, c.relname, coalesce(pg_catalog.pg_total_relation_size(c.oid), 0)
	FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
	WHERE c.relkind = 'r' AND c.relpersistence <> 't' AND n.nspname NOT IN ('pg_catalog', 'information_schema')`

// sizes has the bytes of tables with their indexes, by the name of the shard on which they were measured.
type sizes map[string]map[topology.TableName]int64

// keyShares returns the part of the ring that each shard owns, from 0 to 1.
func keyShares(snap *topology.Snapshot) []float64 {
	shares := make([]float64, len(snap.Shards))
	for _, r := range snap.Ranges() {
		shares[r.Shard] += (float64(uint64(r.End-r.Start-1)) + 1) / (1 << 64)
	}
	return shares
}

// measured returns the first shard, which has the single tables, and the shards that own most keys.
func measured(snap *topology.Snapshot) (list []*topology.Shard) {
	shares := keyShares(snap)
	var others []int
	for i := 1; i < len(shares); i++ {
		if shares[i] > 0 {
			others = append(others, i)
		}
	}
	slices.SortStableFunc(others, func(a, b int) int { return cmp.Compare(shares[b], shares[a]) })
	for _, i := range append([]int{0}, others[:min(len(others), measuredMax-1)]...) {
		list = append(list, &snap.Shards[i])
	}
	return list
}

// measure asks some shards for the sizes of their tables. A shard that does not answer keeps its last sizes.
func (m *Monitor) measure(ctx context.Context, last sizes) sizes {
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(measureTime))
	defer cancel()
	found := make(sizes)
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, shard := range measured(m.cfg.Snapshot()) {
		wg.Go(func() {
			tables, err := m.measureShard(ctx, shard)
			if err != nil {
				m.cfg.Log.Debug("the sizes of tables cannot be read", "shard", shard.Name, "error", err)
				tables = last[shard.Name]
			}
			mu.Lock()
			defer mu.Unlock()
			found[shard.Name] = tables
		})
	}
	wg.Wait()
	return found
}

func (m *Monitor) measureShard(ctx context.Context, shard *topology.Shard) (map[topology.TableName]int64, error) {
	tables := make(map[topology.TableName]int64)
	return tables, m.cfg.OnPrimary(ctx, shard, func(query inspect.Query) error {
		rows, err := query(ctx, sizesQuery)
		for _, row := range rows {
			if err == nil {
				tables[topology.TableName{Schema: row[0], Name: row[1]}], err = strconv.ParseInt(row[2], 10, 64)
			}
		}
		return err
	})
}

// of returns the size of a table with its partitions, -1 if it is not known. For a reference table it is that of one copy. For a sharded table,
// the measured shards stand for all.
func (s sizes) of(snap *topology.Snapshot, shares []float64, t *topology.Table) int64 {
	var bytes, share float64
	for shard, tables := range s {
		id, there := snap.ShardByName(shard)
		own, known := tables[t.TableName]
		if !there || !known && (tables == nil || !t.Partitioned) || t.Kind.OnFirstShard() && id != 0 {
			continue
		}
		for _, part := range t.Parts {
			own += tables[part]
		}
		if t.Kind.ByKey() {
			bytes, share = bytes+float64(own), share+shares[id]
		} else {
			bytes, share = max(bytes, float64(own)), 1
		}
	}
	if share == 0 {
		return -1
	}
	return int64(bytes/share + 0.5)
}
