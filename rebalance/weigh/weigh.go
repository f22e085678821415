package weigh

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"shardproxy/internal/progress"
	"shardproxy/rebalance"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

const (
	// weighParallel is how many shards are weighed at the same time.
	weighParallel = 8
	// weighTime is the time limit for one shard.
	weighTime = 10 * time.Minute
	// weighPages is how many pages of a table are read as a sample: some 8 MB, from anywhere in the table.
	weighPages = 1000
	// weighCells is the least number of cells into which the ranges of one shard are cut, so that heavy parts of a range can be distinguished from light ones.
	weighCells = 256
)

// OnNode calls run with a connection to a node of the map.
type OnNode func(ctx context.Context, node topology.Node, run func(inspect.Query) error) error

// Ring measures how many bytes each part of the ring holds: the size of the sharded tables with their indexes, divided among the cells by a sample of the key
// hashes. It returns nil if there are no rows yet.
func Ring(ctx context.Context, snap *topology.Snapshot, ask OnNode) (*rebalance.Weights, error) {
	owned := make([][]rebalance.Range, len(snap.Shards))
	for _, k := range snap.Ranges() {
		owned[k.Shard] = append(owned[k.Shard], rebalance.Range{Start: k.Start, End: k.End})
	}
	found := make([][]rebalance.Weight, len(snap.Shards))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(weighParallel)
	done := progress.Count(ctx, "weighing shards", len(snap.Shards))
	for i := range snap.Shards {
		if len(owned[i]) == 0 {
			done()
			continue
		}
		g.Go(func() error {
			defer done()
			ctx, cancel := context.WithTimeout(ctx, weighTime)
			defer cancel()
			s := &scale{schema: snap.Schema, tables: weighed(snap.Schema), cells: cellsOf(owned[i]), foreign: snap.Foreign(topology.ShardID(i))}
			err := ask(ctx, snap.Shards[i].Nodes[0], func(query inspect.Query) error { return s.weigh(ctx, query) })
			if err != nil {
				return fmt.Errorf("weighing shard %s: %w", snap.Shards[i].Name, err)
			}
			found[i] = s.cells
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	all := slices.Concat(found...)
	if !slices.ContainsFunc(all, func(w rebalance.Weight) bool { return w.Value > 0 }) {
		return nil, nil
	}
	return rebalance.NewWeights(all)
}

// weighed returns the sharded tables without partitions and inheritance children, which are weighed with their parents.
func weighed(s *topology.Schema) (tables []*topology.Table) {
	for _, t := range s.Tables {
		if t.HashedRoot() {
			tables = append(tables, t)
		}
	}
	return tables
}

// cellsOf cuts each range into equal parts.
func cellsOf(ranges []rebalance.Range) (cells []rebalance.Weight) {
	each := max(1, weighCells/len(ranges))
	for _, r := range ranges {
		step := max(1, uint64(r.Last()-r.Start)/uint64(each)+1)
		for start := r.Start; ; {
			if left := uint64(r.Last() - start); left < step {
				cells = append(cells, rebalance.Weight{Range: rebalance.Range{Start: start, End: r.End}})
				break
			}
			end := start + topology.KeyHash(step)
			cells = append(cells, rebalance.Weight{Range: rebalance.Range{Start: start, End: end}})
			start = end
		}
	}
	return cells
}

// scale weighs the cells of one shard.
type scale struct {
	schema  *topology.Schema
	tables  []*topology.Table
	cells   []rebalance.Weight  // in order
	foreign []topology.KeyRange // see Snapshot.Foreign
}

func (s *scale) weigh(ctx context.Context, query inspect.Query) error {
	for _, t := range s.tables {
		if err := s.table(ctx, query, t); err != nil {
			return fmt.Errorf("table %v: %w", t, err)
		}
	}
	return nil
}

// table adds the weight of one table to the cells.
func (s *scale) table(ctx context.Context, query inspect.Query, t *topology.Table) error {
	name := t.SQL()
	sizes, err := query(ctx, `WITH RECURSIVE tree AS (SELECT `+literal(name)+`::pg_catalog.regclass::pg_catalog.oid AS id
		UNION ALL SELECT i.inhrelid FROM pg_catalog.pg_inherits i JOIN tree ON i.inhparent = tree.id)
		SELECT coalesce(sum(pg_catalog.pg_total_relation_size(id)), 0), coalesce(sum(pg_catalog.pg_relation_size(id)), 0) / 8192 FROM tree`)
	if err != nil {
		return err
	}
	bytes, err := strconv.ParseFloat(sizes[0][0], 64)
	if err != nil {
		return err
	}
	pages, err := strconv.ParseFloat(sizes[0][1], 64)
	if err != nil || pages == 0 {
		return err
	}
	percent := min(100, 100*weighPages/pages)
	hash := s.schema.HashSQL(t, topology.Identifier(t.KeyColumn()))
	counts := " IS NOT NULL"
	if len(s.foreign) > 0 {
		counts += " AND NOT " + string(topology.AppendInRanges(nil, hash, s.foreign))
	}
	rows, err := query(ctx, fmt.Sprintf(`SELECT pg_catalog.width_bucket(%s, '{%s}'::bigint[]), count(*) FROM %s TABLESAMPLE SYSTEM (%f) WHERE %s GROUP BY 1`,
		hash, s.borders(), name, percent, hash+counts))
	if err != nil {
		return err
	}
	return s.add(bytes, rows)
}

// borders returns the starts of the cells with commas between them, as signed numbers like PostgreSQL's own hashes.
func (s *scale) borders() string {
	var b strings.Builder
	for i, c := range s.cells {
		if i > 0 {
			b.WriteByte(',')
		}
		b.WriteString(strconv.FormatInt(c.Start.Signed(), 10))
	}
	return b.String()
}

// add divides bytes among the cells, by the number of sampled rows in each.
func (s *scale) add(bytes float64, rows [][]string) error {
	seen, counts := 0.0, make([]float64, len(s.cells))
	for _, row := range rows {
		bucket, err := strconv.Atoi(row[0])
		if err != nil {
			return err
		}
		n, err := strconv.ParseFloat(row[1], 64)
		if err != nil {
			return err
		}
		if bucket > 0 {
			counts[bucket-1] += n
			seen += n
		}
	}
	for i, n := range counts {
		if seen > 0 {
			s.cells[i].Value += bytes * n / seen
		}
	}
	return nil
}

func literal(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }
