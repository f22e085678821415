package interpret

import (
	"slices"
	"strconv"
	"strings"

	"shardproxy/router/copydata"
	"shardproxy/router/script"
	"shardproxy/topology"
)

// Null is the text of NULL. No value of PostgreSQL has this character.
const Null = copydata.Null

// value is a value as PostgreSQL reads it.
type value struct {
	text    string
	of      *dataType
	spelled *spelling // may be nil for NULL, and for a type without needs
}

func null(of *dataType) value { return value{text: Null, of: of} }

func nulls(columns []column) []value { return null(recordOf(columns)).fields() }

// fields returns the fields of a row.
func (v value) fields() []value {
	if v.of.fields == nil {
		return nil
	}
	texts, fields := script.RowFields(v.text, Null), make([]value, len(v.of.fields))
	for i, f := range v.of.fields {
		if fields[i] = (value{Null, f.of, v.spelled}); i < len(texts) {
			fields[i].text = texts[i]
		}
	}
	return fields
}

// rowOf makes a row of values that have one spelling.
func rowOf(of *dataType, fields []value) value {
	v, list := value{of: of}, make([]string, len(fields))
	for i, f := range fields {
		if list[i] = element(f.text, ""); f.of.needs&^needsProof != 0 {
			v.spelled = f.spelled
		}
	}
	v.text = "(" + strings.Join(list, ",") + ")"
	return v
}

// row is rowOf for any values.
func (c *call) row(of *dataType, fields []value) (_ value, err error) {
	for i := 0; i < len(fields) && err == nil; i++ {
		fields[i], err = c.current(fields[i])
	}
	return rowOf(of, fields), err
}

// sql returns an expression for a current value.
func (v value) sql() string {
	switch t := v.of; {
	case t == untyped:
		return literal(v.text)
	case v.text == Null && t.kind == domainKind: // a cast would check the constraints
		return "(" + cast("NULL", t.name+"[]") + ")[1]"
	case v.text == Null || t.fields == nil || !t.isRecord() && t.needs&needsProof == 0:
		return cast(literal(v.text), t.declared)
	}
	var list, columns []string
	named := false
	for i, f := range v.fields() {
		name, sql := v.of.fields[i].name, f.collated()
		list, columns, named = append(list, sql), append(columns, sql+" AS "+topology.Identifier(name)), named || name != "f"+strconv.Itoa(i+1)
	}
	switch row := "ROW(" + strings.Join(list, ", ") + ")"; {
	case !v.of.isRecord():
		return cast(row, v.of.name)
	case !named:
		return single(row)
	}
	return single(`(SELECT "whole row" FROM (SELECT ` + strings.Join(columns, ", ") + `) AS "whole row")`)
}

// single makes one plain value of a row or a sub-query, for which the grammar has rules of its own in comparisons and assignments.
func single(sql string) string { return "COALESCE(" + sql + ")" }

// collated is sql with the collation. The sub-query makes that an implicit one, as a variable has it.
func (v value) collated() string {
	if v.of.collation.name == "" {
		return v.sql()
	}
	return single("(SELECT " + v.sql() + " COLLATE " + v.of.collation.name + ")")
}

// readable returns a value whose sql can stand in a statement of the routine, where an error would pass for the routine's own.
func (c *call) readable(v value) (value, error) {
	v, err := c.current(v)
	if err == nil && v.of.needs&needsProof != 0 && v.text != Null {
		_, err = c.ask("SELECT pg_catalog.num_nulls(" + v.sql() + ")")
	}
	return v, err
}

func cast(sql, to string) string { return "CAST(" + sql + " AS " + to + ")" }

// literal writes a text on one line.
func literal(text string) string {
	if text == Null {
		return "NULL"
	}
	return strings.ReplaceAll(topology.Literal(text), "\n", `\n`)
}

// arrayOf returns an expression for an array with the texts of some values.
func arrayOf(values []value, of string) string {
	list := make([]string, len(values))
	for i, v := range values {
		list[i] = element(v.text, "NULL")
	}
	return cast(literal("{"+strings.Join(list, ",")+"}"), of+"[]")
}

var elementEscapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// element writes a value within an array or a row.
func element(text, null string) string {
	if text == Null {
		return null
	}
	return `"` + elementEscapes.Replace(text) + `"`
}

// convert has PL/pgSQL give a value a type.
func (c *call) convert(v value, to *dataType) (value, error) {
	rows := [][]value{{v}}
	err := c.convertRows(rows, []column{{of: to}})
	return rows[0][0], err
}

// convertRows is convert for the values of rows, which it replaces.
func (c *call) convertRows(rows [][]value, to []column) error {
	const rowsMax = 50 // of one fragment
	for batch := range slices.Chunk(rows, rowsMax) {
		f := newFragment(nil)
		var places []*value
		for _, row := range batch {
			for i := range row {
				if to[i].of.holds(row[i].of) {
					row[i].of = to[i].of
					continue
				}
				f.code += f.result(to[i].of) + " := " + f.given(row[i].printable(to[i].of)) + "; "
				places = append(places, &row[i])
			}
		}
		if places == nil {
			continue
		}
		if err := c.compute(f); err != nil {
			return err
		}
		for i, place := range places {
			*place = f.sets[i].value
		}
	}
	return nil
}

// printable returns a value of a pseudo-type as text, if only its text counts for a target. No variable can hold such a value.
func (v value) printable(target *dataType) value {
	rows := v.of.name == script.Record+"[]" && target.base().kind == arrayKind && target.base().inner.isRow()
	if v.of.kind == pseudoKind && (rows || v.text == Null || v.of.needs == 0 || target.inner == nil && target.isText()) {
		v.of = textType
	}
	return v
}
