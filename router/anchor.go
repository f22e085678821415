package router

import (
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// spot is the place in the statement's own text where a sharded table stands, or a view that shows the shard key of one. There a condition can
// be added that leaves rows out: see anchor.
type spot struct {
	v      *pg.RangeVar
	target bool   // the table is the target of UPDATE, DELETE or MERGE
	merges bool   // the statement is a MERGE
	name   string // by which its columns are qualified
	column string // the shard key
}

// noteSpot notes the places of the tables that drive FROM item it, where their shard key has a name. A table inside a view does not stand in
// the statement's text; the reference to the view does.
func (a *reader) noteSpot(it *item, v *pg.RangeVar) {
	if a.viewDepth > 0 {
		return
	}
	shown := it.relations[0]
	for _, r := range it.drives {
		if r.table == nil || !r.table.Kind.ByKey() {
			continue
		}
		for _, c := range shown.columns {
			if _, found := find(shown.columns, c.name); c.node == r.key() && c.name != "" && found == one {
				r.spot = &spot{v: v, name: shown.name, column: c.name}
				break
			}
		}
	}
}

// anchor finds the place in the text where a condition can leave out rows that count on another shard. That is the place of a table that
// drives the statement (place has proven that all others follow it). Each arm of a UNION ALL has a place of its own.
func (a *placer) anchor(drives []*relation, reach []map[*node]bool) *anchor {
	var found *anchor
	if places(drives, reach, func(r *relation) bool {
		if r.spot == nil {
			return false
		}
		at := a.anchorAt(r.spot, r.table)
		if at != nil {
			found = found.with(at)
		}
		return at != nil
	}) == nil {
		return &anchor{refusal: a.unguarded()}
	}
	return found
}

// with adds an anchor to the chain, which goes from the last place in the text to the first. A CTE that is read twice has one place, so its
// second anchor is left out.
func (a *anchor) with(one *anchor) *anchor {
	switch {
	case a == nil || one.first > a.first:
		one.next = a
		return one
	case one.first < a.first:
		a.next = a.next.with(one)
	}
	return a
}

// unguarded is the refusal of a statement whose text has no place for a condition that leaves rows out.
func (a *placer) unguarded() *Error {
	return &Error{
		Code: codeNotSupported, Message: "rows of this statement are on two shards, and its views do not show their shard key",
		Detail: "Rows of " + quoteName(a.sharded[0].table.Name) + " are being moved.",
		Hint:   "Rows of this table are being moved; try again when the move has ended, or let the view show the shard key.",
	}
}

const joinNothing = ` JOIN (SELECT) AS "shardproxy_elsewhere" ON `

// anchorAt makes the anchor of a spot. The table in FROM becomes a join with a row of no columns, and the condition is that of the join. So
// every name, type and whole-row reference keeps its meaning, and PostgreSQL's planner turns the condition into a filter of the table's scan.
func (a *placer) anchorAt(s *spot, table *topology.Table) *anchor {
	t := tokens{Lexer: sqltext.Lexer{SQL: a.sql, StdStrings: true}, number: -1}
	key := identifier(s.name) + "." + identifier(s.column)
	found := &anchor{std: a.env.StdStrings}
	if s.target {
		if s.v.Alias == nil { // FROM may have a table of the same name from another schema
			named, _ := a.table(s.v)
			key = identifier(named.Schema) + "." + key
		}
		if s.merges {
			t.joined(found)
		} else {
			t.condition(found)
		}
	} else {
		found.before, found.after, found.tail = "(", joinNothing, ")"
		if !t.item(s.v, found) {
			return nil
		}
	}
	found.hash = a.schema.HashSQL(table, key)
	return found
}

// tokens reads a text token by token and counts them.
type tokens struct {
	sqltext.Lexer
	number int32 // of the current token
	kind   sqltext.Token
}

func (t *tokens) advance() {
	t.kind = t.Next()
	t.number++
}

// is reports whether the current token is a keyword, in any case.
func (t *tokens) is(w string) bool {
	return t.kind == sqltext.TokWord && len(w) == t.Pos-t.Start && strings.EqualFold(t.SQL[t.Start:t.Pos], w)
}

func (t *tokens) self(c byte) bool { return t.kind == sqltext.TokSelf && t.SQL[t.Start] == c }

// item sets the anchor to the tokens of table v in FROM: its name, ONLY before it and its alias behind it. It returns false where they are not
// found.
func (t *tokens) item(v *pg.RangeVar, found *anchor) bool {
	only, table, bracket := int32(-1), int32(-1), false
	for t.advance(); t.Start < int(v.Location) && t.kind != sqltext.TokEnd; t.advance() {
		switch {
		case t.is("only"):
			only, bracket = t.number, false
		case t.is("table"):
			table = t.number
		case t.self('('):
			bracket = true
		}
	}
	if t.Start != int(v.Location) || t.kind == sqltext.TokEnd {
		return false
	}
	found.first = t.number
	if !v.Inh {
		found.first = only
	}
	if table >= 0 && table == found.first-1 { // TABLE t is a query by itself
		found.first, found.cut, found.before = table, cutFirst, "SELECT * FROM ("
	}
	t.name(found)
	for t.kind == sqltext.TokPoint {
		t.advance()
		t.name(found)
	}
	if !v.Inh && bracket || t.kind == sqltext.TokOperator && t.SQL[t.Start:t.Pos] == "*" {
		t.take(found)
	}
	if v.Alias == nil {
		return true
	}
	if t.is("as") {
		t.advance()
	}
	t.name(found)
	if len(v.Alias.Colnames) > 0 {
		for !t.self(')') && t.kind != sqltext.TokEnd {
			t.advance()
		}
		t.take(found)
	}
	return true
}

// take makes the current token the last of the anchor.
func (t *tokens) take(found *anchor) {
	found.last = t.number
	t.advance()
}

// name takes an identifier.
func (t *tokens) name(found *anchor) {
	unicode := t.kind == sqltext.TokUQuoted
	t.take(found)
	if unicode && t.is("uescape") {
		t.advance()
		t.take(found)
	}
}

// stretch moves the end of the anchor forward for as long as more returns true. It asks more only at tokens that stand outside of brackets and
// are not the name of a column, as "where" is in a.where.
func (t *tokens) stretch(found *anchor, more func() bool) {
	depth, point := 0, false
	for t.advance(); t.kind != sqltext.TokEnd; t.advance() {
		switch {
		case t.self('('), t.self('['):
			depth++
		case t.self(')'), t.self(']'):
			depth--
		case depth == 0 && !point && !more():
			return
		}
		found.last, point = t.number, t.kind == sqltext.TokPoint
	}
}

// condition sets the anchor to the condition in the WHERE of an UPDATE or DELETE, or to the place where WHERE would stand.
func (t *tokens) condition(found *anchor) {
	where := false
	t.stretch(found, func() bool {
		if t.is("where") {
			found.first, where = t.number+1, true
		}
		return !t.is("returning") && !t.self(';')
	})
	if where {
		found.before, found.after = "(", ") AND "
		return
	}
	found.first, found.after = found.last, " WHERE "
}

// joined sets the anchor to the condition of a MERGE, which stands between ON and the first WHEN.
func (t *tokens) joined(found *anchor) {
	found.before, found.after = "(", ") AND "
	cases := 0
	t.stretch(found, func() bool {
		switch {
		case t.is("on"): // the ON of a join within USING comes earlier
			found.first = t.number + 1
		case t.is("case"):
			cases++
		case t.is("end"):
			cases--
		}
		return cases > 0 || !t.is("when")
	})
}

// copyAnchor makes the anchor of COPY table TO. That statement has no condition, so it becomes COPY (query) TO, which gives the same rows and
// columns. It returns nil where the shard is certain to report an error.
func (a *copyReader) copyAnchor(s *pg.CopyStmt, table *topology.Table) *anchor {
	if table.Partitioned { // an error before PostgreSQL 19, which COPY (query) would hide
		return &anchor{refusal: &Error{
			Code: codeNotSupported, Message: "COPY of a partitioned table is not supported while its rows are being moved",
			Hint: "Write COPY (SELECT …) TO STDOUT.",
		}}
	}
	list := "*"
	columns := sqltree.Names(s.Attlist)
	seen := map[string]bool{}
	for _, name := range columns {
		if i := table.ColumnIndex(name); seen[name] || systemColumns[name] || i >= 0 && table.Columns[i].Generated {
			return nil
		}
		seen[name] = true
	}
	if all := stored(table); len(columns) == 0 && len(all) < len(table.Columns) {
		for _, i := range all {
			columns = append(columns, table.Columns[i].Name)
		}
	}
	if len(columns) > 0 {
		for i, name := range columns {
			columns[i] = identifier(name)
		}
		list = strings.Join(columns, ", ")
	}
	found := &anchor{std: a.env.StdStrings, cut: cutAll}
	found.hash = a.schema.HashSQL(table, identifier(table.Name)+"."+identifier(table.KeyColumn()))
	found.after = "(SELECT " + list + " FROM ONLY " + table.SQL() + " WHERE "
	found.tail = ")"
	t := tokens{Lexer: sqltext.Lexer{SQL: a.sql, StdStrings: true}, number: -1}
	if t.advance(); !t.copied(found) {
		found.refusal = &Error{
			Code: codeNotSupported, Message: "COPY in the syntax of PostgreSQL 7 is not supported for a table whose rows are being moved",
			Hint: "Write COPY … TO STDOUT (FORMAT …, DELIMITER …), or try again when the move has ended.",
		}
	}
	return found
}

// copied sets the anchor to the table and columns of COPY. It returns false for the old words BINARY and DELIMITERS, which COPY (query) does
// not take.
func (t *tokens) copied(found *anchor) bool {
	t.advance()
	if t.is("binary") {
		return false
	}
	found.first = t.number
	to := false
	for depth := 0; t.kind != sqltext.TokEnd; t.advance() {
		switch {
		case t.self('('):
			depth++
		case t.self(')'):
			depth--
		case depth > 0:
		case t.is("to"):
			to = true
		case t.is("delimiters"):
			return false
		}
		if !to {
			found.last = t.number
		}
	}
	return true
}

// identifier gives a name in double quotes, so that it means the same wherever it stands.
func identifier(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }
