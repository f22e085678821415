package inspect

import (
	"context"
	"fmt"
	"regexp"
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
// queries themselves. Plans are made once and used for all reads, also after the catalogs have grown. So the settings make the planner use indexes, as if
// the catalogs were large already. Other settings of a client, such as standard_conforming_strings, do not matter.
func LoadSchema(ctx context.Context, query Query, rules topology.KeyRules) (*topology.Schema, error) {
	d, err := describe(ctx, query)
	if err != nil {
		return nil, fmt.Errorf("loading the schema: %w", err)
	}
	return topology.NewSchema(*d, rules), nil
}

// ReadSettings is SQL for a transaction that reads the schema.
const ReadSettings = "SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL jit = off; SET LOCAL join_collapse_limit = 1; SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off"

// indexedSQL is the condition that the database has what global indexes need. Only then are unique indexes and foreign keys read.
const indexedSQL = `to_regnamespace('` + topology.IndexSchema + `') IS NOT NULL`

// DescribeAsIndexed reads a database as if it had what global indexes need, so with its unique indexes and foreign keys. For the session of query see LoadSchema.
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

const stateSQL = `to_regclass('shardproxy.fence') IS NOT NULL, ` + indexedSQL + `, ` + StreamedSQL + `, ` + originSQL + `, ` + topology.LevelsSQL

// takeState reads a row that begins with the values of stateSQL, and puts them into d. It returns the values that follow. Their number must be further.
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
	return f, f.err
}

// loader reads the relations of a database, by OID.
type loader struct {
	query  Query
	tables map[uint32]*topology.Relation
}

// UserNamespace is the condition that n, a row of pg_namespace, is a schema of users: neither one of PostgreSQL nor one of shardproxy. Names that begin with
// pg_ are reserved for PostgreSQL: pg_catalog, pg_toast, pg_temp_1 ….
const UserNamespace = `n.nspname !~ '^pg_' AND n.nspname NOT IN ('information_schema', 'shardproxy', '` + topology.CatalogSchema + `')`

// ownTrigger is the condition that p, the function of a trigger, belongs to shardproxy.
const ownTrigger = `(p.pronamespace IN (to_regnamespace('shardproxy'), to_regnamespace('` + topology.IndexSchema + `'), to_regnamespace('` + topology.PlaceSchema + `')) IS TRUE)`

// uniquesSQL returns the unique indexes of table c in schema n as JSON, if unique indexes must hold over all shards: see topology.Unique.
const uniquesSQL = `CASE WHEN ` + indexedSQL + ` AND n.nspname <> '` + topology.IndexSchema + `' AND c.relkind IN ('r', 'p') THEN (
			SELECT json_agg(json_build_object('Name', x.relname, 'OID', x.oid::bigint, 'Primary', i.indisprimary, 'Late', NOT i.indimmediate, 'Partial', i.indpred IS NOT NULL,
				'Row', CASE WHEN NOT i.indisunique THEN (SELECT json_agg(a.attname ORDER BY a.attnum) FROM pg_constraint k JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = ANY (k.conkey)
					WHERE k.conrelid = c.oid AND k.contype = 'p') END,
				'Columns', (SELECT json_agg(coalesce(a.attname, '') ORDER BY k.at) FROM generate_series(0, i.indnkeyatts - 1) k(at)
					LEFT JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = i.indkey[k.at] AND a.attnum > 0
						AND a.attcollation = (SELECT a.attcollation FROM pg_attribute a WHERE a.attrelid = x.oid AND a.attnum = k.at + 1 AND NOT ` + keptEqualitySQL + `)),
				'Keys', (SELECT json_agg(json_build_object('SQL', pg_get_indexdef(x.oid, a.attnum, false), 'Type', (SELECT y.typname FROM pg_type y WHERE y.oid = a.atttypid),
					'OtherEquality', ` + keptEqualitySQL + `) ORDER BY a.attnum)
					FROM pg_attribute a WHERE a.attrelid = x.oid AND a.attnum BETWEEN 1 AND i.indnkeyatts),
				'Where', pg_get_expr(i.indpred, i.indrelid),
				'Recollated', (SELECT json_agg(b.attname ORDER BY a.attnum) FROM pg_attribute a JOIN pg_attribute b ON b.attrelid = c.oid AND b.attnum = i.indkey[a.attnum - 1]
					WHERE a.attrelid = x.oid AND a.attnum BETWEEN 1 AND i.indnkeyatts AND (a.attcollation <> b.attcollation OR ` + keptEqualitySQL + `)),
				'Definition', pg_get_indexdef(x.oid) || ' ' ||
					(SELECT string_agg(format_type(a.atttypid, a.atttypmod) || ' ' || a.attcollation::regcollation || CASE WHEN ` + keptEqualitySQL + ` THEN ' by its class' ELSE '' END, ', ' ORDER BY a.attnum)
					FROM pg_attribute a WHERE a.attrelid = x.oid AND a.attnum <= i.indnkeyatts) ||
					coalesce((SELECT CASE WHEN k.condeferred THEN ' DEFERRED' ELSE ' DEFERRABLE' END FROM pg_constraint k
						WHERE k.conrelid = c.oid AND k.conindid = x.oid AND k.contype IN ('p', 'u') AND k.condeferrable), '') ||
					coalesce((SELECT ' ' || pg_get_constraintdef(k.oid) FROM pg_constraint k WHERE NOT i.indisunique AND k.conrelid = c.oid AND k.contype = 'p'), '')) ORDER BY NOT i.indisunique, x.relname)
			FROM pg_index i JOIN pg_class x ON x.oid = i.indexrelid WHERE i.indrelid = c.oid AND i.indisvalid AND (i.indisunique OR ` + findsRows + `)) END`

// OtherEqualitySQL is the condition that a, a column of index i, has an operator class whose equality is not that of its type. Strategy 3 of a B-tree is equality.
const OtherEqualitySQL = `coalesce((SELECT CASE WHEN oc.opcintype = 'text'::regtype AND ty.typoutput NOT IN ('textout'::regproc, 'varcharout'::regproc)
		OR oc.opcintype = 'bpchar'::regtype AND ty.typoutput <> 'bpcharout'::regproc THEN true WHEN oc.opcdefault THEN false
		ELSE NOT EXISTS (SELECT FROM pg_amop own JOIN pg_amop usual ON usual.amopopr = own.amopopr JOIN pg_opclass uc ON uc.opcfamily = usual.amopfamily
			WHERE own.amopfamily = oc.opcfamily AND own.amoplefttype = oc.opcintype AND own.amoprighttype = oc.opcintype AND own.amopstrategy = 3
			AND uc.opcdefault AND uc.opcmethod = oc.opcmethod AND uc.opcintype = oc.opcintype) END
	FROM pg_opclass oc, pg_type ty WHERE oc.oid = i.indclass[a.attnum - 1] AND ty.oid = a.atttypid), false)`

// keptEqualitySQL is OtherEqualitySQL on shards whose entries keep that equality. Functions of an earlier version, which lack other_equality, do not.
const keptEqualitySQL = `(` + OtherEqualitySQL + ` AND to_regprocedure('` + topology.IndexSchema + `.other_equality(pg_index, pg_attribute)') IS NOT NULL)`

// findsRows is the condition that index x of table c is to have entries though it is not unique. Functions of an earlier version, which lack row_of, would take it for unique.
const findsRows = `right(x.relname, length('` + topology.LookUpSuffix + `')) = '` + topology.LookUpSuffix + `' AND x.relam = (SELECT oid FROM pg_am WHERE amname = 'btree')
	AND NOT i.indisexclusion AND c.relkind = 'r' AND NOT c.relispartition AND EXISTS (SELECT FROM pg_constraint k WHERE k.conrelid = c.oid AND k.contype = 'p' AND NOT k.condeferrable)
	AND EXISTS (SELECT FROM pg_proc p WHERE p.proname = 'row_of' AND p.pronamespace = to_regnamespace('` + topology.IndexSchema + `'))`

// foreignKeysSQL returns the foreign keys of table c as JSON, if foreign keys must hold over all shards: see topology.ForeignKey.
const foreignKeysSQL = `CASE WHEN ` + indexedSQL + ` AND c.relkind IN ('r', 'p') THEN (
			SELECT json_agg(json_build_object('Name', k.conname, 'Parent', k.confrelid::bigint, 'Deferrable', k.condeferrable, 'Late', k.condeferred,
				'Cascades', k.confdeltype = 'c', 'Resets', k.confdeltype IN ('n', 'd'), 'Colocation', coalesce(obj_description(k.oid, 'pg_constraint') = '` + topology.ColocationMark + `', false),
				'Marked', k.condeferrable AND coalesce(obj_description(k.oid, 'pg_constraint') = '` + topology.DeferrableMark + `', false),
				'Unchecked', NOT k.convalidated, 'Triggers', (SELECT json_agg(t.tgname ORDER BY t.tgname) FROM pg_trigger t WHERE t.tgrelid = c.oid AND t.tgparentid = 0 AND t.tgname ~ '^` + topology.ReferrerPrefix + `'),
				'Numbers', k.confkey, 'Columns', (SELECT json_agg(a.attname ORDER BY u.at) FROM unnest(k.conkey) WITH ORDINALITY u(num, at) JOIN pg_attribute a ON a.attrelid = k.conrelid AND a.attnum = u.num),
				'To', (SELECT json_agg(a.attname ORDER BY u.at) FROM unnest(k.confkey) WITH ORDINALITY u(num, at) JOIN pg_attribute a ON a.attrelid = k.confrelid AND a.attnum = u.num)) ORDER BY k.conname)
			FROM pg_constraint k WHERE k.conrelid = c.oid AND k.contype = 'f' AND k.conparentid = 0) END`

// actionsSQL returns those foreign keys of table c as JSON that change its rows: see topology.Action.
const actionsSQL = `(SELECT json_agg(json_build_object('Parent', k.confrelid::bigint, 'To', k.confkey, 'Delete', k.confdeltype, 'Update', k.confupdtype) ORDER BY k.oid)
			FROM pg_constraint k WHERE k.conrelid = c.oid AND k.contype = 'f' AND (k.confdeltype IN ('c', 'n', 'd') OR k.confupdtype IN ('c', 'n', 'd')))`

// firedSQL returns the events that fire triggers of table c: those of users, plus 256 times those of global indexes. It leaves out !shardproxy_copy, the fence of children and the triggers of
// watchesSQL, because they change no entries.
const firedSQL = `(SELECT coalesce(bit_or(t.tgtype & 28 << CASE WHEN p.pronamespace = to_regnamespace('` + topology.IndexSchema + `') THEN 8 ELSE 0 END), 0)
			FROM pg_trigger t JOIN pg_proc p ON p.oid = t.tgfoid
			WHERE t.tgrelid = c.oid AND NOT t.tgisinternal AND t.tgenabled <> 'D' AND t.tgname <> '!shardproxy_copy' AND t.tgname !~ '^(` + topology.WatchPrefix + `|` + topology.ChildFencePrefix + `|` + topology.ReferrerPrefix + `)'
			AND p.pronamespace IN (to_regnamespace('shardproxy'), to_regnamespace('` + topology.PlaceSchema + `')) IS NOT TRUE)`

// watchesSQL returns the triggers of table c as JSON that tell given values: see topology.Drawn.
const watchesSQL = `(SELECT json_agg(t.tgname ORDER BY t.tgname) FROM pg_trigger t WHERE t.tgrelid = c.oid AND t.tgname ~ '^` + topology.WatchPrefix + `')`

// checksSQL gives the CHECKs that call functions of users, of table c and of the domains in its columns: see topology.Table. The column takes the place of
// a domain's VALUE. If the domain is inside an array or a row, a subscript stands for some part of the column.
const checksSQL = `(SELECT json_agg(k.test ORDER BY k.test) FROM (
			SELECT k.oid, pg_get_expr(k.conbin, k.conrelid) FROM pg_constraint k WHERE c.relchecks > 0 AND k.conrelid = c.oid AND k.contype = 'c'
			UNION ALL (WITH RECURSIVE held(type, value) AS (
				SELECT a.atttypid, quote_ident(a.attname) FROM pg_attribute a WHERE c.relkind IN ('r', 'p') AND a.attrelid = c.oid AND a.atttypid >= 16384
				UNION SELECT i.type, h.value || CASE WHEN y.typtype = 'd' THEN '' ELSE '[1]' END FROM held h JOIN pg_type y ON y.oid = h.type,
					unnest(ARRAY[y.typbasetype, y.typelem] || ARRAY(SELECT a.atttypid FROM pg_attribute a WHERE a.attrelid = y.typrelid)) i(type) WHERE i.type >= 16384)
				SELECT k.oid, regexp_replace(pg_get_expr(k.conbin, 0), '[[:<:]]VALUE[[:>:]]', h.value, 'g') FROM held h JOIN pg_constraint k ON k.contypid = h.type AND k.contype = 'c')
			) k(oid, test) WHERE EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_constraint'::regclass AND d.objid = k.oid AND d.refclassid = 'pg_proc'::regclass))`

// filtersSQL gives the conditions of those policies of table c that call functions of users: see topology.Table.
const filtersSQL = `CASE WHEN c.relrowsecurity THEN (SELECT json_agg(e.test ORDER BY e.test)
			FROM pg_policy p, unnest(ARRAY[pg_get_expr(p.polqual, p.polrelid), pg_get_expr(p.polwithcheck, p.polrelid)]) e(test) WHERE p.polrelid = c.oid AND e.test IS NOT NULL
			AND EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_policy'::regclass AND d.objid = p.oid AND d.refclassid = 'pg_proc'::regclass)) END`

// conditionsSQL gives the conditions of all policies of table c.
const conditionsSQL = `CASE WHEN c.relrowsecurity THEN (SELECT json_agg(e.test ORDER BY e.test)
			FROM pg_policy p, unnest(ARRAY[pg_get_expr(p.polqual, p.polrelid), pg_get_expr(p.polwithcheck, p.polrelid)]) e(test) WHERE p.polrelid = c.oid AND e.test IS NOT NULL) END`

// ofSession is a pattern for stored expressions that read or change the session: see topology.Table.OfSession.
const ofSession = `set_config|current_setting|advisory_lock|_privilege|pg_has_role|USER|CURRENT_ROLE`

var readsSession = regexp.MustCompile(ofSession)

// sessionChecksSQL gives the CHECKs of table c that match ofSession.
const sessionChecksSQL = `CASE WHEN c.relchecks > 0 THEN (SELECT json_agg(e.test ORDER BY e.test) FROM pg_constraint k, pg_get_expr(k.conbin, k.conrelid) e(test)
			WHERE k.conrelid = c.oid AND k.contype = 'c' AND e.test ~ '` + ofSession + `') END`

// sequenceName is SQL for the name of sequence s in schema sn, in the form that regclass reads.
const sequenceName = `'"' || replace(sn.nspname, '"', '""') || '"."' || replace(s.relname, '"', '""') || '"'`

// OwnView is the condition that view c belongs to a table of keys. Its definition is never read: that would lock the view until the transaction ends, and so
// be in the way of each migration that changes the table.
const OwnView = "c.relnamespace = to_regnamespace('" + topology.IndexSchema + "') AND c.relname LIKE '%" + topology.ChangeSuffix + "'"

// tablesSQL returns the query for tables, views and sequences. It leaves out tables with the name of a system catalog,
// because without a schema that name means the catalog.
func tablesSQL(some bool) string {
	return `
		SELECT c.oid, n.nspname, c.relname, c.relkind,
		       CASE WHEN c.relkind IN ('v', 'm') THEN CASE WHEN ` + OwnView + ` THEN 'SELECT' ELSE pg_get_viewdef(c.oid) END END,
		       EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = c.oid AND NOT t.tgisinternal
		               AND NOT EXISTS (SELECT FROM pg_proc p WHERE p.oid = t.tgfoid AND ` + ownTrigger + `))
		       OR EXISTS (SELECT FROM pg_rewrite r WHERE r.ev_class = c.oid AND r.rulename <> '_RETURN'),
		       (SELECT coalesce(obj_description(t.oid, 'pg_trigger'), '-') FROM pg_trigger t WHERE t.tgrelid = c.oid AND t.tgname = 'shardproxy_epoch' AND NOT t.tgisinternal),
		       c.relrowsecurity, c.relkind = 'v' AND EXISTS (SELECT FROM pg_options_to_table(c.reloptions) o WHERE o.option_name = 'security_invoker' AND o.option_value::bool),
		       c.relpersistence = 'u',
		       array_to_string(ARRAY(SELECT i.inhparent FROM pg_inherits i WHERE i.inhrelid = c.oid ORDER BY i.inhseqno), ','),
		       CASE WHEN n.nspname = '` + topology.IndexSchema + `' THEN obj_description(c.oid, 'pg_class') END, ` + uniquesSQL + `, ` + foreignKeysSQL + `, ` + actionsSQL + `,
		       CASE WHEN c.relkind = 'p' THEN (SELECT json_agg(a.attname) FROM pg_partitioned_table d JOIN pg_attribute a ON a.attrelid = d.partrelid AND a.attnum = ANY (d.partattrs)
		               WHERE d.partrelid = c.oid) END, ` + checksSQL + `, ` + filtersSQL + `, ` + watchesSQL + `,
		       ` + conditionsSQL + `, ` + sessionChecksSQL + `, ` + firedSQL + `,
		       EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = c.oid AND t.tginitdeferred)
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE c.relkind IN ('r', 'p', 'v', 'm', 'S', 'f') AND ` + UserNamespace + `
		AND NOT (c.relname ~ '^pg_' AND EXISTS (SELECT FROM pg_class s WHERE s.relname = c.relname AND s.relnamespace = 'pg_catalog'::regnamespace))` + among("c.oid", some)
}

func (l *loader) takeTables(rows [][]string) error {
	l.tables = make(map[uint32]*topology.Relation, len(rows))
	for _, row := range rows {
		f, err := newFields(row, 23)
		if err != nil {
			return err
		}
		oid := f.oid()
		t := &topology.Relation{Table: topology.Table{TableName: topology.TableName{Schema: f.text(), Name: f.text()}, Key: -1}}
		kind := f.text()
		t.Definition, t.Triggers, t.Mark = f.text(), f.bool(), f.text()
		if t.Fenced = t.Mark != ""; t.Mark == "-" {
			t.Mark = ""
		}
		t.Policies, t.Invoker = f.bool(), f.bool()
		t.Unlogged, t.Parents = f.bool(), f.oids()
		t.Entries = f.text()
		f.json(&t.Uniques, &t.ForeignKeys, &t.Actions, &t.Divided, &t.Checks, &t.Filters, &t.Watches, &t.Conditions, &t.OfSession)
		fired := f.number()
		t.Fired, t.Reported = topology.TriggerEvents(fired), topology.TriggerEvents(fired>>8)
		t.Postpones = f.bool()
		if f.err != nil {
			return f.err
		}
		switch kind {
		case "p":
			t.Partitioned = true
		case "S", "f":
			t.Kind, t.Sequence = topology.Other, kind == "S"
		case "v", "m":
			t.Kind, t.Stored = topology.View, kind == "m"
			if t.Definition == "" { // the view is gone: pg_get_viewdef sees commits that are newer than the snapshot of the SELECT around it
				return fmt.Errorf("view %v was dropped meanwhile", t.TableName)
			}
		}
		l.tables[oid] = t
	}
	return nil
}

// columnsSQL returns the query for columns. It also finds the primary key, the modifier of a varchar or numeric, and how
// volatile a default is. Modifier and default may come from a domain. The server stores a default as a tree, in text form.
// The query takes from it which functions and operators the default calls, and the kinds of its nodes. An unknown kind
// counts as volatile. 'z' stands for a volatile default that takes a number from a sequence. A generated column has
// no default.
//
// No pattern has a backslash, because its meaning would depend on standard_conforming_strings.
func columnsSQL(some bool) string {
	return `
		SELECT a.attrelid, a.attname, coalesce(types.base, a.atttypid),
		       CASE WHEN coalesce(types.base, a.atttypid) IN ('varchar'::regtype, 'numeric'::regtype) THEN nullif(greatest(a.atttypmod, types.modifier, 4) - 4, 0) END,
		       a.attnotnull OR coalesce(types.notnull, false),
		       CASE WHEN a.attidentity <> '' THEN 'z' WHEN e.tree IS NOT NULL THEN (
				SELECT max(CASE
					WHEN m[3] IS NULL THEN coalesce((
						SELECT CASE WHEN p.oid = 'nextval(regclass)'::regprocedure OR ` + drawing("p") + ` OR p.oid >= 16384 AND EXISTS (
							SELECT FROM pg_proc q WHERE q.oid >= 16384 AND strpos(CASE WHEN p.prokind IN ('f', 'p') THEN pg_get_functiondef(p.oid) END, q.proname) > 0 AND ` + drawing("q") + `) THEN 'z' ELSE p.provolatile::text END FROM pg_proc p
						WHERE p.oid = CASE m[1] WHEN 'funcid' THEN m[2]::oid ELSE (SELECT o.oprcode FROM pg_operator o WHERE o.oid = m[2]::oid) END), 'v')
					WHEN m[3] IN ('CONST', 'FUNCEXPR', 'OPEXPR', 'DISTINCTEXPR', 'NULLIFEXPR', 'SCALARARRAYOPEXPR', 'BOOLEXPR',
					              'NAMEDARGEXPR', 'RELABELTYPE', 'ARRAYCOERCEEXPR', 'COLLATEEXPR', 'COERCETODOMAIN',
					              'CASE', 'CASEEXPR', 'WHEN', 'CASEWHEN', 'CASETESTEXPR', 'COALESCE', 'COALESCEEXPR',
					              'ARRAY', 'ARRAYEXPR', 'ROW', 'ROWEXPR', 'MINMAX', 'MINMAXEXPR', 'NULLTEST', 'BOOLEANTEST') THEN 'i'
					WHEN m[3] IN ('SQLVALUEFUNCTION', 'COERCEVIAIO') THEN 's'
					WHEN m[3] = 'NEXTVALUEEXPR' THEN 'z'
					ELSE 'v' END)
				FROM regexp_matches(e.tree, ':(funcid|opno) ([0-9]+)|[{]([A-Z_]+)', 'g') m) END,
		       CASE WHEN a.attidentity <> '' THEN (
				SELECT max(` + sequenceName + `) FROM pg_depend x JOIN pg_class s ON s.relkind = 'S' AND s.oid = x.objid JOIN pg_namespace sn ON sn.oid = s.relnamespace
				WHERE x.refclassid = 'pg_class'::regclass AND x.refobjid = a.attrelid AND x.refobjsubid = a.attnum AND x.classid = 'pg_class'::regclass AND x.deptype = 'i'
		       ) WHEN pg_get_expr(d.adbin, d.adrelid) LIKE 'nextval(''%''::regclass)' AND pg_get_expr(d.adbin, d.adrelid) NOT LIKE '%::regclass)%::regclass)' THEN (
				SELECT max(` + sequenceName + `) FROM pg_depend x JOIN pg_class s ON s.relkind = 'S' AND s.oid = x.refobjid JOIN pg_namespace sn ON sn.oid = s.relnamespace
				WHERE x.classid = 'pg_attrdef'::regclass AND x.objid = d.oid AND x.refclassid = 'pg_class'::regclass
		       ) END, a.attidentity <> '', a.attidentity = 'a',
		       a.attgenerated <> '', coalesce(NOT l.collisdeterministic, false), coalesce(pg_get_expr(d.adbin, d.adrelid), pg_get_expr(t.typdefaultbin, 0)),
		       (SELECT k.at FROM generate_series(0, p.indnkeyatts - 1) k(at) WHERE p.indkey[k.at] = a.attnum), a.attnum,
		       CASE WHEN a.attidentity <> '' THEN (SELECT bool_or(s.seqcycle) FROM pg_depend x JOIN pg_sequence s ON s.seqrelid = x.objid
				WHERE x.refclassid = 'pg_class'::regclass AND x.refobjid = a.attrelid AND x.refobjsubid = a.attnum AND x.classid = 'pg_class'::regclass AND x.deptype = 'i'
		       ) WHEN d.oid IS NOT NULL THEN (SELECT bool_or(s.seqcycle) FROM pg_depend x JOIN pg_sequence s ON s.seqrelid = x.refobjid
				WHERE x.classid = 'pg_attrdef'::regclass AND x.objid = d.oid AND x.refclassid = 'pg_class'::regclass) END IS TRUE
		FROM pg_attribute a
		JOIN pg_class c ON c.oid = a.attrelid
		JOIN pg_namespace n ON n.oid = c.relnamespace
		JOIN pg_type t ON t.oid = a.atttypid
		LEFT JOIN LATERAL (
			WITH RECURSIVE domains AS (
				SELECT t.typbasetype AS base, t.typnotnull AS notnull, t.typtypmod AS modifier WHERE t.typtype = 'd'
				UNION ALL
				SELECT b.typbasetype, d.notnull OR b.typnotnull, greatest(d.modifier, b.typtypmod) FROM domains d JOIN pg_type b ON b.oid = d.base AND b.typtype = 'd'
			)
			SELECT max(d.base) FILTER (WHERE b.typtype <> 'd') AS base, bool_or(d.notnull) AS notnull, max(d.modifier) AS modifier
			FROM domains d JOIN pg_type b ON b.oid = d.base
		) types ON t.typtype = 'd'
		LEFT JOIN pg_collation l ON l.oid = a.attcollation
		LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
		LEFT JOIN pg_index p ON p.indrelid = c.oid AND p.indisprimary
		LEFT JOIN LATERAL (SELECT coalesce(d.adbin, t.typdefaultbin)::text AS tree) e ON a.attgenerated = ''
		WHERE a.attnum > 0 AND NOT a.attisdropped AND c.relkind IN ('r', 'p', 'v', 'm', 'f') AND ` + UserNamespace + among("a.attrelid", some) + `
		ORDER BY a.attrelid, a.attnum`
}

// callsOwn finds the call of a function outside of pg_catalog.
var callsOwn = regexp.MustCompile(`\.("[^"]+"|[\pL\d_$]+)\(`)

// newUUID matches a default that makes a new uuid each time, by the usual names of such functions.
var newUUID = regexp.MustCompile(`^(\w+\.)?(gen_random_uuid|uuid_generate_v(1|1mc|4|7)|uuidv[47])\(\)$`)

// drawing returns the condition that a function of users seems to take a number from a sequence: its text contains nextval.
func drawing(function string) string {
	return "CASE WHEN " + function + ".oid >= 16384 AND " + function + ".prokind IN ('f', 'p') THEN pg_get_functiondef(" + function + ".oid) ILIKE '%nextval%' ELSE false END"
}

func (l *loader) takeColumns(rows [][]string) error {
	for _, row := range rows {
		f, err := newFields(row, 15)
		if err != nil {
			return err
		}
		t := l.tables[f.oid()]
		c := topology.Column{Name: f.text(), Type: f.oid(), Length: max(f.number(), 0), NotNull: f.bool()}
		if topology.KeyTypeOf(c.Type) == topology.KeyNumeric { // the low 11 bits of the modifier are the scale, with a sign
			c.Length, c.Rounds, c.Scale = 0, c.Length > 0, (c.Length&0x7ff^0x400)-0x400
		}
		c.Default, c.Sequence = f.defaultVolatility()
		c.Draws, c.Identity, c.Always = f.text(), f.bool(), f.bool()
		c.Generated, c.Fuzzy = f.bool(), f.bool()
		expression := f.text()
		inPrimary, number := f.number(), f.number()
		c.Cycles, c.Random = f.bool(), c.Default == topology.Volatile && newUUID.MatchString(expression)
		if f.err != nil {
			return f.err
		}
		if t != nil {
			if c.Sequence && c.Draws == "" {
				c.Computes = expression
			}
			if callsOwn.MatchString(expression) {
				c.Calls = expression
			}
			if readsSession.MatchString(expression) {
				t.OfSession = append(t.OfSession, expression)
			}
			t.Columns, t.Numbers = append(t.Columns, c), append(t.Numbers, number)
			if c.Default != 0 && !c.Sequence && topology.KeyTypeOf(c.Type) != topology.KeyNone && topology.KeyTypeOf(c.Type) != topology.KeyNumeric {
				if t.Defaults == nil {
					t.Defaults = map[string]string{}
				}
				t.Defaults[c.Name] = expression
			}
			t.AddPrimary(inPrimary, c.Name)
		}
	}
	return nil
}

// readFunctions reads the functions by name. It describes all functions with one name together, whatever their schemas and arguments are, because a name without a
// schema may mean any of them. It also reads the definitions of users' functions, from which the router learns what they do.
func (l *loader) readFunctions(ctx context.Context) (map[string]topology.Function, error) {
	const query = `
		SELECT p.proname, max(p.provolatile::text), bool_and(p.pronamespace = 'pg_catalog'::regnamespace),
		       bool_or(p.prokind = 'a'), bool_or(p.proretset),
		       json_agg(json_build_object('Schema', n.nspname, 'Definition', pg_get_functiondef(p.oid),
				'Event', p.oid IN (SELECT e.evtfoid FROM pg_event_trigger e WHERE e.evtenabled IN ('O', 'A'))) ORDER BY n.nspname, p.oid) FILTER (WHERE own.made),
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
		WHERE n.nspname NOT IN ('` + topology.CatalogSchema + `', '` + topology.IndexSchema + `') GROUP BY p.proname`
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
