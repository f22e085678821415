package advice

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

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

// Plan has a placement for each table.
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

// Current returns the placements that the tables of a cluster have.
func (d *Database) Current() *Plan { return d.newPlan(topology.KeyRules{}, Choice{}) }

// Propose places each table that the choice leaves open as CREATE TABLE would in a new cluster.
// The same schema always gets the same placements, whatever its sizes are.
func (d *Database) Propose(c Choice) (*Plan, error) { return d.propose(c, topology.KeyRules{}) }

// Resume is Propose for a database whose rules are stored, but not in force yet.
// The tables that these rules name keep their placements, unless the choice differs.
func (d *Database) Resume(rules topology.KeyRules, c Choice) (*Plan, error) {
	if owner := d.newPlan(rules, c).Schema.Tables[c.Owner]; owner != nil && !slices.Equal(owner.Primary, []string{owner.KeyColumn()}) {
		return d.Propose(c)
	}
	return d.propose(c, rules)
}

func (d *Database) propose(c Choice, earlier topology.KeyRules) (*Plan, error) {
	p := d.newPlan(topology.DefaultKeyRules(), c)
	if err := p.followOwner(); err != nil {
		return nil, err
	}
	empty := &topology.Schema{Rules: p.rules}
	for _, t := range p.Tables() {
		switch place, chosen := c.Places[t.TableName]; {
		case chosen:
			p.setRule(t.TableName, place.Key, "you have chosen it")
		case p.rules.Names(t.TableName), t.PlacementComment != "", t.Settled:
		case earlier.Names(t.TableName):
			p.setRule(t.TableName, earlier.Explicit[t.TableName], "an earlier run has chosen it")
		case empty.BecomesSingle(t.TableName, t.Columns):
			p.setRule(t.TableName, topology.SingleKey, "it belongs to a job queue")
		case t.Kind.ByKey():
		case len(t.Exclusions) > 0:
			p.setRule(t.TableName, "", "its exclusion constraint would hold on each shard only")
		case len(t.ForeignKeys) == 0 && topology.SessionKey(t.TableName, t.Columns) != "":
			p.setRule(t.TableName, topology.SessionKey(t.TableName, t.Columns), "it is a store of web sessions")
		}
	}
	p.followSchema()
	return p, p.finish(true)
}

// Continue is Propose for a database whose tables have their rules already. settle says that tables may still come to be co-located with others.
func (d *Database) Continue(rules topology.KeyRules, c Choice, settle bool) (*Plan, error) {
	p := d.newPlan(rules, c)
	return p, p.finish(settle)
}

// callsLeast is how many calls it takes before Improve overrules the schema.
const callsLeast = 1000

// Improve returns the plan with the changes that the load advises for a database which is not sharded yet, and that advice.
// With few calls, the advice has no steps.
func (p *Plan) Improve(ctx context.Context, statements []Statement, shards int) (*Plan, *Advice, error) {
	a, err := p.Advise(ctx, Request{Statements: statements, Shards: shards, RulesOnly: true, CallsLeast: callsLeast})
	if err != nil || len(a.Steps) == 0 {
		return p, a, err
	}
	next := p.db.newPlan(p.rules, p.choice)
	maps.Copy(next.why, p.why)
	for _, s := range a.Steps {
		next.setRule(s.Table, s.To.Key, "the load is spread best so")
	}
	next.place()
	for _, s := range a.Placements { // a table that stays must not follow a parent that becomes sharded
		t := next.Schema.Tables[s.Table]
		cascades := func(f topology.ForeignKey) bool { return f.Cascades }
		if s.IDs == 0 && s.To.Kind().Replicated() && next.Schema.Undecided(t) && slices.ContainsFunc(t.ForeignKeys, cascades) {
			next.setRule(s.Table, "", "")
		}
	}
	return next, a, next.finish(true)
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
func (p *Plan) place() { p.Schema = p.db.schemaOf(p.relations, p.rules) }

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

// followOwner shards the owner of the choice by its primary key, and each table that refers to it by that column.
func (p *Plan) followOwner() error {
	name := p.choice.Owner
	if name == (topology.TableName{}) {
		return nil
	}
	owner := p.Schema.Tables[name]
	if owner == nil || len(owner.Primary) != 1 || !hashable(owner, owner.Primary[0]) {
		return fmt.Errorf("%s cannot own rows: it must be a table with a primary key of one integer, numeric, text or uuid column", Short(name))
	}
	if owner.Name != "users" { // user_id is a column like any other then
		p.rules.Columns, p.rules.Named = nil, nil
	}
	p.setRule(name, owner.Primary[0], "other tables belong to it")
	for _, t := range p.Tables() {
		for i := range t.ForeignKeys {
			f := &t.ForeignKeys[i]
			if p.couldOwn(owner, t, f) && (f.Cascades || !p.rules.Names(t.TableName)) {
				p.setRule(t.TableName, f.Columns[0], "each row refers to a row of "+Short(name))
			}
		}
	}
	p.place()
	return nil
}

// couldOwn reports whether each row of t refers to the primary key of owner by f, whose column could be a shard key.
func (p *Plan) couldOwn(owner, t *topology.Table, f *topology.ForeignKey) bool {
	column := f.Columns[0]
	fits := len(f.Columns) == 1 && hashable(t, column) && columnOf(t, column).NotNull && !slices.Contains(resetColumns(t), column)
	return fits && owner != nil && t != owner && p.Schema.ParentOf(f) == owner && slices.Equal(f.To, owner.Primary)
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

// followSchema adds a rule for each shard key that a topology.Chooser suggests. Child tables need no rule: settle finds them again.
func (p *Plan) followSchema() {
	const rounds = 64 // no schema has a longer chain of parents
	written := p.relations
	p.relations = clone(written)
	for range rounds {
		p.place()
		wishes, chooser := map[*topology.Table]topology.Placement{}, p.Schema.Chooser()
		for _, t := range p.Tables() {
			if p.Schema.Open(t) {
				if to := p.choose(chooser, t); to != t.Placement() {
					wishes[t] = to
				}
			}
		}
		if len(wishes) == 0 {
			break
		}
		for _, t := range p.ready(wishes) {
			if to := wishes[t]; to.Parent != "" {
				p.Schema.ColocationKey(t, to.Parent).Colocation = true // the table shares its foreign keys with its relation
			} else {
				p.relations[p.db.oids[t.TableName]].PlacementComment = p.Schema.SuggestedComment(t, to)
			}
		}
	}
	for _, t := range p.Tables() {
		switch {
		case t.PlacementComment == written[p.db.oids[t.TableName]].PlacementComment:
		case t.Kind.Replicated():
			p.setRule(t.TableName, "", "a foreign key resets the column that the rules name, or its type cannot be a shard key")
		case t.Settled:
		case slices.Equal(t.Primary, []string{t.KeyColumn()}):
			p.setRule(t.TableName, t.KeyColumn(), "that column identifies its rows")
		default:
			p.setRule(t.TableName, t.KeyColumn(), "that column says to what a row belongs")
		}
		if t.Settled && p.unfit(t) {
			p.setRule(t.TableName, "", "")
		}
	}
	p.relations = written
}

// choose is Chooser.Choose for a table with rows, of which some may lack their parent. A column that refers to the parent's shard key becomes a shard key
// itself: the rows have the same shards, and a rule needs no further step.
func (p *Plan) choose(chooser *topology.Chooser, t *topology.Table) topology.Placement {
	to := chooser.Choose(t)
	f := p.Schema.ColocationKey(t, to.Parent)
	if f == nil {
		return to
	}
	if parent := p.Schema.KeyParent(f); p.db.unvalidated[foreignKey{t.TableName, f.Name}] || f.To[0] == parent.KeyColumn() && parent.Colocation == nil {
		return topology.Placement{Key: to.Parent}
	}
	return to
}

// ready returns the tables with a wish that need not wait for the wish of a table above them. In a circle of foreign keys, the first by name goes ahead.
func (p *Plan) ready(wishes map[*topology.Table]topology.Placement) []*topology.Table {
	all := slices.SortedFunc(maps.Keys(wishes), func(a, b *topology.Table) int { return a.Compare(b.TableName) })
	list := slices.DeleteFunc(slices.Clone(all), func(t *topology.Table) bool {
		above := []*topology.Table{t}
		for i := 0; i < len(above) && wishes[t].Parent != ""; i++ {
			for k := range above[i].ForeignKeys {
				parent := p.Schema.ParentOf(&above[i].ForeignKeys[k])
				if _, waits := wishes[parent]; waits && parent != t {
					return true
				}
				if parent != nil && !parent.Kind.ByKey() && !slices.Contains(above, parent) {
					above = append(above, parent)
				}
			}
		}
		return false
	})
	if len(list) == 0 {
		return all[:min(len(all), 1)]
	}
	return list
}

// unfit reports whether the column that the general rules name cannot be the shard key of t.
func (p *Plan) unfit(t *topology.Table) bool {
	general := &topology.Schema{Rules: topology.KeyRules{Columns: p.rules.Columns, Named: p.rules.Named}}
	_, unfit := general.Fallback(t.TableName, t.Columns, resetColumns(t))
	return unfit
}

// finish co-locates tables with others, and checks that all tables of the choice have their placement.
func (p *Plan) finish(settle bool) error {
	for p.place(); settle && p.settle(); {
		p.place()
	}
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
			return fmt.Errorf("%s is not possible: a partition has the place of its table, "+
				"and --parent needs a NOT NULL column whose foreign key to a sharded table is ON DELETE CASCADE and not DEFERRABLE", flag(name, place))
		}
	}
	return nil
}

// settle co-locates those reference tables with others whose parent is sharded by now. It reports whether there was one.
func (p *Plan) settle() bool {
	wishes, chooser := map[*topology.Table]topology.Placement{}, p.Schema.Chooser()
	for _, t := range p.Tables() {
		if f := p.colocationKey(chooser, t); f != nil && !p.db.unvalidated[foreignKey{t.TableName, f.Name}] {
			wishes[t] = topology.Placement{Parent: f.Columns[0]}
		}
	}
	var children []Child
	for _, t := range p.ready(wishes) {
		f := p.Schema.ColocationKey(t, wishes[t].Parent)
		children = append(children, Child{t.TableName, p.Schema.ParentOf(f).TableName, *f})
		f.Colocation = true // the table shares its foreign keys with its relation
	}
	if len(children) > 0 {
		p.Children = append(p.Children, children)
	}
	return len(children) > 0
}

// colocationKey returns the foreign key by which a table is to be co-located with others, nil if there is none.
func (p *Plan) colocationKey(chooser *topology.Chooser, t *topology.Table) *topology.ForeignKey {
	if !t.Kind.Replicated() || t.InFamily() {
		return nil
	}
	if place, chosen := p.choice.Places[t.TableName]; chosen {
		return p.Schema.ColocationKey(t, place.Parent)
	}
	if !p.unfit(t) && !p.Schema.Undecided(t) {
		return nil
	}
	return p.Schema.ColocationKey(t, chooser.Choose(t).Parent)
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
