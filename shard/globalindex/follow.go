package globalindex

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// Follow is Build for a cluster that has global indexes, after a change of one index. It also compares the rows in wanted indexes that need no entries.
// If there is nothing to do, it does not wait for other Builders. first are statements that make that change on each shard, with brief locks.
func (b *Builder) Follow(ctx context.Context, wanted func(Index) bool, first ...string) (results []Result, err error) {
	for _, sql := range first {
		if err := b.everywhere(ctx, sql); err != nil {
			return nil, err
		}
	}
	schema, err := b.schema(ctx)
	if err != nil {
		return nil, err
	}
	drawn := slices.DeleteFunc(Drawn(schema), func(x Index) bool { return !wanted(x) || schema.Keeps(x.Table, x.Unique) })
	if len(drawn) == 0 && len(Leftover(schema)) == 0 && !slices.ContainsFunc(Lacking(schema), wanted) {
		return nil, nil
	}
	err = b.alone(ctx, func() (err error) {
		if results, err = b.build(ctx, wanted); err != nil || len(drawn) == 0 {
			return err
		}
		for _, x := range drawn {
			r := Result{Index: x}
			r.Err = b.compare(ctx, &r)
			results = append(results, r)
		}
		b.Changed(ctx)
		return nil
	})
	return results, err
}

// Remake removes the entries that t has in an earlier schema, and makes those that it needs now. It is for a table that has got another rule.
func (b *Builder) Remake(ctx context.Context, before *topology.Schema, t *topology.Table) error {
	concerns := func(x Index) bool {
		return x.Table.TableName == t.TableName || slices.Contains(t.Parts, x.Table.TableName)
	}
	for _, x := range All(before) {
		if !concerns(x) {
			continue
		}
		if err := b.remove(ctx, x.Entries()); err != nil {
			return err
		}
	}
	defer b.Changed(ctx)
	results, err := b.Follow(ctx, concerns)
	for i := range results {
		err = cmp.Or(err, results[i].Err)
	}
	return err
}

// Duplicated gives PostgreSQL's detail for the first value that several rows have.
func (b *Builder) Duplicated(ctx context.Context, r *Result) (detail string, err error) {
	values, _ := EntryValues(r.duplicate, len(r.Unique.Columns))
	err = b.OnShard(ctx, b.Map().Shards[0].Name, func(query inspect.Query) error {
		rows, err := query(ctx, "SELECT pg_catalog.string_agg(pg_catalog.pg_get_indexdef(indexrelid, n, true), ', ' ORDER BY n)"+
			" FROM pg_catalog.pg_index, pg_catalog.generate_series(1, indnkeyatts) n WHERE indexrelid = "+r.regclass())
		if err == nil {
			detail = "Key (" + rows[0][0] + ")=(" + strings.Join(values, ", ") + ") is duplicated."
		}
		return err
	})
	return detail, err
}

// Invalidate makes indexes invalid on all shards, as a failed CREATE INDEX CONCURRENTLY leaves an index, and removes their entries.
func (b *Builder) Invalidate(ctx context.Context, indexes []topology.TableName) error {
	for _, index := range indexes {
		for _, shard := range b.Map().Shards {
			if err := patiently(ctx, func() error { return b.invalidate(ctx, shard.Name, index) }); err != nil {
				return err
			}
		}
	}
	b.Changed(ctx)
	_, err := b.Follow(ctx, func(Index) bool { return false })
	return err
}

// invalidate makes an index invalid on one shard. PostgreSQL has no statement for that.
// But DROP INDEX CONCURRENTLY does it first, and then waits for all users of the table. A second connection holds a lock, so the DROP times out at that point.
func (b *Builder) invalidate(ctx context.Context, shard string, index topology.TableName) error {
	valid := "SELECT indrelid::pg_catalog.regclass FROM pg_catalog.pg_index WHERE indisvalid AND indexrelid = pg_catalog.to_regclass(" +
		topology.Literal(index.SQL()) + ")"
	return b.OnShard(ctx, shard, func(holder inspect.Query) error {
		table, err := holder(ctx, valid)
		if err != nil || len(table) == 0 {
			return err
		}
		defer func() { _, _ = holder(ctx, "ROLLBACK") }()
		if _, err := holder(ctx, "BEGIN; LOCK TABLE ONLY "+table[0][0]+" IN ACCESS SHARE MODE"); err != nil {
			return err
		}
		return b.OnShard(ctx, shard, func(query inspect.Query) error {
			if _, err := query(ctx, "SET lock_timeout = '"+lockTime+"'"); err != nil {
				return err
			}
			_, stopped := query(ctx, "DROP INDEX CONCURRENTLY "+index.SQL())
			if still, err := query(ctx, valid); err != nil || len(still) == 0 {
				return err
			}
			return stopped
		})
	})
}
