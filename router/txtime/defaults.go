package txtime

import (
	"slices"
	"strings"

	"shardproxy/topology"
)

// newRows writes out the defaults with the time that an INSERT takes. Token i stands behind the table.
func (e *editor) newRows(table *topology.Table, i int) {
	if table == nil {
		return
	}
	head, listed := i, e.is(i, "(") && !e.is(i+1, "select", "with", "table", "(") && !e.is(i+2, "(")
	var given []string
	if listed {
		given, i = e.namesIn(i), e.list[i].last+1
	}
	if e.is(i, "overriding") {
		i += 3
	}
	from := e.sourceAt(i)
	if !listed {
		if from.width < 0 || from.width > len(table.Columns) {
			e.incomplete = e.incomplete || table.HasTimeDefault()
			return
		}
		for _, c := range table.Columns[:from.width] {
			given = append(given, c.Name)
		}
	}
	for _, row := range from.rows {
		cells := e.itemsIn(row)
		for at, cell := range cells[:min(len(cells), len(given))] {
			if e.isNow(cell) && !e.compares(cell+1) {
				e.fillWord(cell, typeIn(table, given[at]))
			}
		}
	}
	names, values := slices.Clone(given), []string{}
	for _, c := range table.Columns {
		if c.TimeDefault == "" {
			continue
		}
		value, at := e.expression(c.TimeDefault), slices.Index(given, c.Name)
		if at < 0 {
			names, values = append(names, c.Name), append(values, value)
			continue
		}
		for _, row := range from.rows {
			if cells := e.itemsIn(row); at < len(cells) && e.is(cells[at], "default") {
				e.replace(cells[at], cells[at]+1, value)
			}
		}
	}
	switch {
	case len(values) == 0:
		return
	case listed:
		e.insert(e.list[head].last, ", "+identifiers(names[len(given):]))
	default:
		e.insert(head, "("+identifiers(names)+")")
	}
	from.extend(strings.Join(values, ", "))
}

// source is the part of an INSERT that gives the rows.
type source struct {
	width  int                 // the number of columns; -1: not known
	rows   []int               // of VALUES: the bracket of each row
	extend func(values string) // adds values to each row
}

// sourceAt reads the source that begins at token i.
func (e *editor) sourceAt(i int) source {
	if e.is(i, "default") && e.is(i+1, "values") {
		return source{extend: func(values string) { e.replace(i, i+2, "VALUES ("+values+")") }}
	}
	end := e.find(i, "on", "returning")
	for e.is(end, "on") && !e.is(end+1, "conflict") {
		end = e.find(end+1, "on", "returning")
	}
	// A sub-query makes a text of a literal without a type, so only a source that does the same is wrapped.
	wrapped := source{width: -1, extend: func(values string) {
		e.insert(i, "SELECT *, "+values+" FROM (")
		e.insert(end, ") AS shardproxy_rows")
	}}
	first, s := i, wrapped
	if e.is(i, "with") {
		first = e.find(i, "select", "values")
	}
	switch {
	case e.is(first, "("):
		s = e.sourceAt(first + 1)
	case e.is(first, "values") && e.is(first+1, "("):
		s = e.valuesAt(first + 1)
	case e.is(first, "select"):
		s = e.selectListAt(first + 1)
	}
	if e.find(i, "union", "intersect", "except") < end {
		s.extend = wrapped.extend
	}
	return s
}

func (e *editor) valuesAt(i int) source {
	rows := []int{i}
	for next := e.list[i].last + 1; e.is(next, ",") && e.is(next+1, "("); next = e.list[next+1].last + 1 {
		rows = append(rows, next+1)
	}
	return source{len(e.itemsIn(i)), rows, func(values string) {
		for _, row := range rows {
			e.insert(e.list[row].last, ", "+values)
		}
	}}
}

func (e *editor) selectListAt(i int) source {
	end := e.find(i, behindSelectList...)
	starts := e.items(i, end)
	s := source{width: len(starts), extend: func(values string) {
		if end > i {
			values = ", " + values
		}
		e.insert(end, values)
	}}
	if slices.ContainsFunc(starts, func(item int) bool { return e.text(min(e.find(item, ","), end)-1) == "*" }) {
		s.width = -1
	}
	return s
}

// assignments writes out the defaults with the time in a SET list, which begins at token i.
func (e *editor) assignments(table *topology.Table, i int) {
	for _, item := range e.items(i, e.find(i, "from", "where", "returning", "update", "insert")) {
		value := e.list[item].last + 2
		names, cells := []string{e.name(item)}, []int{value}
		if e.is(value, "row") {
			value++
		}
		if e.is(item, "(") && e.is(value, "(") {
			names, cells = e.namesIn(item), e.itemsIn(value)
		}
		for k, cell := range cells[:min(len(cells), len(names))] {
			if at := table.ColumnIndex(names[k]); at >= 0 && table.Columns[at].TimeDefault != "" && e.is(cell, "default") {
				e.replace(cell, cell+1, e.expression(table.Columns[at].TimeDefault))
			}
		}
	}
}

// alterTable gives the time to the rows that ALTER TABLE changes. Token i stands behind TABLE.
func (e *editor) alterTable(i int) {
	if e.is(i, "if") {
		i += 2
	}
	table, i := e.tableAt(i)
	if table == nil {
		return
	}
	for _, action := range e.items(i, e.find(i)) {
		switch end := e.find(action, ","); {
		case e.is(action, "alter"):
			e.walk(e.find(action, "using"), end, "")
		case e.is(action, "add"):
			e.addColumn(table, action+1, end)
		}
	}
}

// addColumn makes a constant of the default, for the rows that exist. A further action sets the client's default for later rows.
func (e *editor) addColumn(table *topology.Table, i, end int) {
	if e.is(i, "column") {
		i++
	}
	if e.is(i, "if") && e.is(i+1, "not") {
		i += 3
	}
	from := e.find(i, "default") + 1
	if from >= end || e.is(from-2, "set", "by") || table.ColumnIndex(e.name(i)) >= 0 {
		return
	}
	to, cases := from, 0
	for ; to < end && (cases > 0 || !e.is(to, columnConstraints...)); to = e.list[to].last + 1 {
		if e.is(to, "case") {
			cases++
		} else if e.is(to, "end") {
			cases--
		}
	}
	before := len(e.edits)
	if e.namesTimeType(i + 1) {
		e.fillWord(from, timestamptz)
	}
	if e.walk(from, to, ""); len(e.edits) > before {
		e.insert(end, ", ALTER COLUMN "+e.text(i)+" SET DEFAULT "+e.sql[e.list[from].Start:e.list[to-1].End])
	}
}

var columnConstraints = strings.Fields("not null constraint check unique primary references generated collate")

// namesIn returns the columns in the bracket at token i.
func (t *tokens) namesIn(i int) (names []string) {
	for _, item := range t.itemsIn(i) {
		names = append(names, t.name(item))
	}
	return names
}

func identifiers(names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = topology.Identifier(name)
	}
	return strings.Join(quoted, ", ")
}
