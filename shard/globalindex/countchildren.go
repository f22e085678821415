package globalindex

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"shardproxy/internal/sleep"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// A table of keys from before feature level 2 is the same on all shards. countChildren makes it Local while clients work.
// Until the last step the DELETE of a parent goes to all shards, so each step may be interrupted.
//
//	columns and indexes ─► triggers ─► counterparts of the rows that are there ─► the keys are Local ─► unused keys and counterparts go ─► complete

// countChildren converts the tables of keys that lack counterparts.
func (b *Builder) countChildren(ctx context.Context) error {
	schema, err := b.schema(ctx)
	if err != nil {
		return err
	}
	parents := schema.KeyParents()
	for _, keys := range slices.Sorted(maps.Keys(parents)) {
		if schema.Counted(keys) != nil {
			continue
		}
		for _, step := range []func(context.Context, string) error{b.widen, b.armReferrers, b.addCounterparts, b.makeLocal} {
			if err := step(ctx, keys); err != nil {
				return fmt.Errorf("foreign keys to %v: %w", parents[keys].TableName, err)
			}
		}
	}
	return nil
}

// widen gives the second table of a table of keys its columns, indexes and functions.
func (b *Builder) widen(ctx context.Context, keys string) error {
	schema, err := b.schema(ctx)
	if err != nil {
		return err
	}
	widen := "SELECT shardproxy_index.widen_keys(" + topology.Literal(keys) + ", 'CONCURRENTLY')"
	return b.OnEach(ctx, func(query inspect.Query) error {
		var indexes [][]string
		err := patiently(ctx, func() (err error) {
			indexes, err = query(ctx, "SET LOCAL lock_timeout = '"+lockTime+"'; "+widen)
			return err
		})
		for _, sql := range indexes {
			if err == nil {
				_, err = query(ctx, sql[0])
			}
		}
		if err != nil {
			return err
		}
		return briefly(ctx, query, commentCounterparts(keys, topology.EntriesFilling)+"; "+findKeys(schema, keys, schema.KeyParents()[keys]))
	})
}

func commentCounterparts(keys, prefix string) string {
	return "SELECT shardproxy_index.count_children(" + topology.Literal(keys) + ", " + topology.Literal(prefix+topology.CounterpartsComment) + ")"
}

// armReferrers gives the foreign keys their triggers, once all proxies know that the keys may have counterparts.
func (b *Builder) armReferrers(ctx context.Context, keys string) error {
	b.Changed(ctx)
	_ = sleep.For(ctx, hearTime)
	for { // one at a time, as a table may have several
		schema, err := b.schema(ctx)
		if err != nil {
			return err
		}
		list := schema.Referrers(keys)
		at := slices.IndexFunc(list, func(r topology.Referrer) bool { return r.Tag == 0 })
		if at < 0 {
			b.Changed(ctx)
			return nil
		}
		r := WithTrigger(list[at], NewTag())
		// An interrupted run has left a trigger on some shards.
		if err := b.everywhere(ctx, DisarmReferrers(r.Table, r.Key.Triggers)+"; "+ArmReferrer(&r)); err != nil {
			return err
		}
	}
}

// addCounterparts adds the counterparts of the rows that are there. If key ranges have moved meanwhile, it reads all rows again.
func (b *Builder) addCounterparts(ctx context.Context, keys string) error {
	schema, err := b.schema(ctx)
	if err != nil {
		return err
	}
	for _, r := range schema.Referrers(keys) {
		open := "DO " + topology.Literal("BEGIN EXECUTE 'DECLARE "+entriesCursor+" NO SCROLL CURSOR FOR ' || "+ReferencesQuery(&r)+"; END")
		for before := (*topology.Snapshot)(nil); r.Tag != 0 && (before == nil || !b.Map().SameOwners(before)); {
			before = b.Map()
			done := 0
			for _, shard := range before.Shards {
				err := b.eachEntry(ctx, shard.Name, "SET LOCAL row_security = off; "+open, func(list []string) error {
					done += len(list)
					b.progress("%v, foreign key %s: %d references so far", r.Table, r.Key.Name, done)
					return b.addThese(ctx, keys, list)
				})
				if err != nil {
					return fmt.Errorf("shard %s: %w", shard.Name, err)
				}
			}
		}
	}
	return nil
}

// addThese asks one shard after the other for the parents of some references. It goes round twice, as a parent may be changing its shard.
func (b *Builder) addThese(ctx context.Context, keys string, references []string) error {
	left := make([]Counterpart, len(references))
	for i, text := range references {
		left[i] = readCounterpart(text)
	}
	shards := b.Map().Shards
	for i := 0; i < 2*len(shards) && len(left) > 0; i++ {
		var wanted, children []string
		for _, c := range left {
			wanted, children = append(wanted, string(c.Key)), append(children, string(c.Children(false)))
		}
		found := make(map[string]bool)
		err := patiently(ctx, func() error {
			return b.OnShard(ctx, shards[i%len(shards)].Name, func(query inspect.Query) error {
				rows, err := query(ctx, fmt.Sprintf("%sSET LOCAL shardproxy.epoch = %d; SET LOCAL lock_timeout = '%s'; SELECT * FROM %s(%s, %s)",
					wordingSettings, b.Map().Stamp(), lockTime, Function(keys+topology.HereSuffix), array(wanted), array(children)))
				for _, row := range rows {
					found[row[0]] = err == nil
				}
				return err
			})
		})
		if err != nil {
			return err
		}
		left = slices.DeleteFunc(left, func(c Counterpart) bool { return found[string(c.Key)] })
	}
	return nil
}

// uncountedSQL deletes some counterparts whose tags no trigger has, and gives a row if there were any.
const uncountedSQL = `SET LOCAL ` + fence.MoveSetting + ` = 'copy'; SET LOCAL lock_timeout = '` + lockTime + `';
WITH gone AS (DELETE FROM %[1]s WHERE ctid = ANY (ARRAY(SELECT ctid FROM %[1]s WHERE shardproxy_tag::pg_catalog.text NOT IN
	(SELECT pg_catalog.split_part(tgname, '_', 3) FROM pg_catalog.pg_trigger WHERE pg_catalog.starts_with(tgname, '` +
	topology.ReferrerPrefix + `')) LIMIT 10000)) RETURNING 1)
SELECT true FROM gone LIMIT 1`

// makeLocal deletes from each shard the keys that only other shards need. A role that may not set session_replication_role leaves them: they only take room.
func (b *Builder) makeLocal(ctx context.Context, keys string) error {
	if err := b.everywhere(ctx, "COMMENT ON TABLE "+Function(keys)+" IS "+topology.Literal(topology.LocalKeysComment)); err != nil {
		return err
	}
	b.Changed(ctx)
	_ = sleep.For(ctx, hearTime) // until nobody adds keys on all shards
	prune := fence.ReplicaSQL(true) + "SELECT true WHERE shardproxy_index.prune_keys(" + topology.Literal(Function(keys)) + ")"
	err := b.OnEach(ctx, func(query inspect.Query) error {
		if err := untilNone(ctx, query, prune); err != nil && !strings.Contains(err.Error(), "42501") {
			return err
		}
		return untilNone(ctx, query, fmt.Sprintf(uncountedSQL, Function(keys+topology.HereSuffix)))
	})
	if err != nil {
		return err
	}
	defer b.Changed(ctx)
	return b.everywhere(ctx, commentCounterparts(keys, ""))
}

// untilNone runs SQL again and again, until it gives no row.
func untilNone(ctx context.Context, query inspect.Query, sql string) (err error) {
	for more := true; more && err == nil; {
		err = patiently(ctx, func() error {
			rows, err := query(ctx, sql)
			more = len(rows) > 0
			return err
		})
	}
	return err
}
