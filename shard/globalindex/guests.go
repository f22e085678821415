package globalindex

import (
	"slices"
	"strings"

	"shardproxy/topology"
)

// Guest is a table whose rows live with those of another one, its host, directly or by way of others. The statements are about the guests of some rows of the
// host, which the parameters name.
type Guest struct {
	Table  *topology.Table
	Read   string // gives the rows as text, and locks them
	Delete string

	// Only the owner may use a table of ours that marks rows to which others refer (topology.HereSuffix). For other roles, ReadKeys gives the keys of all
	// rows that the table may mark, and Caller.FindKeys marks them on their new shard. The old marks go with their rows.
	Keys, ReadKeys string
}

// Guests gives the tables that live with host. Each comes behind those to which its rows refer. The parameters are the places of the host's rows: an array of the
// tables that have them, and one of ctids.
func Guests(schema *topology.Schema, host *topology.Table) []Guest {
	return withGuests(schema, []*topology.Table{host}, func(*topology.Table, string) string {
		return "h.ctid = ANY ($2::pg_catalog.text[]::pg_catalog.tid[]) AND (h.tableoid, h.ctid) IN" +
			" (SELECT u.o::pg_catalog.oid, u.c::pg_catalog.tid FROM ROWS FROM (pg_catalog.unnest($1::pg_catalog.text[]), pg_catalog.unnest($2::pg_catalog.text[])) AS u(o, c))"
	}, false)
}

// Followers is Guests for all rows that get a new shard key with those of t (topology.Schema.Followers), and for the rows that live with these. The rows of t are
// among them. The parameter is an array of the new keys as text.
func Followers(schema *topology.Schema, t *topology.Table) []Guest {
	return withGuests(schema, schema.Followers(t), func(follower *topology.Table, alias string) string {
		return alias + "." + topology.Identifier(follower.KeyColumn()) + " = ANY ($1::pg_catalog.text[]::" + t.KeyType.Type() + "[])"
	}, true)
}

// withGuests gives the guests of the rows of hosts that meet a condition, and with themselves also these rows.
func withGuests(schema *topology.Schema, hosts []*topology.Table, condition func(host *topology.Table, alias string) string, themselves bool) []Guest {
	var tables []*topology.Table
	conditions := make(map[*topology.Table]string)
	var add func(t *topology.Table, hosts string)
	add = func(t *topology.Table, hosts string) {
		for _, g := range schema.Tables {
			if g.Home == nil || g.Home.Table != t.TableName || conditions[g] != "" {
				continue
			}
			of := "FROM " + g.SQL() + " AS t WHERE t." + topology.Identifier(g.KeyColumn()) + " IN (SELECT h." + topology.Identifier(g.Home.Column) + " " + hosts + ")"
			tables, conditions[g] = append(tables, g), of
			if g.Schema != topology.IndexSchema {
				add(g, strings.Replace(of, " AS t WHERE t.", " AS h WHERE h.", 1))
			}
		}
	}
	for _, host := range hosts {
		if themselves {
			tables, conditions[host] = append(tables, host), "FROM "+host.SQL()+" AS t WHERE "+condition(host, "t")
		}
		add(host, "FROM "+host.SQL()+" AS h WHERE "+condition(host, "h"))
	}
	list := make([]Guest, 0, len(tables))
	for _, g := range schema.ParentsFirst(tables) {
		guest := Guest{Table: g, Read: "SELECT ROW(t.*)::pg_catalog.text " + conditions[g] + " FOR UPDATE OF t", Delete: "DELETE " + conditions[g]}
		if keys, marks := strings.CutSuffix(g.Name, topology.HereSuffix); marks && g.Schema == topology.IndexSchema && len(g.ForeignKeys) > 0 {
			if rows := conditions[schema.ParentOf(&g.ForeignKeys[0])]; rows != "" {
				guest.Keys, guest.ReadKeys = keys, readKeys(g, rows)
			}
		}
		list = append(list, guest)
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
