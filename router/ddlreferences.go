package router

import (
	"slices"
	"strconv"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// detachStrays takes the foreign keys that may lead to other shards out of new columns with a default, and adds them by commands of their own. Within the column they
// cannot be NOT VALID, so each shard would look for the default among its own rows.
func (a *definer) detachStrays(s *pg.AlterTableStmt, table *topology.Table) {
	for _, n := range s.Cmds {
		c := n.GetAlterTableCmd()
		def := c.Def.GetColumnDef()
		if c.Subtype != pg.AlterTableType_AT_AddColumn || newColumn(def).Default == 0 ||
			c.MissingOk && slices.ContainsFunc(table.Columns, func(c topology.Column) bool { return c.Name == def.Colname }) {
			continue
		}
		var stray *pg.Constraint // to which DEFERRABLE and the like belong that follow
		def.Constraints = slices.DeleteFunc(def.Constraints, func(n *pg.Node) bool {
			switch k := n.GetConstraint(); {
			case slices.ContainsFunc(a.strays, func(c *pg.Constraint) bool { return c.Pktable == k.Pktable }): // which has a copy of k
				a.strays = append(a.strays, k)
				stray, k.FkAttrs = k, []*pg.Node{{Node: &pg.Node_String_{String_: &pg.String{Sval: def.Colname}}}}
				s.Cmds = append(s.Cmds, &pg.Node{Node: &pg.Node_AlterTableCmd{AlterTableCmd: &pg.AlterTableCmd{
					Subtype: pg.AlterTableType_AT_AddConstraint, Def: n, Behavior: pg.DropBehavior_DROP_RESTRICT,
				}}})
			case stray == nil:
			case k.Contype == pg.ConstrType_CONSTR_ATTR_DEFERRABLE:
				stray.Deferrable = true
			case k.Contype == pg.ConstrType_CONSTR_ATTR_DEFERRED:
				stray.Deferrable, stray.Initdeferred = true, true
			case k.Contype != pg.ConstrType_CONSTR_ATTR_NOT_DEFERRABLE && k.Contype != pg.ConstrType_CONSTR_ATTR_IMMEDIATE:
				stray = nil
			}
			return stray != nil
		})
	}
}

// lift has ALTER TABLE add the foreign keys of a partitioned table to one of its partitions, because PostgreSQL before 18 takes none that is NOT VALID for the
// partitioned table itself. They go to that table when they lead to their tables of keys.
func (a *definer) lift(s *pg.AlterTableStmt, table *topology.Table) {
	parts := leaves(a.schema, table)
	if len(parts) == 0 || !s.Relation.Inh { // there are no rows, or PostgreSQL refuses ONLY
		return
	}
	var taken []string
	for _, t := range a.schema.Tables {
		for i := 0; i < len(t.ForeignKeys) && t.Schema == table.Schema; i++ {
			taken = append(taken, t.ForeignKeys[i].Name)
		}
	}
	for _, n := range s.Cmds {
		k := n.GetAlterTableCmd().Def.GetConstraint()
		if !slices.Contains(a.strays, k) {
			a.refuse(&Error{
				Code: codeNotSupported, Message: "the partitioned table " + quoteName(table.Name) + " cannot get a foreign key over shards together with another change",
				Hint: "Add the foreign key by a statement of its own.",
			})
			return
		}
		if k.Conname == "" {
			k.Conname = foreignKeyName(table.Name, names(k.FkAttrs), taken)
		}
		taken = append(taken, k.Conname)
	}
	s.Relation.Schemaname, s.Relation.Relname, a.t.Lifts = parts[0].Schema, parts[0].Name, table
}

// leaves returns the tables that hold the rows of a partitioned table.
func leaves(schema *topology.Schema, table *topology.Table) []*topology.Table {
	return slices.DeleteFunc(schema.WithParts(table), func(t *topology.Table) bool { return t.Partitioned })
}

// foreignKeyName returns the name that PostgreSQL gives to a foreign key: see ChooseConstraintName and makeObjectName in its source.
func foreignKeyName(table string, columns, taken []string) string {
	const nameMax = 63
	list := strings.Join(columns, "_")
	for n, label := 1, "fkey"; ; n, label = n+1, "fkey"+strconv.Itoa(n) {
		first, second := len(table), len(list)
		for first+second+len(label)+2 > nameMax {
			if first > second {
				first--
			} else {
				second--
			}
		}
		if name := strings.ToValidUTF8(table[:first]+"_"+list[:second]+"_"+label, ""); !slices.Contains(taken, name) {
			return name
		}
	}
}

// attach has the keys brought to which the rows of a new partition of table refer: PostgreSQL checks them by the foreign keys of the tables above it.
func (a *definer) attach(table, part *topology.Table) {
	if part.Partitioned {
		a.t.Attaches = part
	}
	for _, whole := range a.schema.WithWholes(table) {
		for i := range whole.ForeignKeys {
			if f := &whole.ForeignKeys[i]; a.schema.LeadsToKeys(f) {
				a.t.Validates = append(a.t.Validates, Validated{Table: whole, Key: f, Keys: a.schema.ParentOf(f).Name, Rows: part})
			}
		}
	}
}

// inherit refuses to make a table a child table that has a foreign key over shards: an UPDATE of its parent would not fire the triggers that tell of missing keys.
func (a *definer) inherit(child *topology.Table) {
	for i := range child.ForeignKeys {
		if f := &child.ForeignKeys[i]; a.schema.LeadsToKeys(f) {
			a.refuse(&Error{
				Code: codeNotSupported, Message: "the foreign key " + quoteName(f.Name) + " of " + quoteName(child.Name) + " could refer to a row of another shard",
				Hint: "Child tables cannot have such a foreign key. Drop it first: ALTER TABLE " + child.Name + " DROP CONSTRAINT " + topology.Identifier(f.Name),
			})
			return
		}
	}
}
