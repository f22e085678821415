package interpret

import (
	"cmp"
	"slices"
	"strings"

	"shardproxy/router/script"
	"shardproxy/topology"
	"shardproxy/wire"
)

// give adds a value to the result.
func (c *call) give(text string) error {
	const overhead = 8
	if c.bytes += len(text) + overhead; c.bytes > BytesMax {
		return ErrTooLarge()
	}
	c.rows = append(c.rows, []string{text})
	return nil
}

// giveOutputs adds the values of the OUT parameters.
func (c *call) giveOutputs() error {
	if c.Returns != script.Record {
		return c.give(c.outputs[0].text)
	}
	var row []string
	for _, v := range c.outputs {
		row = append(row, v.text)
	}
	return c.give(rowText(row))
}

// giveRows adds the rows of a query.
func (c *call) giveRows(r *Result) error {
	want := c.result
	whole := want == nil
	if c.InSQL && !whole && len(r.Columns) == 1 { // its one column may be the whole row
		t, err := c.typeOf(r.Columns[0].Type)
		if err != nil {
			return err
		}
		if whole = len(want) > 1 || slices.Equal(t.fields, want); whole {
			r.Columns[0].Type = c.Returns
		}
	}
	if whole {
		want = []Column{{Type: c.Returns}}
	}
	if !slices.EqualFunc(r.Columns, want, func(a, b Column) bool { return c.InSQL || a.Type == b.Type || !isPlain(a.Type) || !isPlain(b.Type) }) {
		return wire.Errorf("42804", "structure of query does not match function result type")
	}
	err := c.convertRows(r.Rows, r.Columns, want)
	for i := 0; i < len(r.Rows) && err == nil && (i == 0 || c.SetOf); i++ {
		if whole {
			err = c.give(r.Rows[i][0])
		} else {
			err = c.give(rowText(r.Rows[i]))
		}
	}
	return err
}

// answer returns the statement with the result in the place of the call.
func (c *call) answer(of *script.Call) string {
	if !c.SetOf && c.rows == nil {
		c.rows = [][]string{{Null}}
	}
	alias := ""
	if of.Alias == "" {
		alias = " AS " + topology.Identifier(c.Name)
	}
	var sql string
	switch {
	case c.Procedure && c.result == nil:
		return ""
	case c.Procedure:
		return c.selectOutputs()
	case of.InFrom:
		sql = c.fromItem(cmp.Or(of.Alias, c.Name)) + alias
	case !c.SetOf:
		sql = headed(c.returned(c.rows[0][0]), c.Name, script.WithinColumn)
	case c.Returns == script.Record:
		sql = `pg_catalog.unnest(ARRAY(SELECT "whole row" FROM (` + c.selectOutputs() + `) AS "whole row"))` + alias
	default:
		sql = "CAST(pg_catalog.unnest(" + arrayOf(c.rows, 0, script.Text) + ") AS " + c.Returns + ")" + alias
	}
	return strings.Join([]string{of.Before, sql, of.After}, " ")
}

func (c *call) returned(text string) value {
	if c.Returns == script.Record {
		return value{text, c.Returns, c.result}
	}
	return value{text: text, of: c.Returns}
}

// fromItem returns the result as an item of FROM that has a name.
func (c *call) fromItem(name string) string {
	switch {
	case c.Returns == script.Record:
		return "(" + c.selectOutputs() + ")"
	case c.result != nil:
		return "pg_catalog.unnest(" + arrayOf(c.rows, 0, c.Returns) + ")"
	case c.outputs != nil:
		name = cmp.Or(c.outputs[0].Name, name)
	}
	return "(" + selectOf([]Column{{name, c.Returns}}, c.rows) + ")"
}

// selectOutputs returns the query of a result that is made of OUT parameters.
func (c *call) selectOutputs() string {
	rows := make([][]string, len(c.rows))
	for i, row := range c.rows {
		rows[i] = rowFields(row[0], len(c.result))
	}
	return selectOf(c.result, rows)
}
