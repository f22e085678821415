package doctor

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// judgeTables checks the tables with which statements are planned. It skips partitions and children, which are like
// their parents.
func (x *examination) judgeTables(ctx context.Context, shards []shardVisit) {
	n := 0
	for _, t := range x.tables() {
		n++
		if t.Problem != "" {
			x.notes.add(checkTables, Error, t.String(), "its rows cannot be placed: "+t.Problem,
				"shardctl table add names its shard key, or makes it a reference table.")
		}
		if len(t.Primary) == 0 && t.Kind.ByKey() && t.Problem == "" { // only sharded tables: a new shard gets reference tables by the hashes of their rows
			x.notes.add(checkTables, Warning, t.String(), "has no primary key: without another replica identity its rows cannot be moved to another shard",
				"Add one, with the shard key in it.")
		}
	}
	if reference := first(shards); reference != nil {
		x.judgeUnique(ctx, reference)
	}
	x.judgeInvalid(shards)
	x.notes.ok(checkTables, "%s placed", agree(n, "table", "is", "are"))
}

// tables returns the sharded and the reference tables, sorted by name, without partitions and children.
func (x *examination) tables() []*topology.Table {
	var list []*topology.Table
	for _, t := range slices.SortedFunc(maps.Values(x.snap.Schema.Tables), func(a, b *topology.Table) int {
		return a.Compare(b.TableName)
	}) {
		if (t.Kind.ByKey() || t.Kind.Replicated()) && t.Parent == (topology.TableName{}) && t.Schema != topology.IndexSchema {
			list = append(list, t)
		}
	}
	return list
}

// uniqueIndex is a unique index with the names of its columns. Expressions have no name, and are not among them.
type uniqueIndex struct {
	table   topology.TableName
	name    string
	columns []string
}

// uniqueQuery reads the unique indexes, and those of exclusion constraints, which have the same limit.
const uniqueQuery = `
	SELECT n.nspname, t.relname, x.relname,
	       pg_catalog.array_to_string(ARRAY(SELECT a.attname FROM pg_catalog.unnest(i.indkey) WITH ORDINALITY k(attnum, at)
	            JOIN pg_catalog.pg_attribute a ON a.attrelid = t.oid AND a.attnum = k.attnum WHERE k.at <= i.indnkeyatts ORDER BY k.at), pg_catalog.chr(31))
	FROM pg_catalog.pg_index i
	JOIN pg_catalog.pg_class x ON x.oid = i.indexrelid
	JOIN pg_catalog.pg_class t ON t.oid = i.indrelid
	JOIN pg_catalog.pg_namespace n ON n.oid = t.relnamespace
	WHERE (i.indisunique OR i.indisexclusion) AND n.nspname OPERATOR(pg_catalog.!~) '^pg_' AND n.nspname NOT IN ('information_schema', 'shardproxy')
	ORDER BY 1, 2, 3`

// judgeUnique adds a finding for each unique index without the shard key: a shard can only enforce it among its own
// rows.
func (x *examination) judgeUnique(ctx context.Context, reference *shardVisit) {
	ctx, cancel := context.WithTimeout(ctx, x.ShardTime)
	defer cancel()
	var rows [][]string
	err := x.OnNode(ctx, reference.primary.node, func(query inspect.Query) (err error) {
		rows, err = query(ctx, uniqueQuery)
		return err
	})
	if err != nil {
		x.notes.add(checkTables, Warning, reference.Name, "the unique indexes could not be read: "+err.Error(), "Repeat this.")
		return
	}
	for _, row := range rows {
		if len(row) != 4 {
			continue
		}
		u := uniqueIndex{table: topology.TableName{Schema: row[0], Name: row[1]}, name: row[2], columns: strings.Split(row[3], "\x1f")}
		t := x.snap.Schema.Tables[u.table]
		if t == nil || t.Schema == topology.IndexSchema || !t.Kind.ByKey() || t.Key < 0 || slices.Contains(u.columns, t.KeyColumn()) {
			continue
		}
		at := slices.IndexFunc(t.Uniques, func(known topology.Unique) bool { return known.Name == u.name })
		if at >= 0 && x.snap.Schema.LacksIDEntries(t, &t.Uniques[at]) {
			x.notes.add(checkTables, Warning, t.String(), fmt.Sprintf("the ids in %s have no global index yet: statements by id ask all shards", u.name),
				"shardctl upgrade builds it, or names the ids that are there twice.")
		}
		if at >= 0 && x.snap.Schema.Holds(t, &t.Uniques[at]) || t.Whole != nil && (at < 0 || t.Whole.HasUnique(t.Uniques[at].Columns)) {
			continue // one finding for all partitions is enough
		}
		x.notes.add(checkTables, Warning, t.String(),
			fmt.Sprintf("unique index %s lacks the shard key %s: each shard keeps it for its own rows only", u.name, t.KeyColumn()),
			"shardctl unique build makes it hold over all shards, unless it is an exclusion constraint.")
	}
}
