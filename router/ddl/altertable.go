package ddl

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

// alterTable reads ALTER TABLE: it must not touch the shard key.
func (p *Planner) alterTable(s *pg.AlterTableStmt) {
	table := p.changed(s.Relation)
	if table == nil || p.setIDEntries(s, table) {
		return
	}
	if o := placeOption(s); o != nil {
		p.setPlacement(s, table, o)
		return
	}
	chosen := table
	table = p.withdrawChoice(s, table)
	d := &definition{
		name: table.TableName, kind: table.Kind, key: table.KeyColumn(), primary: table.Primary, columns: slices.Clone(table.Columns), parts: table.InParts(),
	}
	d.inherits = table.Parent != (topology.TableName{}) && table.Whole == nil
	p.placeByKeys(s, table, d)
	p.deferParent(s, table, d)
	plain := false // something in it was made simpler
	for _, n := range s.Cmds {
		p.Change.NotValid = p.Change.NotValid || n.GetAlterTableCmd().Def.GetConstraint().GetSkipValidation() // checkLater knows better
		plain = p.withoutCast(table, n.GetAlterTableCmd()) || plain
		p.alterCommand(table, d, n.GetAlterTableCmd())
		p.analysis.PerRow("an expression of table "+quoteName(table.Name), s.Relation, computed(n.GetAlterTableCmd())...)
	}
	if len(p.strays) > 0 {
		p.checkLater(s, table)
	} else if plain {
		p.Change.Instead = p.deparse(&pg.Node{Node: &pg.Node_AlterTableStmt{AlterTableStmt: s}})
	}
	p.leaveParent(s, table)
	if kind, _, _, _ := p.schema.Rules.Place(d.name, d.columns); table != chosen && kind.Replicated() { // without a placement comment, it may get a new choice
		p.Change.PlacementComment = &PlacementComment{d.name, ""}
	}
	if e := p.Change.Extends; e != nil {
		e.forgetDropped(s)
	}
	p.Change.Retypes = p.Change.Retypes && p.Change.Placement == nil // the change of the placement makes all triggers anew
	kept := func(c topology.Column) bool { return c.Name == d.key }
	dropsKey := func(n *pg.Node) bool {
		c := n.GetAlterTableCmd()
		return c.Subtype == pg.AlterTableType_AT_DropColumn && c.Name == d.key
	}
	switch {
	case p.Change.Placement != nil && !p.Change.Placement.Returns: // a new constraint or parent has decided
	case table.Kind.ByKey() && slices.ContainsFunc(s.Cmds, dropsKey) && slices.ContainsFunc(d.columns, kept): // the new column has other values
		p.keyAltered(table)
	case p.Change.Placement != nil && slices.ContainsFunc(s.Cmds, beyondColumn):
		p.refuse("the rows of "+quoteName(table.Name)+" would get another place while it gets or loses a column or constraint",
			"Change the type of the shard key by a statement of its own.")
	case table.Kind.ByKey() && table.Problem == "" && !slices.ContainsFunc(d.columns, kept):
		p.dropKey(table, d)
	case p.Change.Placement != nil: // the change of the placement sets its comments
	case table.Placed() && (p.Change.Extends == nil || !p.Change.Extends.Shards):
		p.samePlacement(table, d)
	}
	if p.Change.Placement != nil && p.Change.Renumbers != nil {
		p.refuse("the rows of "+quoteName(table.Name)+" would get new numbers and another place at the same time", "Use a statement for each.")
	}
	p.Change.AddsPlainColumns = p.Change.Placement == nil && p.Change.Extends == nil && !slices.ContainsFunc(s.Cmds, beyondPlainColumn)
}

// beyondPlainColumn reports whether a command of ALTER TABLE does more than to add a column with a default and NOT NULL.
func beyondPlainColumn(n *pg.Node) bool {
	c := n.GetAlterTableCmd()
	return c.Subtype != pg.AlterTableType_AT_AddColumn || slices.ContainsFunc(c.Def.GetColumnDef().GetConstraints(), func(n *pg.Node) bool {
		k := n.GetConstraint()
		return k.GetConname() != "" ||
			!slices.Contains([]pg.ConstrType{pg.ConstrType_CONSTR_DEFAULT, pg.ConstrType_CONSTR_NULL, pg.ConstrType_CONSTR_NOTNULL}, k.GetContype())
	})
}

// beyondColumn reports whether a command of ALTER TABLE does more than to change the type, the default or NOT NULL of a column.
func beyondColumn(n *pg.Node) bool {
	switch n.GetAlterTableCmd().Subtype {
	case pg.AlterTableType_AT_AlterColumnType, pg.AlterTableType_AT_ColumnDefault, pg.AlterTableType_AT_SetNotNull, pg.AlterTableType_AT_DropNotNull:
		return false
	}
	return true
}

// computed gives the expressions in a command that PostgreSQL computes for rows of the table, nil where there is none.
func computed(c *pg.AlterTableCmd) []*pg.Node {
	column := c.Def.GetColumnDef()
	list := []*pg.Node{column.GetRawDefault(), c.Def.GetConstraint().GetRawExpr()}
	if c.Subtype == pg.AlterTableType_AT_SetExpression {
		list = append(list, c.Def)
	}
	for _, n := range column.GetConstraints() {
		list = append(list, n.GetConstraint().GetRawExpr())
	}
	return list
}

// leaveParent notes that a child table loses the foreign key to its parent, and gets no other one that may replace it.
func (p *Planner) leaveParent(s *pg.AlterTableStmt, table *topology.Table) {
	leaves := false
	for _, n := range s.Cmds {
		switch c := n.GetAlterTableCmd(); c.Subtype {
		case pg.AlterTableType_AT_AddConstraint:
			if c.Def.GetConstraint().GetContype() == pg.ConstrType_CONSTR_FOREIGN {
				return
			}
		case pg.AlterTableType_AT_DropConstraint:
			leaves = leaves || slices.ContainsFunc(table.ForeignKeys, func(f topology.ForeignKey) bool { return f.Colocation && f.Name == c.Name })
		}
	}
	if leaves && table.Settled {
		p.Change.LeavesParent = table
	}
}

// shardExtended notes that new columns make a reference table a sharded one.
func (p *Planner) shardExtended(table *topology.Table, d *definition) {
	if p.Change.Extends == nil || p.Change.Extends.Shards || table.InParts() || table.PlacementComment != "" {
		return
	}
	kind, key, _, err := p.schema.Rules.Place(d.name, d.columns)
	fits := err == nil && kind.ByKey() && !slices.Contains(d.reset, d.columns[key].Name) &&
		table.LooseExclusion(topology.Placement{Key: d.columns[key].Name}) == nil
	if p.Change.Extends.Shards = fits; fits {
		d.kind, d.key = kind, d.columns[key].Name
	}
}

// reshape notes that the statement drops a column, or changes its type or its expression.
func (p *Planner) reshape(table *topology.Table, column string) {
	p.Change.Reshapes, p.Change.Columns = table, append(p.Change.Columns, column)
}

func (p *Planner) alterCommand(table *topology.Table, d *definition, c *pg.AlterTableCmd) {
	isKey := c.Name != "" && c.Name == d.key
	switch c.Subtype {
	case pg.AlterTableType_AT_AddColumn:
		def := c.Def.GetColumnDef()
		d.columns = append(d.columns, newColumn(def))
		if table.Kind.Replicated() && p.Change.Extends == nil {
			p.Change.Extends = &Extension{Table: table}
		}
		p.shardExtended(table, d)
		p.timeDefaults(table.TableName, def)
		for _, k := range columnConstraints(def) {
			p.constraint(d, k)
		}
		p.newDefault(table, def)
	case pg.AlterTableType_AT_DropColumn:
		p.reshape(table, c.Name)
		d.columns = slices.DeleteFunc(d.columns, func(column topology.Column) bool { return column.Name == c.Name })
	case pg.AlterTableType_AT_AlterColumnType:
		p.reshape(table, c.Name)
		p.Change.Rewrites = p.Change.Rewrites || c.Def.GetColumnDef().GetRawDefault() != nil
		p.retype(table, c)
	case pg.AlterTableType_AT_DropExpression:
		p.reshape(table, c.Name)
	case pg.AlterTableType_AT_SetExpression:
		p.reshape(table, c.Name)
		p.Change.Rewrites = true
		if isKey {
			p.keyAltered(table)
		}
	case pg.AlterTableType_AT_ColumnDefault:
		p.timeDefault(table.TableName, c.Name, c.Def)
	case pg.AlterTableType_AT_ValidateConstraint:
		for i := range table.ForeignKeys {
			f := &table.ForeignKeys[i]
			if parent := p.schema.ParentOf(f); f.Name == c.Name && parent != nil && parent.HoldsKeys() {
				p.Change.Validates = append(p.Change.Validates, Validated{Table: table, Key: f})
			}
		}
	case pg.AlterTableType_AT_ChangeOwner: // its entries get the same owner
		p.Change.Reshapes, p.Change.Owner = table, true
	case pg.AlterTableType_AT_EnableRowSecurity, pg.AlterTableType_AT_ForceRowSecurity:
		p.Change.Hides = table
	case pg.AlterTableType_AT_DropConstraint:
		p.Change.Drops = append(p.Change.Drops, c.Name)
	case pg.AlterTableType_AT_AddConstraint:
		p.constraint(d, c.Def.GetConstraint())
	case pg.AlterTableType_AT_AttachPartition, pg.AlterTableType_AT_AddInherit:
		v := c.Def.GetPartitionCmd().GetName()
		if v == nil {
			v = c.Def.GetRangeVar()
		}
		other, _ := p.analysis.Table(v)
		part, whole := other, table
		if c.Subtype == pg.AlterTableType_AT_AddInherit {
			part, whole = table, other
		}
		if other != nil && (other.Kind != table.Kind || other.KeyColumn() != table.KeyColumn()) && !p.reviseForFamily(part, whole) {
			p.analysis.Refuse(&sqltext.Error{
				Code: codeNotSupported, Message: quoteName(table.Name) + " and " + quoteName(other.Name) + " are not sharded alike",
			})
		}
		if c.Subtype == pg.AlterTableType_AT_AddInherit {
			p.inherit(table)
		} else if other != nil {
			p.attach(table, other)
		}
		p.join(part)
	case pg.AlterTableType_AT_DetachPartition:
		if c.Def.GetPartitionCmd().GetConcurrent() {
			p.result.Scope = Bare
		}
		if part, _ := p.analysis.Table(c.Def.GetPartitionCmd().GetName()); part != nil {
			p.leave(part)
			p.releaseKeys(table, part)
		}
	case pg.AlterTableType_AT_SetLogged, pg.AlterTableType_AT_SetUnLogged:
		p.logKeys(table, c.Subtype == pg.AlterTableType_AT_SetLogged)
	case pg.AlterTableType_AT_DropInherit:
		p.leave(table)
	case pg.AlterTableType_AT_DisableTrigAll, pg.AlterTableType_AT_DisableTrigUser:
		p.Change.After = append(p.Change.After, enableOurs(p.schema.WithParts(table)))
	case pg.AlterTableType_AT_AlterConstraint:
		p.alterConstraint(table, d, c.Def.GetConstraint())
	}
}

// enableOurs is the SQL that enables the proxy's triggers on tables: fences, and the triggers that report unique values and keys.
func enableOurs(tables []*topology.Table) string {
	names := make([]string, len(tables))
	for i, t := range tables {
		names[i] = topology.Literal(t.SQL())
	}
	return "DO " + topology.Literal(`DECLARE command text; BEGIN
		FOR command IN SELECT pg_catalog.format('ALTER TABLE %s ENABLE %s TRIGGER %I', t.tgrelid::pg_catalog.regclass, `+
		`CASE WHEN always THEN 'ALWAYS' END, t.tgname)
			FROM pg_catalog.pg_trigger t JOIN pg_catalog.pg_proc p ON p.oid = t.tgfoid JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace,
				LATERAL (SELECT pg_catalog.starts_with(t.tgname, '`+topology.ReferrerPrefix+`') OR n.nspname = '`+topology.PlaceSchema+`') a(always)
			WHERE t.tgrelid = ANY (ARRAY[`+strings.Join(names, ", ")+
		`]::pg_catalog.regclass[]) AND (t.tgenabled = 'D' OR always AND t.tgenabled <> 'A') AND n.nspname IN ('`+
		OwnSchema+`', '`+topology.IndexSchema+`', '`+topology.PlaceSchema+`') LOOP
			EXECUTE command;
		END LOOP;
	END`)
}

// join reads that a table becomes a partition or child table, nil if it is not known.
func (p *Planner) join(part *topology.Table) {
	if part != nil && !part.InFamily() {
		p.Change.Joins = part
	}
}

// leave has a table keep its placement when it stops being a partition or inheriting.
func (p *Planner) leave(part *topology.Table) {
	p.keepPlacement(part, &definition{name: part.TableName, kind: part.Kind, key: part.KeyColumn(), columns: part.Columns})
}

func (p *Planner) keyAltered(table *topology.Table) {
	p.refuse("the shard key "+quoteName(table.Name)+"."+quoteName(table.KeyColumn())+" cannot be dropped or changed like this",
		"Give the rows another place first: ALTER TABLE "+table.Name+" SET (shardproxy.reference), or SET (shardproxy.key = …).")
}
