package router

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// Text is SQL that the proxy has written for a statement. Its parameters are some of the statement's, and behind them arrays:
// one for each column of each source.
type Text struct {
	SQL     string // with placeholders where the rows of sources stand
	Params  []int  // the number (0-based) that each parameter has in the statement
	Sources []int  // the scans or subplans whose rows it reads, in the order of their arrays

	reads   []sourceRef
	tables  map[int]string // of the sources that are not among Sources: see InTable
	replans bool           // it may need placeholders of its own when it is planned
}

// sourceRef is one place in a Text that reads the rows of a source.
type sourceRef struct {
	number int // the number in its placeholders
	source int
	hidden int // how many columns, the last, are only there for the order
}

// Column is a column of a scan or subplan, as PostgreSQL names its type and collation in SQL.
type Column struct {
	Name      string
	OID       uint32
	Type      string
	Collation string // "" of a type that has none
	Raw       bool   // its array is one of bytea, not of text
}

// Aliases and placeholders in the texts of operators. A statement that contains ownPrefix itself gets no such texts.
// In a Text, they carry the number of a source, and the number of a column counted from 1.
const (
	ownPrefix          = "shardproxy_"
	rowsAlias          = ownPrefix + "rows" // the rows of a source
	sourcePlaceholder  = ownPrefix + "source%d_"
	targetsPlaceholder = ownPrefix + "targets%d_"
	ownedPlaceholder   = ownPrefix + "owned%d_"
	columnAlias        = ownPrefix + "c%d_"
	hiddenColumn       = ownPrefix + "h%d_"
	typePlaceholder    = ownPrefix + "s%d_t%d_" // the type of a column
	shardPlaceholder   = ownPrefix + "shard"    // in a fragment: the number of the shard
	averagePlaceholder = ownPrefix + "s%d_a%d_" // the type by which the sum of that column is divided
)

// Fill returns the SQL for sources with these columns. array writes the arrays, which it counts from 0; if it is nil, they are parameters.
func (t *Text) Fill(columns [][]Column, array func(i int) string) string {
	if len(t.reads) == 0 && !t.replans {
		return t.SQL
	}
	if array == nil {
		array = func(i int) string { return "$" + strconv.Itoa(len(t.Params)+i+1) }
	}
	var replacements []string
	for _, ref := range t.reads {
		first := 0
		for i := 0; i < len(t.Sources) && t.Sources[i] != ref.source; i++ {
			first += len(columns[t.Sources[i]])
		}
		replacements = append(replacements,
			sourceReplacements(ref, columns[ref.source], t.tables[ref.source], func(k int) string { return array(first + k) })...)
	}
	for i := 1; i < len(replacements) && t.replans; i += 2 {
		replacements[i] = strings.ReplaceAll(replacements[i], "pg_catalog.bpchar", "bpchar") // it would be written anew as char, which is char(1)
	}
	sql := strings.NewReplacer(replacements...).Replace(t.SQL)
	if t.replans {
		return strings.ReplaceAll(sql, ownPrefix, "staged_")
	}
	return sql
}

// InTable returns the text that reads a source from a temporary table in place of arrays. See CreateTable.
func (t Text) InTable(source int, name string) Text {
	tables := map[int]string{source: name}
	maps.Copy(tables, t.tables)
	t.tables, t.Sources = tables, slices.DeleteFunc(slices.Clone(t.Sources), func(s int) bool { return s == source })
	return t
}

// CreateTable returns the SQL that creates the table for a source. Its columns are v0, v1 and so on.
func CreateTable(name string, columns []Column) string {
	var list strings.Builder
	for i, c := range columns {
		if c.storedAsText() {
			c = Column{Type: "pg_catalog.text"}
		}
		if comma(&list, i).WriteString("v" + strconv.Itoa(i) + " " + c.Type); c.Collation != "" {
			list.WriteString(" COLLATE " + c.Collation)
		}
	}
	return "CREATE TEMPORARY TABLE " + name + " (" + list.String() + ") ON COMMIT DROP"
}

// storedAsText reports whether a column has a type that does not come with PostgreSQL. A role may read such a type without the right to create a table with it.
func (c *Column) storedAsText() bool {
	const oidFirstOwn = 16384
	return c.OID >= oidFirstOwn
}

// isSourceTable reports whether v names a table of CreateTable.
func isSourceTable(v *pg.RangeVar) bool {
	return v.Schemaname == topology.TemporarySchema && strings.HasPrefix(v.Relname, topology.RowsTablePrefix)
}

// RowsOf returns the query that gives the rows of a source.
func RowsOf(source int) *Text {
	return &Text{
		SQL:     fmt.Sprintf("SELECT "+targetsPlaceholder+" FROM "+sourcePlaceholder+" AS "+rowsAlias, source, source),
		Sources: []int{source}, reads: []sourceRef{{number: source, source: source}},
	}
}

// plain returns the SQL as EXPLAIN shows it, before the types are known. The rows of a source are called name, with its number from 1 if numbered.
func (t *Text) plain(name string, numbered bool) string {
	var replacements []string
	for _, ref := range t.reads {
		rows := name
		if numbered {
			rows += strconv.Itoa(ref.source + 1)
		}
		replacements = append(replacements, fmt.Sprintf(sourcePlaceholder, ref.number), rows, fmt.Sprintf(targetsPlaceholder, ref.number), "*")
	}
	return strings.NewReplacer(replacements...).Replace(t.SQL)
}

// sourceReplacements gives the placeholders of a source, each followed by the text that replaces it. Without a table, array writes the array of a column.
func sourceReplacements(ref sourceRef, columns []Column, table string, array func(column int) string) (replacements []string) {
	var source, list, from, values strings.Builder
	number, shown := ref.number, len(columns)-ref.hidden
	for i, c := range columns {
		name := fmt.Sprintf(columnAlias, i+1)
		if i >= shown {
			name = fmt.Sprintf(hiddenColumn, i-shown+1)
		} else {
			comma(&list, i).WriteString(rowsAlias + "." + name + " AS " + identifier(c.Name))
		}
		value := "v" + strconv.Itoa(i)
		elements, cast := "pg_catalog.text", "::"+c.Type
		switch {
		case table != "" && !c.storedAsText():
			cast = ""
		case c.Raw:
			elements = "pg_catalog.bytea"
		case arrayTypes[topology.KeyTypeOf(c.OID)] != "" && (c.Collation == "" || c.Collation == `"default"`):
			// A plan for the text may find its shards by these values.
			elements, cast = c.Type, ""
		}
		if comma(&source, i).WriteString("u." + value + cast); c.Collation != "" && cast != "" {
			source.WriteString(" COLLATE " + c.Collation)
		}
		source.WriteString(" AS " + name)
		if table == "" {
			comma(&from, i).WriteString("pg_catalog.unnest(" + array(i) + "::" + elements + "[])")
		}
		comma(&values, i).WriteString(value)
		replacements = append(replacements, fmt.Sprintf(typePlaceholder, number, i+1), c.Type, fmt.Sprintf(averagePlaceholder, number, i+1),
			averageDivisor[c.OID])
	}
	if table == "" {
		table = "ROWS FROM (" + from.String() + ")"
	}
	return append(replacements, fmt.Sprintf(targetsPlaceholder, number), list.String(), fmt.Sprintf(sourcePlaceholder, number),
		"(SELECT "+source.String()+" FROM "+table+" AS u("+values.String()+"))")
}

// Collations gives a query for the collations of some columns of pull, which is a fragment with so many columns. The answer is one row
// with the values for Column.Collation, NULL where a collation is not known. The query takes the parameters of pull and reads none of
// its rows.
func Collations(pull string, columns int, of []int) string {
	var list, all strings.Builder
	for i := range columns {
		comma(&all, i).WriteString("v" + strconv.Itoa(i))
	}
	for i, c := range of {
		comma(&list, i).WriteString("pg_catalog.pg_collation_for(q.v" + strconv.Itoa(c) + ")")
	}
	return "SELECT " + list.String() + " FROM (SELECT) AS one LEFT JOIN (" + pull + ") AS q(" + all.String() + ") ON false"
}

// comma writes a comma before every member of a list but the first.
func comma(b *strings.Builder, i int) *strings.Builder {
	if i > 0 {
		b.WriteString(", ")
	}
	return b
}
