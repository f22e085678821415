package inspect

import (
	"context"
	"fmt"
	"strings"

	"shardproxy/topology"
)

// Query runs one SQL statement and returns its rows in text format; NULL is "". The caller may keep the
// rows. LoadSchema and ReadChanges always send the same few statements, so a Query may prepare them.
type Query func(ctx context.Context, sql string) (rows [][]string, err error)

// LoadSchema reads the tables, views, functions and operators of one database through query, and places the tables
// by rules. All shards have the same schema, so it does not matter which one is read. If a table cannot be
// placed, that is no error: Table.Problem says why.
//
// It only runs a few SELECTs. So it may run within a client's transaction, and then sees tables that this
// transaction has not committed yet. The session of query must have these settings:
//
//   - search_path = pg_catalog, pg_temp: then the definitions of views have all other names with their schema.
//     pg_temp is last, so that a temporary table of the client cannot take the place of a catalog or a type;
//   - client_encoding = UTF8, if the names are compared with names that another session has read;
//   - REPEATABLE READ, if another session may change the schema at the same time: then LoadSchema sees either
//     the whole change or nothing of it.
//
// ReadSettings sets the search_path. It also switches JIT compilation and the search for the best join order off, because both take longer than the
// queries themselves. Plans are made once and used for all reads, also after the catalogs have grown. So the settings make the planner use indexes and
// nested loops, as if the catalogs were large already. Other settings of a client, such as standard_conforming_strings, do not matter.
func LoadSchema(ctx context.Context, query Query, rules topology.KeyRules) (*topology.Schema, error) {
	d, err := describe(ctx, query)
	if err != nil {
		return nil, fmt.Errorf("loading the schema: %w", err)
	}
	return topology.NewSchema(*d, rules), nil
}

// ReadSettings is SQL for a transaction that reads the schema.
const ReadSettings = "SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL jit = off; SET LOCAL join_collapse_limit = 1; " +
	"SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off;" +
	" SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off; SET LOCAL enable_memoize = off; SET LOCAL enable_material = off"

// indexedSQL is the condition that the database has what global indexes need. Only then are unique indexes and foreign keys read.
const indexedSQL = `to_regnamespace('` + topology.IndexSchema + `') IS NOT NULL`

// DescribeAsIndexed reads a database as if it had what global indexes need, so with its unique indexes and foreign keys.
// For the session of query see LoadSchema.
func DescribeAsIndexed(ctx context.Context, query Query) (*topology.Description, error) {
	return describe(ctx, func(ctx context.Context, sql string) ([][]string, error) {
		return query(ctx, strings.ReplaceAll(sql, indexedSQL, "true"))
	})
}

func describe(ctx context.Context, query Query) (*topology.Description, error) {
	l := loader{query: query}
	if err := l.read(ctx, tablesSQL(false), l.takeTables); err != nil {
		return nil, err
	}
	if err := l.read(ctx, columnsSQL(false), l.takeColumns); err != nil {
		return nil, err
	}
	functions, err := l.readFunctions(ctx)
	if err != nil {
		return nil, err
	}
	operators, err := l.readOperators(ctx)
	if err != nil {
		return nil, err
	}
	d := topology.Description{Functions: functions, Operators: operators}
	if err := l.read(ctx, triggersSQL(false), l.takeTriggers); err != nil {
		return nil, err
	}
	if l.expressions {
		if err := l.read(ctx, expressionsSQL(false), l.takeExpressions); err != nil {
			return nil, err
		}
	}
	if err := l.readState(ctx, &d); err != nil {
		return nil, err
	}
	if err := l.readShown(ctx, &d); err != nil {
		return nil, err
	}
	d.Relations = l.tables
	return &d, nil
}

// read passes the rows of sql to take.
func (l *loader) read(ctx context.Context, sql string, take func(rows [][]string) error) error {
	rows, err := l.query(ctx, sql)
	if err != nil {
		return err
	}
	return take(rows)
}

// readState reads which database this is, and whether it has a fence, global indexes and streams.
func (l *loader) readState(ctx context.Context, d *topology.Description) error {
	rows, err := l.query(ctx, "SELECT "+stateSQL)
	if err != nil {
		return err
	}
	_, err = takeState(rows, 0, d)
	return err
}

// readShown reads the names in CatalogSchema.
func (l *loader) readShown(ctx context.Context, d *topology.Description) error {
	const query = `
		SELECT c.relname FROM pg_class c WHERE c.relnamespace = to_regnamespace('` + topology.CatalogSchema + `')
		UNION ALL SELECT p.proname || '()' FROM pg_proc p WHERE p.pronamespace = to_regnamespace('` + topology.CatalogSchema + `')`
	rows, err := l.query(ctx, query)
	if err != nil {
		return err
	}
	d.Shown = make(map[string]bool, len(rows))
	for _, row := range rows {
		d.Shown[row[0]] = true
	}
	return nil
}

// StreamedSQL is the condition that the database has the tables for streams of changes.
const StreamedSQL = `pg_catalog.to_regclass('shardproxy.stream_tables') IS NOT NULL`

const stateSQL = `to_regclass('shardproxy.fence') IS NOT NULL, ` + indexedSQL + `, ` + StreamedSQL + `, ` + originSQL + `, ` + levelsSQL

// levelsSQL is topology.LevelsSQL without obj_description, whose body PostgreSQL plans anew in each statement. The other queries avoid it, too.
const levelsSQL = `(SELECT m.description FROM pg_description m WHERE m.objoid = to_regclass('shardproxy.fence')` +
	` AND m.classoid = 'pg_class'::regclass AND m.objsubid = 0)`

// takeState reads a row that begins with the values of stateSQL, and puts them into d. It returns the values that follow. further is their expected number.
func takeState(rows [][]string, further int, d *topology.Description) (fields, error) {
	if len(rows) != 1 {
		return fields{}, fmt.Errorf("%d rows tell of the database instead of one", len(rows))
	}
	f, err := newFields(rows[0], 5+further)
	if err != nil {
		return f, err
	}
	for _, part := range []topology.Mode{topology.ModeFences, topology.ModeGlobalIndexes} {
		if f.bool() {
			d.Mode |= part
		}
	}
	d.Streamed, d.Origin = f.bool(), f.text()
	d.Levels = topology.ParseLevels(f.text())
	if d.Levels.Adopting {
		d.Mode &^= topology.ModeFences
	}
	// The functions of all levels are installed with the global indexes, although the first fence of an earlier version claims a level.
	if !d.Mode.Has(topology.ModeGlobalIndexes) {
		d.Levels.Installed = 0
	}
	return f, f.err
}

// loader reads the relations of a database, by OID.
type loader struct {
	query  Query
	tables map[uint32]*topology.Relation

	expressions bool // one of the tables hasExpressions
}

// UserNamespace is the condition that n, a row of pg_namespace, is a schema of users: neither one of PostgreSQL nor one of shardproxy. Names that begin with
// pg_ are reserved for PostgreSQL: pg_catalog, pg_toast, pg_temp_1 ….
const UserNamespace = `n.nspname !~ '^pg_' AND n.nspname NOT IN ('information_schema', 'shardproxy', '` + topology.CatalogSchema + `')`

// readFunctions reads the functions by name. It describes all functions with one name together, whatever their schemas and arguments are, because a name
// without a schema may mean any of them. It also reads the definitions of users' functions, from which the router learns what they do.
//
// Nearly all names belong to PostgreSQL alone. The first part of the query reads these, without the aggregates that are slow to start for each name.
func (l *loader) readFunctions(ctx context.Context) (map[string]topology.Function, error) {
	const (
		initial = `p.oid < 16384 AND p.pronamespace = 'pg_catalog'::regnamespace`
		counts  = `p.pronamespace <> ALL (ARRAY(SELECT oid FROM pg_namespace WHERE nspname IN ('` +
			topology.CatalogSchema + `', '` + topology.IndexSchema + `')))`
	)
	// PostgreSQL 14 declares one form of AT TIME ZONE volatile, which later versions declare stable.
	const query = `
		SELECT p.proname, CASE p.proname WHEN 'timezone' THEN 's' ELSE max(p.provolatile::text) END, true, ` +
		`bool_or(p.prokind = 'a'), bool_or(p.proretset), NULL, true, false, NULL
		FROM pg_proc p WHERE ` + counts + ` GROUP BY p.proname HAVING bool_and(` + initial + `)
		UNION ALL SELECT p.proname, max(p.provolatile::text), bool_and(p.pronamespace = 'pg_catalog'::regnamespace),
		       bool_or(p.prokind = 'a'), bool_or(p.proretset),
		       json_agg(json_build_object('Schema', n.nspname, 'Definition', pg_get_functiondef(p.oid),
				'Domains', (WITH RECURSIVE checked(oid) AS (SELECT k.contypid FROM pg_depend d JOIN pg_constraint k ON k.oid = d.objid AND k.contypid <> 0
						WHERE d.refclassid = 'pg_proc'::regclass AND d.refobjid = p.oid AND d.classid = 'pg_constraint'::regclass
						UNION SELECT t.oid FROM checked c JOIN pg_type t ON t.typbasetype = c.oid)
					SELECT json_agg((SELECT t.typname FROM pg_type t WHERE t.oid = c.oid) ORDER BY c.oid) FROM checked c),
				'Event', p.oid IN (SELECT e.evtfoid FROM pg_event_trigger e WHERE e.evtenabled IN ('O', 'A')))` +
		` ORDER BY n.nspname, p.oid) FILTER (WHERE own.made),
		       bool_or(own.made IS NOT TRUE),
		       bool_or(CASE WHEN own.made THEN EXISTS (SELECT FROM pg_depend d WHERE d.refclassid = 'pg_proc'::regclass AND d.refobjid = p.oid
				AND (d.classid IN ('pg_cast'::regclass, 'pg_operator'::regclass, 'pg_event_trigger'::regclass)
				OR d.classid = 'pg_constraint'::regclass AND EXISTS (SELECT FROM pg_constraint k WHERE k.oid = d.objid AND k.contypid <> 0))) ELSE false END),
		       CASE WHEN bool_or(p.prokind = 'a' AND p.oid >= 16384) THEN (
				SELECT json_agg(DISTINCT jsonb_build_object('Schema', sn.nspname, 'Name', s.proname)) FROM pg_aggregate g
				JOIN pg_proc s ON s.oid >= 16384 AND s.oid IN (g.aggtransfn, g.aggfinalfn) JOIN pg_namespace sn ON sn.oid = s.pronamespace
				WHERE g.aggfnoid = ANY (array_agg(p.oid))) END
		FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
		LEFT JOIN LATERAL (SELECT p.prokind IN ('f', 'p') AND NOT EXISTS (
			SELECT FROM pg_depend d WHERE d.classid = 'pg_proc'::regclass AND d.objid = p.oid AND d.deptype = 'e') AS made) own ON ` + UserNamespace + `
		WHERE ` + counts + ` AND p.proname = ANY (ARRAY(SELECT p.proname FROM pg_proc p WHERE ` + counts + ` AND NOT (` + initial + `))) GROUP BY p.proname`
	rows, err := l.query(ctx, query)
	if err != nil {
		return nil, err
	}
	functions := make(map[string]topology.Function, len(rows))
	for _, row := range rows {
		f, err := newFields(row, 9)
		if err != nil {
			return nil, err
		}
		name := f.text()
		fn := topology.Function{Volatility: f.volatility(), Builtin: f.bool(), Aggregate: f.bool(), SetOf: f.bool()}
		f.json(&fn.Routines)
		for i := range fn.Routines {
			fn.Routines[i].TakeDeferred()
		}
		fn.Others, fn.Implicit = f.bool(), f.bool()
		f.json(&fn.Steps)
		functions[name] = fn
		if f.err != nil {
			return nil, f.err
		}
	}
	return functions, nil
}

// readOperators reads the operators that users have made.
func (l *loader) readOperators(ctx context.Context) (map[string]topology.Operator, error) {
	const query = `
		SELECT o.oprname, max(p.provolatile::text), coalesce(bool_or(
		       coalesce(nullif(l.typbasetype, 0), l.oid) IN (20, 21, 23, 25, 1043, 2950) AND
		       coalesce(nullif(r.typbasetype, 0), r.oid) IN (20, 21, 23, 25, 1043, 2950)), false)
		FROM pg_operator o
		JOIN pg_proc p ON p.oid = o.oprcode
		JOIN pg_type r ON r.oid = o.oprright
		LEFT JOIN pg_type l ON l.oid = o.oprleft
		WHERE o.oprnamespace <> 'pg_catalog'::regnamespace
		AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_operator'::regclass AND d.objid = o.oid AND d.deptype = 'e')
		GROUP BY o.oprname`
	rows, err := l.query(ctx, query)
	if err != nil {
		return nil, err
	}
	operators := make(map[string]topology.Operator, len(rows))
	for _, row := range rows {
		f, err := newFields(row, 3)
		if err != nil {
			return nil, err
		}
		name := f.text()
		operators[name] = topology.Operator{Volatility: f.volatility(), Keys: f.bool()}
		if f.err != nil {
			return nil, f.err
		}
	}
	return operators, nil
}
