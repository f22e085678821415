package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/shardkey"
	"shardproxy/topology"
)

// definition is a table as CREATE TABLE or ALTER TABLE would leave it: what decides the place of its rows and what its constraints mean.
type definition struct {
	name     topology.TableName
	kind     topology.TableKind
	key      string // the shard key, "" for a reference table
	primary  []string
	columns  []topology.Column
	reset    []string // the columns that its new foreign keys set to NULL or to their defaults
	parts    bool     // it has partitions or children, or is one
	inherits bool     // it is a child table, and no partition
}

func (a *definer) createTable(s *pg.CreateStmt) {
	d := &definition{name: a.newName(s.Relation)}
	if s.IfNotExists && a.schema.Tables[d.name] != nil {
		return // nothing will be made
	}
	parent := a.inherited(s, d)
	d.parts, d.inherits = parent != nil || s.Partspec != nil, parent != nil && s.Partbound == nil
	var constraints []*pg.Constraint
	var like *topology.Table
	for _, n := range s.TableElts {
		switch v := n.GetNode().(type) {
		case *pg.Node_ColumnDef:
			d.columns = append(d.columns, newColumn(v.ColumnDef))
			constraints = append(constraints, columnConstraints(v.ColumnDef)...)
		case *pg.Node_Constraint:
			constraints = append(constraints, v.Constraint)
		case *pg.Node_TableLikeClause:
			if table, _ := a.table(v.TableLikeClause.Relation); table != nil {
				d.columns, like = append(d.columns, table.Columns...), table
			}
		}
	}
	if s.OfTypename != nil {
		a.refuse(&Error{Code: codeNotSupported, Message: "CREATE TABLE OF is not supported", Hint: "Name the columns."})
		return
	}
	for _, c := range constraints {
		if c.Contype == pg.ConstrType_CONSTR_PRIMARY {
			d.primary = names(c.Keys)
		}
		d.reset = append(d.reset, resetBy(c)...)
	}
	switch {
	case parent == nil && a.schema.BecomesSingle(d.name, d.columns):
		d.kind = topology.Single
		a.t.Create = &CreateTable{Name: d.name, Columns: d.columns, Kind: d.kind, Key: -1, Notice: isSingle(d.name.Name)}
	case parent == nil && like != nil && like.Mark != "" && like.Kind == topology.Sharded && !like.Settled:
		a.placeAt(d, like.KeyColumn()) // it may become a partition of that table
	case parent == nil && a.choosePlace(d, constraints):
	case !a.placeNew(d, parent):
		return
	}
	a.markSingle(d, parent)
	a.t.Create.New = !s.IfNotExists
	for _, n := range s.TableElts {
		if c := n.GetColumnDef(); c != nil {
			a.timeDefaults(d.name, c)
		}
	}
	for _, c := range constraints {
		a.constraint(d, c)
		if c.Contype == pg.ConstrType_CONSTR_FOREIGN && a.lives(d, c) {
			a.t.Create.Notice = storedWith(d.name.Name, c.Pktable.Relname)
		}
	}
}

// lives reports whether the rows of a new table will live with those to which they refer by a foreign key: see topology.Schema.MayLive.
func (a *definer) lives(d *definition, c *pg.Constraint) bool {
	parent, _ := a.table(c.Pktable)
	if parent == nil || len(c.FkAttrs) != 1 {
		return false
	}
	f := topology.ForeignKey{Columns: names(c.FkAttrs), To: names(c.PkAttrs), Deferrable: c.Deferrable, Cascades: c.FkDelAction == "c"}
	if len(f.To) == 0 {
		f.To = parent.Primary
	}
	t := &topology.Table{TableName: d.name, Kind: d.kind, Columns: slices.Clone(d.columns), Partitioned: d.parts}
	for i := range t.Columns {
		t.Columns[i].NotNull = t.Columns[i].NotNull || slices.Contains(d.primary, t.Columns[i].Name)
	}
	return len(f.To) == 1 && a.schema.MayLive(t, parent, &f)
}

// inherited adds the columns of the parents to a new table's definition. It returns the first parent.
func (a *definer) inherited(s *pg.CreateStmt, d *definition) (parent *topology.Table) {
	for _, n := range s.InhRelations {
		table, known := a.table(n.GetRangeVar())
		if table == nil {
			if !known {
				a.unknown(n.GetRangeVar())
			}
			continue
		}
		d.columns = append(d.columns, table.Columns...)
		if parent == nil {
			parent = table
		} else if parent.Kind != table.Kind || parent.KeyColumn() != table.KeyColumn() {
			a.refuse(&Error{Code: codeNotSupported, Message: "the parents of " + quoteName(d.name.Name) + " are not sharded alike"})
		}
	}
	return parent
}

// placeNew finds the place of a new table, and fills Template.Create.
func (a *definer) placeNew(d *definition, parent *topology.Table) bool {
	create := &CreateTable{Name: d.name, Columns: d.columns, Key: -1}
	a.t.Create = create
	if parent != nil {
		create.Kind, create.Key, d.kind, d.key = parent.Kind, parent.Key, parent.Kind, parent.KeyColumn()
		return parent.Problem == ""
	}
	kind, key, _, err := a.schema.Rules.Place(d.name, d.columns)
	if create.Unsure = err != nil && key >= 0 && d.columns[key].Type == 0; create.Unsure {
		err = nil
	}
	if err != nil {
		a.refuse(unplaced(err.Error()))
		return false
	}
	create.Kind, create.Key, d.kind = kind, key, kind
	if key >= 0 {
		d.key = d.columns[key].Name
	} else if kind == topology.Reference && !a.schema.Rules.Reference[d.name] {
		create.Notice = isReference(d.name.Name)
	}
	return true
}

// choosePlace places a new table for which the rules have no good place, and reports whether it is one.
func (a *definer) choosePlace(d *definition, constraints []*pg.Constraint) bool {
	if !a.schema.MayChoose(d.name) || a.schema.Tables[d.name] != nil {
		return false
	}
	_, ruled, _, err := a.schema.Rules.Place(d.name, d.columns)
	if ruled < 0 {
		key := topology.SessionKey(d.name, d.columns)
		refers := slices.ContainsFunc(constraints, func(c *pg.Constraint) bool { return c.Contype == pg.ConstrType_CONSTR_FOREIGN })
		if key == "" || refers || d.parts || !slices.Equal(d.primary, []string{key}) && (d.primary != nil || !d.columns[0].NotNull) {
			return false
		}
		a.placeAt(d, key)
		a.t.Create.Notice = "table " + quoteName(d.name.Name) + " looks like a store of web sessions, so each shard has a part of its rows, by " + quoteName(key)
		return true
	}
	column := d.columns[ruled]
	why := "a foreign key resets it"
	if !slices.Contains(d.reset, column.Name) {
		if err == nil || column.Type == 0 { // only the shards know such a type: see CreateTable.Unsure
			return false
		}
		why = UnfitValues
	}
	key, ok := a.schema.Fallback(d.name, d.columns, d.reset)
	if ok {
		a.placeAt(d, key)
		a.t.Create.Notice = FallbackNotice(d.name.Name, column.Name, why, key)
	}
	return ok
}

// UnfitValues is a reason for FallbackNotice.
const UnfitValues = "it is generated, or no integer, numeric, plain text or uuid"

// FallbackNotice tells why a column is not the shard key of a table, and where the rows are instead: see topology.Schema.Fallback.
func FallbackNotice(table, column, why, key string) string {
	place := "is a reference table: every shard has all of its rows"
	if key != "" {
		place = "is sharded by " + quoteName(key) + ": each shard has a part of its rows"
	}
	return "column " + quoteName(column) + " cannot be a shard key, as " + why + ". So table " + quoteName(table) + " " + place
}

// placeAt gives a new table a mark for the shard key, or for a reference table if key is "".
func (a *definer) placeAt(d *definition, key string) {
	d.place(key)
	at := slices.IndexFunc(d.columns, func(c topology.Column) bool { return c.Name == key })
	a.t.Create, a.t.Mark = &CreateTable{Name: d.name, Columns: d.columns, Kind: d.kind, Key: at}, &TableMark{d.name, topology.MarkOf(key)}
}

// place sets the shard key, "" for a reference table.
func (d *definition) place(key string) {
	if d.kind, d.key = topology.Sharded, key; key == "" {
		d.kind = topology.Reference
	}
}

func unplaced(why string) *Error {
	return &Error{Code: codeNotSupported, Message: why, Hint: "Change the column, or the rules for shard keys in the proxy's configuration."}
}

func isReference(table string) string {
	return "table " + quoteName(table) + " has no shard key, so it is a reference table: every shard has all of its rows"
}

// serialOIDs are the types that stand for a number with a sequence.
var serialOIDs = map[string]uint32{
	"smallserial": shardkey.OIDInt2, "serial2": shardkey.OIDInt2, "serial": shardkey.OIDInt4, "serial4": shardkey.OIDInt4, "bigserial": shardkey.OIDInt8, "serial8": shardkey.OIDInt8,
}

func newColumn(d *pg.ColumnDef) topology.Column {
	c := topology.Column{Name: d.Colname, NotNull: d.IsNotNull}
	c.Type = typeOID(d.TypeName)
	parts := names(d.TypeName.GetNames())
	switch last(parts) {
	case "smallserial", "serial2", "serial", "serial4", "bigserial", "serial8":
		c.Sequence = true
	}
	for _, n := range d.Constraints {
		switch n.GetConstraint().Contype {
		case pg.ConstrType_CONSTR_NOTNULL, pg.ConstrType_CONSTR_PRIMARY:
			c.NotNull = true
		case pg.ConstrType_CONSTR_IDENTITY:
			c.Sequence = true
		case pg.ConstrType_CONSTR_GENERATED:
			c.Generated = true
		case pg.ConstrType_CONSTR_DEFAULT:
			c.Default = topology.Volatile
		}
	}
	return c
}

// oidArray stands for all types of arrays: int4[].
const oidArray = 1007

// typeOID is 0 for a type that is not known by its name, such as a domain.
func typeOID(t *pg.TypeName) uint32 {
	name := last(names(t.GetNames()))
	switch {
	case len(t.GetArrayBounds()) > 0:
		return oidArray
	case serialOIDs[name] != 0:
		return serialOIDs[name]
	}
	return topology.BuiltinType(name)
}

func last(parts []string) string {
	if len(parts) == 0 {
		return ""
	}
	return parts[len(parts)-1]
}

// columnConstraints are the constraints written behind a column, as constraints of the table.
func columnConstraints(d *pg.ColumnDef) (list []*pg.Constraint) {
	name := pg.MakeStrNode(d.Colname)
	for _, n := range d.Constraints {
		c := n.GetConstraint()
		switch c.Contype {
		case pg.ConstrType_CONSTR_PRIMARY, pg.ConstrType_CONSTR_UNIQUE:
			list = append(list, &pg.Constraint{Contype: c.Contype, Keys: []*pg.Node{name}})
		case pg.ConstrType_CONSTR_FOREIGN:
			list = append(list, &pg.Constraint{
				Contype: c.Contype, FkAttrs: []*pg.Node{name}, Pktable: c.Pktable, PkAttrs: c.PkAttrs,
				FkUpdAction: c.FkUpdAction, FkDelAction: c.FkDelAction, FkDelSetCols: c.FkDelSetCols,
			})
		}
	}
	return list
}

// constraint checks what a constraint means across shards.
func (a *definer) constraint(d *definition, c *pg.Constraint) {
	switch c.Contype {
	case pg.ConstrType_CONSTR_PRIMARY, pg.ConstrType_CONSTR_UNIQUE:
		if d.kind == topology.Sharded && c.Indexname == "" {
			a.uniqueness(d, names(c.Keys))
		}
	case pg.ConstrType_CONSTR_EXCLUSION:
		if d.kind == topology.Sharded {
			a.t.Notices = append(a.t.Notices, "the exclusion constraint on "+quoteName(d.name.Name)+" is checked on each shard by itself")
		}
	case pg.ConstrType_CONSTR_FOREIGN:
		a.foreignKey(d, c)
	}
}

// foreignKey reads a foreign key. Each shard can check it by itself if the rows that belong together are on one shard. If not, it strays, and
// needs a table of keys.
func (a *definer) foreignKey(d *definition, c *pg.Constraint) {
	a.resetKey(d, c)
	t := a.defined(d)
	parent, primary := t, d.primary // of a table that refers to itself
	if name := a.newName(c.Pktable); name != d.name {
		table, _ := a.table(c.Pktable)
		if table == nil {
			a.unknown(c.Pktable)
			a.refuse(&Error{Code: codeUndefinedTable, Message: "relation " + quoteName(a.unknownTable) + " does not exist"})
			return
		}
		a.mention(table)
		parent, primary = table, table.Primary
	}
	from, to := names(c.FkAttrs), names(c.PkAttrs)
	if len(to) == 0 {
		to = primary
	}
	a.referToSingle(d, parent)
	if !topology.Apart(t, parent, from, to) { // the server says what it thinks of a view
		return
	}
	if a.schema.Indexed && !d.inherits {
		a.strays = append(a.strays, c)
		return
	}
	e := &Error{
		Code: codeNotSupported, Message: "the foreign key from " + quoteName(d.name.Name) + " to " + quoteName(c.Pktable.Relname) + " could refer to a row of another shard",
		Hint: "Foreign keys hold over shards after: shardctl unique build",
	}
	if a.schema.Indexed {
		e.Hint = "Child tables (INHERITS) need the shard keys of both tables in it, such as FOREIGN KEY (" + d.key + ", …) REFERENCES " + c.Pktable.Relname + " (" + parent.KeyColumn() + ", …). Or leave it out (Django: db_constraint=False)."
	}
	a.refuse(e)
}

// defined gives the place of a table's rows as topology.Apart wants it.
func (a *definer) defined(d *definition) *topology.Table {
	t := &topology.Table{TableName: d.name, Kind: d.kind, Columns: d.columns, Key: slices.IndexFunc(d.columns, func(c topology.Column) bool { return c.Name == d.key })}
	if old := a.schema.Tables[d.name]; old != nil && old.KeyColumn() == d.key {
		t.KeyType, t.Home = old.KeyType, old.Home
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
		return names(c.FkAttrs)
	}
	return names(c.GetFkDelSetCols())
}

// resetKey refuses a foreign key that would change the shard key of a row, where the table cannot get another place for that.
func (a *definer) resetKey(d *definition, c *pg.Constraint) {
	if d.kind == topology.Sharded && slices.Contains(resetBy(c), d.key) {
		a.refuse(&Error{
			Code: codeNotSupported, Message: "the foreign key would change the shard key " + quoteName(d.name.Name) + "." + quoteName(d.key) + " of a row",
			Hint: "Use ON DELETE CASCADE, or SET NULL (…) of the other columns. If no rule names the table, you can add the foreign key by a statement of its own: the rows then get another place.",
		})
	}
}

// newDefault checks the values that a new column gets in the rows that are there already.
func (a *definer) newDefault(table *topology.Table, c *pg.ColumnDef) {
	before := a.diverges
	a.diverges = ""
	sequence := newColumn(c).Sequence
	sc := &scope{level: &level{top: true}}
	for _, n := range c.Constraints {
		switch k := n.GetConstraint(); k.Contype {
		case pg.ConstrType_CONSTR_DEFAULT, pg.ConstrType_CONSTR_GENERATED:
			refusal, kind := a.refusal, a.t.Kind
			a.expression(k.RawExpr, sc)
			if movesWithTime(k.RawExpr) {
				a.diverge("a text may stand for the current time, which differs between shards")
			}
			if a.refusal != refusal { // nextval, or a function that cannot be seen into
				a.refusal, a.t.Kind, a.t.Reason = refusal, kind, refusal
				a.diverge("the default draws from a sequence, or cannot be analysed")
			}
			sequence = sequence || contains(k.RawExpr, func(n *pg.Node) bool { return sequenceFunctions[last(names(n.GetFuncCall().GetFuncname()))] })
		}
	}
	if sequence {
		a.diverge("it draws from a sequence")
	}
	why := a.diverges
	a.diverges = before
	switch {
	case why == "", table.Kind == topology.Single:
	case a.t.Extends != nil:
		a.t.Extends.varies = append(a.t.Extends.varies, c.Colname)
	case newColumn(c).Sequence && !table.InParts():
		if a.t.Renumbers == nil {
			a.t.Renumbers = &NewNumbers{Table: table}
		}
		a.t.Renumbers.Columns = append(a.t.Renumbers.Columns, c.Colname)
	case sequence:
		a.refuse(&Error{
			Code: codeNotSupported, Message: "the new column " + quoteName(c.Colname) + " would hold the same numbers on each shard",
			Hint: "Use a uuid column with gen_random_uuid().",
		})
	}
}
