package ddl

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/shardkey"
	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// definition is a table as CREATE TABLE or ALTER TABLE would leave it: what decides the placement of its rows and what its constraints mean.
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

func (p *Planner) createTable(s *pg.CreateStmt) {
	d := &definition{name: p.analysis.NewName(s.Relation)}
	p.borrowLike(s)
	if s.IfNotExists && p.schema.Tables[d.name] != nil {
		return // nothing will be made
	}
	parent := p.inherited(s, d)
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
			if table, _ := p.analysis.Table(v.TableLikeClause.Relation); table != nil {
				d.columns, like = append(d.columns, table.Columns...), table
			}
		}
	}
	if s.OfTypename != nil {
		p.refuse("CREATE TABLE OF is not supported", "Name the columns.")
		return
	}
	for _, c := range constraints {
		if c.Contype == pg.ConstrType_CONSTR_PRIMARY {
			d.primary = sqltree.Names(c.Keys)
		}
		d.reset = append(d.reset, resetBy(c)...)
	}
	switch {
	case parent == nil && p.schema.BecomesSingle(d.name, d.columns):
		d.kind = topology.Single
		p.Change.Create = &CreateTable{Name: d.name, Columns: d.columns, Kind: d.kind, Key: -1, Notice: isSingle(d.name.Name)}
	case parent == nil && like != nil && p.placeLike(d, like):
	case parent == nil && p.choosePlacement(d, constraints):
	case !p.placeNew(d, parent):
		return
	}
	p.commentSingle(d, parent)
	p.Change.Create.New = !s.IfNotExists
	for _, n := range s.TableElts {
		if c := n.GetColumnDef(); c != nil {
			p.timeDefaults(d.name, c)
		}
	}
	for _, c := range constraints {
		p.constraint(d, c)
		if c.Contype == pg.ConstrType_CONSTR_FOREIGN && p.mayBeChild(d, c) {
			p.Change.Create.Notice = storedWith(d.name.Name, c.Pktable.Relname)
		}
	}
	if create := p.Change.Create; p.schema.Levels.ByOwners && parent == nil && p.schema.MayChoose(d.name) && p.schema.Tables[d.name] == nil {
		create.Open = p.Change.PlacementComment == nil || d.kind.Replicated()
		if create.Open {
			create.Notice = ""
		}
	}
}

// placeLike gives a new table the shard key of the table whose columns it copies, and reports whether the rules would not.
// It may replace that table, or become its partition.
func (p *Planner) placeLike(d *definition, like *topology.Table) bool {
	if !like.Kind.ByKey() || like.Settled || like.Problem != "" {
		return false
	}
	if like.PlacementComment == "" {
		kind, key, _, _ := p.schema.Rules.Place(d.name, d.columns)
		if !p.schema.Levels.ByOwners || !p.schema.MayChoose(d.name) || kind.ByKey() && key >= 0 && d.columns[key].Name == like.KeyColumn() {
			return false
		}
	}
	p.placeAt(d, like.KeyColumn())
	return true
}

// ChoiceNotice tells where the rows of a table are that the proxy has placed.
func ChoiceNotice(schema *topology.Schema, t *topology.Table) string {
	switch {
	case t.Settled:
		return storedWith(t.Name,
			schema.ParentOf(&t.ForeignKeys[slices.IndexFunc(t.ForeignKeys, func(f topology.ForeignKey) bool { return f.Colocation })]).Name)
	case t.Kind.OnFirstShard():
		return isSingle(t.Name)
	case t.Kind.Replicated():
		return isReference(t.Name)
	}
	return "table " + quoteName(t.Name) + " is sharded by " + quoteName(t.KeyColumn()) + ": each shard has a part of its rows"
}

// mayBeChild reports whether a foreign key makes a new table a child table: see topology.Schema.MayColocate.
func (p *Planner) mayBeChild(d *definition, c *pg.Constraint) bool {
	parent, _ := p.analysis.Table(c.Pktable)
	if parent == nil || len(c.FkAttrs) != 1 {
		return false
	}
	f := topology.ForeignKey{Columns: sqltree.Names(c.FkAttrs), To: sqltree.Names(c.PkAttrs), Deferrable: c.Deferrable, Cascades: c.FkDelAction == "c"}
	if len(f.To) == 0 {
		f.To = parent.Primary
	}
	t := &topology.Table{TableName: d.name, Kind: d.kind, Columns: slices.Clone(d.columns), Partitioned: d.parts}
	for i := range t.Columns {
		t.Columns[i].NotNull = t.Columns[i].NotNull || slices.Contains(d.primary, t.Columns[i].Name)
	}
	return len(f.To) == 1 && p.schema.MayColocate(t, parent, &f)
}

// inherited adds the columns of the parents to a new table's definition. It returns the first parent.
func (p *Planner) inherited(s *pg.CreateStmt, d *definition) (parent *topology.Table) {
	for _, n := range s.InhRelations {
		table, known := p.analysis.Table(n.GetRangeVar())
		if table == nil {
			if !known {
				p.analysis.Unknown(n.GetRangeVar())
			}
			continue
		}
		d.columns = append(d.columns, table.Columns...)
		if parent == nil {
			parent = table
		} else if parent.Kind != table.Kind || parent.KeyColumn() != table.KeyColumn() {
			p.analysis.Refuse(&sqltext.Error{Code: codeNotSupported, Message: "the parents of " + quoteName(d.name.Name) + " are not sharded alike"})
		}
	}
	return parent
}

// placeNew finds the placement of a new table, and fills Change.Create.
func (p *Planner) placeNew(d *definition, parent *topology.Table) bool {
	create := &CreateTable{Name: d.name, Columns: d.columns, Key: -1}
	p.Change.Create = create
	if parent != nil {
		create.Kind, create.Key, d.kind, d.key = parent.Kind, parent.Key, parent.Kind, parent.KeyColumn()
		return parent.Problem == ""
	}
	kind, key, _, err := p.schema.Rules.Place(d.name, d.columns)
	if create.Unsure = err != nil && key >= 0 && d.columns[key].Type == 0; create.Unsure {
		err = nil
	}
	if err != nil {
		p.analysis.Refuse(unplaced(err.Error()))
		return false
	}
	create.Kind, create.Key, d.kind = kind, key, kind
	if key >= 0 {
		d.key = d.columns[key].Name
	} else if kind.Replicated() && !p.schema.Rules.Reference[d.name] {
		create.Notice = isReference(d.name.Name)
	}
	return true
}

// choosePlacement places a new table for which the rules have no good placement, and reports whether it is one.
func (p *Planner) choosePlacement(d *definition, constraints []*pg.Constraint) bool {
	if !p.schema.MayChoose(d.name) || p.schema.Tables[d.name] != nil {
		return false
	}
	_, ruled, _, err := p.schema.Rules.Place(d.name, d.columns)
	if ruled < 0 {
		key := topology.SessionKey(d.name, d.columns)
		refers := slices.ContainsFunc(constraints, func(c *pg.Constraint) bool { return c.Contype == pg.ConstrType_CONSTR_FOREIGN })
		if key == "" || refers || d.parts || !slices.Equal(d.primary, []string{key}) && (d.primary != nil || !d.columns[0].NotNull) {
			return false
		}
		p.placeAt(d, key)
		p.Change.Create.Notice = "table " + quoteName(d.name.Name) +
			" looks like a store of web sessions, so each shard has a part of its rows, by " + quoteName(key)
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
	key, ok := p.schema.Fallback(d.name, d.columns, d.reset)
	if ok {
		p.placeAt(d, key)
		p.Change.Create.Notice = FallbackNotice(d.name.Name, column.Name, why, key)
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

// placeAt gives a new table a placement comment for the shard key, or for a reference table if key is "".
func (p *Planner) placeAt(d *definition, key string) {
	d.place(key)
	at := slices.IndexFunc(d.columns, func(c topology.Column) bool { return c.Name == key })
	p.Change.Create, p.Change.PlacementComment = &CreateTable{Name: d.name, Columns: d.columns, Kind: d.kind, Key: at},
		&PlacementComment{d.name, topology.PlacementCommentOf(key)}
}

// place sets the shard key, "" for a reference table.
func (d *definition) place(key string) {
	if d.kind, d.key = topology.Sharded, key; key == "" {
		d.kind = topology.Reference
	}
}

func unplaced(why string) *sqltext.Error {
	return &sqltext.Error{Code: codeNotSupported, Message: why, Hint: "Change the column, or the rules for shard keys in the proxy's configuration."}
}

func isReference(table string) string {
	return "table " + quoteName(table) + " has no shard key, so it is a reference table: every shard has all of its rows"
}

// serialOIDs are the types that stand for a number with a sequence.
var serialOIDs = map[string]uint32{
	"smallserial": shardkey.OIDInt2, "serial2": shardkey.OIDInt2, "serial": shardkey.OIDInt4, "serial4": shardkey.OIDInt4,
	"bigserial": shardkey.OIDInt8, "serial8": shardkey.OIDInt8,
}

func newColumn(d *pg.ColumnDef) topology.Column {
	c := topology.Column{Name: d.Colname, NotNull: d.IsNotNull}
	c.Type = TypeOID(d.TypeName)
	parts := sqltree.Names(d.TypeName.GetNames())
	switch sqltree.Last(parts) {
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

// TypeOID returns the OID of a type. It is 0 for a type that is not known by its name, such as a domain.
func TypeOID(t *pg.TypeName) uint32 {
	name := sqltree.Last(sqltree.Names(t.GetNames()))
	switch {
	case len(t.GetArrayBounds()) > 0:
		return oidArray
	case serialOIDs[name] != 0:
		return serialOIDs[name]
	}
	return topology.BuiltinType(name)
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
func (p *Planner) constraint(d *definition, c *pg.Constraint) {
	if c.Contype == pg.ConstrType_CONSTR_FOREIGN {
		p.foreignKey(d, c)
	}
}
