package globalindex

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/router/shardkey"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// settleTime is how long an entry may have no row, or a row no entry: a commit over two shards reaches one before the other.
const settleTime = 2 * time.Second

// sweepBlocks is the number of 8 KB blocks whose entries are checked together. An entry never moves to another block.
const sweepBlocks = 64

// Mend compares the entries of all global indexes with the rows, while clients work. It adds those that are missing, and removes those that have no row.
// Both can occur after a shard has lost commits, or after writes that bypassed the proxies.
func (b *Builder) Mend(ctx context.Context) (results []Result, err error) {
	err = b.alone(ctx, func() (err error) {
		results, err = b.mend(ctx)
		return err
	})
	return results, err
}

func (b *Builder) mend(ctx context.Context) (results []Result, err error) {
	schema, err := b.schema(ctx)
	if err != nil {
		return nil, err
	}
	for _, x := range All(schema) {
		if schema.Entries(x.Table, x.Unique) == nil {
			continue
		}
		r := Result{Index: x, Mended: true}
		if r.Err = b.sweep(ctx, schema, &r); r.Err == nil {
			r.Err = b.fill(ctx, &r)
		}
		results = append(results, r)
	}
	for keys := range schema.KeyParents() {
		if err := b.addCounterparts(ctx, keys); err != nil {
			return results, fmt.Errorf("foreign keys to %s: %w", keys, err)
		}
	}
	return results, nil
}

// wordingSettings are the output settings of the functions that report entries. They must match, because entries are compared as text.
const wordingSettings = "SET LOCAL datestyle = ISO; SET LOCAL intervalstyle = postgres; SET LOCAL extra_float_digits = 3; " +
	"SET LOCAL timezone = UTC; SET LOCAL bytea_output = hex; "

// ownedEntry is the condition that leaves out the copies of entries that move.
var ownedEntry = "shardproxy.owns(" + topology.KeyInt.HashSQL(topology.EntryPlace) + ")"

// sweep removes the entries that have no row.
func (b *Builder) sweep(ctx context.Context, schema *topology.Schema, r *Result) error {
	if r.IsSwept(schema) {
		return b.sweepBesideWriters(ctx, schema, r)
	}
	return b.eachOrphan(ctx, &r.Index, "true", func(shard string, lost []string) error {
		r.Removed += int64(len(lost))
		return b.OnShard(ctx, shard, func(query inspect.Query) error {
			_, err := query(ctx, fmt.Sprintf("SET shardproxy.epoch = %d; SELECT %s(%s, '{}'::pg_catalog.text[])",
				b.Map().Stamp(), Function(r.Entries()), array(lost)))
			return err
		})
	})
}

// sweepBesideWriters is sweep for an index whose entries may come before their rows.
func (b *Builder) sweepBesideWriters(ctx context.Context, schema *topology.Schema, r *Result) error {
	s := Sweep{Index: r.Index}
	err := b.OnShard(ctx, b.Map().Shards[0].Name, func(query inspect.Query) (err error) {
		s.Secret, _, err = fence.ReadSecret(ctx, query)
		return err
	})
	if err != nil {
		return err
	}
	s.Ask = func(ctx context.Context, shard topology.ShardID, call Call) (rows [][]string, err error) {
		err = ErrSkipped // if the shard has left the cluster
		failed := b.OnShard(ctx, s.Snap.Shards[shard].Name, func(query inspect.Query) error {
			rows, err = query(ctx, fmt.Sprintf("SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET shardproxy.epoch = %d; %s", s.Snap.Stamp(), call.Inline()))
			return nil
		})
		return rows, cmp.Or(failed, err)
	}
	return b.eachOrphan(ctx, &r.Index, "true", func(_ string, lost []string) error {
		s.Snap = b.Map().WithSchema(schema)
		removed, _, err := s.Run(ctx, lost)
		r.Removed += int64(removed)
		return err
	})
}

// eachOrphan calls found with entries that have no row, out of those that meet a condition.
func (b *Builder) eachOrphan(ctx context.Context, r *Index, among string, found func(shard string, lost []string) error) error {
	snap := b.Map()
	for shard := range snap.Shards {
		name := snap.Shards[shard].Name
		blocks := int64(0)
		err := b.OnShard(ctx, name, func(query inspect.Query) error {
			rows, err := query(ctx, "SELECT pg_catalog.pg_relation_size("+topology.Literal(Function(r.Entries()))+
				") / pg_catalog.current_setting('block_size')::pg_catalog.int8")
			if err == nil {
				blocks = parseCount(rows[0][0])
			}
			return err
		})
		if err != nil {
			return err
		}
		for at := int64(0); at <= blocks; at += sweepBlocks {
			where := fmt.Sprintf("ctid OPERATOR(pg_catalog.>=) '(%d,0)'::pg_catalog.tid AND ctid OPERATOR(pg_catalog.<) '(%d,0)'::pg_catalog.tid",
				at, at+sweepBlocks)
			lost, err := b.orphans(ctx, r, name, where+" AND "+among)
			if err == nil && len(lost) > 0 {
				_ = sleep.For(ctx, settleTime)
				lost, err = b.orphans(ctx, r, name, "shardproxy_entry::pg_catalog.text OPERATOR(pg_catalog.=) ANY ("+array(lost)+")")
			}
			if err == nil && len(lost) > 0 {
				err = found(name, lost)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// orphans gives those entries of a shard that have no row, out of those that meet a condition.
func (b *Builder) orphans(ctx context.Context, r *Index, shard, where string) (lost []string, err error) {
	err = patiently(ctx, func() (err error) {
		lost, err = b.orphansOnce(ctx, r, shard, where)
		return err
	})
	return lost, err
}

func (b *Builder) orphansOnce(ctx context.Context, r *Index, shard, where string) (lost []string, err error) {
	snap := b.Map()
	var entries [][]string
	err = b.OnShard(ctx, shard, func(query inspect.Query) (err error) {
		defer func() { _, _ = query(ctx, "COMMIT") }()
		entries, err = query(ctx, "BEGIN; "+wordingSettings+"SELECT shardproxy_entry, "+topology.EntryKey+", "+topology.EntryKey+
			" IS NULL FROM "+Function(r.Entries())+" AS shardproxy_entry WHERE "+where+" AND "+ownedEntry)
		return err
	})
	rows, expected := make(map[topology.ShardID][]string), make(map[string]bool)
	for _, row := range entries {
		if r.Table.Colocation != nil { // the entry does not tell the row's shard
			for shard := range snap.Shards {
				rows[topology.ShardID(shard)] = append(rows[topology.ShardID(shard)], row[0])
			}
			continue
		}
		hash, state := topology.NullKey, shardkey.OK
		if row[2] != "t" {
			hash, state = shardkey.HashParam(r.Table.KeyType, []byte(row[1]), false, 0, shardkey.Use{})
		}
		if state != shardkey.OK {
			return nil, shardkey.ValueError(state)
		}
		owner := snap.Owner(hash)
		rows[owner] = append(rows[owner], row[0])
	}
	for owner, list := range rows {
		if err != nil {
			return nil, err
		}
		err = b.OnShard(ctx, snap.Shards[owner].Name, func(query inspect.Query) error {
			defer func() { _, _ = query(ctx, "COMMIT") }()
			if rows, err := query(ctx, Unsettled); err != nil || len(rows) > 0 {
				for _, row := range entries { // wait for what is not committed yet
					expected[row[0]] = true
				}
				return err
			}
			reported, err := tell(ctx, query, r.Tell(list))
			for _, c := range reported {
				expected[string(c.Entry)] = true
			}
			return err
		})
	}
	for _, row := range entries {
		if !expected[row[0]] {
			lost = append(lost, row[0])
		}
	}
	return lost, err
}

// array is a text array as SQL.
func array(list []string) string {
	quoted := make([]string, len(list))
	for i, text := range list {
		quoted[i] = topology.Literal(text)
	}
	return "ARRAY[" + strings.Join(quoted, ", ") + "]::pg_catalog.text[]"
}
