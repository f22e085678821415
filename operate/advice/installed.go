package advice

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// installed returns the schema that the proxies see when the tables have their global indexes and tables of keys. relations are those of the application,
// and bare is their schema. The added tables are complete only as far as the router looks at them.
func (d *Database) installed(bare *topology.Schema, relations map[uint32]*topology.Relation) *topology.Schema {
	relations = maps.Clone(relations)
	next := uint32(math.MaxUint32) // no OID of the application is that high
	add := func(t topology.Table) uint32 {
		next--
		t.Key, t.Fenced = -1, true
		relations[next] = &topology.Relation{Table: t}
		return next
	}
	edit := func(t *topology.Table) *topology.Relation {
		r := *relations[d.oids[t.TableName]]
		r.ForeignKeys, r.Watches = slices.Clone(r.ForeignKeys), slices.Clone(r.Watches)
		relations[d.oids[t.TableName]] = &r
		return &r
	}
	for _, t := range bare.Tables {
		for i := range t.Uniques {
			if u := &t.Uniques[i]; bare.Keeps(t, u) {
				add(entriesOf(t, u))
			} else if drawn, ok := t.DrawnBy(u); ok {
				r := edit(t)
				r.Watches = append(r.Watches, drawn.Watch())
			}
		}
	}
	keyTables := map[string]uint32{}
	for i, ref := range globalindex.Unbound(bare) {
		keys := fmt.Sprint(ref.Parent.TableName, " ", strings.Join(ref.Key.To, " "))
		if keyTables[keys] == 0 {
			table, here := keyTablesOf(keys, &ref)
			keyTables[keys] = add(table)
			add(here)
		}
		r := edit(ref.Table)
		f := &r.ForeignKeys[slices.IndexFunc(r.ForeignKeys, func(f topology.ForeignKey) bool { return f.Name == ref.Key.Name })]
		trigger := topology.Referrer{Table: ref.Table, Key: ref.Key, Keys: keys}.NewTrigger(topology.Tag(i+1), 0).Trigger
		f.Parent, f.UserDeferrable, f.Deferrable, f.Triggers = keyTables[keys], f.Deferrable, true, []string{trigger}
	}
	return d.schemaOf(relations, bare.Rules)
}

// schemaOf places relations as a cluster of this version does.
func (d *Database) schemaOf(relations map[uint32]*topology.Relation, rules topology.KeyRules) *topology.Schema {
	described := d.described
	described.Relations = relations
	described.Levels = topology.Levels{Needed: topology.KnownLevel, Installed: topology.KnownLevel, ByOwners: true}
	return topology.NewSchema(described, rules)
}

func entriesOf(t *topology.Table, u *topology.Unique) topology.Table {
	const oidInt8 = 20
	columns := []topology.Column{{Name: topology.EntryPlace, Type: oidInt8}, entryKey(t)}
	for _, name := range u.Columns {
		columns = append(columns, columnOf(t, name))
	}
	return topology.Table{TableName: topology.EntriesName(t.Schema, u.Name), Columns: columns, Entries: u.Definition}
}

// keyTablesOf returns the table of keys for a foreign key, and the table of its counterparts.
func keyTablesOf(keys string, ref *globalindex.Reference) (table, here topology.Table) {
	table = topology.Table{TableName: topology.TableName{Schema: topology.IndexSchema, Name: keys}, Entries: topology.LocalKeysComment}
	for _, name := range ref.Key.To {
		table.Columns = append(table.Columns, columnOf(ref.Parent, name))
	}
	return table, topology.Table{
		TableName: topology.TableName{Schema: topology.IndexSchema, Name: keys + topology.HereSuffix}, Entries: topology.CounterpartsComment,
		Columns:     append(slices.Clone(table.Columns), entryKey(ref.Parent)),
		ForeignKeys: []topology.ForeignKey{{Parent: ref.Key.Parent, Columns: ref.Key.To, To: ref.Key.To}},
	}
}

// entryKey returns the column of an entry or counterpart that has the shard key of a row of t.
func entryKey(t *topology.Table) topology.Column {
	key := columnOf(t, t.KeyColumn())
	key.Name = topology.EntryKey
	return key
}

func columnOf(t *topology.Table, name string) topology.Column {
	if at := t.ColumnIndex(name); at >= 0 {
		return t.Columns[at]
	}
	return topology.Column{}
}
