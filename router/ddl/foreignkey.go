package ddl

import (
	"slices"
	"strconv"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// foreignKey reads a foreign key. Each shard can check it by itself if the rows that belong together are on one shard. If not, it strays, and
// needs a table of keys.
func (p *Planner) foreignKey(d *definition, c *pg.Constraint) {
	p.resetKey(d, c)
	t := p.defined(d)
	parent, primary := t, d.primary // of a table that refers to itself
	if name := p.analysis.NewName(c.Pktable); name != d.name {
		table, _ := p.analysis.Table(c.Pktable)
		if table == nil {
			p.analysis.Refuse(&sqltext.Error{Code: codeUndefinedTable, Message: "relation " + quoteName(p.analysis.Unknown(c.Pktable)) + " does not exist"})
			return
		}
		p.analysis.Mention(table)
		parent, primary = table, table.Primary
	}
	from, to := sqltree.Names(c.FkAttrs), sqltree.Names(c.PkAttrs)
	if len(to) == 0 {
		to = primary
	}
	p.referToSingle(d, parent)
	if !topology.Apart(t, parent, from, to) { // the server says what it thinks of a view
		return
	}
	if !d.inherits {
		p.strays = append(p.strays, c)
		return
	}
	p.analysis.Refuse(&sqltext.Error{
		Code:    codeNotSupported,
		Message: "the foreign key from " + quoteName(d.name.Name) + " to " + quoteName(c.Pktable.Relname) + " could refer to a row of another shard",
		Hint: "Child tables (INHERITS) need the shard keys of both tables in it, such as FOREIGN KEY (" +
			d.key + ", …) REFERENCES " + c.Pktable.Relname + " (" + parent.KeyColumn() + ", …). Or leave it out (Django: db_constraint=False).",
	})
}

// defined gives the placement of a table's rows as topology.Apart wants it.
func (p *Planner) defined(d *definition) *topology.Table {
	t := &topology.Table{
		TableName: d.name, Kind: d.kind, Columns: d.columns, Key: slices.IndexFunc(d.columns, func(c topology.Column) bool { return c.Name == d.key }),
	}
	if old := p.schema.Tables[d.name]; old != nil && old.KeyColumn() == d.key {
		t.KeyType, t.Colocation = old.KeyType, old.Colocation
	} else if t.Key >= 0 {
		t.KeyType = topology.KeyTypeOf(t.Columns[t.Key].Type)
	}
	return t
}

// resetBy returns the columns that a foreign key sets to NULL or to their defaults.
func resetBy(c *pg.Constraint) []string {
	const setNull, setDefault = "n", "d" // FKCONSTR_ACTION_SETNULL, _SETDEFAULT of parsenodes.h
	sets := func(action string) bool { return action == setNull || action == setDefault }
	if sets(c.GetFkUpdAction()) || sets(c.GetFkDelAction()) && len(c.FkDelSetCols) == 0 {
		return sqltree.Names(c.FkAttrs)
	}
	return sqltree.Names(c.GetFkDelSetCols())
}

// resetKey refuses a foreign key that would change the shard key of a row, where the table cannot get another placement for that.
func (p *Planner) resetKey(d *definition, c *pg.Constraint) {
	if d.kind.ByKey() && slices.Contains(resetBy(c), d.key) {
		p.refuse("the foreign key would change the shard key "+quoteName(d.name.Name)+"."+quoteName(d.key)+" of a row",
			"Use ON DELETE CASCADE, or SET NULL (…) of the other columns. "+
				"If no rule names the table, you can add the foreign key by a statement of its own: the rows then get another place.")
	}
}

// checkLater has the shards add foreign keys without a look at the rows that are there: the keys to which these refer are not there yet.
func (p *Planner) checkLater(s *pg.AlterTableStmt, table *topology.Table) {
	p.detachStrays(s, table)
	loose := make(map[bool]bool)
	for _, n := range s.Cmds {
		if k := n.GetAlterTableCmd().Def.GetConstraint(); slices.Contains(p.strays, k) {
			loose[k.SkipValidation] = true
			if !table.Partitioned || len(leaves(p.schema, table)) > 0 {
				k.SkipValidation, k.InitiallyValid = true, false
			}
		}
	}
	if len(loose) > 0 && table.Partitioned {
		p.lift(s, table)
	}
	if p.Change.NotValid = loose[true]; len(loose) > 1 {
		p.refuse("only some of the foreign keys are NOT VALID", "Add them by a statement of their own.")
	}
	p.Change.Instead = p.deparse(&pg.Node{Node: &pg.Node_AlterTableStmt{AlterTableStmt: s}})
}

// alterConstraint keeps a foreign key DEFERRABLE if it leads to a table of keys, or will at the table's new placement.
// Its comment says whether the user has made it so, as after bind_key.
func (p *Planner) alterConstraint(table *topology.Table, d *definition, c *pg.Constraint) {
	leads := func(f topology.ForeignKey) bool {
		parent := p.schema.ParentOf(&f)
		return f.Name == c.Conname && parent != nil &&
			(parent.HoldsKeys() || p.Change.Placement != nil && topology.Apart(p.defined(d), parent, f.Columns, f.To))
	}
	if !slices.ContainsFunc(table.ForeignKeys, leads) {
		return
	}
	name, comment := topology.Identifier(c.Conname), "NULL"
	switch {
	case c.Initdeferred:
	case c.Deferrable:
		comment = "'DEFERRABLE'"
	default:
		p.Change.After = append(p.Change.After, "ALTER TABLE "+table.SQL()+" ALTER CONSTRAINT "+name+" DEFERRABLE")
	}
	p.Change.After = append(p.Change.After, "COMMENT ON CONSTRAINT "+name+" ON "+table.SQL()+" IS "+comment)
	if table.Partitioned { // the copies of the foreign key need the comment, too
		p.Change.After = append(p.Change.After, "SELECT "+topology.IndexSchema+".arm_keys("+topology.Literal(table.SQL())+"::pg_catalog.regclass)")
	}
}

// detachStrays takes the foreign keys that may lead to other shards out of new columns with a default, and adds them by commands of their own.
// Within the column they cannot be NOT VALID, so each shard would look for the default among its own rows.
func (p *Planner) detachStrays(s *pg.AlterTableStmt, table *topology.Table) {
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
			case slices.ContainsFunc(p.strays, func(c *pg.Constraint) bool { return c.Pktable == k.Pktable }): // which has a copy of k
				p.strays = append(p.strays, k)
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
func (p *Planner) lift(s *pg.AlterTableStmt, table *topology.Table) {
	parts := leaves(p.schema, table)
	if len(parts) == 0 || !s.Relation.Inh { // there are no rows, or PostgreSQL refuses ONLY
		return
	}
	var taken []string
	for _, t := range p.schema.Tables {
		for i := 0; i < len(t.ForeignKeys) && t.Schema == table.Schema; i++ {
			taken = append(taken, t.ForeignKeys[i].Name)
		}
	}
	for _, n := range s.Cmds {
		k := n.GetAlterTableCmd().Def.GetConstraint()
		if !slices.Contains(p.strays, k) {
			p.refuse("the partitioned table "+quoteName(table.Name)+" cannot get a foreign key over shards together with another change",
				"Add the foreign key by a statement of its own.")
			return
		}
		if k.Conname == "" {
			k.Conname = foreignKeyName(table.Name, sqltree.Names(k.FkAttrs), taken)
		}
		taken = append(taken, k.Conname)
	}
	s.Relation.Schemaname, s.Relation.Relname, p.Change.Lifts = parts[0].Schema, parts[0].Name, table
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

// attach plans to fetch the keys to which the rows of a new partition refer. PostgreSQL checks these rows by the foreign keys of its ancestors.
func (p *Planner) attach(table, part *topology.Table) {
	if part.Partitioned { // it gets copies of the triggers of its new parent, which have the same names
		p.Change.Unfences = append(p.Change.Unfences, part)
	}
	for _, whole := range p.schema.WithWholes(table) {
		for i := range whole.ForeignKeys {
			if f := &whole.ForeignKeys[i]; p.schema.LeadsToKeys(f) {
				p.Change.Validates = append(p.Change.Validates, Validated{Table: whole, Key: f, Rows: part})
			}
		}
	}
}

// releaseKeys removes the keys of a partition before it is detached from table. They outlast the rows that referred to them, and would be in the way.
func (p *Planner) releaseKeys(table, part *topology.Table) {
	if !slices.Contains(table.Parts, part.TableName) {
		return
	}
	if p.result.Scope == Bare && len(p.schema.KeysAbove(table)) > 0 { // only the shards without such keys would detach it
		p.refuse("a foreign key across shards refers to "+quoteName(table.Name)+", so a partition cannot be detached concurrently", "Leave out CONCURRENTLY.")
		return
	}
	for _, keys := range p.schema.KeysAbove(table) {
		if !strings.HasSuffix(keys.Name, topology.HereSuffix) {
			p.Change.Before = append(p.Change.Before,
				"SELECT "+topology.IndexSchema+".release_partition("+topology.Literal(keys.Name)+", "+topology.Literal(part.SQL())+"::pg_catalog.regclass)")
		}
	}
}

// logKeys has the tables of keys become logged or unlogged with their parent. A logged table cannot refer to an unlogged one, which decides the order.
func (p *Planner) logKeys(parent *topology.Table, logged bool) {
	how := map[bool]string{true: " SET LOGGED", false: " SET UNLOGGED"}[logged]
	for _, name := range p.schema.KeysOf(parent) {
		list := &p.Change.Before
		if strings.HasSuffix(name.Name, topology.HereSuffix) == logged {
			list = &p.Change.After
		}
		*list = append(*list, "ALTER TABLE "+name.SQL()+how)
	}
}

// inherit refuses INHERIT for a table that has a foreign key over shards: an UPDATE of its parent would not fire the triggers that report missing keys.
func (p *Planner) inherit(child *topology.Table) {
	for i := range child.ForeignKeys {
		if f := &child.ForeignKeys[i]; p.schema.LeadsToKeys(f) {
			p.refuse("the foreign key "+quoteName(f.Name)+" of "+quoteName(child.Name)+" could refer to a row of another shard",
				"Child tables cannot have such a foreign key. Drop it first: ALTER TABLE "+child.Name+" DROP CONSTRAINT "+topology.Identifier(f.Name))
			return
		}
	}
}
