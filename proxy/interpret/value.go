package interpret

import (
	"slices"
	"strings"

	"shardproxy/router/copydata"
	"shardproxy/router/script"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Null is the text of NULL. No value of PostgreSQL has this character.
const Null = copydata.Null

// Column is a column of a result, or a field of a row.
type Column struct{ Name, Type string }

// value is a value as PostgreSQL writes it.
type value struct {
	text   string
	of     string   // its type
	fields []Column // of a script.Record
}

// record makes a value of a row.
func record(columns []Column, row []string) value { return value{rowText(row), script.Record, columns} }

// sql returns an expression for the value.
func (v value) sql() string {
	switch {
	case v.text == Null:
		return "CAST(NULL AS " + v.of + ")"
	case v.fields != nil:
		return `(SELECT "whole row" FROM (` + selectOf(v.fields, [][]string{rowFields(v.text, len(v.fields))}) + `) AS "whole row")`
	}
	return "CAST(" + topology.Literal(v.text) + " AS " + v.of + ")"
}

// selectOf returns a query that gives some rows.
func selectOf(columns []Column, rows [][]string) string {
	list := make([]string, len(columns))
	for i, c := range columns {
		list[i] = "CAST(pg_catalog.unnest(" + arrayOf(rows, i, script.Text) + ") AS " + c.Type + ") AS " + topology.Identifier(c.Name)
	}
	return "SELECT " + strings.Join(list, ", ")
}

// arrayOf returns an expression for the array of one column's values.
func arrayOf(rows [][]string, column int, of string) string {
	list := make([]string, len(rows))
	for i, row := range rows {
		list[i] = element(row[column], "NULL")
	}
	return value{text: "{" + strings.Join(list, ",") + "}", of: of + "[]"}.sql()
}

func rowText(fields []string) string {
	list := make([]string, len(fields))
	for i, text := range fields {
		list[i] = element(text, "")
	}
	return "(" + strings.Join(list, ",") + ")"
}

var elementEscapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// element writes a value within an array or a row.
func element(text, null string) string {
	if text == Null {
		return null
	}
	return `"` + elementEscapes.Replace(text) + `"`
}

// rowFields reads the text of a row with n fields.
func rowFields(text string, n int) []string { return padded(script.RowFields(text, Null), n) }

// padded returns a row of n values. As in PL/pgSQL, missing ones are NULL.
func padded(row []string, n int) []string {
	return slices.Concat(row, slices.Repeat([]string{Null}, n))[:n]
}

// typeInfo is what the catalog says of a type.
type typeInfo struct {
	fields []Column // of a composite type
	cuts   bool     // a cast may cut a value that an assignment refuses as too long
}

const typeQuery = `SELECT t.typcategory IN ('S', 'V') OR e.typcategory IN ('S', 'V'), a.attname, pg_catalog.format_type(a.atttypid, a.atttypmod) FROM pg_catalog.pg_type t
	LEFT JOIN pg_catalog.pg_type e ON e.oid = t.typelem LEFT JOIN pg_catalog.pg_type b ON b.oid = t.typbasetype
	LEFT JOIN pg_catalog.pg_attribute a ON a.attrelid IN (t.typrelid, b.typrelid) AND a.attnum > 0 AND NOT a.attisdropped WHERE t.oid = `

// isPlain reports whether a type is one of PostgreSQL's own, and has neither fields nor a modifier.
func isPlain(name string) bool {
	return strings.HasPrefix(name, "pg_catalog.") && !strings.HasPrefix(name, "pg_catalog.pg_") && !strings.Contains(name, "(")
}

func (c *call) typeOf(name string) (typeInfo, error) {
	t, known := c.types[name]
	if known || isPlain(name) {
		return t, nil
	}
	rows, err := c.Ask(typeQuery + topology.Literal(name) + "::pg_catalog.regtype ORDER BY a.attnum")
	if err != nil {
		return t, err
	}
	for _, row := range rows {
		if t.cuts = row[0] == "t"; row[1] != "" {
			t.fields = append(t.fields, Column{row[1], c.typeName(row[2])})
		}
	}
	c.types[name], c.sources[name] = t, true
	return t, nil
}

func (c *call) typeName(sql string) string {
	if c.typeNames[sql] == "" {
		c.typeNames[sql] = script.TypeName(sql)
	}
	return c.typeNames[sql]
}

// expand returns the fields of a row, and none for any other value.
func (c *call) expand(v value) (columns []Column, row []string, err error) {
	if columns = v.fields; columns == nil {
		var t typeInfo
		t, err = c.typeOf(v.of)
		columns = t.fields
	}
	return columns, rowFields(v.text, len(columns)), err
}

// convert gives a value a type, as an assignment does.
func (c *call) convert(v value, to string) (value, error) {
	if to == script.Record {
		return v, nil
	}
	t, err := c.typeOf(to)
	if err != nil {
		return v, err
	}
	if t.fields != nil && v.text != Null && v.of != to {
		columns, row, err := c.expand(v)
		if err != nil {
			return v, err
		} else if columns != nil {
			rows := [][]string{padded(row, len(t.fields))}
			err := c.convertRows(rows, columns, t.fields)
			return value{text: rowText(rows[0]), of: to}, err
		}
	}
	if v.fields != nil { // PostgreSQL writes a row with fewer quotes
		r, err := c.Run("SELECT "+v.sql(), false)
		if err != nil {
			return v, err
		}
		v.text = r.Rows[0][0]
	}
	if v.of == script.Record || v.text == Null {
		v.of = script.Text
	}
	rows := [][]string{{v.text}}
	err = c.convertRows(rows, []Column{{Type: v.of}}, []Column{{Type: to}})
	return value{text: rows[0][0], of: to}, err
}

// convertRows is convert for the values of rows, which it replaces.
func (c *call) convertRows(rows [][]string, from, to []Column) error {
	for i := range min(len(from), len(to)) {
		if from[i].Type == to[i].Type || len(rows) == 0 {
			continue
		}
		t, err := c.typeOf(to[i].Type)
		if err != nil {
			return err
		}
		converted := "CAST(v AS " + to[i].Type + ")"
		if explicit, err := c.castIsExplicit(from[i].Type, to[i].Type); err != nil {
			return err
		} else if explicit { // an assignment goes by the text
			converted = "CAST(CASE WHEN v IS NOT NULL THEN pg_catalog.concat(v) END AS " + to[i].Type + ")"
		}
		if t.cuts {
			converted = "(SELECT w FROM pg_catalog.jsonb_to_record(pg_catalog.jsonb_build_object('w', CAST(v AS pg_catalog.text))) AS r(w " + to[i].Type + "))"
		}
		r, err := c.Run("SELECT "+converted+" FROM (SELECT CAST(pg_catalog.unnest("+arrayOf(rows, i, script.Text)+") AS "+from[i].Type+") AS v) AS given", false)
		if err != nil {
			return err
		}
		for j, row := range rows {
			row[i] = r.Rows[j][0]
		}
	}
	return nil
}

func (c *call) castIsExplicit(from, to string) (bool, error) {
	if from == script.Text || to == script.Text {
		return false, nil
	}
	return c.exists("SELECT 1 FROM pg_catalog.pg_cast WHERE castcontext = 'e' AND castsource = " + topology.Literal(from) + "::pg_catalog.regtype AND casttarget = " + topology.Literal(to) + "::pg_catalog.regtype")
}

// refusal is the error for what PostgreSQL runs, and this package does not.
func refusal(what, hint string) error {
	return wire.Errorf(wire.CodeFeatureNotSupported, "%s is not supported in a routine that needs several shards", what).WithHint("%s", hint)
}
