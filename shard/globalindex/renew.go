package globalindex

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"shardproxy/internal/sleep"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// renewal makes the functions and triggers of one global index, table of keys or foreign key anew.
type renewal struct {
	name        string // of the functions, in topology.IndexSchema
	table       *topology.Table
	define, arm string // SQL for the functions, and for the triggers that define does not make
}

// renewals returns the renewals of a schema. The tables of keys come before their foreign keys, whose triggers call their functions.
func renewals(schema *topology.Schema) (list []renewal) {
	for _, x := range All(schema) {
		if schema.FillingEntries(x.Table, x.Unique) != nil {
			arm := x.Arm()
			if _, drawn := x.Table.DrawnBy(x.Unique); drawn { // id_entries = off would drop its functions
				arm += dropNeedlessWatches(schema, x.Table)
			}
			list = append(list, renewal{x.Entries(), x.Table, x.Make(false), arm})
		}
	}
	parents := schema.KeyParents()
	for _, keys := range slices.Sorted(maps.Keys(parents)) {
		list = append(list, renewal{keys + topology.HereSuffix, parents[keys], findKeys(schema, keys, parents[keys]), ""})
	}
	for _, r := range schema.Referrers("") {
		if r.Tag != 0 {
			list = append(list, renewal{r.Trigger, r.Table, ArmReferrer(&r), ArmKeys(r.Table)})
		}
	}
	return list
}

// Renew calls RenewShard on all shards.
func (b *Builder) Renew(ctx context.Context) error {
	defer b.Changed(ctx)
	b.progress("the tables get new functions and triggers, once the open schema changes have ended")
	return b.alone(ctx, func() error {
		return b.OnEach(ctx, func(query inspect.Query) error {
			return RenewShard(ctx, query, func() topology.KeyRules { return b.Map().Rules })
		})
	})
}

// checkOwners returns an error if the service user may not replace the functions of some table.
func (b *Builder) checkOwners(ctx context.Context, schema *topology.Schema) error {
	var tables []string
	for _, r := range renewals(schema) {
		tables = append(tables, r.table.SQL())
	}
	sql := "SELECT c.oid::pg_catalog.regclass, c.relowner::pg_catalog.regrole FROM pg_catalog.unnest(" + array(tables) + ") t" +
		" JOIN pg_catalog.pg_class c ON c.oid = pg_catalog.to_regclass(t) WHERE NOT pg_catalog.pg_has_role(c.relowner, 'USAGE') LIMIT 1"
	return b.OnEach(ctx, func(query inspect.Query) error {
		rows, err := query(ctx, sql)
		if err == nil && len(rows) > 0 {
			return fmt.Errorf("table %s needs new triggers, so the service user must be a member of its owner %s", rows[0][0], rows[0][1])
		}
		return err
	})
}

// renewPasses is how often RenewShard reads the schema. Only a schema change by a client makes a further pass necessary.
const renewPasses = 20

// RenewShard gives the existing tables of a shard the functions and triggers that new tables get after Install. rules returns the rules in force.
// Clients may write and change the schema meanwhile. The writers of one table at a time wait briefly.
func RenewShard(ctx context.Context, query inspect.Query, rules func() topology.KeyRules) error {
	if err := awaitSchemaChanges(ctx, query); err != nil {
		return err
	}
	done := make(map[string]bool)
	for pass := 1; ; pass++ {
		if stale, err := renewRest(ctx, query, rules, done); !stale || pass == renewPasses {
			return err
		}
	}
}

// versionsSQL lists the names of functions, each with a text that changes when a function of the name is replaced or dropped.
const versionsSQL = `SELECT proname, pg_catalog.array_agg(xmin ORDER BY oid)::pg_catalog.text AS version FROM pg_catalog.pg_proc
	WHERE pronamespace = 'shardproxy_index'::pg_catalog.regnamespace GROUP BY proname`

// renewRest reads the schema, and runs the renewals that are not in done. stale says that the error may come from a schema change since that read.
//
// A stale renewal must not run: it would bring back an old name of a column, or an empty table of entries. Each schema change that concerns a
// renewal replaces or drops its functions. So their versions are read before the schema, and compared under the lock of the table.
func renewRest(ctx context.Context, query inspect.Query, rules func() topology.KeyRules, done map[string]bool) (stale bool, err error) {
	rows, err := query(ctx, versionsSQL)
	if err != nil {
		return false, err
	}
	versions := make(map[string]string, len(rows))
	for _, row := range rows {
		versions[row[0]] = row[1]
	}
	schema, err := inspect.LoadSchemaAlone(ctx, query, rules())
	if err != nil {
		return false, err
	}
	for _, r := range renewals(schema) {
		if done[r.name] {
			continue
		}
		if err := briefly(ctx, query, r.sql(versions[r.name])); err != nil {
			return !passing(err) && ctx.Err() == nil, fmt.Errorf("renewing the triggers of table %v: %w", r.table, err)
		}
		done[r.name] = true
	}
	return false, nil
}

// vacuumTime is the longest wait for a lock behind which no writer waits. An autovacuum gives way only after deadlock_timeout, by default one second.
const vacuumTime = "2s"

// sql returns the statements of the renewal. They fail unless its functions still have this version.
func (r *renewal) sql(version string) string {
	check := fmt.Sprintf(`BEGIN IF coalesce((SELECT version FROM (%s) v WHERE proname = %s), '') <> %s THEN
		RAISE object_in_use USING MESSAGE = 'a client has just changed the table'; END IF; END`,
		versionsSQL, topology.Literal(r.name), topology.Literal(version))
	lock := func(mode, timeout string) string {
		return "SET LOCAL lock_timeout = '" + timeout + "'; LOCK TABLE ONLY " + r.table.SQL() + " IN " + mode + " MODE; "
	}
	return "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; " + lock("SHARE UPDATE EXCLUSIVE", vacuumTime) + lock("SHARE ROW EXCLUSIVE", lockTime) +
		"DO " + topology.Literal(check) + "; " + r.define + "; " + r.arm
}

// schemaChangesSQL lists the open transactions that hold the locks of a schema change, also the prepared ones.
const schemaChangesSQL = `WITH l AS MATERIALIZED (SELECT * FROM pg_catalog.pg_locks WHERE granted)
	SELECT transactionid FROM l WHERE locktype = 'transactionid' AND virtualtransaction IN (SELECT virtualtransaction FROM l
		WHERE locktype = 'relation' AND mode IN ('ShareLock', 'ShareRowExclusiveLock', 'AccessExclusiveLock')
		AND database = (SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database()))`

// awaitSchemaChanges waits for the schema changes that are open now. They may have made triggers by the functions from before Install.
func awaitSchemaChanges(ctx context.Context, query inspect.Query) error {
	open, err := query(ctx, schemaChangesSQL)
	for err == nil && len(open) > 0 {
		if err := sleep.For(ctx, lockPause); err != nil {
			return err
		}
		open, err = query(ctx, schemaChangesSQL+" AND transactionid::pg_catalog.text = ANY ("+array(slices.Concat(open...))+")")
	}
	return err
}
