package router

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// AwaitedKey is a foreign key that a BEFORE trigger may satisfy by a deferred statement:
// it inserts the parent of the new row, or removes the children of the old one. The check of that foreign key waits until the deferred statements have run.
type AwaitedKey struct {
	Table *topology.Table
	Key   *topology.ForeignKey
	Keys  string // the table of keys to which it leads; "": it leads to the parent itself
}

// SQL returns the name for SET CONSTRAINTS.
func (k AwaitedKey) SQL() string {
	return topology.TableName{Schema: k.Table.Schema, Name: k.Key.Name}.SQL()
}

// MakeDeferrable returns the statement after which the check can wait.
func (k AwaitedKey) MakeDeferrable() string {
	return "ALTER TABLE " + k.Table.SQL() + " ALTER CONSTRAINT " + topology.Identifier(k.Key.Name) + " DEFERRABLE"
}

// UndeferrableKeys returns the AwaitedKeys of all triggers that need MakeDeferrable.
func UndeferrableKeys(schema *topology.Schema, env *Env) []AwaitedKey {
	a := newAnalysis(nil, env, "", nil)
	a.schema = schema
	for _, table := range schema.Special() {
		for i := range table.Fires {
			if t, fn := &table.Fires[i], schema.Routine(table.Fires[i].Function); t.Before && table.Placed() && fn != nil && fn.Sending != "" {
				a.triggering().fireOne(table, t, fn)
			}
		}
	}
	list := slices.DeleteFunc(a.t.Effects.Awaited, func(k AwaitedKey) bool { return k.Key.Deferrable })
	slices.SortFunc(list, func(a, b AwaitedKey) int { return strings.Compare(a.SQL(), b.SQL()) })
	return list
}

func (e *Effects) addAwaited(keys ...AwaitedKey) {
	for _, k := range keys {
		if !slices.Contains(e.Awaited, k) {
			e.Awaited = append(e.Awaited, k)
		}
	}
}

// awaitKeys notes the foreign keys that have to wait for n, a deferred statement of a BEFORE trigger. It refuses the trigger where waiting does not help.
func (b *triggerReader) awaitKeys(p *placer, n *pg.Node) {
	written, does := b.writtenBy(p, n), fires(n)
	target, set := writes(n)
	sets := func(columns []string) bool {
		return slices.ContainsFunc(set, func(n *pg.Node) bool { return slices.Contains(columns, n.GetResTarget().GetName()) })
	}
	for i := range b.of.ForeignKeys {
		f := &b.of.ForeignKeys[i]
		switch parent := b.schema.KeyParent(f); {
		case b.trigger.Events&(topology.OnInsert|topology.OnUpdate) == 0, !slices.Contains(written, parent), does&topology.OnInsert == 0 && !sets(f.To):
		case !f.Colocation:
			b.await(b.of, f)
		case target != nil:
			b.refuse("it creates the row of "+quoteName(parent.Name)+" that decides the shard of the new row",
				"Insert the parent row first, or give this table a shard key.")
		}
	}
	if b.trigger.Events&topology.OnDelete == 0 {
		return
	}
	for _, child := range p.t.Tables {
		for i := range child.ForeignKeys {
			switch f, changed := &child.ForeignKeys[i], slices.Contains(written, child); {
			case b.schema.KeyParent(f) != b.of:
			case b.schema.LeadsToKeys(f), changed && !f.Cascades && !f.Resets && (does&topology.OnDelete != 0 || sets(f.Columns)):
				b.await(child, f)
			case f.Cascades && (!changed || sets(f.Columns)), f.Resets && does != topology.OnInsert, f.Resets && !changed:
				b.refuse("it uses "+quoteName(child.Name)+", which a foreign key has changed by the time that other shards are asked",
					"Move that statement to a trigger of "+quoteName(child.Name)+", or send it before the DELETE.")
			}
		}
	}
}

func (b *triggerReader) await(table *topology.Table, f *topology.ForeignKey) {
	k := AwaitedKey{Table: table, Key: f}
	if b.schema.LeadsToKeys(f) {
		k.Keys = b.schema.ParentOf(f).Name
	} else if f.Late {
		return
	}
	b.outer.t.Effects.addAwaited(k)
}
