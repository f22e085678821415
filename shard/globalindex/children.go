package globalindex

import (
	"slices"
	"strings"

	"shardproxy/topology"
)

// Child is a table whose rows are co-located with those of another one, its parent, directly or by way of others.
// The statements are about the children of some rows of the parent, which the parameters name.
type Child struct {
	Table  *topology.Table
	Read   string // gives the rows as text, and locks them
	Delete string

	// Keys and ReadKeys are set for a table of counterparts (topology.HereSuffix), which only its owner may use. For other roles, ReadKeys gives the keys of
	// all rows that may be listed there, and Caller.FindKeys lists them on their new shard. The old counterparts are deleted with their rows.
	Keys, ReadKeys string
}

// Children returns the tables that are co-located with parent, each after the tables to which it refers.
// The parameters of their statements locate the parent's rows: an array of table OIDs, and an array of ctids.
func Children(schema *topology.Schema, parent *topology.Table) []Child {
	return withChildren(schema, []*topology.Table{parent}, func(*topology.Table, string) string {
		return "h.ctid = ANY ($2::pg_catalog.text[]::pg_catalog.tid[]) AND (h.tableoid, h.ctid) IN" +
			" (SELECT u.o::pg_catalog.oid, u.c::pg_catalog.tid" +
			" FROM ROWS FROM (pg_catalog.unnest($1::pg_catalog.text[]), pg_catalog.unnest($2::pg_catalog.text[])) AS u(o, c))"
	}, false)
}

// Followers is Children for all rows that get a new shard key with those of t (topology.Schema.Followers), and for the rows that are co-located with these.
// The rows of t are among them. The parameter is an array of the new keys as text.
func Followers(schema *topology.Schema, t *topology.Table) []Child {
	return withChildren(schema, schema.Followers(t), func(follower *topology.Table, alias string) string {
		return alias + "." + topology.Identifier(follower.KeyColumn()) + " = ANY ($1::pg_catalog.text[]::" + t.KeyType.Type() + "[])"
	}, true)
}

// withChildren returns the statements for the child rows of the parent rows that meet a condition. If themselves is true, it includes those parent rows.
func withChildren(schema *topology.Schema, parents []*topology.Table, condition func(parent *topology.Table, alias string) string, themselves bool) []Child {
	var tables []*topology.Table
	conditions := make(map[*topology.Table]string)
	var add func(t *topology.Table, parents string)
	add = func(t *topology.Table, parents string) {
		for _, g := range schema.Tables {
			if g.Colocation == nil || g.Colocation.Table != t.TableName || conditions[g] != "" {
				continue
			}
			of := "FROM " + g.SQL() + " AS t WHERE t." + topology.Identifier(g.KeyColumn()) +
				" IN (SELECT h." + topology.Identifier(g.Colocation.Column) + " " + parents + ")"
			tables, conditions[g] = append(tables, g), of
			if g.Schema != topology.IndexSchema {
				add(g, strings.Replace(of, " AS t WHERE t.", " AS h WHERE h.", 1))
			}
		}
	}
	for _, parent := range parents {
		if themselves {
			tables, conditions[parent] = append(tables, parent), "FROM "+parent.SQL()+" AS t WHERE "+condition(parent, "t")
		}
		add(parent, "FROM "+parent.SQL()+" AS h WHERE "+condition(parent, "h"))
	}
	list := make([]Child, 0, len(tables))
	for _, g := range schema.ParentsFirst(tables) {
		child := Child{Table: g, Read: "SELECT ROW(t.*)::pg_catalog.text " + conditions[g] + " FOR UPDATE OF t", Delete: "DELETE " + conditions[g]}
		if keys, isHere := strings.CutSuffix(g.Name, topology.HereSuffix); isHere && g.Schema == topology.IndexSchema && len(g.ForeignKeys) > 0 {
			if rows := conditions[schema.ParentOf(&g.ForeignKeys[0])]; rows != "" {
				child.Keys, child.ReadKeys = keys, readKeys(g, rows)
			}
		}
		list = append(list, child)
	}
	return list
}

// readKeys returns the query for the keys of some rows, in the form of their table of keys. rows is its FROM and WHERE.
func readKeys(here *topology.Table, rows string) string {
	f := &here.ForeignKeys[0]
	var columns []string
	for _, c := range here.Columns {
		if at := slices.Index(f.Columns, c.Name); at >= 0 {
			columns = append(columns, "t."+topology.Identifier(f.To[at]))
		}
	}
	list := strings.Join(columns, ", ")
	return "SELECT ROW(" + list + ")::pg_catalog.text " + rows + " AND pg_catalog.num_nulls(" + list + ") = 0"
}
