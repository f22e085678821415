package page

import (
	"slices"
	"strconv"
)

// Table is an answer of the console. A value is a string, an int64, or nil for NULL.
type Table struct {
	Columns []string
	Rows    [][]any

	command string
	err     error // why there are no rows
}

// record is a row of a Table, read by the names of its columns. The zero value has only NULLs.
type record struct {
	columns []string
	values  []any
}

func (t Table) records() []record {
	list := make([]record, len(t.Rows))
	for i, values := range t.Rows {
		list[i] = record{t.Columns, values}
	}
	return list
}

// by returns the rows by their value in a column.
func (t Table) by(column string) map[string]record {
	m := make(map[string]record, len(t.Rows))
	for _, r := range t.records() {
		m[r.text(column)] = r
	}
	return m
}

func (t Table) first() record {
	if len(t.Rows) == 0 {
		return record{}
	}
	return record{t.Columns, t.Rows[0]}
}

// text returns a value, "" for NULL.
func (r record) text(column string) string {
	if i := slices.Index(r.columns, column); i >= 0 {
		switch v := r.values[i].(type) {
		case string:
			return v
		case int64:
			return strconv.FormatInt(v, 10)
		}
	}
	return ""
}

// number returns a value, 0 for NULL.
func (r record) number(column string) float64 {
	text := r.text(column)
	if text == "" {
		return 0
	}
	n, _ := strconv.ParseFloat(text, 64)
	return n
}
