package topology

import (
	"slices"
	"strings"
)

// Chooser finds the placement that a schema suggests for a table which no rule and no user has placed. Most tables belong to something:
//
//	auth_user ◄── projects (owner_id) ◄── tasks (project_id, assignee_id) ◄── comments (task_id, author_id)
//	by id         by owner_id             by project_id                       by task_id
//
// It reads foreign keys. It also reads names, because many tools add the foreign keys later, or never.
// See docs/decisions/0059-the-schema-suggests-a-placement.md.
type Chooser struct {
	schema *Schema
	names  *nameIndex // made at first need
}

// Chooser returns a Chooser for s. It is not safe for concurrent use.
func (s *Schema) Chooser() *Chooser { return &Chooser{schema: s} }

// Open reports whether the proxy may give t another placement when the schema suggests one.
func (s *Schema) Open(t *Table) bool {
	switch {
	case t.Schema == IndexSchema || t.Parent != (TableName{}) || t.Settled || t.Problem != "":
		return false
	case !s.Levels.ByOwners || !s.MayChoose(t.TableName):
		return s.Undecided(t)
	case strings.HasPrefix(t.Schema, "shardproxy") || s.Rules.SingleSchema(t.Schema) || t.Stored || t.InFamily() && !t.Partitioned:
		return false
	}
	return s.Undecided(t) || t.Chosen() || t.Kind.ByKey() && t.PlacementComment == ""
}

// Choose returns the placement for t, a table that is Open. The present shard key stays, unless another one is clearly better.
func (c *Chooser) Choose(t *Table) Placement {
	s := c.schema
	if !s.Levels.ByOwners || !s.MayChoose(t.TableName) || t.Unlogged { // no move takes unlogged rows along
		if column := s.ColocationColumn(t); column != "" && t.Kind.Replicated() {
			return Placement{Parent: column}
		}
		return t.Placement()
	}
	fit := fitColumns(t)
	if key, sharded := s.Rules.keyOf(t.TableName, fit); sharded {
		return Placement{Key: c.tenantBefore(t, fit, key)}
	}
	if key := ownKey(t, fit); key != "" && c.isRoot(t) {
		return Placement{Key: c.tenantBefore(t, fit, key)}
	}
	best := c.bestLink(t, fit)
	switch {
	case best.column == "" && (c.resetByOwner(t) || c.hasMembers(t)):
		return Placement{Key: ownKey(t, fit)}
	case best.column == "" && countingKey(t, fit) != "":
		return Placement{Key: countingKey(t, fit)}
	case best.column == "" && t.Chosen() && columnIndex(fit, t.KeyColumn()) >= 0 && !c.refersToShared(t, t.KeyColumn()):
		return t.Placement()
	case best.optional && ownKey(t, fit) != "":
		return Placement{Key: ownKey(t, fit)}
	case best.child:
		return Placement{Parent: best.column}
	}
	return Placement{Key: best.column}
}

// ChooseInstead returns the shard key for a Chosen table whose present one is dropped, or reset by a new foreign key. It is "" for a reference table.
func (c *Chooser) ChooseInstead(t *Table) string {
	fit := slices.DeleteFunc(fitColumns(t), func(column Column) bool { return column.Name == t.KeyColumn() })
	if best := c.bestLink(t, fit); best.column != "" && !best.optional {
		return best.column
	}
	return ownKey(t, fit)
}

// fitColumns returns the columns of t that can be a shard key.
func fitColumns(t *Table) []Column {
	return slices.DeleteFunc(slices.Clone(t.Columns), func(c Column) bool {
		_, err := c.keyType()
		return err != nil || slices.ContainsFunc(t.ForeignKeys, func(f ForeignKey) bool { return f.Resets && slices.Contains(f.Columns, c.Name) })
	})
}

// ownKey returns the column that identifies a row of t, "" if none of fit does. A dump adds the primary key only after the rows.
func ownKey(t *Table, fit []Column) string {
	key := "id"
	if len(t.Primary) > 0 {
		key = t.Primary[0]
	}
	if len(t.Primary) > 1 || columnIndex(fit, key) < 0 {
		return ""
	}
	return key
}

// tenantBefore returns a column that names a tenant, if the schema says that the tenant owns the rows of t. Otherwise it returns key, which names a user.
func (c *Chooser) tenantBefore(t *Table, fit []Column, key string) string {
	for _, column := range fit {
		if name := stem(column.Name); !column.NotNull || !isTenant(name) && (name != "account" || fit[columnIndex(fit, key)].NotNull) {
			continue
		}
		users := c.index().users[t.Schema]
		switch inPrimary := slices.Contains(t.Primary, column.Name); {
		case users != nil && users.TableName == t.TableName:
			if inPrimary {
				return column.Name
			}
		case inPrimary && !slices.Contains(t.Primary, key), !fit[columnIndex(fit, key)].NotNull, users != nil && users.ColumnIndex(column.Name) >= 0:
			return column.Name
		}
	}
	return key
}

// The number of tables that must refer to a table, before it counts as the owner of their rows.
const (
	referrersOfPeople = 2
	referrersOfOthers = 3
)

// isRoot reports whether the rows of t own those of other tables: by its name, or as the table to which most others refer in a schema without users.
func (c *Chooser) isRoot(t *Table) bool {
	if isOwnerTable(t) {
		return true
	}
	if len(t.Primary) != 1 || isList(t) || c.index().users[t.Schema] != nil {
		return false
	}
	least := referrersOfOthers
	if describesPeople(t) {
		least = referrersOfPeople
	}
	counts := c.index().referrers()
	for name, count := range counts {
		if other := c.schema.Tables[name]; name != t.TableName && name.Schema == t.Schema && !isList(other) &&
			(count > counts[t.TableName] || other.Kind.ByKey()) {
			return t.Chosen() && t.KeyColumn() == t.Primary[0]
		}
	}
	return counts[t.TableName] >= least
}

// hasMembers reports whether a table such as site_memberships joins the rows of t to users. Such rows have owners, although no column names one.
func (c *Chooser) hasMembers(t *Table) bool {
	x := c.index()
	if x.shared == nil {
		x.shared = make(map[TableName]bool)
		for _, members := range x.tables {
			if slices.Contains(memberWords, lastWord(singular(members.Name))) {
				c.noteShared(members)
			}
		}
	}
	return x.shared[t.TableName] && (!isList(t) || singular(t.Name) == "site") // the sites of Django have no members
}

// noteShared notes the first table besides that of users to which a table of members refers.
func (c *Chooser) noteShared(members *Table) {
	var shared *Table
	ofUsers := false
	for _, column := range members.Columns {
		switch target, exact := c.target(members, column, foreignKeyOf(c.schema, members, column.Name)); {
		case target == nil:
		case isUsers(target):
			ofUsers = true
		case exact && shared == nil:
			shared = target
		}
	}
	if ofUsers && shared != nil {
		c.index().shared[shared.TableName] = true
	}
}

// link is a column by which the rows of a table belong to something.
type link struct {
	column string
	rank   int  // see rank
	child  bool // the rows can be stored with those to which they refer, which the column's own hash would not achieve
	// optional says that the column names somebody who may come and go, such as an assignee.
	// As a shard key it would move rows, and put all rows with NULL on one shard.
	optional bool
}

// bestLink returns the link of the highest rank. Among equals it is the present shard key, else the first. Its column is "" if t has no link.
func (c *Chooser) bestLink(t *Table, fit []Column) (best link) {
	for _, column := range fit {
		l := c.linkOf(t, column)
		if l.rank > best.rank || l.rank > 0 && l.rank == best.rank && column.Name == t.KeyColumn() {
			best = l
		}
	}
	return best
}

// What a column refers to, from the weakest claim on a row to the strongest.
const (
	toAnything = iota + 1 // a row of one of several tables: see isPolymorphic
	toActor               // a user who wrote or was assigned something, or a row in a special role, such as last_post_id
	toParent              // the row to which this one belongs, such as task_id
	toOwner               // the user who owns it
	toTenant
)

// ownersAmong is how many of the first columns of a table may name an owner although they can be NULL.
const ownersAmong = 3

// linkOf judges one column. The rank is 0 if the column is no link.
func (c *Chooser) linkOf(t *Table, column Column) link {
	name := stem(column.Name)
	f := foreignKeyOf(c.schema, t, column.Name)
	target, exact := c.target(t, column, f)
	owned := target != nil && target.TableName != t.TableName && target.Hashed() && target.Problem == ""
	var claim int
	switch {
	case column.NotNull && isTenant(name):
		claim = toTenant
	case !owned && target != nil && target.TableName != t.TableName && slices.Contains(containerWords, lastWord(name)) && hasContent(t):
		return link{column: column.Name, rank: rank(column.NotNull, toParent, false)}
	case !owned && f == nil && isPolymorphic(t, column.Name):
		return link{column: column.Name, rank: rank(false, toAnything, false)}
	case !owned:
		return link{}
	case isUsers(target) && (lastWord(name) == "owner" || name == lastWord(singular(target.Name)) || name == "user"):
		claim = toOwner
	case !isUsers(target) && exact:
		claim = toParent
	default:
		claim = toActor
	}
	if claim == toParent && column.NotNull && followsKey(t, target) {
		claim = toActor
	}
	cascades := f != nil && f.Cascades
	named := owned && strings.Contains("_"+singular(t.Name), "_"+lastWord(singular(target.Name))) || slices.Equal(t.Primary, []string{column.Name})
	early := t.ColumnIndex(column.Name) < ownersAmong && claim != toActor
	if byUser := owned && isUsers(target) && !onlyAudits(column.Name); !column.NotNull && !cascades && !named && !early && !byUser {
		return link{} // such as products.image_id: the image belongs to the product
	}
	l := link{
		column: column.Name, rank: rank(column.NotNull, claim, named), optional: claim == toActor && !column.NotNull && !cascades && !named && !createdBy(name),
	}
	if key := c.schema.ColocationKey(t, column.Name); key != nil {
		parent := c.schema.KeyParent(key)
		together := key.To[0] == parent.KeyColumn() && parent.Colocation == nil
		l.child = (!together || !t.Kind.ByKey() && key.Cascades) && !slices.Contains(c.schema.Children(t), parent)
	}
	return l
}

// hasContent reports whether t does more than link other tables.
func hasContent(t *Table) bool {
	return slices.ContainsFunc(t.Columns, func(c Column) bool { return c.Name != "id" && stem(c.Name) == "" })
}

// followsKey reports whether t repeats the shard key of its parent, as hits (visit_id, site_id) does. That column then keeps the rows of both together.
func followsKey(t, parent *Table) bool {
	key := parent.KeyColumn()
	at := t.ColumnIndex(key)
	return at >= 0 && t.Columns[at].NotNull && !slices.Contains(parent.Primary, key) && stem(key) != "" && !slices.Contains(roleWords, lastWord(stem(key)))
}

// rank orders links: first a column that is never NULL, then by the claim, and then a link after which the table is named, as task_comments is.
func rank(notNull bool, claim int, named bool) int {
	r := 2 * claim
	if notNull {
		r += 2 * (toTenant + 1)
	}
	if named {
		r++
	}
	return r
}

// target returns the table to which a column refers by the foreign key f, or by its name if f is nil.
// exact is false if the column's name has further words, as last_post_id has.
func (c *Chooser) target(t *Table, column Column, f *ForeignKey) (target *Table, exact bool) {
	name := stem(column.Name)
	if f != nil {
		target = c.schema.KeyParent(f)
		return target, target != nil && (column.NotNull || !strings.Contains(name, "_") || strings.HasSuffix(singular(target.Name), name))
	}
	if name == "" || slices.Equal(t.Primary, []string{column.Name}) && strings.HasSuffix(singular(t.Name), name) {
		return nil, false
	}
	if target, exact = c.index().find(t, name); target == nil {
		return nil, false
	}
	key := target.ColumnIndex(ownKey(target, target.Columns))
	if key < 0 || KeyTypeOf(target.Columns[key].Type) != KeyTypeOf(column.Type) {
		return nil, false
	}
	return target, exact
}

// foreignKeyOf returns the foreign key by which a column of t refers to a row, alone or as the parent's shard key. It is nil if there is none.
func foreignKeyOf(s *Schema, t *Table, column string) *ForeignKey {
	for i := range t.ForeignKeys {
		f := &t.ForeignKeys[i]
		at, parent := slices.Index(f.Columns, column), s.KeyParent(f)
		if at >= 0 && parent != nil && (len(f.Columns) == 1 || f.To[at] == parent.KeyColumn()) {
			return f
		}
	}
	return nil
}

// refersToShared reports whether a foreign key shows that a column refers to a table which is not sharded.
func (c *Chooser) refersToShared(t *Table, column string) bool {
	f := foreignKeyOf(c.schema, t, column)
	return f != nil && !c.schema.KeyParent(f).Kind.ByKey()
}

// resetByOwner reports whether t has an owner whose column cannot be a shard key, because ON DELETE SET NULL would change it.
func (c *Chooser) resetByOwner(t *Table) bool {
	return slices.ContainsFunc(t.ForeignKeys, func(f ForeignKey) bool {
		if !f.Resets {
			return false
		}
		column := t.Columns[t.ColumnIndex(f.Columns[0])]
		return c.linkOf(t, column).rank > 0
	})
}

func (c *Chooser) index() *nameIndex {
	if c.names == nil {
		c.names = newNameIndex(c.schema)
	}
	return c.names
}

// Inherited returns the placement and the placement comment for t, a table that was renamed from old. If a table had the new name in the schema earlier, t
// takes over its placement. Otherwise the rules or the name itself decide. ok is false if the rows should stay where they are.
func (s *Schema) Inherited(t *Table, old TableName, earlier *Schema) (p Placement, comment string, ok bool) {
	fit := fitColumns(t)
	was := earlier.Tables[t.TableName]
	kind, key, _, err := s.Rules.Place(t.TableName, fit)
	switch {
	case was != nil && was.Placed() && was.Problem == "" && !s.Undecided(was):
		p, comment = was.Placement(), was.PlacementComment
	case err != nil, earlier.Rules.Names(old) && !s.Rules.Names(t.TableName):
		return p, "", false
	case kind.ByKey() && (!t.Kind.ByKey() || s.Rules.Names(t.TableName)):
		p.Key = fit[key].Name
	case s.Rules.Reference[t.TableName]:
	case s.Levels.ByOwners && s.MayChoose(t.TableName) && isOwnerTable(t) && t.Kind.Replicated():
		p.Key = ownKey(t, fit)
		comment = ChosenComment(p.Key)
	default:
		return p, "", false
	}
	possible := p.Kind().Replicated() || columnIndex(fit, p.Key) >= 0 || p.Parent != "" && s.ColocationKey(t, p.Parent) != nil
	return p, comment, possible && p != t.Placement() && !t.Kind.OnFirstShard()
}

// SuggestedComment returns the placement comment for a table that gets the placement which Choose has returned. It is "" where the rules say the same.
func (s *Schema) SuggestedComment(t *Table, p Placement) string {
	key, sharded := s.Rules.keyOf(t.TableName, t.Columns)
	switch {
	case p.Parent != "" || key == p.Key:
		return ""
	case sharded && p.Key == "":
		return referenceComment
	}
	return ChosenComment(p.Key)
}
