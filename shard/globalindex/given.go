package globalindex

import (
	"context"
	_ "embed"
	"fmt"
	"slices"
	"strings"

	"shardproxy/topology"
)

// An index of topology.Drawn may have no entries. Then its rows are compared once, when it is made.
// After that a trigger reports "given" values, which a statement writes in place of the default, and the proxy asks the other shards for them.
// A table gets that trigger when it loses its entries. Partitions always have it, as they lose their entries by a statement on another table.

//go:embed given.sql
var givenSQL string

// GivenPrefix begins the name under which a shard reports given values.
const GivenPrefix = "shardproxy:given:"

// GivenName returns the name under which a shard reports the given values of an index.
func GivenName(d topology.Drawn) string {
	return GivenPrefix + d.Watch() + d.Table.Schema + "." + d.Table.Name
}

// Drawn gives the indexes of a schema that can do without entries, and have none or not all yet.
func Drawn(schema *topology.Schema) (list []Index) {
	for _, t := range schema.Tables {
		for _, d := range t.Drawn() {
			if schema.Entries(t, d.Unique) == nil {
				list = append(list, indexOf(schema, t, d.Unique))
			}
		}
	}
	slices.SortFunc(list, func(a, b Index) int { return strings.Compare(a.Entries(), b.Entries()) })
	return list
}

// Watches gives the triggers that a table must have, like Table.Watches.
func Watches(schema *topology.Schema, t *topology.Table) []string {
	if len(t.Watches) == 0 && !t.InParts() && schema.Levels.Installed >= 7 { // a proxy of level 6 would attach the table without them
		return nil
	}
	return allWatches(t)
}

// allWatches is Watches for a table whose ids may lack entries.
func allWatches(t *topology.Table) (names []string) {
	for _, d := range t.Drawn() {
		names = append(names, d.Watch())
	}
	if slices.Contains(t.Watches, topology.SpareTrigger) {
		names = append(names, topology.SpareTrigger)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Watch is the SQL that gives a table the triggers of Watches, or "" if it has them. It does nothing on a shard that an earlier version has installed.
func Watch(schema *topology.Schema, t *topology.Table) string { return watch(t, Watches(schema, t)) }

func watch(t *topology.Table, wanted []string) string {
	if slices.Equal(wanted, t.Watches) {
		return ""
	}
	sql := ""
	for _, name := range t.Watches {
		if !slices.Contains(wanted, name) {
			sql += "DROP TRIGGER IF EXISTS " + topology.Identifier(name) + " ON " + t.SQL() + "; "
		}
	}
	for _, d := range t.Drawn() {
		sql += fmt.Sprintf("CREATE OR REPLACE TRIGGER %s AFTER INSERT OR UPDATE ON %s FOR EACH ROW"+
			" WHEN (pg_catalog.strpos(pg_catalog.current_setting('shardproxy.given', true), '%[1]s') OPERATOR(pg_catalog.>) 0)"+
			" EXECUTE FUNCTION shardproxy_index.given(%[3]s, %s); ",
			d.Watch(), t.SQL(), topology.Literal(columnList("($1).", d.Column)), topology.Literal(columnList("($1).", d.Unique.Columns...)))
	}
	return "DO " + topology.Literal("BEGIN IF pg_catalog.to_regprocedure('shardproxy_index.given()') IS NOT NULL THEN "+sql+"END IF; END")
}

func columnList(prefix string, columns ...string) string {
	list := make([]string, len(columns))
	for i, name := range columns {
		list[i] = prefix + topology.Identifier(name)
	}
	return strings.Join(list, ", ")
}

// Giving is the SQL that has a shard report the values that new and changed rows have in some indexes.
func Giving(list []topology.Drawn) string {
	names := make([]string, len(list))
	for i, d := range list {
		names[i] = d.Watch()
	}
	slices.Sort(names)
	return "SET LOCAL shardproxy.given = '" + strings.Join(slices.Compact(names), " ") + "'"
}

// Holder returns the query that searches a shard's own rows for duplicates of given values.
// Its parameter is an array of the values that other shards have reported. For a duplicate it returns the values as an error shows them.
func Holder(schema *topology.Schema, d topology.Drawn, foreign bool) string {
	return fmt.Sprintf("SELECT h FROM shardproxy_index.holder(%s, %s, %s, %s, %s) h WHERE h IS NOT NULL",
		topology.Literal(d.Table.SQL()), topology.Literal(d.Column),
		topology.Literal(columnList("", d.Unique.Columns...)), topology.Literal(indexOf(schema, d.Table, d.Unique).owned), readEntries("$1", foreign))
}

// unwatched gives the SQL for the triggers that the wanted indexes of a schema lack.
func unwatched(schema *topology.Schema, wanted func(Index) bool) (list []string) {
	for _, t := range schema.Tables {
		sql := Watch(schema, t)
		if !hasIDEntries(schema, t) {
			sql = watch(t, allWatches(t))
		}
		if sql != "" && slices.ContainsFunc(t.Drawn(), func(d topology.Drawn) bool { return wanted(indexOf(schema, t, d.Unique)) }) {
			list = append(list, sql)
		}
	}
	slices.Sort(list)
	return list
}

// hasIDEntries reports whether all indexes of a table that could do without entries have them.
func hasIDEntries(schema *topology.Schema, t *topology.Table) bool {
	return !slices.ContainsFunc(t.Drawn(), func(d topology.Drawn) bool { return schema.Entries(t, d.Unique) == nil })
}

// dropNeedlessWatches returns SQL that follows other statements, and drops the triggers that a table of level 6 has although its ids have entries.
func dropNeedlessWatches(schema *topology.Schema, t *topology.Table) (sql string) {
	if t.InParts() || t.SparesIDEntries() || !hasIDEntries(schema, t) {
		return ""
	}
	for _, name := range t.Watches {
		sql += "; DROP TRIGGER IF EXISTS " + topology.Identifier(name) + " ON " + t.SQL()
	}
	return sql
}

// compare looks for rows with equal values in an index that needs no entries. It writes entries for that, and removes them again.
func (b *Builder) compare(ctx context.Context, r *Result) error {
	remove := Remove(r.Entries())
	err := b.everywhere(ctx, remove+"; "+r.Make(true)+"; "+strings.Join(r.Fence(), "; "))
	for _, shard := range b.Map().Shards {
		if err == nil {
			err = b.fillFrom(ctx, r, shard.Name)
		}
	}
	if err != nil {
		return err
	}
	return b.everywhere(ctx, remove)
}
