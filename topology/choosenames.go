package topology

import (
	"slices"
	"strings"
	"unicode"
)

// This file has what the Chooser knows of English names. All words are in the singular.

var (
	userWords   = []string{"user", "account"}
	tenantWords = []string{"tenant", "organization", "organisation", "org", "workspace"}
	// roleWords name a user in a column such as author_id, unless a table has that name.
	roleWords = []string{"user", "account", "owner", "author", "creator", "poster", "sender", "recipient", "receiver", "follower", "assignee", "by"}
	// listWords end the names of short lists, to which many tables refer and which own nothing.
	listWords = []string{
		"type", "kind", "status", "state", "category", "tag", "role", "permission", "plan", "level", "unit",
		"country", "region", "currency", "language", "locale", "site",
	}
	// containerWords name things that hold rows of several users, and by which those rows are read.
	containerWords = []string{"list", "project", "board", "channel", "room", "thread", "conversation", "folder", "repository", "team"}
	// memberWords end the names of tables that say which users share something, as site_memberships does. A name such as partner_users says too little.
	memberWords   = []string{"membership", "member", "ownership", "participant", "collaborator"}
	peopleWords   = []string{"email", "password", "username", "login"}
	abbreviations = map[string]string{"repo": "repository", "org": "organization", "app": "application"}
)

// snake returns a name in lower case, with an underscore between its words: "ownerId" becomes "owner_id".
func snake(name string) string {
	if strings.ToLower(name) == name { // it copies nothing then
		return name
	}
	var b strings.Builder
	last := '_'
	for _, r := range name {
		if unicode.IsUpper(r) && unicode.IsLower(last) {
			b.WriteByte('_')
		}
		b.WriteRune(unicode.ToLower(r))
		last = r
	}
	return b.String()
}

func lastWord(name string) string { return name[strings.LastIndexByte(name, '_')+1:] }

// singular returns the name of a table as that of one row.
func singular(table string) string {
	name := snake(table)
	for _, ending := range [][2]string{
		{"ies", "y"}, {"sses", "ss"}, {"tuses", "tus"}, {"xes", "x"}, {"ches", "ch"}, {"ss", "ss"}, {"tus", "tus"}, {"people", "person"}, {"s", ""},
	} {
		if rest, ok := strings.CutSuffix(name, ending[0]); ok {
			return rest + ending[1]
		}
	}
	return name
}

// stem returns the name of the thing to which a column seems to refer, "" if it does not.
func stem(column string) string {
	name := snake(column)
	if name == "uid" {
		return "user"
	}
	for _, ending := range []string{"_id", "_uid", "_uuid"} {
		if rest, ok := strings.CutSuffix(name, ending); ok {
			return rest
		}
	}
	return ""
}

func isTenant(stem string) bool { return slices.Contains(tenantWords, stem) }

// createdBy reports whether the stem of a column names the user who has made a row. That user stays the same.
func createdBy(stem string) bool {
	return slices.Contains([]string{"author", "creator", "poster", "sender"}, stem)
}

// onlyAudits reports whether a column has a name such as updated_by or last_editor_id.
func onlyAudits(column string) bool {
	name := strings.TrimSuffix(snake(column), "_id")
	return strings.HasSuffix(name, "_by") || strings.HasPrefix(name, "last_")
}

func isList(t *Table) bool {
	return slices.ContainsFunc(listWords, func(word string) bool { return strings.HasSuffix(singular(t.Name), word) })
}

// isPolymorphic reports whether a column refers to rows of several tables, as record_id does beside record_type.
func isPolymorphic(t *Table, column string) bool {
	name := stem(column)
	return name != "" && slices.ContainsFunc(t.Columns, func(c Column) bool { return snake(c.Name) == name+"_type" })
}

func describesPeople(t *Table) bool {
	return slices.ContainsFunc(t.Columns, func(c Column) bool {
		return slices.ContainsFunc(peopleWords, func(word string) bool { return strings.Contains(strings.ToLower(c.Name), word) })
	})
}

// isUsers reports whether t has the users of an application.
func isUsers(t *Table) bool { return isNamed(t, userWords) }

// isOwnerTable reports whether t has users or tenants.
func isOwnerTable(t *Table) bool { return isUsers(t) || isNamed(t, tenantWords) }

// isNamed reports whether t has things of one of these kinds, as auth_user has users. A table such as team_users, which only links them, does not count.
func isNamed(t *Table, kinds []string) bool {
	name := singular(t.Name)
	if slices.Contains(kinds, name) {
		return true
	}
	if !slices.ContainsFunc(kinds, func(kind string) bool { return strings.HasSuffix(name, kind) }) {
		return false
	}
	links := func(c Column) bool { return stem(c.Name) != "" && !slices.Equal(t.Primary, []string{c.Name}) }
	names := func(c Column) bool { return stem(c.Name) == "user" }
	return !slices.ContainsFunc(t.Columns, links) || describesPeople(t) && !slices.ContainsFunc(t.Columns, names)
}

// nameIndex finds the tables of a schema by the names of their rows.
type nameIndex struct {
	schema *Schema
	tables map[TableName]*Table // by the singular of the name
	users  map[string]*Table    // the table of users in each schema
	counts map[TableName]int    // see referrers
	shared map[TableName]bool   // see Chooser.hasMembers
}

func newNameIndex(s *Schema) *nameIndex {
	x := &nameIndex{schema: s, tables: make(map[TableName]*Table, len(s.Tables)), users: make(map[string]*Table)}
	shorter := func(t, other *Table) bool {
		return other == nil || len(t.Name) < len(other.Name) || len(t.Name) == len(other.Name) && t.Name < other.Name
	}
	for _, t := range s.Tables {
		if t.Schema == IndexSchema || !t.Placed() {
			continue
		}
		if name := (TableName{t.Schema, singular(t.Name)}); shorter(t, x.tables[name]) {
			x.tables[name] = t
		}
		if isUsers(t) && shorter(t, x.users[t.Schema]) {
			x.users[t.Schema] = t
		}
	}
	return x
}

// find returns the table to which a column of t with this stem refers, nil if there is none. exact is false if only the last words of the stem name it.
func (x *nameIndex) find(t *Table, stem string) (target *Table, exact bool) {
	prefix, _, _ := strings.Cut(snake(t.Name), "_") // as Django names the tables of one application
	for name, more := stem, true; more; _, name, more = strings.Cut(name, "_") {
		for _, table := range []string{name, abbreviations[name], prefix + "_" + strings.ReplaceAll(name, "_", "")} {
			if target := x.tables[TableName{t.Schema, table}]; target != nil {
				return target, name == stem
			}
		}
		if slices.Contains(roleWords, name) {
			return x.users[t.Schema], name == stem
		}
	}
	return nil, false
}

// referrers returns, for each table, how many other tables have a foreign key to it that is never NULL.
func (x *nameIndex) referrers() map[TableName]int {
	if x.counts != nil {
		return x.counts
	}
	x.counts = make(map[TableName]int)
	for _, t := range x.schema.Tables {
		var parents []*Table
		for i := range t.ForeignKeys {
			f := &t.ForeignKeys[i]
			if t.Schema == IndexSchema || t.Whole != nil || len(f.Columns) != 1 || !t.Columns[t.ColumnIndex(f.Columns[0])].NotNull {
				continue
			}
			if parent := x.schema.KeyParent(f); parent != nil && parent != t && !slices.Contains(parents, parent) {
				parents = append(parents, parent)
				x.counts[parent.TableName]++
			}
		}
	}
	return x.counts
}
