package mover

import (
	"fmt"
	"slices"
	"strings"
)

// statement is one prepared statement of the applier.
type statement struct {
	name  string
	sql   string
	types []uint32 // of the parameters
	// indexes of the values that are its parameters, in order; the values of the identity follow
	columns  []int
	identity bool
}

// statementKey returns a text that is different for each statement of a table. It depends on the kind and on the columns that an update leaves out.
func statementKey(c *change) string {
	var b strings.Builder
	b.WriteByte(byte('a' + c.kind))
	if c.rekeyed {
		b.WriteByte('!')
	}
	if c.leaves {
		b.WriteByte('<')
	}
	for i := range c.values {
		if c.values[i].Unchanged {
			fmt.Fprintf(&b, ",%d", i)
		}
	}
	return b.String()
}

// build writes the statement for a change. k is the table as the target has it, with the columns in the order of the source.
func (k *tracked) build(c *change, moving ranges, tables []*tracked) statement {
	switch c.kind {
	case insertRow:
		return k.buildInsert()
	case deleteRow:
		b := builder{k: k}
		if c.leaves {
			b.buildLeave(moving, tables)
		} else {
			b.WriteString("DELETE FROM " + k.from() + " WHERE " + b.identified() + b.guard(moving))
		}
		return b.done(nil, true)
	case updateOrInsert:
		return k.buildUpdateOrInsert(moving)
	}
	b := builder{k: k}
	var columns []int
	for i, col := range k.stored {
		if !c.values[i].Unchanged && !col.Always && (c.rekeyed || !k.isIdentity(i)) {
			columns = append(columns, i)
		}
	}
	if len(columns) == 0 { // nothing is set: the statement only finds out whether the row exists
		b.WriteString("SELECT FROM " + k.from())
	} else {
		b.WriteString("UPDATE " + k.from() + " SET " + b.assign(columns))
	}
	always := k.changeable(c)
	checks := b.same(always)
	b.WriteString(" WHERE " + b.identified() + checks + b.guard(moving))
	return b.done(append(columns, always...), true)
}

// changeable returns the columns that are GENERATED ALWAYS AS IDENTITY. Their values may have changed, but an UPDATE cannot set them. So the statement compares
// them instead, and finds no row if one differs.
func (k *tracked) changeable(c *change) (list []int) {
	for i, col := range k.stored {
		if col.Always && !k.isIdentity(i) && !c.values[i].Unchanged {
			list = append(list, i)
		}
	}
	return list
}

func (k *tracked) buildInsert() statement {
	b := builder{k: k}
	columns := k.allStored()
	b.WriteString("INSERT INTO " + k.TableName.SQL() + " (" + b.names(columns) + ") OVERRIDING SYSTEM VALUE ")
	if values := b.parameters(columns); k.Colocation != nil {
		b.WriteString("SELECT " + values + " WHERE " + k.hasParent())
	} else {
		b.WriteString("VALUES (" + values + ")")
	}
	return b.done(columns, false)
}

// hasParent returns the condition that the target has the parent of the row in the parameters. Without its parent, the row is not inserted:
// if the parent comes into the ranges later, its children are copied with it (parents.go).
func (k *tracked) hasParent() string {
	key := fmt.Sprintf("$%d", k.key+1)
	return "(" + key + " IS NULL OR EXISTS (SELECT FROM " + k.Colocation.Table.SQL() + " h WHERE h." + quote(k.Colocation.Column) +
		" OPERATOR(pg_catalog.=) " + key + "))"
}

// buildUpdateOrInsert does not use ON CONFLICT, because a row of other ranges with the same identity must lead to an error.
func (k *tracked) buildUpdateOrInsert(moving ranges) statement {
	b := builder{k: k}
	columns := k.allStored()
	parameters := b.parameters(columns)
	var set []string
	var found []string
	for n, i := range columns {
		if k.isIdentity(i) {
			found = append(found, fmt.Sprintf("%s %s $%d", quote(k.stored[i].Name), k.stored[i].equals, n+1))
		} else {
			set = append(set, fmt.Sprintf("%s = $%d", quote(k.stored[i].Name), n+1))
		}
	}
	hasParent := ""
	if k.Colocation != nil {
		hasParent = " AND " + k.hasParent()
	}
	if len(set) == 0 {
		set = append(set, fmt.Sprintf("%s = $%d", quote(k.stored[k.key].Name), k.key+1))
	}
	fmt.Fprintf(&b, "WITH found AS (UPDATE %s SET %s WHERE %s%s RETURNING 1) INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE SELECT %s"+
		" WHERE NOT EXISTS (SELECT FROM found)%s",
		k.from(), strings.Join(set, ", "), strings.Join(found, " AND "), b.guard(moving), k.TableName.SQL(), b.names(columns), parameters, hasParent)
	return b.done(columns, false)
}

func (k *tracked) allStored() []int {
	all := make([]int, len(k.stored))
	for i := range all {
		all[i] = i
	}
	return all
}

// builder writes SQL and numbers its parameters.
type builder struct {
	strings.Builder
	k     *tracked
	types []uint32
}

func (b *builder) parameter(column int) string {
	b.types = append(b.types, b.k.stored[column].OID)
	return fmt.Sprintf("$%d", len(b.types))
}

func (b *builder) names(columns []int) string {
	return joined(columns, ", ", func(i int) string { return quote(b.k.stored[i].Name) })
}

func (b *builder) parameters(columns []int) string {
	return joined(columns, ", ", b.parameter)
}

func (b *builder) assign(columns []int) string {
	return joined(columns, ", ", func(i int) string { return quote(b.k.stored[i].Name) + " = " + b.parameter(i) })
}

func (b *builder) same(columns []int) string {
	s := ""
	for _, i := range columns {
		s += " AND " + quote(b.k.stored[i].Name) + " IS NOT DISTINCT FROM " + b.parameter(i)
	}
	return s
}

// identified returns the condition that finds the row by its identity. Its parameters come last.
func (b *builder) identified() string {
	if b.k.Whole {
		return b.oneOfEqual()
	}
	return joined(b.k.identity, " AND ", func(i int) string {
		return quote(b.k.stored[i].Name) + " " + b.k.stored[i].equals + " " + b.parameter(i)
	})
}

// oneOfEqual returns the condition for one row out of those that are equal in every byte. It compares the rows as a whole, because the type of a column may
// have no equality operator. It also compares the shard key by itself, so that PostgreSQL can use an index.
func (b *builder) oneOfEqual() string {
	first := len(b.types)
	columns, from := b.k.identity, b.k.from()
	values := b.parameters(columns)
	key := fmt.Sprintf("%s OPERATOR(pg_catalog.=) $%d", quote(b.k.stored[b.k.key].Name), first+1+slices.Index(columns, b.k.key))
	return fmt.Sprintf("(tableoid, ctid) = (SELECT tableoid, ctid FROM %s WHERE %s AND pg_catalog.record_image_eq(ROW(%s), ROW(%s)) LIMIT 1)",
		from, key, b.names(columns), values)
}

// guard returns the condition that a row is in the ranges, because a row of other ranges may have the same identity.
func (b *builder) guard(moving ranges) string {
	if moving.all() {
		return ""
	}
	if b.k.Colocation != nil { // a parent is deleted before its children
		return " AND " + moving.predicate(b.k.parentHash(quote(b.k.Key))) + " IS NOT FALSE"
	}
	return " AND " + moving.predicate(b.k.hashSQL(""))
}

func (b *builder) done(columns []int, identity bool) statement {
	return statement{sql: b.String(), types: b.types, columns: columns, identity: identity}
}

// values returns the parameters for a change.
func (s *statement) values(c *change, into [][]byte) [][]byte {
	into = into[:0]
	for _, i := range s.columns {
		into = append(into, c.values[i].Value)
	}
	if s.identity {
		into = append(into, c.identity...)
	}
	return into
}

// onTarget returns k with the types and operators of the target. The columns stay in the order of the source.
func (k *tracked) onTarget(t *table) *tracked {
	own := *k
	own.table = t
	own.stored = nil
	for _, c := range k.stored {
		other, _ := t.column(c.Name) // the target has the column, because the tables of both sides were compared
		own.stored = append(own.stored, other)
	}
	return &own
}

// joined puts sep between the texts of the elements of list.
func joined[T any](list []T, sep string, text func(T) string) string {
	texts := make([]string, len(list))
	for i, element := range list {
		texts[i] = text(element)
	}
	return strings.Join(texts, sep)
}
