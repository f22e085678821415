package router

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// TableMark is a new mark of a table (see topology.MarkOf), "" if it needs none any more.
type TableMark struct {
	Table topology.TableName // as it is called behind the statement
	Text  string
}

// Validated is a foreign key whose rows are to be checked, with the name of its table of keys.
type Validated struct {
	Table *topology.Table
	Key   *topology.ForeignKey
	Keys  string
	Rows  *topology.Table // the table whose rows these are, if it is only to become a partition of Table
}

// alterTable reads ALTER TABLE: it must not touch the shard key.
func (a *definer) alterTable(s *pg.AlterTableStmt) {
	table, known := a.table(s.Relation)
	if table == nil {
		if !known {
			a.t.Unknown = append(a.t.Unknown, s.Relation.Relname)
		}
		return
	}
	a.mention(table)
	if o := placeOption(s); o != nil {
		a.setPlace(s, table, o)
		return
	}
	d := &definition{name: table.TableName, kind: table.Kind, key: table.KeyColumn(), primary: table.Primary, columns: slices.Clone(table.Columns), parts: table.InParts()}
	d.inherits = table.Parent != (topology.TableName{}) && table.Whole == nil
	a.placeByKeys(s, table, d)
	defers := a.t.Places == nil && a.deferHome(s, table, d)
	plain := false // something in it was made simpler
	for _, n := range s.Cmds {
		plain = a.withoutCast(table, n.GetAlterTableCmd()) || plain
		a.alterCommand(table, d, n.GetAlterTableCmd())
		a.sees("an expression of table "+quoteName(table.Name), s.Relation, computed(n.GetAlterTableCmd())...)
	}
	if len(a.strays) > 0 {
		a.checkLater(s, table)
	} else if plain {
		a.instead(&pg.Node{Node: &pg.Node_AlterTableStmt{AlterTableStmt: s}})
	}
	a.leaveHome(s, table)
	a.t.Retypes = a.t.Retypes && a.t.Places == nil // the change of the place makes all triggers anew
	kept := func(c topology.Column) bool { return c.Name == d.key }
	dropsKey := func(n *pg.Node) bool {
		c := n.GetAlterTableCmd()
		return c.Subtype == pg.AlterTableType_AT_DropColumn && c.Name == d.key
	}
	switch {
	case a.t.Places != nil && d.reset != nil, defers: // placeByKeys or deferHome has decided
	case table.Kind == topology.Sharded && slices.ContainsFunc(s.Cmds, dropsKey) && slices.ContainsFunc(d.columns, kept): // the new column has other values
		a.keyAltered(table)
	case a.t.Places != nil && slices.ContainsFunc(s.Cmds, beyondColumn):
		a.refuse(&Error{
			Code: codeNotSupported, Message: "the rows of " + quoteName(table.Name) + " would get another place while it gets or loses a column or constraint",
			Hint: "Change the type of the shard key by a statement of its own.",
		})
	case table.Settled && !slices.ContainsFunc(d.columns, kept):
		a.t.Unplaces, a.t.Leaves = true, table
	case table.Kind == topology.Sharded && table.Problem == "" && !slices.ContainsFunc(d.columns, kept):
		a.dropKey(table, d)
	case a.t.Places != nil: // the change of the place sets its marks
	case table.Placed() && (a.t.Extends == nil || !a.t.Extends.Shards):
		a.samePlace(table, d)
	}
	if a.t.Places != nil && a.t.Renumbers != nil {
		a.refuse(&Error{
			Code: codeNotSupported, Message: "the rows of " + quoteName(table.Name) + " would get new numbers and another place at the same time",
			Hint: "Use a statement for each.",
		})
	}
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

// leaveHome notes that a table loses the foreign key by which its rows live with others, and gets no other one that may say the same.
func (a *definer) leaveHome(s *pg.AlterTableStmt, table *topology.Table) {
	leaves := false
	for _, n := range s.Cmds {
		switch c := n.GetAlterTableCmd(); c.Subtype {
		case pg.AlterTableType_AT_AddConstraint:
			if c.Def.GetConstraint().GetContype() == pg.ConstrType_CONSTR_FOREIGN {
				return
			}
		case pg.AlterTableType_AT_DropConstraint:
			leaves = leaves || slices.ContainsFunc(table.ForeignKeys, func(f topology.ForeignKey) bool { return f.Home && f.Name == c.Name })
		}
	}
	if leaves && table.Settled {
		a.t.Leaves = table
	}
}

// shardExtended notes that new columns make a reference table a sharded one.
func (a *definer) shardExtended(table *topology.Table, d *definition) {
	if table.Kind != topology.Reference || a.t.Extends.Shards || table.InParts() || table.Mark != "" {
		return
	}
	kind, key, _, err := a.schema.Rules.Place(d.name, d.columns)
	if a.t.Extends.Shards = err == nil && kind == topology.Sharded && !slices.Contains(d.reset, d.columns[key].Name); a.t.Extends.Shards {
		d.kind, d.key = kind, d.columns[key].Name
	}
}

// checkLater has the shards add foreign keys without a look at the rows that are there: the keys to which these refer are not there yet.
func (a *definer) checkLater(s *pg.AlterTableStmt, table *topology.Table) {
	a.detachStrays(s, table)
	loose := make(map[bool]bool)
	for _, n := range s.Cmds {
		if k := n.GetAlterTableCmd().Def.GetConstraint(); slices.Contains(a.strays, k) {
			loose[k.SkipValidation] = true
			if !table.Partitioned || len(leaves(a.schema, table)) > 0 {
				k.SkipValidation, k.InitiallyValid = true, false
			}
		}
	}
	if len(loose) > 0 && table.Partitioned {
		a.lift(s, table)
	}
	if a.t.Loose = loose[true]; len(loose) > 1 {
		a.refuse(&Error{Code: codeNotSupported, Message: "only some of the foreign keys are NOT VALID", Hint: "Add them by a statement of their own."})
	}
	a.instead(&pg.Node{Node: &pg.Node_AlterTableStmt{AlterTableStmt: s}})
}

// instead has the shards run a statement that was changed, in place of the client's text.
func (a *definer) instead(n *pg.Node) {
	sql, ok := deparsed(n)
	if !ok {
		a.refuse(&Error{Code: codeNotSupported, Message: "this statement cannot be written for several shards", Hint: "Write it as several statements."})
	}
	a.t.Instead = sql
}

func (a *definer) alterCommand(table *topology.Table, d *definition, c *pg.AlterTableCmd) {
	isKey := c.Name != "" && c.Name == d.key
	switch c.Subtype {
	case pg.AlterTableType_AT_AddColumn:
		def := c.Def.GetColumnDef()
		d.columns = append(d.columns, newColumn(def))
		if table.Kind == topology.Reference && a.t.Extends == nil {
			a.t.Extends = &Extension{Table: table}
		}
		a.shardExtended(table, d)
		a.timeDefaults(table.TableName, def)
		for _, k := range columnConstraints(def) {
			a.constraint(d, k)
		}
		a.newDefault(table, def)
	case pg.AlterTableType_AT_DropColumn:
		a.t.Reshapes = table
		d.columns = slices.DeleteFunc(d.columns, func(column topology.Column) bool { return column.Name == c.Name })
	case pg.AlterTableType_AT_AlterColumnType:
		a.t.Reshapes = table
		a.t.Rewrites = a.t.Rewrites || c.Def.GetColumnDef().GetRawDefault() != nil
		a.retype(table, c)
	case pg.AlterTableType_AT_DropExpression:
		a.t.Reshapes = table
	case pg.AlterTableType_AT_SetExpression:
		a.t.Reshapes, a.t.Rewrites = table, true
		if isKey {
			a.keyAltered(table)
		}
	case pg.AlterTableType_AT_ColumnDefault:
		a.timeDefault(table.TableName, c.Name, c.Def)
	case pg.AlterTableType_AT_ValidateConstraint:
		for i := range table.ForeignKeys {
			f := &table.ForeignKeys[i]
			if parent := a.schema.ParentOf(f); f.Name == c.Name && parent != nil && parent.HoldsKeys() {
				a.t.Validates = append(a.t.Validates, Validated{Table: table, Key: f, Keys: parent.Name})
			}
		}
	case pg.AlterTableType_AT_ChangeOwner: // its entries get the same owner
		a.t.Reshapes = table
	case pg.AlterTableType_AT_DropNotNull:
		if isKey && !a.schema.PlacesNull() {
			a.keyAltered(table)
		}
	case pg.AlterTableType_AT_AddConstraint:
		a.constraint(d, c.Def.GetConstraint())
	case pg.AlterTableType_AT_AttachPartition, pg.AlterTableType_AT_AddInherit:
		v := c.Def.GetPartitionCmd().GetName()
		if v == nil {
			v = c.Def.GetRangeVar()
		}
		other, _ := a.table(v)
		if other != nil && (other.Kind != table.Kind || other.KeyColumn() != table.KeyColumn()) {
			a.refuse(&Error{Code: codeNotSupported, Message: quoteName(table.Name) + " and " + quoteName(other.Name) + " are not sharded alike"})
		}
		if c.Subtype == pg.AlterTableType_AT_AddInherit {
			other = table
			a.inherit(table)
		} else if other != nil {
			a.attach(table, other)
		}
		a.join(other)
	case pg.AlterTableType_AT_DetachPartition:
		if c.Def.GetPartitionCmd().GetConcurrent() {
			a.t.Kind = AllBare
		}
		if part, _ := a.table(c.Def.GetPartitionCmd().GetName()); part != nil {
			a.leave(part)
		}
	case pg.AlterTableType_AT_DropInherit:
		a.leave(table)
	case pg.AlterTableType_AT_DisableTrigAll, pg.AlterTableType_AT_DisableTrigUser:
		a.t.Restores = append(a.t.Restores, enableOurs(a.schema.WithParts(table)))
	case pg.AlterTableType_AT_AlterConstraint:
		a.alterConstraint(table, d, c.Def.GetConstraint())
	}
}

// alterConstraint has a foreign key stay DEFERRABLE that leads to a table of keys, or will at the table's new place. Its comment says whether the user has made it so, as after bind_key.
func (a *definer) alterConstraint(table *topology.Table, d *definition, c *pg.Constraint) {
	leads := func(f topology.ForeignKey) bool {
		parent := a.schema.ParentOf(&f)
		return f.Name == c.Conname && parent != nil && (parent.HoldsKeys() || a.t.Places != nil && topology.Apart(a.defined(d), parent, f.Columns, f.To))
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
		a.t.Restores = append(a.t.Restores, "ALTER TABLE "+table.SQL()+" ALTER CONSTRAINT "+name+" DEFERRABLE")
	}
	a.t.Restores = append(a.t.Restores, "COMMENT ON CONSTRAINT "+name+" ON "+table.SQL()+" IS "+comment)
	if table.Partitioned { // the copies of the foreign key need the comment, too
		a.t.Restores = append(a.t.Restores, "SELECT "+topology.IndexSchema+".arm_keys("+topology.Literal(table.SQL())+"::pg_catalog.regclass)")
	}
}

// enableOurs is the SQL that enables those triggers of tables that are ours: fences, and what tells of unique values and keys.
func enableOurs(tables []*topology.Table) string {
	names := make([]string, len(tables))
	for i, t := range tables {
		names[i] = topology.Literal(t.SQL())
	}
	return "DO " + topology.Literal(`DECLARE command text; BEGIN
		FOR command IN SELECT pg_catalog.format('ALTER TABLE %s ENABLE TRIGGER %I', t.tgrelid::pg_catalog.regclass, t.tgname)
			FROM pg_catalog.pg_trigger t JOIN pg_catalog.pg_proc p ON p.oid = t.tgfoid JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace
			WHERE t.tgrelid = ANY (ARRAY[`+strings.Join(names, ", ")+`]::pg_catalog.regclass[]) AND t.tgenabled = 'D' AND n.nspname IN ('`+ownSchema+`', '`+topology.IndexSchema+`') LOOP
			EXECUTE command;
		END LOOP;
	END`)
}

// join reads that a table becomes a partition or child table, nil if it is not known.
func (a *definer) join(part *topology.Table) {
	if part != nil && !part.InFamily() {
		a.t.Joins = part
	}
}

// leave has a table keep its place that is no part of another one any more.
func (a *definer) leave(part *topology.Table) {
	a.keepPlace(part, &definition{name: part.TableName, kind: part.Kind, key: part.KeyColumn(), columns: part.Columns})
}

func (a *definer) keyAltered(table *topology.Table) {
	a.refuse(&Error{
		Code: codeNotSupported, Message: "the shard key " + quoteName(table.Name) + "." + quoteName(table.KeyColumn()) + " cannot be dropped or changed like this",
		Hint: "Give the rows another place first: ALTER TABLE " + table.Name + " SET (shardproxy.reference), or SET (shardproxy.key = …).",
	})
}

// samePlace has the rows of a table stay where they are when d is changed of it. Where the rules for shard keys would then place them elsewhere, the table gets a
// mark.
func (a *definer) samePlace(table *topology.Table, d *definition) {
	if table.Parent == (topology.TableName{}) && !table.Settled && table.Problem == "" {
		a.keepPlace(table, d)
	}
}

func (a *definer) keepPlace(table *topology.Table, d *definition) {
	if a.refusal != nil {
		return
	}
	mark := topology.MarkOf(d.key)
	if d.kind == topology.Single { // it keeps its mark: see markSingle
		mark = topology.SingleMark
	}
	kind, key, _, err := a.schema.Rules.Place(d.name, d.columns)
	if err == nil && kind == d.kind && (kind != topology.Single || table.Mark == "") && (key < 0 || d.columns[key].Name == d.key) {
		mark = ""
	}
	if mark == table.Mark {
		return
	}
	if hint := "Run first: shardctl fence install"; !table.Fenced || a.t.Kind != All {
		if table.Fenced {
			hint = "Leave CONCURRENTLY out."
		}
		a.refuse(&Error{
			Code: codeNotSupported, Message: "the rules for shard keys would then place table " + quoteName(table.Name) + " elsewhere than its rows are", Hint: hint,
		})
	}
	a.t.Mark = &TableMark{d.name, mark}
}

// rename reads ALTER … RENAME.
func (a *definer) rename(s *pg.RenameStmt) {
	a.shared(s.RenameType)
	table, _ := a.renamed(s.Relation)
	if table == nil || !table.Placed() {
		return
	}
	d := &definition{name: table.TableName, kind: table.Kind, key: table.KeyColumn(), columns: slices.Clone(table.Columns)}
	switch s.RenameType {
	case pg.ObjectType_OBJECT_TABLE:
		d.name.Name = s.Newname
	case pg.ObjectType_OBJECT_COLUMN:
		if s.Subname == d.key {
			d.key = s.Newname
		}
		for i := range d.columns {
			if d.columns[i].Name == s.Subname {
				d.columns[i].Name = s.Newname
			}
		}
	default:
		return
	}
	a.t.Renames = d.name
	a.samePlace(table, d)
}

func (a *definer) renamed(v *pg.RangeVar) (*topology.Table, bool) {
	if v == nil {
		return nil, false
	}
	table, known := a.table(v)
	if table != nil {
		a.mention(table)
	}
	return table, known
}

// moveToSchema reads ALTER … SET SCHEMA.
func (a *definer) moveToSchema(s *pg.AlterObjectSchemaStmt) {
	table, _ := a.renamed(s.Relation)
	if table == nil || !table.Placed() {
		return
	}
	d := &definition{name: topology.TableName{Schema: s.Newschema, Name: table.Name}, kind: table.Kind, key: table.KeyColumn(), columns: table.Columns}
	a.t.Renames = d.name
	a.samePlace(table, d)
}
