package router

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/shardkey"
	"shardproxy/topology"
)

// A row that is joined with a shard key matters on one shard only, so the row is repartitioned in place of a broadcast.
// If no side is joined by its shard key, one source becomes a sharded table itself, and the others follow its key.

// By says that a row of a scan matters only on the shard which owns the value of one column as a shard key.
type By struct {
	Column int
	Type   topology.KeyType
	Shards bool // the text takes the rows for a sharded table, so they must be in one: see Gather.TableName
}

// Owner returns the shard for the text of a value, which is nil for NULL. ok is false if the proxy cannot hash it.
func (by *By) Owner(snap *topology.Snapshot, value []byte) (_ topology.ShardID, ok bool) {
	if value == nil {
		return snap.Owner(topology.NullKey), true
	}
	hash, state := shardkey.HashInput(by.Type, value, shardkey.Use{})
	return snap.Owner(hash), state == shardkey.OK
}

// partitionedBy returns the column of a scan that follows a shard key wherever the scan is used, nil if there is none.
func (g *gatherer) partitionedBy(scan int, key *node) *By {
	if !g.f.Scans[scan].hasQueryColumns() || arrayTypes[key.keyType] == "" || g.a.ownOperator("=") {
		return nil
	}
	columns := g.scanColumns()
	follows := func(c readColumn) bool { return c.filters && slices.Contains(slices.Collect(columns.followed(c)), key) }
	for column := range g.columns[scan] {
		if !slices.ContainsFunc(g.uses, func(use scanUse) bool {
			return use.scan == scan && (column >= len(use.columns) || !follows(use.columns[column]))
		}) {
			return &By{Column: column, Type: key.keyType}
		}
	}
	return nil
}

// shardSource sets By for a scan that drives the text, and for those that follow it. It reports whether there is such a scan.
func (g *gatherer) shardSource() bool {
	for _, use := range g.uses {
		root := g.f.Scans[use.scan]
		if !root.Scatters() || !root.hasQueryColumns() || g.hasOtherUse(use) {
			continue
		}
		for column, c := range use.columns {
			if c.node == nil {
				continue
			}
			g.partitionBy(c.node)
			root.By = nil
			if slices.ContainsFunc(g.f.Scans, func(in *Scan) bool { return in.By != nil && in.Scatters() }) {
				if root.By = (&By{Column: column, Type: c.node.keyType, Shards: true}); g.runsFromTables() {
					return true
				}
			}
		}
	}
	return false
}

// partitionBy sets By for the scans that follow a key, and removes it from the others.
func (g *gatherer) partitionBy(key *node) {
	for i, in := range g.f.Scans {
		in.By = g.partitionedBy(i, key)
	}
}

// TableName returns the name of the temporary table for a source. prefix begins with topology.RowsTablePrefix. The name tells the planner of a shard key.
func (f *Gather) TableName(prefix string, source int) string {
	name := topology.TemporarySchema + "." + prefix + strconv.Itoa(source+1)
	if by := f.Scans[source].By; by != nil && by.Shards {
		name += fmt.Sprintf("_by_%d_%s", by.Column, arrayTypes[by.Type])
	}
	return name
}

var shardedSourceName = regexp.MustCompile(`_by_(\d+)_(int8|text|uuid)$`)

// sourceItem is a table of CreateTable in FROM. Without a shard key, it is like a reference table.
func (a *reader) sourceItem(v *pg.RangeVar) *item {
	a.primary("it reads a temporary table")
	by := shardedSourceName.FindStringSubmatch(v.Relname)
	if by == nil {
		return named(rowset{open: true}, v.Alias, v.Relname)
	}
	table := &topology.Table{TableName: topology.TableName{Schema: v.Schemaname, Name: v.Relname}, Kind: topology.Sharded, KeyType: keyTypeNamed(by[2])}
	table.Columns = make([]topology.Column, len(v.Alias.GetColnames()))
	if table.Key, _ = strconv.Atoi(by[1]); table.Key >= len(table.Columns) { // a client has written the name
		return named(rowset{open: true}, v.Alias, v.Relname)
	}
	table.Columns[table.Key] = topology.Column{Name: "v" + by[1], Type: topology.BuiltinType(by[2])}
	it, _ := a.base(table, v.Alias)
	a.noteSpot(it, v)
	return it
}
