package ddl

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

// Extension is an ALTER TABLE that adds columns to a reference table (Change.Extends). Every shard runs it. Where a new column has other
// values on each shard, for example because of now(), the others then get the values of the first one: see Align.
type Extension struct {
	Table  *topology.Table // the table before the statement
	Shards bool            // the rules for shard keys shard the table once it has the new columns
	varies []string        // columns to which the text gives values that may differ
}

// Alignment has the texts that give the new columns of a reference table the same values on all shards.
type Alignment struct {
	Look   string // gives the number of rows, and whether all of them have the same values
	One    string // gives one row as text
	All    string // gives all rows as text
	SetAll string // takes one row in an array of text, and gives its values to all rows
	Part   string // makes numbers negative, so that a unique one can pass from one row to another; "" without such columns
	SetAny string // takes all rows in such an array, and gives each row its own values; "" where PostgreSQL lets nobody set them
}

// forgetDropped takes the columns that the statement drops out of Table: a new column may have such a name.
func (e *Extension) forgetDropped(s *pg.AlterTableStmt) {
	rest := *e.Table
	rest.Columns = slices.DeleteFunc(slices.Clone(rest.Columns), func(column topology.Column) bool {
		return slices.ContainsFunc(s.Cmds, func(n *pg.Node) bool {
			c := n.GetAlterTableCmd()
			return c.Subtype == pg.AlterTableType_AT_DropColumn && c.Name == column.Name
		})
	})
	if len(rest.Columns) < len(e.Table.Columns) {
		e.Table = &rest
	}
}

// Rows gives SQL that reports whether the table has rows.
func (e *Extension) Rows() string {
	return "SELECT EXISTS (SELECT FROM " + e.Table.SQL() + ")"
}

// Unshardable is the error for a table with rows that cannot become a sharded one, nil if it can. after is the table after the change.
func (e *Extension) Unshardable(after *topology.Table) *sqltext.Error {
	var why string
	switch key := after.Columns[after.Key]; {
	case after.Triggers:
		why = "It has triggers or rules, which would act on rows that only change their place."
	case key.Sequence || key.Default > topology.Immutable || slices.Contains(e.varies, key.Name):
		why = "Each shard would give the rows that are there other values in the new column."
	default:
		return nil
	}
	return &sqltext.Error{
		Code: codeNotSupported, Message: "table " + quoteName(e.Table.Name) + " has all of its rows on every shard, and would be sharded with the new column",
		Detail: why,
		Hint:   "To keep it as it is, run first: shardctl table add --reference " + e.Table.String() + ". To shard it, create a new table and copy the rows.",
	}
}

// Align gives the Alignment for the table after the change, nil where the new columns have the same values everywhere.
func (e *Extension) Align(after *topology.Table) *Alignment {
	var list, set, before, negative []string
	primary, always := len(after.Primary) > 0, false
	for _, c := range after.Columns {
		old := slices.ContainsFunc(e.Table.Columns, func(o topology.Column) bool { return o.Name == c.Name })
		name := topology.Identifier(c.Name)
		if old {
			before = append(before, name)
		}
		if old || c.Generated || c.Default <= topology.Immutable && !slices.Contains(e.varies, c.Name) {
			continue
		}
		list, set = append(list, "t."+name), append(set, name+" = x."+name)
		if c.Sequence && topology.KeyTypeOf(c.Type) == topology.KeyInt {
			negative = append(negative, name+" = - "+name)
		}
		primary, always = primary && !slices.Contains(after.Primary, c.Name), always || c.Always
	}
	if len(list) == 0 {
		return nil
	}
	from := " FROM " + after.SQL() + " AS t"
	update := "UPDATE " + after.SQL() + " AS t SET " + strings.Join(set, ", ") + " FROM (SELECT (q.r).* FROM " + textRows(after) + ") AS x"
	a := &Alignment{
		Look: "SELECT pg_catalog.count(*), pg_catalog.min(s.v) OPERATOR(pg_catalog.=) pg_catalog.max(s.v) FROM (SELECT ROW(" +
			strings.Join(list, ", ") + `)::pg_catalog.text COLLATE "C" AS v` + from + ") AS s",
		One:    "SELECT ROW(t.*)::pg_catalog.text" + from + " LIMIT 1",
		All:    "SELECT ROW(t.*)::pg_catalog.text" + from,
		SetAll: update,
	}
	if len(negative) > 0 {
		a.Part = "UPDATE " + after.SQL() + " SET " + strings.Join(negative, ", ")
	}
	switch {
	case always:
	case primary:
		var same []string
		for _, name := range after.Primary {
			same = append(same, "t."+topology.Identifier(name)+" = x."+topology.Identifier(name))
		}
		a.SetAny = update + " WHERE " + strings.Join(same, " AND ")
	default:
		a.SetAny = "UPDATE " + after.SQL() + " AS t SET " + strings.ReplaceAll(strings.Join(set, ", "), " = x.", " = (x.r).") + sameBefore(after, before)
	}
	return a
}

// sameBefore finds the rows of a table t that has no primary key yet by what they held before the change. Of rows that held the same, each
// gets the values of another one.
func sameBefore(table *topology.Table, columns []string) string {
	held := func(row string) string {
		if len(columns) == 0 {
			return "''"
		}
		return "ROW(" + row + strings.Join(columns, ", "+row) + ")::pg_catalog.text"
	}
	numbered := func(what, row, from string) string {
		return "(SELECT " + what + ", " + held(row) + " AS v, pg_catalog.row_number() OVER (PARTITION BY " + held(row) + ") AS n FROM " + from + ")"
	}
	return " FROM " + numbered("q.r", "(q.r).", textRows(table)) +
		" AS x JOIN " + numbered("o.ctid AS at", "o.", table.SQL()+" AS o") + " AS y ON x.v = y.v AND x.n = y.n WHERE t.ctid = y.at"
}

// textRows is a sub-query q whose column r has the rows that $1 holds as an array of text. OFFSET 0 keeps the text from being read once for each column.
func textRows(table *topology.Table) string {
	return "(SELECT u.v::" + table.SQL() + " AS r FROM pg_catalog.unnest($1::pg_catalog.text[]) AS u(v) OFFSET 0) AS q"
}
