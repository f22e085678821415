package inspect

import (
	"errors"
	"fmt"

	"shardproxy/topology"
)

// ownTrigger is the condition that p, the function of a trigger, belongs to shardproxy.
const ownTrigger = `(p.pronamespace = ANY ((SELECT ARRAY[to_regnamespace('shardproxy'), to_regnamespace('` +
	topology.IndexSchema + `'), to_regnamespace('` + topology.PlaceSchema + `')])::oid[]) IS TRUE)`

// uniquesSQL returns the unique indexes of table c in schema n as JSON, if unique indexes must hold over all shards: see topology.Unique. a is a column of the
// index, and b the table's column for it.
const uniquesSQL = `CASE WHEN ` + indexedSQL + ` AND n.nspname <> '` + topology.IndexSchema + `' AND c.relkind IN ('r', 'p') THEN (
			SELECT json_agg(json_build_object('Name', x.relname, 'OID', x.oid::bigint, 'Primary', i.indisprimary, ` +
	`'Late', NOT i.indimmediate, 'Partial', i.indpred IS NOT NULL,
				'Row', CASE WHEN NOT i.indisunique THEN (SELECT json_agg(a.attname ORDER BY a.attnum)` +
	` FROM pg_constraint k JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = ANY (k.conkey)
					WHERE k.conrelid = c.oid AND k.contype = 'p') END,
				'Columns', y.columns, 'Keys', y.keys, 'Where', pg_get_expr(i.indpred, i.indrelid), 'Recollated', y.recollated,
				'Definition', pg_get_indexdef(x.oid) || ' ' || y.types || coalesce(CASE WHEN NOT (i.indimmediate AND i.indisunique) THEN (
					SELECT CASE WHEN NOT i.indisunique THEN ' ' || pg_get_constraintdef(k.oid)` +
	` WHEN k.condeferred THEN ' DEFERRED' ELSE ' DEFERRABLE' END FROM pg_constraint k
					WHERE k.conrelid = c.oid AND CASE WHEN i.indisunique THEN k.conindid = x.oid` +
	` AND k.contype IN ('p', 'u') AND k.condeferrable ELSE k.contype = 'p' END) END, '')
				) ORDER BY NOT i.indisunique, x.relname)
			FROM pg_index i JOIN pg_class x ON x.oid = i.indexrelid CROSS JOIN LATERAL (
				SELECT json_agg(CASE WHEN a.attcollation = b.attcollation AND NOT a.other THEN b.attname ELSE '' END ORDER BY a.attnum),
				       json_agg(json_build_object('SQL', pg_get_indexdef(x.oid, a.attnum, false), ` +
	`'Type', (SELECT y.typname FROM pg_type y WHERE y.oid = a.atttypid), 'OtherEquality', a.other) ORDER BY a.attnum),
				       json_agg(b.attname ORDER BY a.attnum) FILTER (WHERE b.attname IS NOT NULL AND (a.attcollation <> b.attcollation OR a.other)),
				       string_agg(format_type(a.atttypid, a.atttypmod) || ' ' || a.attcollation::regcollation || CASE WHEN a.other` +
	` THEN ' by its class' ELSE '' END, ', ' ORDER BY a.attnum)
				FROM (SELECT a.attnum, a.atttypid, a.atttypmod, a.attcollation, ` + keptEqualitySQL + ` AS other
					FROM pg_attribute a WHERE a.attrelid = x.oid AND a.attnum BETWEEN 1 AND i.indnkeyatts OFFSET 0) a
				LEFT JOIN pg_attribute b ON b.attrelid = c.oid AND b.attnum = i.indkey[a.attnum - 1]) y(columns, keys, recollated, types)
			WHERE i.indrelid = c.oid AND i.indisvalid AND (i.indisunique OR ` + findsRows + `)) END`

// OtherEqualitySQL is the condition that a, a column of index i, has an operator class whose equality is not that of its type.
// Strategy 3 of a B-tree is equality.
const OtherEqualitySQL = `coalesce((SELECT CASE WHEN oc.opcintype = 'text'::regtype AND ty.typoutput NOT IN ('textout'::regproc, 'varcharout'::regproc)
		OR oc.opcintype = 'bpchar'::regtype AND ty.typoutput <> 'bpcharout'::regproc THEN true WHEN oc.opcdefault THEN false
		ELSE NOT EXISTS (SELECT FROM pg_amop own JOIN pg_amop usual ON usual.amopopr = own.amopopr JOIN pg_opclass uc ON uc.opcfamily = usual.amopfamily
			WHERE own.amopfamily = oc.opcfamily AND own.amoplefttype = oc.opcintype AND own.amoprighttype = oc.opcintype AND own.amopstrategy = 3
			AND uc.opcdefault AND uc.opcmethod = oc.opcmethod AND uc.opcintype = oc.opcintype) END
	FROM pg_opclass oc, pg_type ty WHERE oc.oid = i.indclass[a.attnum - 1] AND ty.oid = a.atttypid), false)`

// keptEqualitySQL is OtherEqualitySQL on shards whose entries keep that equality. Functions of an earlier version, which lack other_equality, do not.
const keptEqualitySQL = `(` + OtherEqualitySQL + ` AND to_regprocedure('` + topology.IndexSchema + `.other_equality(pg_index, pg_attribute)') IS NOT NULL)`

// findsRows is the condition that index x of table c is to have entries though it is not unique.
// Functions of an earlier version, which lack row_of, would take it for unique.
// 403 is the fixed OID of B-trees.
const findsRows = `right(x.relname, length('` + topology.LookUpSuffix + `')) = '` + topology.LookUpSuffix + `' AND x.relam = 403
	AND NOT i.indisexclusion AND c.relkind = 'r' AND NOT c.relispartition` +
	` AND EXISTS (SELECT FROM pg_constraint k WHERE k.conrelid = c.oid AND k.contype = 'p' AND NOT k.condeferrable)
	AND to_regprocedure('` + topology.IndexSchema + `.row_of(regclass, text)') IS NOT NULL`

// foreignKeysSQL returns the foreign keys of table c as JSON, if foreign keys must hold over all shards: see topology.ForeignKey. g is triggerFactsSQL.
const foreignKeysSQL = `CASE WHEN ` + indexedSQL + ` AND c.relkind IN ('r', 'p') THEN (
			SELECT json_agg(json_build_object('Name', k.conname, 'Parent', k.confrelid::bigint, 'Deferrable', k.condeferrable, 'Late', k.condeferred,
				'Cascades', k.confdeltype = 'c', 'Resets', k.confdeltype IN ('n', 'd'), 'Colocation', coalesce(m.description = '` +
	topology.ColocationComment + `', false),
				'Marked', k.condeferrable AND coalesce(m.description = '` + topology.DeferrableComment + `', false),
				'Unchecked', NOT k.convalidated, 'Triggers', g.referrers,
				'Numbers', k.confkey, 'Columns', ARRAY(SELECT (SELECT a.attname FROM pg_attribute a WHERE a.attrelid = k.conrelid AND a.attnum = u.num)` +
	` FROM unnest(k.conkey) u(num)),
				'To', ARRAY(SELECT (SELECT a.attname FROM pg_attribute a WHERE a.attrelid = k.confrelid AND a.attnum = u.num)` +
	` FROM unnest(k.confkey) u(num))) ORDER BY k.conname)
			FROM pg_constraint k LEFT JOIN pg_description m ON m.objoid = k.oid AND m.classoid = 'pg_constraint'::regclass
			WHERE k.conrelid = c.oid AND k.contype = 'f' AND k.conparentid = 0) END`

// actionsSQL returns those foreign keys of table c as JSON that change its rows: see topology.Action.
const actionsSQL = `(SELECT json_agg(json_build_object('Parent', k.confrelid::bigint, 'To', k.confkey, 'Delete', k.confdeltype, 'Update', k.confupdtype)` +
	` ORDER BY k.oid)
			FROM pg_constraint k WHERE k.conrelid = c.oid AND k.contype = 'f' AND (k.confdeltype IN ('c', 'n', 'd') OR k.confupdtype IN ('c', 'n', 'd')))`

// exclusionsSQL returns the exclusion constraints of table c as JSON: see topology.Exclusion. Another collation may find other values equal.
const exclusionsSQL = `(SELECT json_agg(json_build_object('Name', k.conname, 'OID', k.oid::bigint, 'Equal', ARRAY(
				SELECT a.attname FROM generate_subscripts(k.conexclop, 1) s, pg_attribute a WHERE a.attrelid = c.oid AND a.attnum = k.conkey[s]
				AND starts_with(k.conexclop[s]::regoperator::text, '=(')` +
	` AND a.attcollation = (SELECT i.indcollation[s - 1] FROM pg_index i WHERE i.indexrelid = k.conindid))) ORDER BY k.conname)
			FROM pg_constraint k WHERE k.conrelid = c.oid AND k.conexclop IS NOT NULL)`

// triggerFactsSQL is a sub-query g with one row, for which the triggers of table c are read once:
//
//   - of_users: it has triggers of users;
//   - fence: the trigger that fences it;
//   - fired: the events that fire triggers of users, plus 256 times those of global indexes. It leaves out !shardproxy_copy, the fence of children,
//     the referrers and the watches, because they change no entries;
//   - watches: the triggers that report given values, as JSON: see topology.Drawn;
//   - referrers: those for counterparts, as JSON: see topology.Referrer;
//   - late: a trigger is INITIALLY DEFERRED.
const triggerFactsSQL = `LATERAL (
			SELECT bool_or(NOT t.tgisinternal AND NOT ` + ownTrigger +
	`) IS TRUE, max(t.oid) FILTER (WHERE t.tgname = 'shardproxy_epoch' AND NOT t.tgisinternal),
			       coalesce(bit_or(t.tgtype & 28 << CASE WHEN p.pronamespace = (SELECT to_regnamespace('` + topology.IndexSchema + `')) THEN 8 ELSE 0 END)
					FILTER (WHERE NOT t.tgisinternal AND t.tgenabled <> 'D' AND t.tgname <> '!shardproxy_copy'
					AND NOT t.tgname ^@ ANY (ARRAY['` + topology.WatchPrefix + `', '` + topology.ChildFencePrefix + `', '` + topology.ReferrerPrefix + `'])
					AND p.pronamespace IN ((SELECT to_regnamespace('shardproxy')), (SELECT to_regnamespace('` + topology.PlaceSchema + `'))) IS NOT TRUE), 0),
			       json_agg(t.tgname ORDER BY t.tgname) FILTER (WHERE t.tgname ^@ '` + topology.WatchPrefix + `'),
			       json_agg(t.tgname ORDER BY t.tgname) FILTER (WHERE t.tgparentid = 0 AND t.tgname ^@ '` +
	topology.ReferrerPrefix + `'), bool_or(t.tginitdeferred) IS TRUE
			FROM pg_trigger t JOIN pg_proc p ON p.oid = t.tgfoid WHERE t.tgrelid = c.oid) g(of_users, fence, fired, watches, referrers, late)`

// OwnView is the condition that view c belongs to a table of keys. Its definition is never read: that would lock the view until the transaction ends, and so
// be in the way of each migration that changes the table.
const OwnView = "c.relnamespace = to_regnamespace('" + topology.IndexSchema + "') AND c.relname LIKE '%" + topology.ChangeSuffix + "'"

// tablesSQL returns the query for tables, views and sequences. It leaves out tables with the name of a system catalog,
// because without a schema that name means the catalog.
func tablesSQL(some bool) string {
	return `
		SELECT c.oid, n.nspname, c.relname, c.relkind,
		       CASE WHEN c.relkind IN ('v', 'm') THEN CASE WHEN ` + OwnView + ` THEN 'SELECT' ELSE pg_get_viewdef(c.oid) END END,
		       g.of_users OR EXISTS (SELECT FROM pg_rewrite r WHERE r.ev_class = c.oid AND r.rulename <> '_RETURN'),
		       CASE WHEN g.fence IS NOT NULL THEN coalesce((SELECT m.description FROM pg_description m` +
		` WHERE m.objoid = g.fence AND m.classoid = 'pg_trigger'::regclass), '-') END,
		       c.relrowsecurity, c.relkind = 'v' AND EXISTS (SELECT FROM pg_options_to_table(c.reloptions) o` +
		` WHERE o.option_name = 'security_invoker' AND o.option_value::bool),
		       c.relpersistence = 'u',
		       array_to_string(ARRAY(SELECT i.inhparent FROM pg_inherits i WHERE i.inhrelid = c.oid ORDER BY i.inhseqno), ','),
		       CASE WHEN n.nspname = '` + topology.IndexSchema + `' THEN (SELECT m.description FROM pg_description m WHERE m.objoid = c.oid` +
		` AND m.classoid = 'pg_class'::regclass AND m.objsubid = 0) END, ` + uniquesSQL + `, ` + foreignKeysSQL + `, ` + actionsSQL + `,
		       g.watches, ` + exclusionsSQL + `, g.fired, g.late, ` + hasExpressions + `, ` + revisionSQL + `
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace CROSS JOIN ` + triggerFactsSQL + `
		WHERE c.relkind IN ('r', 'p', 'v', 'm', 'S', 'f') AND ` + UserNamespace + `
		AND NOT (c.relname ~ '^pg_' AND EXISTS (SELECT FROM pg_class s WHERE s.relname = c.relname AND s.relnamespace = 'pg_catalog'::regnamespace))` +
		among("c.oid", some)
}

func (l *loader) takeTables(rows [][]string) error {
	l.tables = make(map[uint32]*topology.Relation, len(rows))
	for _, row := range rows {
		f, err := newFields(row, 21)
		if err != nil {
			return err
		}
		oid := f.oid()
		t := &topology.Relation{Table: topology.Table{TableName: topology.TableName{Schema: f.text(), Name: f.text()}, Key: -1}}
		kind := f.text()
		t.Definition, t.Triggers = f.text(), f.bool()
		t.Fenced, t.PlacementComment = parsePlacementComment(f.text())
		t.Policies, t.Invoker = f.bool(), f.bool()
		t.Unlogged, t.Parents = f.bool(), f.oids()
		t.Entries = f.text()
		f.json(&t.Uniques, &t.ForeignKeys, &t.Actions, &t.Watches, &t.Exclusions)
		fired := f.number()
		t.Fired, t.Reported = topology.TriggerEvents(fired), topology.TriggerEvents(fired>>8)
		t.Postpones = f.bool()
		l.expressions = f.bool() || l.expressions
		t.Revision = f.text()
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
				return fmt.Errorf("view %v %w", t.TableName, ErrDropped)
			}
		}
		l.tables[oid] = t
	}
	return nil
}

// parsePlacementComment reads the comment on the trigger of a fence. The text is "" without the trigger, and "-" without a comment.
func parsePlacementComment(text string) (fenced bool, comment string) {
	if text == "-" {
		return true, ""
	}
	return text != "", text
}

// ErrDropped says that an object has gone during a read of the schema. A further read may succeed.
var ErrDropped = errors.New("was dropped meanwhile")
