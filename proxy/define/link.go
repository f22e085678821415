package define

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// link is a foreign key from or to a table that gets another placement. Rows cannot change their shards under most foreign keys: a shard would miss the
// parent of a row that arrives, and delete the children of a row that leaves. So such a foreign key is dropped, and made anew when both of its tables have
// their rows.
type link struct {
	table, parent *topology.Table // before the change; parent is the application's table, even if the foreign key refers to a table of keys
	key           *topology.ForeignKey
	bound         bool // it leads to a table of keys
	loose         bool // the user has made it NOT VALID

	definition string // as the user wrote it, without NOT VALID; "": it was not dropped
	comment    string
	added      bool // it has been created again
}

// linksOf returns the foreign keys from and to some tables.
func linksOf(schema *topology.Schema, tables []*topology.Table) (list []*link) {
	parents := schema.KeyParents()
	for _, t := range schema.Tables {
		for i := 0; i < len(t.ForeignKeys) && t.Schema != topology.IndexSchema; i++ {
			l := &link{table: t, key: &t.ForeignKeys[i], loose: t.ForeignKeys[i].Unchecked}
			if l.parent = schema.ParentOf(l.key); l.parent != nil && l.parent.HoldsKeys() {
				l.parent, l.bound = parents[l.parent.Name], true
			}
			if l.parent != nil && (slices.Contains(tables, t) || slices.Contains(tables, l.parent)) {
				list = append(list, l)
			}
		}
	}
	slices.SortFunc(list, func(a, b *link) int {
		return cmp.Or(a.table.Compare(b.table.TableName), strings.Compare(a.key.Name, b.key.Name))
	})
	return list
}

// dropLinks returns the SQL that drops foreign keys with their counterparts. It notes in each link how to make the foreign key again.
func (s *change) dropLinks(links []*link) (statements []string, err error) {
	if len(links) == 0 {
		return nil, nil
	}
	values := make([]string, len(links))
	for i, l := range links {
		values[i] = fmt.Sprintf("(%d, %s, %s)", i, regclasses([]*topology.Table{l.table}), topology.Literal(l.key.Name))
	}
	rows, err := s.QueryFirst(
		fmt.Sprintf(`SELECT %[1]s.pg_get_constraintdef(c.oid), %[1]s.obj_description(c.oid, 'pg_constraint') FROM (VALUES %[2]s) v(n, rel, name)
		LEFT JOIN pg_catalog.pg_constraint c ON c.conrelid = v.rel AND c.conname = v.name ORDER BY v.n`, topology.CatalogSchema, strings.Join(values, ", ")))
	if err != nil {
		return nil, err
	}
	schema := s.own()
	var forget []string
	for i, l := range links {
		l.definition, l.comment = strings.TrimSuffix(rows[i][0], " NOT VALID"), rows[i][1]
		statements = append(statements, l.drop(l.table))
		if r, ok := schema.ReferrerOf(l.table, l.key); ok && r.Tag != 0 {
			forget = append(forget, globalindex.DisarmReferrers(l.table, otherReferrers(schema, l.table, links)), globalindex.ForgetCounterparts(r.Keys, r.Tag))
		}
	}
	return append(statements, forget...), nil
}

// otherReferrers returns the triggers for the counterparts of those foreign keys of a table that are not among links.
func otherReferrers(schema *topology.Schema, t *topology.Table, links []*link) (triggers []string) {
	for i := range t.ForeignKeys {
		f := &t.ForeignKeys[i]
		if r, ok := schema.ReferrerOf(t, f); ok && !slices.ContainsFunc(links, func(l *link) bool { return l.key == f }) {
			triggers = append(triggers, r.Trigger)
		}
	}
	return triggers
}

func (l *link) drop(on *topology.Table) string {
	return "ALTER TABLE " + on.SQL() + " DROP CONSTRAINT " + topology.Identifier(l.key.Name)
}

func (l *link) add(on *topology.Table) string {
	return "ALTER TABLE " + on.SQL() + " ADD CONSTRAINT " + topology.Identifier(l.key.Name) + " " + l.definition
}

// standIn returns the table that gets the foreign key while it is NOT VALID. PostgreSQL before 18 takes no such foreign key for a partitioned table, so a
// partition stands in. The result is nil if there is none, and so no row.
func (l *link) standIn(schema *topology.Schema) *topology.Table {
	for _, t := range schema.WithPartitions(schema.Tables[l.table.TableName]) {
		if !t.Partitioned {
			return t
		}
	}
	return nil
}

// validate returns the SQL that checks the foreign key, which standIn has.
func (l *link) validate(standIn *topology.Table) string {
	if standIn.TableName != l.table.TableName {
		return l.drop(standIn) + "; " + l.add(l.table)
	}
	return "ALTER TABLE " + l.table.SQL() + " VALIDATE CONSTRAINT " + topology.Identifier(l.key.Name)
}
