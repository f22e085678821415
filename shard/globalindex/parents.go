package globalindex

import (
	"fmt"
	"slices"
	"strings"

	"shardproxy/shard/fence"
	"shardproxy/shard/mark"
	"shardproxy/topology"
)

// parentMax is up to which size, in bytes, a table gets the index within a transaction by which others are co-located with it.
const parentMax = 256 << 20

// FindsParentsSoon is the query whether the rows to which f refers can be found by a global index soon. It is "" if they can now, or need none.
func FindsParentsSoon(schema *topology.Schema, f *topology.ForeignKey) string {
	parent := schema.KeyParent(f)
	indexed := func(u topology.Unique) bool { return u.IsOn(f.To) && schema.Entries(parent, &u) != nil }
	if f.To[0] == parent.KeyColumn() || slices.ContainsFunc(parent.Uniques, indexed) {
		return ""
	}
	return fmt.Sprintf("SELECT pg_catalog.pg_table_size(%s) OPERATOR(pg_catalog.<) %d", topology.Literal(parent.SQL()), parentMax)
}

// Settle is the SQL by which the rows of t count as co-located with those to which they refer by f. loose says that the foreign key is to stay NOT VALID.
func Settle(t *topology.Table, f *topology.ForeignKey, loose bool) string {
	name := topology.Identifier(f.Name)
	sql := "COMMENT ON CONSTRAINT " + name + " ON " + t.SQL() + " IS " + topology.Literal(topology.ColocationMark)
	if !loose {
		sql += "; ALTER TABLE " + t.SQL() + " VALIDATE CONSTRAINT " + name
	}
	return sql
}

// Free gives the SQL by which foreign keys lead to a table itself that have led to its keys, as all shards have its rows now.
func Free(schema *topology.Schema, parent *topology.Table) (list []string) {
	parents := schema.KeyParents()
	for _, t := range schema.Tables {
		for i := range t.ForeignKeys {
			f := &t.ForeignKeys[i]
			if to := schema.ParentOf(f); t.Schema != topology.IndexSchema && to != nil && to.HoldsKeys() && parents[to.Name] == parent {
				list = append(list, Unbind(t, f, parent))
			}
		}
	}
	slices.Sort(list)
	return list
}

// Unbind is the reverse of Reference.Bind: the SQL has a foreign key lead to its parent again.
func Unbind(t *topology.Table, f *topology.ForeignKey, parent *topology.Table) string {
	return fmt.Sprintf("SELECT shardproxy_index.free_key(%s::pg_catalog.regclass, %s::pg_catalog.name, %s::pg_catalog.regclass)",
		topology.Literal(t.SQL()), topology.Literal(f.Name), topology.Literal(parent.SQL()))
}

// Unsettle is the SQL that takes back what Settle has said of a foreign key.
func Unsettle(t *topology.Table, f *topology.ForeignKey) string {
	return "COMMENT ON CONSTRAINT " + topology.Identifier(f.Name) + " ON " + t.SQL() + " IS NULL"
}

// RowsAsText is the query for all rows of a table as text.
func RowsAsText(t *topology.Table) string {
	return "SELECT ROW(t.*)::pg_catalog.text FROM ONLY " + t.SQL() + " AS t"
}

// InsertText is the statement that inserts such rows. Its parameter is an array of them.
func InsertText(t *topology.Table) string {
	var columns []string
	for _, c := range t.Columns {
		if !c.Generated {
			columns = append(columns, topology.Identifier(c.Name))
		}
	}
	list := strings.Join(columns, ", ")
	// OFFSET 0 keeps the text from being read once for each column.
	return "INSERT INTO " + t.SQL() + " (" + list + ") OVERRIDING SYSTEM VALUE SELECT " + list + " FROM (SELECT (q.r).* FROM (SELECT u.v::" + t.SQL() +
		" AS r FROM pg_catalog.unnest($1::pg_catalog.text[]) AS u(v) OFFSET 0) AS q) AS t"
}

// KeepOwned is the SQL by which a shard deletes those rows of a table that it does not own. They count on another shard, so nothing else has to know.
func KeepOwned(schema *topology.Schema, t *topology.Table) string {
	key := t.SQL() + "." + topology.Identifier(t.KeyColumn())
	foreign := "NOT shardproxy.owns(" + schema.HashSQL(t, key) + ")"
	if t.Colocation != nil {
		foreign += " OR " + schema.ParentKeySQL(t, key) + " IS NULL"
	}
	return mark.Hide.Before(schema) + "SET LOCAL " + fence.MoveSetting + " = 'copy'; DELETE FROM " + t.SQL() + " WHERE " + foreign + "; " +
		mark.Show.Before(schema) + "SET LOCAL " + fence.MoveSetting + " = ''"
}

// FreeUnchecked is the query for the SQL that has a foreign key lead to a table itself which has led to its keys. Some rows need not hold to it yet. There is none if
// the foreign key is DEFERRABLE.
func FreeUnchecked(schema *topology.Schema, t *topology.Table, f *topology.ForeignKey) string {
	return fmt.Sprintf(`SELECT pg_catalog.format('ALTER TABLE %%s DROP CONSTRAINT %%I, ADD CONSTRAINT %%2$I %%s NOT VALID', c.conrelid::pg_catalog.regclass, c.conname,
		pg_catalog.replace(pg_catalog.regexp_replace(pg_catalog.pg_get_constraintdef(c.oid), '( DEFERRABLE)?( INITIALLY DEFERRED)?( NOT VALID)?( NOT ENFORCED)?$', ''),
		pg_catalog.format(') REFERENCES %%s(', c.confrelid::pg_catalog.regclass), pg_catalog.format(') REFERENCES %%s(', %s::pg_catalog.regclass)))
		FROM pg_catalog.pg_constraint c WHERE c.conrelid = %s::pg_catalog.regclass AND c.conname = %s AND NOT c.condeferred
		AND pg_catalog.obj_description(c.oid, 'pg_constraint') IS DISTINCT FROM 'DEFERRABLE'`,
		topology.Literal(schema.KeyParent(f).SQL()), topology.Literal(t.SQL()), topology.Literal(f.Name))
}
