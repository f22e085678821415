package advice

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"

	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// Choice is what the user has decided. The zero value leaves all to the advice.
type Choice struct {
	Owner  topology.TableName // the table whose rows own those of the others, such as users
	Places map[topology.TableName]topology.Placement
}

// flag returns the flag of shardctl that gives a table a placement.
func flag(t topology.TableName, p topology.Placement) string {
	name, column := p.Option()
	if column != "" {
		column = "." + column
	}
	return "--" + name + " " + Short(t) + column
}

// Short returns the name of a table as users write it.
func Short(t topology.TableName) string {
	if t.Schema == "public" {
		return t.Name
	}
	return t.String()
}

// Plan has a place for each table.
type Plan struct {
	Schema   *topology.Schema // as the proxies will see it, with its rules
	Children [][]Child        // the tables that are still to be co-located with others; those of one list are co-located with tables of the lists before it

	db        *Database
	choice    Choice
	rules     topology.KeyRules
	relations map[uint32]*topology.Relation
	why       map[topology.TableName]string
}

// Child is a table that is to be co-located with the rows to which a foreign key refers.
type Child struct {
	Table, Parent topology.TableName
	Key           topology.ForeignKey
}

// Propose finds a place for each table that the choice leaves open. The same schema always gets the same places, whatever its sizes are.
func (d *Database) Propose(c Choice) (*Plan, error) {
	p := d.newPlan(topology.DefaultKeyRules(), c)
	owner, err := p.owner()
	if err != nil {
		return nil, err
	}
	if owner != nil && owner.Name != "users" { // user_id is a column like any other then
		p.rules.Columns, p.rules.Named = nil, nil
		if column := commonColumn(p.Schema, owner); column != "" && column != "id" {
			p.rules.Columns = []string{column}
		}
		p.place()
		owner = p.Schema.Tables[owner.TableName]
	}
	for _, t := range p.Tables() {
		p.propose(t, owner)
	}
	for name, place := range c.Places {
		p.setRule(name, place.Key, "you have chosen it")
	}
	return p, p.finish(true)
}

// Continue is Propose for a database whose tables have their rules already. settle says that tables may still come to be co-located with others.
func (d *Database) Continue(rules topology.KeyRules, c Choice, settle bool) (*Plan, error) {
	p := d.newPlan(rules, c)
	return p, p.finish(settle)
}

func (d *Database) newPlan(rules topology.KeyRules, c Choice) *Plan {
	p := &Plan{db: d, choice: c, rules: rules, relations: clone(d.described.Relations), why: map[topology.TableName]string{}}
	p.rules.Explicit, p.rules.Reference = map[topology.TableName]string{}, map[topology.TableName]bool{}
	maps.Copy(p.rules.Explicit, rules.Explicit)
	maps.Copy(p.rules.Reference, rules.Reference)
	p.place()
	return p
}

// place computes Schema anew.
func (p *Plan) place() {
	described := p.db.described
	described.Relations = p.relations
	described.Levels = topology.Levels{Needed: topology.KnownLevel, Installed: topology.KnownLevel} // as the cluster will have
	p.Schema = topology.NewSchema(described, p.rules)
}

// Tables returns the tables of the application by name, without partitions and child tables.
func (p *Plan) Tables() (list []*topology.Table) {
	for _, t := range p.Schema.Tables {
		if t.Placed() && t.Schema != topology.IndexSchema && t.Parent == (topology.TableName{}) {
			list = append(list, t)
		}
	}
	slices.SortFunc(list, func(a, b *topology.Table) int { return cmp.Compare(a.String(), b.String()) })
	return list
}

// setRule gives a table a rule. An empty key makes it a reference table.
func (p *Plan) setRule(name topology.TableName, key, why string) {
	delete(p.rules.Explicit, name)
	delete(p.rules.Reference, name)
	if p.why[name] = why; key == "" {
		p.rules.Reference[name] = true
	} else {
		p.rules.Explicit[name] = key
	}
}

// owner returns the table of the choice, else users, else the first of owners. It is nil if there is none.
func (p *Plan) owner() (*topology.Table, error) {
	if name := p.choice.Owner; name != (topology.TableName{}) {
		if t := p.Schema.Tables[name]; t != nil && len(t.Primary) == 1 && fitsAsKey(t, t.Primary[0]) {
			return t, nil
		}
		return nil, fmt.Errorf("%s cannot own rows: it must be a table with a primary key of one integer, numeric, text or uuid column", Short(name))
	}
	list, byRules := p.owners(), false
	if at := slices.IndexFunc(list, func(t *topology.Table) bool { return t.Name == "users" }); at >= 0 {
		return list[at], nil
	}
	for _, t := range p.Tables() {
		byRules = byRules || t.Kind.ByKey()
	}
	if byRules || len(list) == 0 {
		return nil, nil
	}
	return list[0], nil
}

// owners returns the tables to which the rows of others could belong, those with the most such tables first.
func (p *Plan) owners() (list []*topology.Table) {
	count := map[*topology.Table]int{}
	for _, t := range p.Tables() {
		for i := range t.ForeignKeys {
			if parent := p.Schema.ParentOf(&t.ForeignKeys[i]); parent != nil && ownerColumn(p.Schema, t, parent) == t.ForeignKeys[i].Columns[0] {
				count[parent]++
			}
		}
	}
	return slices.SortedFunc(maps.Keys(count), func(a, b *topology.Table) int {
		return cmp.Or(cmp.Compare(count[b], count[a]), cmp.Compare(a.String(), b.String()))
	})
}

// ownerColumn returns the column by which each row of t refers to the primary key of owner, "" if there is none. ON DELETE CASCADE goes first.
func ownerColumn(s *topology.Schema, t, owner *topology.Table) (column string) {
	for i := range t.ForeignKeys {
		f := &t.ForeignKeys[i]
		if t == owner || s.ParentOf(f) != owner || len(f.Columns) != 1 || !slices.Equal(f.To, owner.Primary) || !fitsAsKey(t, f.Columns[0]) || !columnOf(t, f.Columns[0]).NotNull {
			continue
		}
		if f.Cascades {
			return f.Columns[0]
		}
		column = cmp.Or(column, f.Columns[0])
	}
	return column
}

// commonColumn returns the name by which most tables refer to owner.
func commonColumn(s *topology.Schema, owner *topology.Table) (name string) {
	count := map[string]int{}
	for _, t := range s.Tables {
		count[ownerColumn(s, t, owner)]++
	}
	delete(count, "")
	for _, column := range slices.Sorted(maps.Keys(count)) {
		if count[column] > count[name] {
			name = column
		}
	}
	return name
}

func columnOf(t *topology.Table, name string) topology.Column {
	if at := t.ColumnIndex(name); at >= 0 {
		return t.Columns[at]
	}
	return topology.Column{}
}

// resetColumns returns the columns that foreign keys set to NULL or to their default.
func resetColumns(t *topology.Table) (columns []string) {
	for _, f := range t.ForeignKeys {
		if f.Resets {
			columns = append(columns, f.Columns...)
		}
	}
	return columns
}

func fitsAsKey(t *topology.Table, column string) bool {
	_, _, _, err := topology.KeyRules{Explicit: map[topology.TableName]string{t.TableName: column}}.Place(t.TableName, t.Columns)
	return err == nil && !slices.Contains(resetColumns(t), column)
}

// propose gives a table the rule that it needs. It decides as CREATE TABLE does, and also shards a table by its foreign key to the owner.
func (p *Plan) propose(t, owner *topology.Table) {
	empty := &topology.Schema{Mode: topology.ModeFences, Rules: p.rules}
	fallback, unfit := empty.Fallback(t.TableName, t.Columns, resetColumns(t))
	switch {
	case t.Mark != "" || t.Settled:
	case empty.BecomesSingle(t.TableName, t.Columns):
		p.setRule(t.TableName, topology.SingleKey, "it belongs to a job queue")
	case t == owner:
		if p.why[t.TableName] = "other tables belong to it"; t.KeyColumn() != t.Primary[0] {
			p.rules.Explicit[t.TableName] = t.Primary[0]
		}
	case t.Kind.ByKey() && !unfit:
	case fallback == "" && owner != nil && ownerColumn(p.Schema, t, owner) != "":
		p.setRule(t.TableName, ownerColumn(p.Schema, t, owner), "each row refers to a row of "+Short(owner.TableName))
	case unfit:
		p.setRule(t.TableName, fallback, "a foreign key resets the column that the rules name, or its type cannot be a shard key")
	case len(t.ForeignKeys) == 0 && topology.SessionKey(t.TableName, t.Columns) != "":
		p.setRule(t.TableName, topology.SessionKey(t.TableName, t.Columns), "it is a store of web sessions")
	}
}

// finish co-locates tables with others, adds the global indexes, and checks that all tables of the choice have their place.
func (p *Plan) finish(settle bool) error {
	for p.place(); settle && p.settle(); {
		p.place()
	}
	for i, x := range globalindex.All(p.Schema) {
		p.relations[math.MaxUint32-uint32(i)] = entriesOf(x) // no OID of the application is that high
	}
	p.place()
	for name, place := range p.choice.Places {
		switch t := p.Schema.Tables[name]; {
		case t == nil || !t.Placed():
			return fmt.Errorf("%s: there is no such table", flag(name, place))
		case t.Problem != "":
			return fmt.Errorf("%s: %s", flag(name, place), t.Problem)
		case slices.Contains(resetColumns(t), place.Key):
			return fmt.Errorf("%s: a foreign key resets that column", flag(name, place))
		case t.Placement() == place:
		case p.db.Fenced:
			return fmt.Errorf("%s: the table has another place already; shardctl table place changes it", flag(name, place))
		default:
			return fmt.Errorf("%s is not possible: a partition has the place of its table, and --parent needs a NOT NULL column whose foreign key to a sharded table is ON DELETE CASCADE and not DEFERRABLE", flag(name, place))
		}
	}
	return nil
}

// settle co-locates those reference tables with others whose parent is sharded by now. It reports whether there was one.
func (p *Plan) settle() bool {
	var children []Child
	for _, t := range p.Tables() {
		if f := p.colocationKey(t); f != nil && !p.db.unvalidated[foreignKey{t.TableName, f.Name}] {
			children = append(children, Child{t.TableName, p.Schema.ParentOf(f).TableName, *f})
			f.Colocation = true // the table shares its foreign keys with its relation
		}
	}
	if len(children) > 0 {
		p.Children = append(p.Children, children)
	}
	return len(children) > 0
}

// colocationKey returns the foreign key by which a table is to be co-located with others, nil if there is none.
func (p *Plan) colocationKey(t *topology.Table) *topology.ForeignKey {
	if !t.Kind.Replicated() || t.InFamily() {
		return nil
	}
	if place, chosen := p.choice.Places[t.TableName]; chosen {
		return p.Schema.ColocationKey(t, place.Parent)
	}
	general := &topology.Schema{Mode: topology.ModeFences, Rules: topology.KeyRules{Columns: p.rules.Columns, Named: p.rules.Named}}
	if _, unfit := general.Fallback(t.TableName, t.Columns, resetColumns(t)); !unfit && !p.Schema.Undecided(t) {
		return nil
	}
	return p.Schema.ColocationKey(t, p.Schema.ColocationColumn(t))
}

// entriesOf describes the table of entries that a global index will have, as far as the router looks at it.
func entriesOf(x globalindex.Index) *topology.Relation {
	const oidInt8 = 20
	key := x.Table.Columns[x.Table.Key]
	key.Name = topology.EntryKey
	columns := []topology.Column{{Name: topology.EntryPlace, Type: oidInt8}, key}
	for _, name := range x.Unique.Columns {
		columns = append(columns, columnOf(x.Table, name))
	}
	return &topology.Relation{Table: topology.Table{
		TableName: topology.EntriesName(x.Table.Schema, x.Unique.Name), Key: -1, Columns: columns, Entries: x.Unique.Definition, Fenced: true,
	}}
}

// Obstacles returns what must be changed before rows can move.
func (p *Plan) Obstacles() (list []string) {
	for _, t := range p.Tables() {
		if t.Problem != "" {
			list = append(list, t.Problem)
		}
		for _, part := range p.Schema.WithParts(t) {
			if why := p.db.unmovable[part.TableName]; why != "" && t.Kind.ByKey() {
				list = append(list, "the rows of "+Short(part.TableName)+" cannot move, because "+why)
			}
		}
	}
	if !slices.ContainsFunc(p.Tables(), func(t *topology.Table) bool { return t.Kind.ByKey() }) {
		list = append(list, "no table would be sharded: name one by --owner or --key")
	}
	return list
}
