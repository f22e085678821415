package inspect

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"shardproxy/topology"
)

// PostgreSQL locks a table to print its indexes, expressions and triggers, and the views over it.
// A read of the whole schema would so wait for every open migration.
// It therefore skips a relation that another transaction has locked, if an earlier schema has the relation as it is committed now.

// skippedSetting has the OIDs of the relations that a read of the whole schema leaves out.
const skippedSetting = "shardproxy.skipped"

// revisionSQL computes topology.Relation.Revision for c in schema n, without a lock. It leaves out the triggers of shardproxy, and the version of the row in
// pg_class: the proxy adds a fence without reading the table again.
const revisionSQL = `hashtext(concat(n.nspname, '.', c.relname, c.relrowsecurity, c.relpersistence, ` +
	`c.reloptions)) + (SELECT coalesce(sum(hashtext(r.version)), 0) FROM (
			SELECT xmin::text FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0
			UNION ALL SELECT xmin::text FROM pg_attrdef WHERE adrelid = c.oid
			UNION ALL SELECT concat(k.xmin, (SELECT m.description FROM pg_description m WHERE m.objoid = k.oid AND m.classoid = k.tableoid AND k.contype = 'f'))
				FROM pg_constraint k WHERE k.conrelid = c.oid
			UNION ALL SELECT concat(t.xmin, p.xmin) FROM pg_trigger t JOIN pg_proc p ON p.oid = t.tgfoid` +
	` WHERE t.tgrelid = c.oid AND NOT t.tgisinternal AND NOT ` + ownTrigger + `
			UNION ALL SELECT concat(w.xmin, pg_describe_object(d.refclassid, d.refobjid, d.refobjsubid))
				FROM pg_rewrite w JOIN pg_depend d ON d.classid = w.tableoid AND d.objid = w.oid WHERE w.ev_class = c.oid
			UNION ALL SELECT xmin::text FROM pg_policy WHERE polrelid = c.oid
			UNION ALL SELECT xmin::text FROM pg_inherits WHERE inhrelid = c.oid
			UNION ALL SELECT xmin::text FROM pg_index WHERE indrelid = c.oid AND indisunique) r(version))`

// lockedSQL lists the relations whose description would wait for another transaction: OID, origin, revision, and the placement comment as tablesSQL has it.
const lockedSQL = `
		WITH locked AS MATERIALIZED (
			SELECT relation FROM pg_locks WHERE locktype = 'relation' AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
			GROUP BY relation HAVING bool_or(mode = 'AccessExclusiveLock') AND bool_and(pid IS DISTINCT FROM pg_backend_pid()))
		SELECT c.oid, ` + originSQL + `, ` + revisionSQL + `,
		       (SELECT coalesce(obj_description(t.oid, 'pg_trigger'), '-') FROM pg_trigger t WHERE t.tgrelid = c.oid AND t.tgname = 'shardproxy_epoch')
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = ANY (ARRAY(
			SELECT relation FROM locked
			UNION SELECT i.indrelid FROM locked JOIN pg_index i ON i.indexrelid = relation
			UNION SELECT CASE d.classid
				WHEN 'pg_rewrite'::regclass THEN (SELECT r.ev_class FROM pg_rewrite r WHERE r.oid = d.objid)
				WHEN 'pg_policy'::regclass THEN (SELECT p.polrelid FROM pg_policy p WHERE p.oid = d.objid) END
			FROM locked JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = relation))`

// reloadSchema is LoadSchema, but takes the locked relations that have not changed from known.
func reloadSchema(ctx context.Context, batch Batch, known *topology.Schema, rules topology.KeyRules) (*topology.Schema, error) {
	kept, err := lockedRelations(ctx, batch, known)
	if err != nil {
		return nil, fmt.Errorf("looking for locked tables: %w", err)
	}
	if len(kept) > 0 {
		batch = batch.With(setOIDs(skippedSetting, slices.Collect(maps.Keys(kept))))
	}
	d, err := describe(ctx, batch.query)
	if err != nil {
		return nil, fmt.Errorf("loading the schema: %w", err)
	}
	maps.Copy(d.Relations, kept)
	return topology.NewSchema(*d, rules), nil
}

// lockedRelations returns the relations of known that lockedSQL lists, and that are unchanged. known may be nil.
func lockedRelations(ctx context.Context, batch Batch, known *topology.Schema) (map[uint32]*topology.Relation, error) {
	kept := make(map[uint32]*topology.Relation)
	if known == nil || known.Origin == "" {
		return kept, nil
	}
	rows, err := batch.query(ctx, lockedSQL)
	if err != nil {
		return nil, err
	}
	for _, row := range rows {
		f, err := newFields(row, 4)
		if err != nil {
			return nil, err
		}
		oid, origin, revision := f.oid(), f.text(), f.text()
		fenced, comment := parsePlacementComment(f.text())
		if r := known.Relation(oid); r != nil && origin == known.Origin && revision == r.Revision && fenced == r.Fenced && comment == r.PlacementComment {
			kept[oid] = r
		}
	}
	return kept, nil
}
