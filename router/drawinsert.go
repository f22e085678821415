package router

import (
	"cmp"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

// drawOf gives what a new row takes for column i where the statement gives no value. ok is false where nothing has to be known before the
// statement is planned.
func drawOf(table *topology.Table, i int) (d Draw, ok bool) {
	switch c := &table.Columns[i]; {
	case c.Draws != "":
		return Draw{Sequence: c.Draws, Identity: c.Identity}, true
	case c.Computes != "":
		return Draw{Verb: DrawComputed, Sequence: c.Computes, Type: c.Type}, true
	case i == table.Key && table.KeyDefault != "":
		return Draw{Verb: DrawDefault, Sequence: table.KeyDefault, Type: c.Type}, true
	}
	return Draw{}, false
}

// disturbs reports whether the statement's own calls may change what a default reads by currval or lastval.
// The proxy does not make them row by row with the defaults.
func (a *numbering) disturbs(computed string) bool {
	if !readsNumber(computed) {
		return false
	}
	for f := range a.calls {
		if name := builtinOperator(f.Funcname); name == "nextval" || name == "setval" {
			return true
		}
	}
	return false
}

// readsNumber reports whether a default uses a number that it does not draw itself.
func readsNumber(computed string) bool {
	return !strings.Contains(computed, "nextval(") && (strings.Contains(computed, "currval(") || strings.Contains(computed, "lastval("))
}

var errCurrentDefault = &Error{
	Code: codeNotSupported, Message: "a default with currval() or lastval() is not supported beside nextval() or setval()",
	Hint: "Leave nextval() to the default of its column, or give both values in the statement.",
}

// draws reports whether a new row of table may need a number of a sequence, or a default for its shard key.
func draws(table *topology.Table) bool {
	return table.KeyDefault != "" || slices.ContainsFunc(table.Columns, func(c topology.Column) bool { return c.Sequence })
}

// drawDefault notes the number for column i of a new row. The statement is planned again with the numbers in its text.
// Where a given value would be looked for on other shards, the number stands in a COALESCE of its own, by which isDrawn knows it.
func (a *numbering) drawDefault(table *topology.Table, i int, e drawEdit) {
	d, _ := drawOf(table, i)
	if a.schema.Draws(table, table.Columns[i].Name) {
		e.before, e.after = e.before+"COALESCE(CAST(", " AS bigint))"
	}
	a.defaults++
	a.draw(d, e)
}

func isDrawn(cell *pg.Node) bool {
	args := cell.GetCoalesceExpr().GetArgs()
	return len(args) == 1 && args[0].GetTypeCast() != nil
}

// drawAll turns DEFAULT VALUES into VALUES with drawn numbers. It returns false where that cannot be done.
func (a *numbering) drawAll(s *pg.InsertStmt, w *writeTarget) bool {
	table := w.table
	var names []string
	var list []int
	always := false
	for i := range table.Columns {
		c := &table.Columns[i]
		_, ok := drawOf(table, i)
		if !ok && c.Sequence {
			return false
		}
		if ok {
			names, list, always = append(names, identifier(w.through.nameOf(table, i))), append(list, i), always || c.Always
		}
	}
	if len(list) == 0 {
		return false
	}
	lx := sqltext.Lexer{SQL: a.sql, StdStrings: a.env.StdStrings, Pos: int(s.Relation.Location)}
	for tok := lx.Next(); tok != sqltext.TokEnd && (tok != sqltext.TokWord || !strings.EqualFold(a.sql[lx.Start:lx.Pos], "default")); {
		tok = lx.Next()
	}
	start := lx.Start
	lx.Next() // VALUES
	head := "(" + strings.Join(names, ", ") + ") "
	if always {
		head += "OVERRIDING SYSTEM VALUE "
	}
	a.addEdit(drawEdit{start: start, end: lx.Pos, before: head + "VALUES (", draw: -1})
	for i, column := range list {
		comma := ", "
		if i == 0 {
			comma = ""
		}
		a.drawDefault(table, column, drawEdit{start: lx.Pos, end: lx.Pos, before: comma})
	}
	a.addEdit(drawEdit{start: lx.Pos, end: lx.Pos, before: ")", draw: -1})
	return true
}

// drawDefaults draws the numbers for columns that the new rows do not give. The INSERT gets these columns and their numbers; a number also
// replaces the word DEFAULT.
func (a *numbering) drawDefaults(s *pg.InsertStmt, w *writeTarget, columns []int) {
	table, rows := w.table, s.SelectStmt.GetSelectStmt().GetValuesLists()
	args := &Args{SQL: a.sql, Literals: a.lits}
	spans := readInsert(args, int(s.Relation.Location)).rows
	if len(spans) != len(rows) || s.Override != pg.OverridingKind_OVERRIDING_NOT_SET {
		a.undrawn = true
		return
	}
	var added []int
	always, given := false, false
	for i := range table.Columns {
		c, at := &table.Columns[i], slices.Index(columns, i)
		defaults := 0
		for _, row := range rows {
			if cells := row.GetList().GetItems(); at >= 0 && at < len(cells) && cells[at].GetSetToDefault() != nil {
				defaults++
			}
		}
		_, draws := drawOf(table, i)
		switch {
		case !draws && c.Sequence && (at < 0 || defaults > 0):
			a.undrawn = true
			return
		case !draws:
		case at < 0:
			added = append(added, i)
			always = always || c.Always
		case defaults > 0:
			always = always || c.Always
			given = given || c.Always && defaults < len(rows)
		default:
			given = given || c.Always
		}
	}
	if always && given { // OVERRIDING SYSTEM VALUE would let pass what PostgreSQL refuses
		a.undrawn = true
		return
	}
	a.drawHead(s, w, columns, added, always, spans[0].Start)
	for i, row := range rows {
		a.drawRow(row.GetList().GetItems(), table, columns, added, spans[i], len(rows) == 1)
	}
}

// drawRow takes the numbers of one row in PostgreSQL's order: that of the table's columns. If there are several rows, the words DEFAULT in VALUES come first.
func (a *numbering) drawRow(cells []*pg.Node, table *topology.Table, columns, added []int, span Span, only bool) {
	replace := func(cell int) {
		if _, draws := drawOf(table, columns[cell]); draws && cells[cell].GetSetToDefault() != nil {
			at := int(cells[cell].GetSetToDefault().Location)
			a.drawDefault(table, columns[cell], drawEdit{start: at, end: at + len("default")})
		}
	}
	if !only {
		for cell := range min(len(columns), len(cells)) {
			replace(cell)
		}
	}
	for i := range table.Columns {
		for cell := range min(len(columns), len(cells)) {
			if only && columns[cell] == i {
				replace(cell)
			}
		}
		if slices.Contains(added, i) {
			a.drawDefault(table, i, drawEdit{start: span.End - 1, end: span.End - 1, before: ", "})
		}
	}
}

// drawHead adds columns to the list of INSERT, which is made where there is none.
func (a *numbering) drawHead(s *pg.InsertStmt, w *writeTarget, columns, added []int, always bool, rows int) {
	name := func(i int) string { return identifier(w.through.nameOf(w.table, i)) }
	values, closing := 0, 0 // where VALUES begins, with parentheses around it, and where the list of columns ends
	opens := false
	lx := sqltext.Lexer{SQL: a.sql[:rows], StdStrings: a.env.StdStrings, Pos: int(s.Relation.Location)}
	for tok := lx.Next(); tok != sqltext.TokEnd; tok = lx.Next() {
		if tok == sqltext.TokSelf && a.sql[lx.Start] == ')' {
			closing = lx.Start
		}
		if !opens {
			values = lx.Start
		}
		opens = tok == sqltext.TokSelf && a.sql[lx.Start] == '('
	}
	if len(added) > 0 && len(s.Cols) > 0 {
		list := ""
		for _, i := range added {
			list += ", " + name(i)
		}
		a.addEdit(drawEdit{start: closing, end: closing, before: list, draw: -1})
	}
	head := ""
	if len(added) > 0 && len(s.Cols) == 0 {
		var list []string
		for _, i := range columns {
			list = append(list, name(i))
		}
		for _, i := range added {
			list = append(list, name(i))
		}
		head = "(" + strings.Join(list, ", ") + ") "
	}
	if always {
		head += "OVERRIDING SYSTEM VALUE "
	}
	if head != "" {
		a.addEdit(drawEdit{start: values, end: values, before: head, draw: -1})
	}
}

// drawCast has a shard compute the shard key of a new row that is a literal with casts, such as 5::float8. It returns false for any other cell of VALUES.
func (a *numbering) drawCast(s *pg.InsertStmt, cell *pg.Node, table *topology.Table) bool {
	literal := cell
	for literal.GetTypeCast() != nil || literal.GetAExpr().GetLexpr() == nil && builtinOperator(literal.GetAExpr().GetName()) == "-" {
		literal = cmp.Or(literal.GetTypeCast().GetArg(), literal.GetAExpr().GetRexpr())
	}
	if literal == cell || literal.GetAConst() == nil {
		return false
	}
	at := int(literal.GetAConst().Location)
	rows := readInsert(&Args{SQL: a.sql, Literals: a.lits}, int(s.Relation.Location)).rows
	row := slices.IndexFunc(rows, func(r Span) bool { return r.Start < at && at < r.End })
	if row < 0 {
		return false
	}
	span := a.cellAt(rows[row], at)
	value := a.sql[span.Start:span.End]
	switch table.KeyType { // COALESCE refuses the types that can be cast to the key's, but not assigned
	case topology.KeyInt, topology.KeyNumeric:
		value = "COALESCE(" + value + ", NULL::pg_catalog.int2)"
	case topology.KeyUUID:
		value = "COALESCE(" + value + ", NULL::pg_catalog.uuid)"
	}
	d := Draw{Verb: DrawDefault, Sequence: "CAST(" + value + " AS " + table.KeyType.Type() + ")", Type: table.Columns[table.Key].Type}
	a.draw(d, drawEdit{start: span.Start, end: span.End})
	return true
}

// cellAt gives the value in a row of VALUES to which the byte at belongs.
func (a *numbering) cellAt(row Span, at int) (cell Span) {
	lx := sqltext.Lexer{SQL: a.sql[:row.End-1], StdStrings: a.env.StdStrings, Pos: row.Start + 1}
	cell.Start = lx.Pos
	for depth, tok := 0, lx.Next(); tok != sqltext.TokEnd; tok = lx.Next() {
		switch c := a.sql[lx.Start]; {
		case c == '(' || c == '[':
			depth++
		case c == ')' || c == ']':
			depth--
		case c == ',' && depth == 0 && lx.Start > at:
			return cell
		case c == ',' && depth == 0:
			cell.Start = lx.Pos
		}
		cell.End = lx.Pos
	}
	return cell
}
