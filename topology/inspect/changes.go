package inspect

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"shardproxy/topology"
)

// Changes says what one transaction has changed in the schema, as ReadChanges finds it. It is only valid for the database that it was read from.
type Changes struct {
	origin string
	tables []uint32 // OIDs of the tables and views whose description may have changed
	beyond bool     // something else has changed, so that the whole schema must be read again
	frozen bool     // the transaction does not see commits of others since it began
	counts string   // the server's count of changes of functions, types and similar objects
	makes  bool     // the transaction has created triggers, or tables, which get triggers

	read *reading // what the next ReadChanges of the transaction need not read again; nil: nothing
}

// Everything stands for unknown changes.
var Everything = &Changes{beyond: true}

// All reports whether the whole schema must be read again, because it is not known what has changed, or because more than tables and views has.
func (c *Changes) All() bool { return c == nil || c.beyond }

// MakesTriggers reports whether the transaction may have made triggers, also those of foreign keys and of the fence.
func (c *Changes) MakesTriggers() bool { return c.All() || c.makes }

// originSQL returns a text that identifies the database to which OIDs belong.
// After a failover or a restart it is another text, because commits may be lost then.
const originSQL = `extract(epoch FROM pg_postmaster_start_time()) || ' ' || current_setting('port') || ' ' ||
		(SELECT oid FROM pg_database WHERE datname = current_database())`

// Batch runs several queries in one round trip, and returns the rows of each: see Query. It first runs settings, which are statements SET LOCAL, or "".
type Batch func(ctx context.Context, settings string, sql ...string) ([][][]string, error)

// query runs a single query.
func (b Batch) query(ctx context.Context, sql string) ([][]string, error) {
	results, err := b(ctx, "", sql)
	if err != nil {
		return nil, err
	}
	return results[0], nil
}

// With returns a Batch that runs further settings first.
func (b Batch) With(first string) Batch {
	return func(ctx context.Context, settings string, sql ...string) ([][][]string, error) {
		return b(ctx, strings.TrimSuffix(first+"; "+settings, "; "), sql...)
	}
}

// inBatches returns a Batch that runs one query after the other through query.
func inBatches(query Query) Batch {
	return func(ctx context.Context, settings string, sql ...string) (results [][][]string, err error) {
		if settings != "" {
			_, err = query(ctx, settings)
		}
		results = make([][][]string, len(sql))
		for i := 0; i < len(sql) && err == nil; i++ {
			results[i], err = query(ctx, sql[i])
		}
		return results, err
	}
}

// relationsSetting is a setting with the OIDs of the relations that must be read again. The queries that read them use it.
const relationsSetting = "shardproxy.relations"

// changedSQL finds out what the open transaction has changed in the schema, since its last reading if that still holds.
// Its time depends on the number of changes, not on the size of the schema.
//
// To find changed relations, it looks at locks. A statement that changes a relation holds a lock on it until the end of the transaction, and that lock is
// stronger than those for reading and writing rows. If a savepoint is rolled back, its locks are released. A relation or column may get another name. Then the
// definitions of views and the defaults and policies that use it change, too, so changedSQL adds these relations.
//
// To find other changes, such as those of functions, it looks at how many rows of the system catalogs the session has changed: see FlushCounts. For functions,
// operators and event triggers, each change counts. For other objects, such as types, only updates count: no table that is already known can use a new object.
const changedSQL = `
		WITH locks AS MATERIALIZED (SELECT locktype, relation, transactionid, classid, mode FROM pg_locks WHERE pid = pg_backend_pid()),
		` + stampedSQL + `
		SELECT ` + stateSQL + `, current_setting('transaction_isolation') <> 'read committed',
		       (SELECT CASE WHEN current_setting('track_counts')::bool` +
	` THEN sum(pg_stat_get_xact_tuples_updated(c) + CASE WHEN c IN ('pg_proc'::regclass, 'pg_operator'::regclass, 'pg_event_trigger'::regclass)
				THEN pg_stat_get_xact_tuples_inserted(c) + pg_stat_get_xact_tuples_deleted(c) ELSE 0 END) + ` + domainChecksSQL + ` END
			FROM unnest('{pg_proc,pg_operator,pg_event_trigger,pg_type,pg_enum,pg_collation,pg_namespace,pg_ts_config,pg_ts_dict}'::regclass[]) c),
		       pg_stat_get_xact_tuples_inserted('pg_trigger'::regclass) + pg_stat_get_xact_tuples_inserted('pg_type'::regclass) > 0,
		       held.xids, held.kept, ARRAY(SELECT stamp FROM stamped), set_config('` + relationsSetting + `', ARRAY(
				SELECT DISTINCT o.oid
				FROM (SELECT relation FROM stamped WHERE NOT held.kept OR stamp NOT IN (SELECT unnest(current_setting('` + stampsSetting + `')::int8[]))) l,
				unnest(l.relation || array_remove(ARRAY(SELECT CASE
				                 WHEN d.classid = 'pg_rewrite'::regclass THEN (SELECT r.ev_class FROM pg_rewrite r WHERE r.oid = d.objid)
				                 WHEN d.classid = 'pg_attrdef'::regclass AND d.deptype = 'n' THEN (SELECT a.adrelid FROM pg_attrdef a WHERE a.oid = d.objid)
				                 WHEN d.classid = 'pg_policy'::regclass THEN (SELECT p.polrelid FROM pg_policy p WHERE p.oid = d.objid) END
				             FROM pg_depend d WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = l.relation), NULL)
				       || ARRAY(SELECT d.refobjid FROM pg_depend d
				             WHERE d.classid = 'pg_class'::regclass AND d.objid = l.relation` +
	` AND d.refclassid = 'pg_class'::regclass AND d.deptype = 'i')) o(oid))::text, true)
		FROM held`

// domainChecksSQL counts new and dropped constraints where they may be CHECKs of domains that call functions of users, since
// ALTER DOMAIN need not lock the tables.
// That is so if there is such a CHECK, or if a constraint was dropped without a lock on a table. A new type may be a domain over such a domain.
const domainChecksSQL = `CASE WHEN EXISTS (SELECT FROM pg_constraint k JOIN pg_depend d ON d.classid = 'pg_constraint'::regclass AND d.objid = k.oid
					WHERE k.contypid >= 16384 AND d.refclassid = 'pg_proc'::regclass)
				OR pg_stat_get_xact_tuples_deleted('pg_constraint'::regclass) > 0` +
	` AND (SELECT bool_or(classid = 'pg_constraint'::regclass) AND bool_and(relation IS NULL)
					FROM locks WHERE mode = 'AccessExclusiveLock')
				THEN pg_stat_get_xact_tuples_inserted('pg_constraint'::regclass) + pg_stat_get_xact_tuples_deleted('pg_constraint'::regclass)
					+ pg_stat_get_xact_tuples_inserted('pg_type'::regclass) ELSE 0 END`

// FlushCounts is SQL that makes the server reset these counts at once. Otherwise it does so only once a second, and the counts of one transaction are still
// there in the next one. PostgreSQL 14 does not have this function. There, if one change follows another one at once, the whole schema is read.
const FlushCounts = "SELECT pg_catalog.pg_stat_force_next_flush()"

// ReadChanges returns the schema as an open transaction sees it, and what the transaction has changed. batch runs in that transaction. s is the schema
// from before the changes, and ReadChanges only reads again what has changed since. If it cannot find that out, it reads everything, as LoadSchema does.
//
// last is the Changes that the last call in the same transaction has returned, nil if there was none.
// ours says that since then only the proxy's own statements have run. These may make functions, but such functions do not belong to a topology.Schema.
func ReadChanges(ctx context.Context, batch Batch, s *topology.Schema, rules topology.KeyRules, last *Changes, ours bool) (*topology.Schema, *Changes, error) {
	return readChanges(ctx, batch, s, s, rules, last, ours)
}

// ReadWhole is ReadChanges for a transaction that needs the commits of others, too: s may lack some.
func ReadWhole(ctx context.Context, batch Batch, s *topology.Schema, rules topology.KeyRules, last *Changes, ours bool) (*topology.Schema, *Changes, error) {
	return readChanges(ctx, batch, &topology.Schema{}, s, rules, last, ours)
}

// readChanges adds the changes to s. If it must read the whole schema, it takes locked relations from known.
func readChanges(
	ctx context.Context, batch Batch, s, known *topology.Schema, rules topology.KeyRules, last *Changes, ours bool,
) (*topology.Schema, *Changes, error) {
	if last == nil {
		last = &Changes{counts: "0"}
	}
	before := last.read
	if before != nil && before.inForce != s.Version { // commits of others may have changed what was read
		before = nil
	}
	now, c, err := readChanged(ctx, batch, before)
	if err == nil && c.read.kept && before.renames(now.Relations) {
		now, c, err = readChanged(ctx, batch, nil)
	}
	if err != nil {
		return nil, nil, err
	}
	r := c.read
	unknown := c.counts == "" || c.counts != last.counts && !ours
	c.beyond, r.inForce, r.base = last.beyond || unknown, s.Version, s
	if r.kept {
		now.Relations = before.with(c.tables, now.Relations)
		c.tables = slices.Compact(slices.Sorted(slices.Values(append(c.tables, last.tables...))))
		if last.beyond {
			r.base = before.base
		}
	}
	if unknown || last.beyond && !r.kept || !fits(r.base, now, rules) {
		whole, err := reloadSchema(ctx, batch, known, rules)
		if c.beyond && s.Origin != "" {
			c.tables, r.base = nil, whole
		} else {
			c.read = nil
		}
		return whole, c, err
	}
	r.relations = now.Relations
	next := r.base.Changed(*now, c.tables)
	if c.frozen {
		next = next.Frozen()
	}
	return next, c, nil
}

// readChanged runs changedSQL, and reads the relations that it names.
func readChanged(ctx context.Context, batch Batch, before *reading) (*topology.Description, *Changes, error) {
	results, err := batch(ctx, before.settings(), changedSQL, tablesSQL(true), columnsSQL(true))
	if err != nil {
		return nil, nil, err
	}
	now := new(topology.Description)
	f, err := takeState(results[0], 7, now)
	if err != nil {
		return nil, nil, err
	}
	c := &Changes{origin: now.Origin, frozen: f.bool(), counts: f.text(), makes: f.bool(), read: &reading{xids: f.text(), kept: f.bool(), stamps: f.text()}}
	f.row[0] = strings.Trim(f.row[0], "{}")
	if c.tables = f.oids(); f.err != nil {
		return nil, nil, f.err
	}
	now.Relations, err = takeRelations(ctx, batch, c.tables, results[1], results[2])
	return now, c, err
}

// takeRelations reads the rows of tablesSQL and columnsSQL for some OIDs. It asks for triggers and expressions only if there may be any.
func takeRelations(ctx context.Context, batch Batch, oids []uint32, tables, columns [][]string) (map[uint32]*topology.Relation, error) {
	var l loader
	if err := l.takeTables(tables); err != nil {
		return nil, err
	}
	if err := l.takeColumns(columns); err != nil {
		return nil, err
	}
	var queries []string
	var takers []func([][]string) error
	if l.expressions {
		queries, takers = append(queries, expressionsSQL(true)), append(takers, l.takeExpressions)
	}
	for _, t := range l.tables {
		if t.Triggers {
			queries, takers = append(queries, triggersSQL(true)), append(takers, l.takeTriggers)
			break
		}
	}
	if len(queries) == 0 {
		return l.tables, nil
	}
	results, err := batch(ctx, setOIDs(relationsSetting, oids), queries...)
	for i := 0; i < len(takers) && err == nil; i++ {
		err = takers[i](results[i])
	}
	return l.tables, err
}

// fits reports whether relations that were read with now can replace those in s: the database, the mode and the rules are the same.
func fits(s *topology.Schema, now *topology.Description, rules topology.KeyRules) bool {
	return s.Origin != "" && now.Origin == s.Origin && now.Mode == s.Mode && rules.Same(s.Rules)
}

// UpdateSchema returns what LoadSchema would, but reads only what a transaction has changed since s was read. If changes do not say what that is, it
// reads everything.
func UpdateSchema(ctx context.Context, query Query, s *topology.Schema, rules topology.KeyRules, changes *Changes) (*topology.Schema, error) {
	batch := inBatches(query)
	if changes.All() || changes.origin != s.Origin {
		return reloadSchema(ctx, batch, s, rules)
	}
	results, err := batch(ctx, setOIDs(relationsSetting, changes.tables), "SELECT "+stateSQL, tablesSQL(true), columnsSQL(true))
	if err != nil {
		return nil, err
	}
	var now topology.Description
	if _, err := takeState(results[0], 0, &now); err != nil {
		return nil, err
	}
	if !fits(s, &now, rules) {
		return reloadSchema(ctx, batch, s, rules)
	}
	if now.Relations, err = takeRelations(ctx, batch, changes.tables, results[1], results[2]); err != nil {
		return nil, err
	}
	next := s.Changed(now, changes.tables)
	if changes.frozen {
		next = next.Frozen()
	}
	return next, nil
}

// setOIDs returns the SQL that gives a setting an array of OIDs.
func setOIDs(setting string, oids []uint32) string {
	list := make([]string, len(oids))
	for i, oid := range oids {
		list[i] = strconv.FormatUint(uint64(oid), 10)
	}
	return "SET LOCAL " + setting + " = '{" + strings.Join(list, ",") + "}'"
}

// among returns the condition that a column has one of the OIDs in relationsSetting, or, if some is false, none of the OIDs in skippedSetting.
// The setting is in a sub-query, because the server runs that only once, not for each row.
func among(column string, some bool) string {
	if !some {
		return " AND " + column + " <> ALL ((SELECT coalesce(nullif(current_setting('" + skippedSetting + "', true), ''), '{}')::oid[])::oid[])"
	}
	return " AND " + column + " = ANY ((SELECT current_setting('" + relationsSetting + "')::oid[])::oid[])"
}
