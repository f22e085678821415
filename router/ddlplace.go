package router

import (
	"maps"
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// Place is a new place for the rows of a table.
type Place struct {
	Table   *topology.Table   // as it was before
	Key     string            // its shard key from then on; topology.SingleKey: the first shard gets all rows; "": every shard does, unless Home says otherwise
	Home    string            // the column by which its rows live with others: see topology.Home
	Guests  []*topology.Table // the tables that live with it, and follow it: see topology.Schema.Guests
	Runs    bool              // the statement itself has to run behind that
	Then    string            // with Runs: the shard key that the table gets behind the statement
	Returns bool              // with Runs: behind the statement, tables go back to the rows with which they lived, if the types of the keys still allow it

	// Holds is for ALTER TABLE … SET (shardproxy.hold), which changes nothing: until the transaction ends, it alone uses these tables. They are the table,
	// its guests, and those that a foreign key connects with them.
	Holds []*topology.Table
}

// There reports whether the rows have that place already.
func (p *Place) There() bool {
	return !p.Runs && p.Table.RuleKey() == p.Key+p.Home && p.Table.Settled == (p.Home != "")
}

// Back gives the statement that takes the change back.
func (p *Place) Back() string {
	option := "reference"
	switch t := p.Table; {
	case t.Settled:
		option = "parent = " + identifier(t.KeyColumn())
	case t.Kind == topology.Single:
		option = "single"
	case t.Kind == topology.Sharded:
		option = "key = " + identifier(t.KeyColumn())
	}
	return "ALTER TABLE " + fullName(p.Table) + " SET (" + ownOptions + "." + option + ")"
}

// HeldBy reports whether the statement must wait for a table.
func (t *Template) HeldBy(held map[topology.TableName]topology.TableHold) bool {
	return slices.ContainsFunc(t.Tables, func(table *topology.Table) bool {
		hold := held[table.TableName]
		return hold == topology.HoldAll || hold != 0 && (t.Write || t.Hides)
	})
}

// ownOptions is what stands before the names of our options for tables.
const ownOptions = "shardproxy"

// placeOption gives the option of ALTER TABLE … SET (shardproxy.key = column), (shardproxy.parent = column) or (shardproxy.reference), nil if the statement is another.
func placeOption(s *pg.AlterTableStmt) *pg.DefElem {
	for _, n := range s.Cmds {
		for _, o := range n.GetAlterTableCmd().GetDef().GetList().GetItems() {
			if e := o.GetDefElem(); e.GetDefnamespace() == ownOptions && n.GetAlterTableCmd().Subtype == pg.AlterTableType_AT_SetRelOptions {
				return e
			}
		}
	}
	return nil
}

// setPlace reads ALTER TABLE … SET (shardproxy.…).
func (a *definer) setPlace(s *pg.AlterTableStmt, table *topology.Table, o *pg.DefElem) {
	column := o.Arg.GetString_().GetSval()
	if t := o.Arg.GetTypeName(); t != nil {
		column = last(names(t.Names))
	}
	p := &Place{Table: table}
	switch {
	case len(s.Cmds) > 1 || len(s.Cmds[0].GetAlterTableCmd().Def.GetList().Items) > 1:
		a.refuse(&Error{Code: codeNotSupported, Message: "the place of rows cannot be changed together with something else", Hint: "Write a statement for each."})
		return
	case o.Defname == "reference" && o.Arg == nil:
	case o.Defname == "single" && o.Arg == nil:
		p.Key = topology.SingleKey
	case o.Defname == "hold" && o.Arg == nil:
		p.Holds = a.schema.WithNeighbours(append([]*topology.Table{table}, a.schema.Guests(table)...))
	case o.Defname == "key" && column != "":
		p.Key = column
	case o.Defname == "parent" && column != "":
		p.Home = column
	default:
		a.refuse(&Error{
			Code: "22023", Message: "unrecognized parameter \"" + ownOptions + "." + o.Defname + "\"",
			Hint: "There are shardproxy.key = column, shardproxy.parent = column, shardproxy.reference, and shardproxy.single.",
		})
		return
	}
	if column != "" && columnIndex(table, column) < 0 {
		a.refuse(&Error{Code: "42703", Message: "column " + quoteName(column) + " of relation " + quoteName(table.Name) + " does not exist"})
		return
	}
	a.changePlace(p)
}

// dropKey has the rows of a table get the place that the rules have for it without its shard key.
func (a *definer) dropKey(table *topology.Table, d *definition) {
	rules := a.schema.Rules
	if rules.Unhold(d.name).Column != "" {
		rules.Explicit = maps.Clone(rules.Explicit)
		delete(rules.Explicit, d.name)
	} else {
		a.t.Mark = &TableMark{d.name, ""}
	}
	kind, key, _, err := rules.Place(d.name, d.columns)
	p := &Place{Table: table, Runs: true}
	if kind == topology.Sharded && err == nil {
		p.Key = d.columns[key].Name
	}
	if err != nil || p.Key != "" && columnIndex(table, p.Key) < 0 {
		a.keyAltered(table)
		return
	}
	a.changePlace(p)
}

// changePlace has the rows of a table get another place, if they can.
func (a *definer) changePlace(p *Place) {
	t := p.Table
	refuse := func(why, hint string) {
		a.refuse(&Error{Code: codeNotSupported, Message: "the rows of " + quoteName(t.Name) + " cannot get another place: " + why, Hint: hint})
	}
	var err error
	if p.Key != "" {
		_, _, _, err = topology.KeyRules{Explicit: map[topology.TableName]string{t.TableName: p.Key}}.Place(t.TableName, t.Columns)
	}
	p.Guests = a.schema.Guests(t)
	switch {
	case !t.Placed() || t.Schema == topology.IndexSchema:
		refuse("it is no table of rows", "")
	case !a.schema.Indexed || !t.Fenced:
		refuse("the shards lack fences, or what foreign keys and unique values need", "Run first: shardctl fence install, and shardctl unique build")
	case t.Problem != "":
		refuse(t.Problem, "")
	case err != nil:
		refuse(err.Error(), "Choose another column.")
	case t.InParts() || t.InFamily():
		refuse("it has partitions or child tables, or is one", "Create a new table and copy the rows.")
	case slices.ContainsFunc(t.ForeignKeys, func(f topology.ForeignKey) bool { return f.Resets && slices.Contains(f.Columns, p.Key) }):
		refuse("a foreign key would change the shard key "+quoteName(p.Key)+" of a row", "Drop that foreign key, or make it anew with ON DELETE CASCADE.")
	case a.tiedToSingle(p) != nil:
		refuse("a foreign key would lead from other shards to a single table", "Give "+quoteName(a.tiedToSingle(p).Name)+" that place first.")
	case p.Home != "" && a.schema.HomeKey(t, p.Home) == nil:
		refuse("column "+quoteName(p.Home)+" does not say to which row of a sharded table they belong", "It must be NOT NULL, and by itself a foreign key that is ON DELETE CASCADE and not DEFERRABLE.")
	case p.Home != "" && slices.Contains(p.Guests, a.schema.KeyParent(a.schema.HomeKey(t, p.Home))):
		refuse("column "+quoteName(p.Home)+" refers to rows that live with them", "Give that table another place first.")
	default:
		a.t.Places = p
	}
}

// placeByKeys reads what the new foreign keys of ALTER TABLE mean for the place of the rows. A column that one of them resets cannot be the shard key.
func (a *definer) placeByKeys(s *pg.AlterTableStmt, table *topology.Table, d *definition) {
	plain := true // the statement computes no values, so it does the same at any place
	for _, n := range s.Cmds {
		switch c := n.GetAlterTableCmd(); c.Subtype {
		case pg.AlterTableType_AT_AddConstraint:
			d.reset = append(d.reset, resetBy(c.Def.GetConstraint())...)
		case pg.AlterTableType_AT_DropConstraint, pg.AlterTableType_AT_DropNotNull:
		case pg.AlterTableType_AT_AddColumn:
			for _, k := range columnConstraints(c.Def.GetColumnDef()) {
				d.reset = append(d.reset, resetBy(k)...)
			}
			plain = false
		default:
			plain = false
		}
	}
	first := s.Cmds[0].GetAlterTableCmd()
	if k := first.Def.GetConstraint(); len(s.Cmds) == 1 && first.Subtype == pg.AlterTableType_AT_AddConstraint && k.GetContype() == pg.ConstrType_CONSTR_FOREIGN && !k.SkipValidation &&
		!table.InFamily() && a.schema.Undecided(table) && a.lives(d, k) {
		a.t.Settles = append([]*topology.Table{table}, a.schema.WouldFollow(table)...)
	}
	if !plain || table.Kind != topology.Sharded || !slices.Contains(d.reset, d.key) || !a.schema.MayChoose(d.name) {
		return
	}
	p := &Place{Table: table, Runs: true}
	for _, f := range table.ForeignKeys {
		if f.Resets {
			d.reset = append(d.reset, f.Columns...)
		}
	}
	p.Key, _ = a.schema.Fallback(d.name, d.columns, d.reset)
	notice := FallbackNotice(table.Name, d.key, "a foreign key resets it", p.Key)
	if home := a.schema.HomeColumn(table); p.Key == "" && home != "" && len(s.Cmds) == 1 && !slices.Contains(d.reset, home) {
		if parent := a.schema.KeyParent(a.schema.HomeKey(table, home)); !slices.Contains(a.schema.Guests(table), parent) {
			p.Home, notice = home, storedWith(table.Name, parent.Name)
		}
	}
	d.place(p.Key)
	a.t.Mark, a.t.Notices = &TableMark{d.name, topology.MarkOf(p.Key)}, append(a.t.Notices, notice)
	a.changePlace(p)
}

func storedWith(table, parent string) string {
	return "the rows of " + quoteName(table) + " are stored with the rows of " + quoteName(parent) + " to which they refer"
}

// deferHome makes a table a reference table if the foreign key by which its rows live with others becomes DEFERRABLE, or is replaced by one that is: a row that
// comes before its parent would have no shard. It reports whether that is so.
func (a *definer) deferHome(s *pg.AlterTableStmt, table *topology.Table, d *definition) bool {
	at := slices.IndexFunc(table.ForeignKeys, func(f topology.ForeignKey) bool { return f.Home })
	if !table.Settled || at < 0 {
		return false
	}
	home := &table.ForeignKeys[at]
	var alters, drops, adds, other bool
	for _, n := range s.Cmds {
		c := n.GetAlterTableCmd()
		switch k := c.Def.GetConstraint(); c.Subtype {
		case pg.AlterTableType_AT_AlterConstraint:
			alters = alters || k.Deferrable && k.Conname == home.Name && table.Home != nil
		case pg.AlterTableType_AT_DropConstraint:
			drops = drops || c.Name == home.Name
		case pg.AlterTableType_AT_AddConstraint:
			adds = adds || k.Deferrable && slices.Equal(names(k.FkAttrs), home.Columns)
		default:
			other = true
		}
	}
	switch {
	case !alters && (!drops || !adds):
		return false
	case other:
		a.refuse(&Error{
			Code: codeNotSupported, Message: "the rows of " + quoteName(table.Name) + " would get another place while more than its constraints change",
			Hint: "Make the foreign key DEFERRABLE by a statement of its own.",
		})
	}
	d.place("")
	a.t.Notices = append(a.t.Notices, "rows cannot be stored with others by a DEFERRABLE foreign key, so table "+quoteName(table.Name)+" is a reference table now: every shard has all of its rows")
	a.changePlace(&Place{Table: table, Runs: true})
	return true
}
