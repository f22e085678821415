package globalindex

import (
	"fmt"
	"slices"
	"strings"

	"shardproxy/shard/fence"
	"shardproxy/shard/marker"
	"shardproxy/topology"
)

// parentMax is the largest parent table, in bytes, that gets the global index for its child tables within a client's transaction.
const parentMax = 256 << 20

// FindsParentsSoon returns a query that asks whether the parent table of f is small enough to get its global index at once.
// It returns "" if the index exists or is not needed.
func FindsParentsSoon(schema *topology.Schema, f *topology.ForeignKey) string {
	parent := schema.KeyParent(f)
	indexed := func(u topology.Unique) bool { return u.IsOn(f.To) && schema.Entries(parent, &u) != nil }
	if f.To[0] == parent.KeyColumn() || slices.ContainsFunc(parent.Uniques, indexed) {
		return ""
	}
	return fmt.Sprintf("SELECT pg_catalog.pg_table_size(%s) OPERATOR(pg_catalog.<) %d", topology.Literal(parent.SQL()), parentMax)
}

// Settle returns the SQL that makes t a child table by the foreign key f. loose says that the foreign key is to stay NOT VALID.
func Settle(t *topology.Table, f *topology.ForeignKey, loose bool) string {
	name := topology.Identifier(f.Name)
	sql := "COMMENT ON CONSTRAINT " + name + " ON " + t.SQL() + " IS " + topology.Literal(topology.ColocationComment)
	if !loose {
		sql += "; ALTER TABLE " + t.SQL() + " VALIDATE CONSTRAINT " + name
	}
	return sql
}

// Free returns the SQL that redirects foreign keys from the tables of keys of parent to parent itself, because all shards have its rows now.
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

// Unsettle returns the SQL that removes the comment of Settle from a foreign key.
func Unsettle(t *topology.Table, f *topology.ForeignKey) string {
	return "COMMENT ON CONSTRAINT " + topology.Identifier(f.Name) + " ON " + t.SQL() + " IS NULL"
}

// LeavingRows is the query for those rows of a table that other shards have to get, as t places them: the text of each row, and for a sharded table the hash of
// its key. first is the name of the first shard.
func LeavingRows(schema *topology.Schema, t *topology.Table, first string) string {
	sql, only := "SELECT ROW(t.*)::pg_catalog.text", "ONLY "
	if t.Kind.ByKey() {
		sql += ", " + t.KeyType.RowSQL("t."+topology.Identifier(t.KeyColumn()))
	}
	if t.Partitioned {
		only = ""
	}
	if sql += " FROM " + only + t.SQL() + " AS t"; t.Kind.Replicated() {
		return sql
	}
	return sql + " WHERE " + unowned(schema, t, first)
}

// unowned is the condition that the shard does not own a row t of a sharded or single table.
func unowned(schema *topology.Schema, t *topology.Table, first string) string {
	if t.Kind.OnFirstShard() {
		return "(SELECT shard FROM shardproxy.fence) <> " + topology.Literal(first)
	}
	key := "t." + topology.Identifier(t.KeyColumn())
	if t.Colocation != nil {
		return "NOT coalesce((SELECT shardproxy.owns(h) FROM (SELECT " + schema.ParentKeySQL(t, key) +
			" AS h OFFSET 0) AS shardproxy_hash WHERE h IS NOT NULL), false)"
	}
	return "NOT shardproxy.owns(" + schema.HashSQL(t, key) + ")"
}

// InsertArriving is InsertText for rows of LeavingRows. A shard leaves out the rows of a child table whose parents it does not have.
func InsertArriving(schema *topology.Schema, t *topology.Table) string {
	if t.Colocation == nil {
		return InsertText(t)
	}
	return InsertText(t) + " WHERE NOT " + unowned(schema, t, "")
}

// Forget gives the SQL that removes the entries of a table's global indexes, and its tables of keys, to which no foreign key may lead any more.
func Forget(schema *topology.Schema, t *topology.Table) (list []string) {
	for i := range t.Uniques {
		if e := schema.FillingEntries(t, &t.Uniques[i]); e != nil {
			list = append(list, Remove(e.Name))
		}
	}
	for _, keys := range schema.KeysOf(t) {
		if !strings.HasSuffix(keys.Name, topology.HereSuffix) {
			list = append(list, DropKeys(keys.Name))
		}
	}
	return list
}

// InsertText returns the statement that inserts rows of LeavingRows. Its parameter is an array of their texts.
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

// KeepOwned is the SQL by which a shard deletes those rows of a sharded table that it does not own.
// The owner still has these rows, so neither global indexes nor streams see the DELETE.
func KeepOwned(schema *topology.Schema, t *topology.Table) string { return DeleteLeft(schema, t, "") }

// DeleteLeft is KeepOwned for a table that may be a single table. first is the name of the first shard.
func DeleteLeft(schema *topology.Schema, t *topology.Table, first string) string {
	return marker.Hide.Before(schema) + "SET LOCAL " + fence.MoveSetting + " = 'copy'; DELETE FROM " + t.SQL() +
		" AS t WHERE " + unowned(schema, t, first) + "; " +
		marker.Show.Before(schema) + "SET LOCAL " + fence.MoveSetting + " = ''"
}
