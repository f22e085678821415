package ddl

import (
	"maps"
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// PlacementChange is a new placement for the rows of a table.
type PlacementChange struct {
	Table    *topology.Table // as it was before
	To       topology.Placement
	Children []*topology.Table // its child tables, which follow it: see topology.Schema.Children
	Runs     bool              // the statement itself has to run behind that
	Then     string            // with Runs: the shard key that the table gets behind the statement
	Returns  bool              // with Runs: behind the statement, the child tables go back to their parents, if the types of the keys still allow it
	Revokes  bool              // no user has ordered it: the proxy takes back its own choice

	// Holds is for ALTER TABLE … SET (shardproxy.hold), which changes nothing: until the transaction ends, it alone uses these tables. They are the table,
	// its children, and those that a foreign key connects with them.
	Holds []*topology.Table
}

// placeOption gives the option of ALTER TABLE … SET (shardproxy.key = column), (shardproxy.parent = column) or (shardproxy.reference),
// nil if the statement is another.
func placeOption(s *pg.AlterTableStmt) *pg.DefElem {
	for _, n := range s.Cmds {
		for _, o := range n.GetAlterTableCmd().GetDef().GetList().GetItems() {
			if e := o.GetDefElem(); e.GetDefnamespace() == OwnSchema && n.GetAlterTableCmd().Subtype == pg.AlterTableType_AT_SetRelOptions {
				return e
			}
		}
	}
	return nil
}

// setPlacement reads ALTER TABLE … SET (shardproxy.…).
func (p *Planner) setPlacement(s *pg.AlterTableStmt, table *topology.Table, o *pg.DefElem) {
	column := o.Arg.GetString_().GetSval()
	if t := o.Arg.GetTypeName(); t != nil {
		column = sqltree.Last(sqltree.Names(t.Names))
	}
	placement, known := topology.ParsePlacement(o.Defname, column)
	change := &PlacementChange{Table: table, To: placement}
	switch {
	case len(s.Cmds) > 1 || len(s.Cmds[0].GetAlterTableCmd().Def.GetList().Items) > 1:
		p.refuse("the place of rows cannot be changed together with something else", "Write a statement for each.")
		return
	case o.Defname == "hold" && o.Arg == nil:
		change.Holds = slices.DeleteFunc(p.schema.WithNeighbours(append(p.schema.WithParts(table), p.schema.Children(table)...)), func(t *topology.Table) bool {
			return slices.Contains(table.Parts, t.TableName)
		})
	case !known || column == "" && o.Arg != nil:
		p.analysis.Refuse(&sqltext.Error{
			Code: "22023", Message: "unrecognized parameter \"" + OwnSchema + "." + o.Defname + "\"",
			Hint: "There are shardproxy.key = column, shardproxy.parent = column, shardproxy.reference, shardproxy.single, and shardproxy.id_entries = off.",
		})
		return
	}
	if column != "" && table.ColumnIndex(column) < 0 {
		p.analysis.Refuse(&sqltext.Error{Code: "42703", Message: "column " + quoteName(column) + " of relation " + quoteName(table.Name) + " does not exist"})
		return
	}
	p.changePlacement(change)
}

// dropKey has the rows of a table get the placement that the rules have for it without its shard key.
func (p *Planner) dropKey(table *topology.Table, d *definition) {
	rules := p.schema.Rules
	if rules.Unhold(d.name).Column != "" {
		rules.Explicit = maps.Clone(rules.Explicit)
		delete(rules.Explicit, d.name)
	} else {
		p.Change.PlacementComment = &PlacementComment{d.name, ""}
	}
	kind, key, _, err := rules.Place(d.name, d.columns)
	change := &PlacementChange{Table: table, Runs: true}
	if kind.ByKey() && err == nil {
		change.To.Key = d.columns[key].Name
	} else if p.schema.Levels.ByOwners && (p.schema.Open(table) || table.Settled) && err == nil {
		key := p.schema.Chooser().ChooseInstead(table)
		if slices.ContainsFunc(d.columns, func(c topology.Column) bool { return c.Name == key }) {
			change.To.Key, p.Change.PlacementComment = key, &PlacementComment{d.name, topology.ChosenComment(key)}
		}
	}
	if err != nil || change.To.Key != "" && table.ColumnIndex(change.To.Key) < 0 {
		p.keyAltered(table)
		return
	}
	p.changePlacement(change)
}

// changePlacement has the rows of a table get another placement, if they can.
func (p *Planner) changePlacement(change *PlacementChange) {
	t := change.Table
	refuse := func(why, hint string) {
		p.refuse("the rows of "+quoteName(t.Name)+" cannot get another place: "+why, hint)
	}
	var err error
	if change.To.Key != "" {
		_, _, _, err = topology.KeyRules{Explicit: map[topology.TableName]string{t.TableName: change.To.Key}}.Place(t.TableName, t.Columns)
	}
	change.Children = p.schema.Children(t)
	resets := func(t *topology.Table) bool {
		return slices.ContainsFunc(t.ForeignKeys, func(f topology.ForeignKey) bool { return f.Resets && slices.Contains(f.Columns, change.To.Key) })
	}
	switch {
	case !t.Placed() || t.Schema == topology.IndexSchema:
		refuse("it is no table of rows", "")
	case !t.Fenced:
		refuse("it has no fence", "Run first: shardctl fence install, and shardctl unique build")
	case t.Problem != "":
		refuse(t.Problem, "")
	case err != nil:
		refuse(err.Error(), "Choose another column.")
	case t.Whole != nil:
		refuse("it is a partition", "Give "+quoteName(t.Whole.Name)+" that place.")
	case t.InFamily() && !t.Partitioned:
		refuse("it inherits, or other tables inherit from it", "Create a new table and copy the rows.")
	case slices.ContainsFunc(p.schema.WithParts(t), func(t *topology.Table) bool { return !t.Fenced }):
		refuse("only the first shard has some of its partitions", "Create a new table and copy the rows.")
	case change.To.Parent != "" && t.Partitioned:
		refuse("a partitioned table cannot be a child table", "Give it a shard key.")
	case slices.ContainsFunc(p.schema.WithParts(t), resets):
		refuse("a foreign key would change the shard key "+quoteName(change.To.Key)+" of a row",
			"Drop that foreign key, or make it anew with ON DELETE CASCADE.")
	case p.tiedToSingle(change) != nil:
		refuse("a foreign key would lead from other shards to a single table", "Give "+quoteName(p.tiedToSingle(change).Name)+" that place first.")
	case change.To.Parent != "" && p.schema.ColocationKey(t, change.To.Parent) == nil:
		refuse("column "+quoteName(change.To.Parent)+" does not say to which row of a sharded table they belong",
			"It must be NOT NULL, and by itself a foreign key that is ON DELETE CASCADE and not DEFERRABLE. In the primary key, it needs no action.")
	case change.To.Parent != "" && slices.Contains(change.Children, p.schema.KeyParent(p.schema.ColocationKey(t, change.To.Parent))):
		refuse("column "+quoteName(change.To.Parent)+" refers to rows that live with them", "Give that table another place first.")
	default:
		p.Change.Placement = change
	}
}

// placeByKeys reads what the new foreign keys of ALTER TABLE mean for the placement of the rows. A column that one of them resets cannot be the shard key.
func (p *Planner) placeByKeys(s *pg.AlterTableStmt, table *topology.Table, d *definition) {
	plain := true // the statement computes no values, so it does the same at any placement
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
	k := first.Def.GetConstraint()
	p.Change.RevealsOwner = len(s.Cmds) == 1 && first.Subtype == pg.AlterTableType_AT_AddConstraint &&
		k.GetContype() == pg.ConstrType_CONSTR_FOREIGN && !k.SkipValidation &&
		p.schema.Open(table) && (p.schema.Levels.ByOwners || p.mayBeChild(d, k))
	if !plain || !table.Kind.ByKey() || !slices.Contains(d.reset, d.key) || !p.schema.MayChoose(d.name) {
		return
	}
	change := &PlacementChange{Table: table, Runs: true}
	for _, f := range table.ForeignKeys {
		if f.Resets {
			d.reset = append(d.reset, f.Columns...)
		}
	}
	change.To.Key, _ = p.schema.Fallback(d.name, d.columns, d.reset)
	comment := topology.PlacementCommentOf(change.To.Key)
	if change.To.Key == "" && p.schema.Levels.ByOwners && p.schema.Open(table) {
		if key := p.schema.Chooser().ChooseInstead(table); !slices.Contains(d.reset, key) {
			change.To.Key = key
		}
		comment = p.schema.SuggestedComment(table, change.To)
	}
	notice := FallbackNotice(table.Name, d.key, "a foreign key resets it", change.To.Key)
	if home := p.schema.ColocationColumn(table); change.To.Key == "" && home != "" && len(s.Cmds) == 1 && !slices.Contains(d.reset, home) {
		if parent := p.schema.KeyParent(p.schema.ColocationKey(table, home)); !slices.Contains(p.schema.Children(table), parent) {
			change.To.Parent, notice = home, storedWith(table.Name, parent.Name)
		}
	}
	d.place(change.To.Key)
	p.Change.PlacementComment = &PlacementComment{d.name, comment}
	if !table.Chosen() {
		p.warn(notice)
	}
	p.changePlacement(change)
}

func storedWith(table, parent string) string {
	return "the rows of " + quoteName(table) + " are stored with the rows of " + quoteName(parent) + " to which they refer"
}

// deferParent makes a child table a reference table if the foreign key to its parent becomes DEFERRABLE, or is replaced by one that is: a row that comes
// before its parent row would have no shard.
func (p *Planner) deferParent(s *pg.AlterTableStmt, table *topology.Table, d *definition) {
	at := slices.IndexFunc(table.ForeignKeys, func(f topology.ForeignKey) bool { return f.Colocation })
	if !table.Settled || at < 0 || p.Change.Placement != nil {
		return
	}
	home := &table.ForeignKeys[at]
	var alters, drops, adds, other bool
	for _, n := range s.Cmds {
		c := n.GetAlterTableCmd()
		switch k := c.Def.GetConstraint(); c.Subtype {
		case pg.AlterTableType_AT_AlterConstraint:
			alters = alters || k.Deferrable && k.Conname == home.Name && table.Colocation != nil
		case pg.AlterTableType_AT_DropConstraint:
			drops = drops || c.Name == home.Name
		case pg.AlterTableType_AT_AddConstraint:
			adds = adds || k.Deferrable && slices.Equal(sqltree.Names(k.FkAttrs), home.Columns)
		default:
			other = true
		}
	}
	switch {
	case !alters && (!drops || !adds):
		return
	case other:
		p.refuse("the rows of "+quoteName(table.Name)+" would get another place while more than its constraints change",
			"Make the foreign key DEFERRABLE by a statement of its own.")
	}
	d.place("")
	p.warn("rows cannot be stored with others by a DEFERRABLE foreign key, so table " + quoteName(table.Name) +
		" is a reference table now: every shard has all of its rows")
	p.changePlacement(&PlacementChange{Table: table, Runs: true})
}

// samePlacement keeps the rows of a table on their shards when its definition becomes d.
// If the rules for shard keys would then place them elsewhere, the table gets a placement comment.
func (p *Planner) samePlacement(table *topology.Table, d *definition) {
	if table.Parent == (topology.TableName{}) && !table.Settled && table.Problem == "" {
		p.keepPlacement(table, d)
	}
}

func (p *Planner) keepPlacement(table *topology.Table, d *definition) {
	comment := topology.PlacementCommentOf(d.key)
	if d.kind.OnFirstShard() { // it keeps its placement comment: see commentSingle
		comment = topology.SingleComment
	} else if table.Chosen() {
		comment = topology.ChosenComment(d.key)
	}
	kind, key, _, err := p.schema.Rules.Place(d.name, d.columns)
	// Without its placement comment, the schema could suggest another placement.
	ordered := p.schema.Levels.ByOwners && comment == table.PlacementComment && d.name == table.TableName && !table.Chosen()
	if err == nil && !ordered && kind == d.kind && (kind.ByKey() || table.PlacementComment == "") && (key < 0 || d.columns[key].Name == d.key) {
		comment = ""
	}
	if comment == table.PlacementComment {
		return
	}
	if hint := "Run first: shardctl fence install"; !table.Fenced || p.result.Scope != Atomic {
		if table.Fenced {
			hint = "Leave CONCURRENTLY out."
		}
		p.refuse("the rules for shard keys would then place table "+quoteName(table.Name)+" elsewhere than its rows are", hint)
	}
	p.Change.PlacementComment = &PlacementComment{d.name, comment}
}
