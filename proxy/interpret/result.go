package interpret

import (
	"cmp"
	"strings"

	"shardproxy/router/script"
	"shardproxy/topology"
)

// give adds a value of the type c.returns to the result.
func (c *call) give(v value) error {
	const overhead = 8
	if c.bytes += len(v.text) + overhead; c.bytes > BytesMax {
		return ErrTooLarge()
	}
	if v.text == Null && c.SetOf && !c.InSQL && v.of.isRow() {
		v = rowOf(v.of, v.fields())
	}
	c.rows = append(c.rows, v)
	return nil
}

// giveOutputs adds the values of the OUT parameters.
func (c *call) giveOutputs() error {
	if !c.returns.isRecord() {
		return c.give(c.outputs[0].value)
	}
	var fields []value
	for _, v := range c.outputs {
		fields = append(fields, v.value)
	}
	row, err := c.row(c.returns, fields)
	return cmp.Or(err, c.give(row))
}

const (
	recordMismatch = "returned record type does not match expected record type"
	queryMismatch  = "structure of query does not match function result type"
)

// giveValue adds the value of RETURN or RETURN NEXT. PL/pgSQL converts no field of a row here. mismatch is its message then.
func (c *call) giveValue(v value, mismatch string) (err error) {
	if c.returns, err = c.redefined(c.returns); err != nil {
		return err
	}
	switch {
	case !c.returns.isRow() || v.text == Null || c.returns.holds(v.of):
	case !v.of.isRow():
		return raised(codeDatatypeMismatch, "cannot return non-composite value from function returning composite type")
	case v.of.fields == nil:
		return errShapeless()
	default:
		err = c.checkColumns(v.of.fields, c.returns.fields, mismatch)
		v.of = c.returns.base()
	}
	if err == nil {
		v, err = c.convert(v, c.returns)
	}
	return cmp.Or(err, c.give(v))
}

// checkColumns returns PL/pgSQL's error unless some columns have exactly the wanted types.
func (c *call) checkColumns(given, want []column, message string) error {
	e := raised(codeDatatypeMismatch, "%s", message)
	for i := range min(len(given), len(want)) {
		if want[i].of.holds(given[i].of) {
			continue
		}
		shown := func(t *dataType) string {
			if t.declared != t.name {
				return literal(t.declared)
			}
			return "pg_catalog.format_type(" + cast(literal(t.name), "pg_catalog.regtype") + ", -1)"
		}
		names, err := c.ask("SELECT " + shown(given[i].of) + ", " + shown(want[i].of))
		if err != nil {
			return err
		}
		return e.WithDetail("Returned type %s does not match expected type %s in column %d.", names[0][0], names[0][1], i+1)
	}
	if len(given) != len(want) {
		return e.WithDetail("Number of returned columns (%d) does not match expected column count (%d).", len(given), len(want))
	}
	return nil
}

// giveRows adds the rows of RETURN QUERY, or those of the last statement of a routine in SQL.
func (c *call) giveRows(a *answer, mismatch string) (err error) {
	want, rows := c.returns.fields, a.values
	whole := want == nil
	if c.InSQL && len(a.columns) == 1 && a.columns[0].of.isRow() && !c.Procedure { // its one column may be the whole row
		whole = len(want) != 1 || !want[0].of.isRow() || c.returns.holds(a.columns[0].of)
	}
	if whole {
		want = []column{{of: c.returns}}
	}
	if !c.SetOf {
		rows = rows[:min(len(rows), 1)]
	}
	switch {
	case !c.InSQL || len(want) != len(a.columns):
		err = c.checkColumns(a.columns, want, mismatch)
	case !whole || !c.returns.isRecord():
		err = c.convertRows(rows, want)
	case a.columns[0].of.fields == nil || c.checkColumns(a.columns[0].of.fields, c.returns.fields, "") != nil:
		err = errShapeless()
	}
	for i := 0; i < len(rows) && err == nil; i++ {
		if whole {
			err = c.give(value{rows[i][0].text, c.returns, rows[i][0].spelled})
		} else {
			err = c.give(rowOf(c.returns, rows[i]))
		}
	}
	return err
}

// withResult returns the calling statement with the result in the place of the call.
func (c *call) withResult(of *script.Call) (sql string, err error) {
	if !c.SetOf && c.rows == nil {
		c.rows = []value{null(c.returns)}
	}
	for i := range c.rows {
		if c.rows[i], err = c.current(c.rows[i]); err != nil {
			return "", err
		}
	}
	alias := ""
	if of.Alias == "" {
		alias = " AS " + topology.Identifier(c.Name)
	}
	switch {
	case c.Procedure && c.outputs == nil:
		return "", nil
	case c.Procedure:
		return c.selectOutputs(), nil
	case of.InFrom:
		sql = c.fromItem(cmp.Or(of.Alias, c.Name)) + alias
	case !c.SetOf:
		c.rows[0].of = c.withInputCollation(c.returns)
		sql = "(SELECT " + c.rows[0].collated() + " AS " + topology.Identifier(c.Name) + ")"
		if c.returns.kind == arrayKind { // else ANY would take it for a query of elements
			sql = cast(sql, c.returns.name)
		}
	case c.returns.isRecord():
		sql = `pg_catalog.unnest(ARRAY(SELECT "whole row" FROM (` + c.selectOutputs() + `) AS "whole row"))` + alias
	default:
		sql = setOf(c.rows, c.returns) + alias
	}
	if c.returns.needs&needsProof != 0 {
		_, err = c.ask("SELECT pg_catalog.count(q) FROM (" + c.selectOutputs() + ") q")
	}
	return strings.Join([]string{of.Before, sql, of.After}, " "), err
}

// fromItem returns the result as an item of FROM that has a name.
func (c *call) fromItem(name string) string {
	switch {
	case c.returns.isRecord():
		return "(" + c.selectOutputs() + ")"
	case c.returns.isRow():
		return setOf(c.rows, c.returns)
	case c.outputs != nil && c.outputs[0].name[0] != '$':
		name = c.outputs[0].name
	}
	return "(SELECT " + setOf(c.rows, c.returns) + " AS " + topology.Identifier(name) + ")"
}

// selectOutputs returns the query of the result, with a column for each OUT parameter.
func (c *call) selectOutputs() string {
	if !c.returns.isRecord() {
		return "SELECT " + setOf(c.rows, c.returns)
	}
	columns, list := make([][]value, len(c.outputs)), make([]string, len(c.outputs))
	for _, row := range c.rows {
		for i, v := range row.fields() {
			columns[i] = append(columns[i], v)
		}
	}
	for i, f := range c.returns.fields {
		list[i] = setOf(columns[i], f.of) + " AS " + topology.Identifier(f.name)
	}
	return "SELECT " + strings.Join(list, ", ")
}

// setOf returns an expression that gives a row for each of some values.
func setOf(values []value, of *dataType) string {
	switch {
	case len(values) == 1 && of.needs&needsProof != 0 && (of.kind == domainKind || of.isRow()): // it may have a NULL that the domain does not accept
		return "pg_catalog.unnest(ARRAY[" + values[0].sql() + "])"
	case of.isRow() || of.kind == scalarKind && of.needs&needsProof == 0:
		return "pg_catalog.unnest(" + arrayOf(values, of.name) + ")"
	}
	return cast("pg_catalog.unnest("+arrayOf(values, script.Text)+")", of.name)
}
