package globalindex

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/internal/waves"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// Builder makes and mends the entries of unique indexes whose tables have rows already, while clients work.
type Builder struct {
	Map     func() *topology.Snapshot                                                        // returns the map in force
	OnShard func(ctx context.Context, shard string, f func(query inspect.Query) error) error // runs f on the primary of a shard, by its name
	Changed func(context.Context)                                                            // makes all proxies read the schema again, soon

	Width    waves.Width
	Progress func(string) // receives lines that say what the Builder is doing; may be nil

	KeepFunctions bool // Build leaves the functions of the shards as they are, because proxies of an earlier version use them
}

// Result is the outcome for one unique index.
type Result struct {
	Index
	Rows     int64    // that have been looked at
	Added    int64    // how many of them had no entry
	Removed  int64    // entries that had no row
	Built    bool     // it has all its entries
	Mended   bool     // the index was complete before, and its entries were compared with the rows
	Problems []string // what keeps it from being unique over all shards
	Err      error    // why it could not be made

	duplicate  string    // the entry of the first problem
	progressAt time.Time // when Builder.Progress last got its count of rows
}

const (
	hearTime   = time.Second // until all proxies know of a new table of entries
	lockTime   = "150ms"     // longest wait for the lock on a table: writers wait behind it
	lockTries  = 100
	lockPause  = 100 * time.Millisecond
	fillRows   = 2000    // rows that are locked at the same time
	fillOwners = 16      // shards that get the entries of one batch; each needs a new connection
	sortedMax  = 500_000 // entries that are kept in memory to be grouped into batches
	problemMax = 100     // of one index

	progressEvery = 5 * time.Second
)

// Every is the filter for Build that selects all indexes.
func Every(Index) bool { return true }

// Build installs what global indexes need on each shard, and writes the missing entries of the indexes that wanted selects.
// After an interruption, another call does the remaining work.
func (b *Builder) Build(ctx context.Context, wanted func(Index) bool) (results []Result, err error) {
	err = b.alone(ctx, func() (err error) {
		if err := b.install(ctx); err != nil {
			return err
		}
		if results, err = b.build(ctx, wanted); err != nil {
			return err
		}
		return b.countChildren(ctx)
	})
	return results, err
}

// InstallFunctions is the first step of Build. It gives no table a global index.
func (b *Builder) InstallFunctions(ctx context.Context) error {
	return b.alone(ctx, func() error { return b.install(ctx) })
}

// Preflight returns an error if a setting, a missing right or the place of some rows would make Build or Renew fail. It changes nothing, and needs no fences.
func (b *Builder) Preflight(ctx context.Context) error {
	if err := b.OnEach(ctx, func(query inspect.Query) error { return b.checkTwoPhase(ctx, query) }); err != nil {
		return err
	}
	schema, err := b.schema(ctx)
	if err != nil {
		return err
	}
	if schema.HasIndexSchema() {
		return b.checkOwners(ctx, schema)
	}
	return b.checkNulls(ctx, b.Map(), schema)
}

// progress passes a line to Progress.
func (b *Builder) progress(format string, args ...any) {
	if b.Progress != nil {
		b.Progress(fmt.Sprintf(format, args...))
	}
}

// alone runs f while no other Builder of the cluster works. It polls for the lock: a session that waits for a lock would hold up CREATE INDEX CONCURRENTLY.
func (b *Builder) alone(ctx context.Context, f func() error) error {
	return b.OnShard(ctx, b.Map().Shards[0].Name, func(query inspect.Query) error {
		for { // the lock ends with the connection
			rows, err := query(ctx, "SELECT pg_catalog.pg_try_advisory_lock(8314042154131417449)")
			if err != nil {
				return err
			}
			if rows[0][0] == "t" {
				return f()
			}
			if sleep.For(ctx, lockPause) != nil {
				return ctx.Err()
			}
		}
	})
}

// install gives all shards the functions of this version. Older proxies may not work with them, so a client's statement (Follow) never installs them.
func (b *Builder) install(ctx context.Context) error {
	if err := b.OnEach(ctx, func(query inspect.Query) error { return b.ready(ctx, query) }); err != nil {
		return err
	}
	if err := b.placeNulls(ctx); err != nil {
		return err
	}
	err := b.OnEach(ctx, func(query inspect.Query) error {
		if b.KeepFunctions {
			return briefly(ctx, query, installLock+"; "+introspectSQL)
		}
		return Install(ctx, query)
	})
	if err != nil {
		return err
	}
	return b.secure(ctx)
}

func (b *Builder) build(ctx context.Context, wanted func(Index) bool) ([]Result, error) {
	schema, err := b.schema(ctx)
	if err != nil {
		return nil, err
	}
	if err := b.removeLeftovers(ctx, schema); err != nil {
		return nil, err
	}
	if refill, err := b.renewOutdated(ctx, schema, wanted); err != nil {
		return nil, err
	} else if refill {
		if schema, err = b.schema(ctx); err != nil {
			return nil, err
		}
	}
	if err := b.guardConflicts(ctx, schema, wanted); err != nil {
		return nil, err
	}
	every := func(topology.TableName) bool { return true }
	for _, sql := range slices.Concat(unwatched(schema, wanted), SpareCopies(schema, every), FenceChildren(schema, every)) {
		if err := b.everywhere(ctx, sql); err != nil {
			return nil, err
		}
	}
	lacking := slices.DeleteFunc(Lacking(schema), func(x Index) bool { return !wanted(x) })
	results := make([]Result, len(lacking))
	made := false
	for i, x := range lacking {
		results[i].Index = x
		if schema.FillingEntries(x.Table, x.Unique) == nil {
			results[i].Err = b.everywhere(ctx, Remove(x.Entries())+"; "+x.Make(true)+"; "+strings.Join(x.Fence(), "; "))
			made = true
		}
	}
	b.Changed(ctx)
	if made {
		_ = sleep.For(ctx, hearTime) // until all proxies collect the reports of their writes
	}
	for i := range results {
		if r := &results[i]; r.Err == nil {
			b.progress("%s: index %s gets its entries (%d of %d)", r.Table, r.Unique.Name, i+1, len(results))
			if r.Err = b.fill(ctx, r); r.Err == nil {
				r.Err = b.leaveDuplicateIDs(ctx, r)
			}
		}
	}
	b.Changed(ctx)
	return results, nil
}

// removeLeftovers removes the tables of entries that no index has.
func (b *Builder) removeLeftovers(ctx context.Context, schema *topology.Schema) error {
	for _, name := range Leftover(schema) {
		if err := b.remove(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// remove removes a table of entries while clients work.
func (b *Builder) remove(ctx context.Context, entries string) error {
	if err := b.everywhere(ctx, Disarm(entries)); err != nil {
		return err
	}
	return b.everywhere(ctx, Remove(entries))
}

// leaveDuplicateIDs removes the entries of a topology.Drawn index in which fill has found duplicates. Nobody could use them, and each write would pay for them.
func (b *Builder) leaveDuplicateIDs(ctx context.Context, r *Result) error {
	if _, drawn := r.Table.DrawnBy(r.Unique); !drawn || r.Built {
		return nil
	}
	return b.remove(ctx, r.Entries())
}

// renewOutdated replaces triggers of an earlier version on tables with partitions or inheritance.
// Those triggers missed rows of partitions, and took the rows of children for rows of the parent. It removes the entries that have no row.
// refill says that the entries of some partitions now count as incomplete, and that the caller must fill them. The constraints hold meanwhile as they did.
func (b *Builder) renewOutdated(ctx context.Context, schema *topology.Schema, wanted func(Index) bool) (refill bool, err error) {
	outdated, err := b.lackTrigger(ctx, schema, func(x Index) bool { return x.Table.InFamily() && wanted(x) }, (*Index).armedForRows)
	isPart := func(x Index) bool { return x.Table.Parent != (topology.TableName{}) }
	for _, x := range outdated {
		if err == nil && isPart(x) {
			refill, err = true, b.everywhere(ctx, x.comment(topology.EntriesFilling))
		}
	}
	if refill && err == nil {
		b.Changed(ctx)
		_ = sleep.For(ctx, hearTime) // until nobody looks for rows by these entries
	}
	for _, x := range outdated {
		r := Result{Index: x}
		if err == nil {
			err = b.everywhere(ctx, x.Rearm())
		}
		if err == nil {
			err = b.sweep(ctx, schema, &r)
		}
		if err == nil && !isPart(x) {
			err = b.fill(ctx, &r)
		}
	}
	return refill, err
}

// guardConflicts gives indexes the trigger of Meet, which those of an earlier version lack.
func (b *Builder) guardConflicts(ctx context.Context, schema *topology.Schema, wanted func(Index) bool) error {
	lacking, err := b.lackTrigger(ctx, schema, func(x Index) bool { return !x.Unique.Late && !x.Unique.Repeats() && wanted(x) }, (*Index).guarded)
	for _, x := range lacking {
		if err == nil {
			err = b.everywhere(ctx, x.Rearm())
		}
	}
	return err
}

// lackTrigger returns the wanted indexes that have entries but lack a trigger. trigger returns a query that gives a row if the trigger exists.
func (b *Builder) lackTrigger(ctx context.Context, schema *topology.Schema, wanted func(Index) bool, trigger func(*Index) string) (lacking []Index, err error) {
	err = b.OnShard(ctx, b.Map().Shards[0].Name, func(query inspect.Query) error { // OnEach changes the first shard last, so all shards have what it has
		for _, x := range All(schema) {
			if schema.FillingEntries(x.Table, x.Unique) == nil || !wanted(x) {
				continue
			}
			if rows, err := query(ctx, trigger(&x)); err != nil {
				return err
			} else if len(rows) == 0 {
				lacking = append(lacking, x)
			}
		}
		return nil
	})
	return lacking, err
}

// schema reads the schema anew: the one of the map may be from before the installation.
func (b *Builder) schema(ctx context.Context) (schema *topology.Schema, err error) {
	snap := b.Map()
	err = b.OnShard(ctx, snap.Shards[0].Name, func(query inspect.Query) error {
		schema, err = inspect.Alone(ctx, query, func() (*topology.Schema, error) {
			return inspect.UpdateSchema(ctx, query, snap.Schema, snap.Rules, nil)
		})
		return err
	})
	return schema, err
}

// checkTwoPhase returns an error if a shard cannot commit together with others.
func (b *Builder) checkTwoPhase(ctx context.Context, query inspect.Query) error {
	if rows, err := query(ctx, "SHOW max_prepared_transactions"); err != nil || len(b.Map().Shards) > 1 && rows[0][0] == "0" {
		return cmp.Or(err, errors.New("max_prepared_transactions is 0, but a write of a unique value and its entry is a transaction over two shards"))
	}
	return nil
}

// ready returns an error if a shard lacks a prerequisite of global indexes.
func (b *Builder) ready(ctx context.Context, query inspect.Query) error {
	if err := b.checkTwoPhase(ctx, query); err != nil {
		return err
	}
	if rows, err := query(ctx, "SELECT pg_catalog.to_regclass('shardproxy.fence') IS NOT NULL"); err != nil || rows[0][0] != "t" {
		return cmp.Or(err, errors.New("the shard has no fence, which global indexes need: run shardctl fence install first"))
	}
	return nil
}

// everywhere runs SQL on all shards, with brief locks on tables.
func (b *Builder) everywhere(ctx context.Context, sql string) error {
	return b.OnEach(ctx, func(query inspect.Query) error { return briefly(ctx, query, sql) })
}

// briefly runs SQL in one transaction that waits only briefly for locks, and tries again if that fails.
func briefly(ctx context.Context, query inspect.Query, sql string) error {
	return patiently(ctx, func() error {
		_, err := query(ctx, "BEGIN; SET LOCAL lock_timeout = '"+lockTime+"'; "+sql+"; COMMIT")
		if err != nil {
			_, _ = query(ctx, "ROLLBACK")
		}
		return err
	})
}

// patiently repeats f, up to lockTries times, while it fails because of a client's lock or a move.
func patiently(ctx context.Context, f func() error) (err error) {
	for range lockTries {
		if err = f(); err == nil || !passing(err) || sleep.For(ctx, lockPause) != nil {
			return err
		}
	}
	return err
}

// fill creates the triggers of an index, and writes the entries of the existing rows. If key ranges have moved meanwhile, it reads all rows again:
// a row may have moved to a shard that was read already.
func (b *Builder) fill(ctx context.Context, r *Result) error {
	if err := b.everywhere(ctx, r.Rearm()); err != nil {
		return err
	}
	for {
		before := b.Map()
		r.Rows, r.Added, r.Problems, r.duplicate = 0, 0, nil, ""
		for shard := range before.Shards {
			if err := b.fillFrom(ctx, r, before.Shards[shard].Name); err != nil {
				return fmt.Errorf("shard %s: %w", before.Shards[shard].Name, err)
			}
		}
		if b.Map().SameOwners(before) {
			break
		}
		b.progress("%s: key ranges have moved, so its rows are read again", r.Table)
	}
	b.progress("%s: %d rows, done", r.Table, r.Rows)
	if len(r.Problems) > 0 {
		return nil
	}
	r.Built = true
	return b.everywhere(ctx, r.Filled())
}

// fillFrom writes the entries for the rows of one shard. It computes the entries from one snapshot, and then finds each row again by the index:
// a client may have changed the value meanwhile, and has then written the entry itself.
// Each batch of rows is locked FOR SHARE, so that no value changes while its entry is being written.
func (b *Builder) fillFrom(ctx context.Context, r *Result, shard string) error {
	var read []string
	write := func() error {
		for _, batch := range byOwners(b.Map(), read) {
			if err := b.fillThese(ctx, r, shard, batch); err != nil {
				return err
			}
			if time.Since(r.progressAt) >= progressEvery {
				b.progress("%s: %d rows so far, now on shard %s", r.Table, r.Rows, shard)
				r.progressAt = time.Now()
			}
		}
		read = nil
		return nil
	}
	err := b.eachEntry(ctx, shard, r.entriesOfRows(), func(entries []string) error {
		if read = append(read, entries...); len(read) < min(fillRows*len(b.Map().Shards)/fillOwners, sortedMax) {
			return nil
		}
		return write()
	})
	if err != nil {
		return err
	}
	return write()
}

// entriesCursor is the cursor that eachEntry reads.
const entriesCursor = "shardproxy_rows"

// entriesOfRows is the SQL that opens entriesCursor with the entries that the rows of a shard should have.
func (x *Index) entriesOfRows() string {
	return "SELECT " + Function(x.Entries()) + "('" + entriesCursor + "'::pg_catalog.refcursor)"
}

// eachEntry opens entriesCursor on a shard by the statement open, and calls f with some of its entries at a time.
func (b *Builder) eachEntry(ctx context.Context, shard, open string, f func(entries []string) error) error {
	return b.OnShard(ctx, shard, func(snapshot inspect.Query) error {
		defer func() { _, _ = snapshot(ctx, "ROLLBACK") }()
		_, err := snapshot(ctx, "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; "+wordingSettings+open)
		for err == nil {
			var rows [][]string
			rows, err = snapshot(ctx, fmt.Sprintf("FETCH %d FROM %s", fillRows, entriesCursor))
			if err != nil || len(rows) == 0 {
				break
			}
			entries := make([]string, len(rows))
			for i, row := range rows {
				entries[i] = row[0]
			}
			err = f(entries)
		}
		return err
	})
}

// fillThese writes some entries of a shard's rows, if the rows still have these values.
func (b *Builder) fillThese(ctx context.Context, r *Result, shard string, entries []string) error {
	return patiently(ctx, func() error {
		found := Result{Index: r.Index}
		err := b.OnShard(ctx, shard, func(query inspect.Query) error { return b.fillOnce(ctx, &found, query, entries) })
		if err != nil {
			return err
		}
		r.Rows += found.Rows
		r.Added += found.Added
		r.duplicate = cmp.Or(r.duplicate, found.duplicate)
		r.Problems = append(r.Problems, found.Problems[:min(len(found.Problems), problemMax-len(r.Problems))]...)
		return nil
	})
}

// fillOnce does the work of fillThese, and adds what it finds to r.
func (b *Builder) fillOnce(ctx context.Context, r *Result, query inspect.Query, these []string) error {
	defer func() { _, _ = query(ctx, "COMMIT") }()
	reported, err := tell(ctx, query, r.Tell(these))
	if err != nil {
		return err
	}
	r.Rows = int64(len(reported))
	snap := b.Map()
	entries := make(map[topology.ShardID][]string)
	for _, c := range reported {
		owner := snap.Owner(c.Hash())
		entries[owner] = append(entries[owner], string(c.Entry))
	}
	return b.askOwners(ctx, snap, entries, func(list []string) string { return r.add(list, snap.Stamp()) }, func(rows [][]string) {
		for i, row := range rows {
			if i == 0 {
				r.Added += parseCount(row[0])
				continue
			}
			_, _, values := CutEntry(row[0])
			r.duplicate = cmp.Or(r.duplicate, row[0])
			r.Problems = append(r.Problems,
				fmt.Sprintf("(%s)=(%s is in the rows of %s %s and %s", strings.Join(r.names(), ", "), values, r.Table.KeyColumn(), row[1], row[2]))
		}
	})
}

// tell begins a transaction, runs SQL in it that reports entries, and gives them.
func tell(ctx context.Context, query inspect.Query, sql string) (reported []EntryChange, err error) {
	if _, err := query(ctx, "BEGIN; SET LOCAL lock_timeout = '"+lockTime+"'; SET LOCAL shardproxy.telling = '1'; "+sql); err != nil {
		return nil, err
	}
	for more := true; more && err == nil; {
		var rows [][]string
		if rows, err = query(ctx, reportedSQL); err == nil {
			more = rows[0][1] == "t"
			reported, err = ReadReport(reported, []byte(rows[0][0]), false)
		}
	}
	return reported, err
}

func parseCount(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64) // PostgreSQL has written it
	return n
}

// names returns the columns of the index for messages.
func (x *Index) names() []string {
	names := slices.Clone(x.Unique.Columns)
	for i := range names {
		if names[i] == "" {
			names[i] = "an expression"
		}
	}
	return names
}

// add returns the SQL that inserts the missing ones of these entries. Its first row has the number of inserted entries. Each further row is a duplicate:
// the entry, the shard key of the other row, and the entry's own shard key.
func (x *Index) add(entries []string, epoch topology.Epoch) string {
	list, table := array(entries), Function(x.Entries())
	add := "WITH added AS (INSERT INTO " + table + " SELECT (c.e).* FROM (SELECT pg_catalog.unnest(" + list + "::" + table + "[]) AS e) c ORDER BY 1" +
		" ON CONFLICT DO NOTHING RETURNING 1) SELECT pg_catalog.count(*) FROM added"
	if x.Unique.Late {
		add = "SELECT shardproxy_index.add(" + topology.Literal(x.Entries()) + ", " + list + ")"
	}
	return fmt.Sprintf(`SET shardproxy.epoch = %d; SET lock_timeout = '%s'; %s;
		SELECT c.e::pg_catalog.text, coalesce(o.shardproxy_key::pg_catalog.text, 'NULL'), coalesce((c.e).shardproxy_key::pg_catalog.text, 'NULL')`+
		` FROM (SELECT pg_catalog.unnest(%[5]s::%[4]s[]) AS e) c
		JOIN %[4]s o ON o.shardproxy_place OPERATOR(pg_catalog.=) (c.e).shardproxy_place
		WHERE NOT EXISTS (SELECT FROM %[4]s s WHERE s.shardproxy_place OPERATOR(pg_catalog.=) (c.e).shardproxy_place AND s OPERATOR(pg_catalog.*=) c.e)`,
		epoch, lockTime, add, table, list)
}

// passing reports whether an error is transient: it comes from a client's lock, or from a map that is about to change.
func passing(err error) bool {
	text := err.Error()
	return slices.ContainsFunc([]string{"55P03", "40P01", "40001", fence.ConstraintOwner}, func(code string) bool { return strings.Contains(text, code) })
}
