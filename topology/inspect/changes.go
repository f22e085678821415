package inspect

import (
	"context"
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
}

// Everything stands for unknown changes.
var Everything = &Changes{beyond: true}

// All reports whether the whole schema must be read again, because it is not known what has changed, or because more than tables and views has.
func (c *Changes) All() bool { return c == nil || c.beyond }

// Any reports whether anything has changed, or may have.
func (c *Changes) Any() bool { return c.All() || len(c.tables) > 0 }

// originSQL returns a text that identifies the database to which OIDs belong. After a failover or a restart it is another text, because commits may be lost then.
const originSQL = `extract(epoch FROM pg_postmaster_start_time()) || ' ' || current_setting('port') || ' ' ||
		(SELECT oid FROM pg_database WHERE datname = current_database())`

// Batch runs several queries in one round trip, and returns the rows of each: see Query.
type Batch func(ctx context.Context, sql ...string) ([][][]string, error)

// query runs a single query.
func (b Batch) query(ctx context.Context, sql string) ([][]string, error) {
	results, err := b(ctx, sql)
	if err != nil {
		return nil, err
	}
	return results[0], nil
}

// inBatches returns a Batch that runs one query after the other through query.
func inBatches(query Query) Batch {
	return func(ctx context.Context, sql ...string) ([][][]string, error) {
		results := make([][][]string, len(sql))
		for i, one := range sql {
			var err error
			if results[i], err = query(ctx, one); err != nil {
				return nil, err
			}
		}
		return results, nil
	}
}

// relationsSetting is a setting with the OIDs of the relations that must be read again. The queries that read them use it.
const relationsSetting = "shardproxy.relations"

// changedSQL finds out what the open transaction has changed in the schema. takeChanges reads its row. Its time depends on the number of changes, not on the size
// of the schema.
//
// To find changed relations, it looks at locks. A statement that changes a relation holds a lock on it until the end of the transaction, and that lock is stronger than
// those for reading and writing rows. If a savepoint is rolled back, its locks are released. A relation or column may get another name. Then the definitions of views
// and the defaults and policies that use it change, too, so changedSQL adds these relations.
//
// To find other changes, such as those of functions, it looks at how many rows of the system catalogs the session has changed: see FlushCounts. For functions,
// operators and event triggers, each change counts. For other objects, such as types, only updates count: no table that is already known can use a new object.
const changedSQL = `
		SELECT ` + stateSQL + `, current_setting('transaction_isolation') <> 'read committed',
		       (SELECT CASE WHEN current_setting('track_counts')::bool THEN sum(pg_stat_get_xact_tuples_updated(c) + CASE WHEN c IN ('pg_proc'::regclass, 'pg_operator'::regclass, 'pg_event_trigger'::regclass)
				THEN pg_stat_get_xact_tuples_inserted(c) + pg_stat_get_xact_tuples_deleted(c) ELSE 0 END) + ` + domainChecksSQL + ` END
			FROM unnest('{pg_proc,pg_operator,pg_event_trigger,pg_type,pg_enum,pg_collation,pg_namespace,pg_ts_config,pg_ts_dict}'::regclass[]) c),
		       set_config('` + relationsSetting + `', '{' || array_to_string(ARRAY(
				SELECT DISTINCT o.oid
				FROM (SELECT DISTINCT relation FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'relation' AND relation >= 16384
				      AND mode NOT IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock')) l,
				unnest(l.relation || ARRAY(SELECT r.ev_class FROM pg_depend d JOIN pg_rewrite r ON r.oid = d.objid
				             WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = l.relation AND d.classid = 'pg_rewrite'::regclass)
				       || ARRAY(SELECT a.adrelid FROM pg_depend d JOIN pg_attrdef a ON a.oid = d.objid
				             WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = l.relation AND d.classid = 'pg_attrdef'::regclass)
				       || ARRAY(SELECT p.polrelid FROM pg_depend d JOIN pg_policy p ON p.oid = d.objid
				             WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = l.relation AND d.classid = 'pg_policy'::regclass)
				       || ARRAY(SELECT d.refobjid FROM pg_depend d
				             WHERE d.classid = 'pg_class'::regclass AND d.objid = l.relation AND d.refclassid = 'pg_class'::regclass AND d.deptype = 'i')) o(oid)), ',') || '}', true)`

// domainChecksSQL counts new and dropped constraints where they may be CHECKs of domains that call functions of users, since ALTER DOMAIN need not lock the tables.
// That is so if there is such a CHECK, or if a constraint was dropped without a lock on a table.
const domainChecksSQL = `CASE WHEN EXISTS (SELECT FROM pg_constraint k JOIN pg_depend d ON d.classid = 'pg_constraint'::regclass AND d.objid = k.oid
					WHERE k.contypid >= 16384 AND d.refclassid = 'pg_proc'::regclass)
				OR pg_stat_get_xact_tuples_deleted('pg_constraint'::regclass) > 0 AND (SELECT bool_or(classid = 'pg_constraint'::regclass) AND bool_and(relation IS NULL)
					FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock')
				THEN pg_stat_get_xact_tuples_inserted('pg_constraint'::regclass) + pg_stat_get_xact_tuples_deleted('pg_constraint'::regclass) ELSE 0 END`

// FlushCounts is SQL that makes the server reset these counts at once. Otherwise it does so only once a second, and the counts of one transaction are still there in the
// next one. PostgreSQL 14 does not have this function. There, if one change follows another one at once, the whole schema is read.
const FlushCounts = "SELECT pg_catalog.pg_stat_force_next_flush()"

// again returns SQL with the same result columns as changedSQL, for changes that are known already.
func (c *Changes) again() string {
	list := make([]string, len(c.tables))
	for i, oid := range c.tables {
		list[i] = strconv.FormatUint(uint64(oid), 10)
	}
	return "SELECT " + stateSQL + ", " + strconv.FormatBool(c.frozen) + ", 0, set_config('" + relationsSetting +
		"', '{" + strings.Join(list, ",") + "}', true)"
}

// takeChanges reads the row of changedSQL.
func takeChanges(rows [][]string, d *topology.Description) (*Changes, error) {
	f, err := takeState(rows, 3, d)
	if err != nil {
		return nil, err
	}
	c := &Changes{origin: d.Origin, frozen: f.bool(), counts: f.text()}
	f.row[0] = strings.Trim(f.row[0], "{}")
	c.tables = f.oids()
	return c, f.err
}

// ReadChanges returns the schema as an open transaction sees it, and what the transaction has changed. batch runs in that transaction. s is the schema
// from before the changes, and ReadChanges only reads again what has changed since. If it cannot find that out, it reads everything, as LoadSchema does.
//
// last is the Changes that the last call in the same transaction has returned, nil if there was none. ours says that since then only the proxy's own statements have
// run. These may make functions, but such functions do not belong to a topology.Schema.
func ReadChanges(ctx context.Context, batch Batch, s *topology.Schema, rules topology.KeyRules, last *Changes, ours bool) (*topology.Schema, *Changes, error) {
	return update(ctx, batch, changedSQL, s, rules, func(c *Changes) {
		if last == nil {
			last = &Changes{counts: "0"}
		}
		c.beyond = last.beyond || c.counts == "" || c.counts != last.counts && !ours
	})
}

// UpdateSchema returns what LoadSchema would, but reads only what a transaction has changed since s was read. If changes do not say what that is, it
// reads everything.
func UpdateSchema(ctx context.Context, query Query, s *topology.Schema, rules topology.KeyRules, changes *Changes) (*topology.Schema, error) {
	if changes.All() || changes.origin != s.Origin {
		return LoadSchema(ctx, query, rules)
	}
	next, _, err := update(ctx, inBatches(query), changes.again(), s, rules, func(*Changes) {})
	return next, err
}

// update reads the relations again that the query changed names. That is changedSQL, or a query with the same result columns. judge sets Changes.beyond.
func update(ctx context.Context, batch Batch, changed string, s *topology.Schema, rules topology.KeyRules, judge func(*Changes)) (*topology.Schema, *Changes, error) {
	results, err := batch(ctx, changed, tablesSQL(true), columnsSQL(true), triggersSQL(true))
	if err != nil {
		return nil, nil, err
	}
	var now topology.Description
	changes, err := takeChanges(results[0], &now)
	if err != nil {
		return nil, nil, err
	}
	if judge(changes); changes.All() || now.Origin != s.Origin || s.Origin == "" || now.Mode != s.Mode || !rules.Same(s.Rules) {
		whole, err := LoadSchema(ctx, batch.query, rules)
		return whole, changes, err
	}
	l := loader{query: batch.query}
	for i, take := range []func([][]string) error{l.takeTables, l.takeColumns, l.takeTriggers} {
		if err := take(results[i+1]); err != nil {
			return nil, nil, err
		}
	}
	now.Relations = l.tables
	next := s.Changed(now, changes.tables)
	if changes.frozen {
		next = next.Frozen()
	}
	return next, changes, nil
}

// among returns the condition that a column has one of the OIDs in relationsSetting, "" unless some is true. The setting is in a sub-query, because the server runs that
// only once, not for each row.
func among(column string, some bool) string {
	if !some {
		return ""
	}
	return " AND " + column + " = ANY ((SELECT current_setting('" + relationsSetting + "')::oid[])::oid[])"
}
