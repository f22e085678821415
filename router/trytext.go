package router

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/shardkey"
	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

// tryText puts the condition of a Try into a statement. PostgreSQL evaluates it once, before the first row:
//
//	SELECT * FROM (SELECT * FROM (statement) AS q OFFSET 0) AS q WHERE (SELECT condition OR assume(false))
//	UPDATE … WHERE (its own condition) AND (SELECT assume(condition))
//
// OFFSET 0 keeps other one-time filters of a query below ours. In a write one of them may come first and be false, and then ours is never evaluated. So a
// write needs the confirmation that the condition holds. The condition stands behind the statement's own uses of its parameters, which decide their types.
type tryText struct {
	condition literalSQL
	splices   []splice // in the order of the text
	wide      bool     // it has names beyond ASCII

	of       string // the text that was analysed: prepared statements have no other
	sql      string // the rewritten statement
	inserted []Insertion
}

// splice is SQL that is added before a token of the statement, or behind it.
type splice struct {
	token  int32
	behind bool
	sql    literalSQL
}

// literalSQL is SQL with a literal of the statement behind each piece but the last.
type literalSQL struct {
	pieces   []string
	literals []int
}

var literalPlaceholders = regexp.MustCompile(ownPrefix + `l(\d+)_`)

// cutAtLiterals cuts SQL at each literalPlaceholder.
func cutAtLiterals(sql string) literalSQL {
	m := literalSQL{pieces: literalPlaceholders.Split(sql, -1)}
	for _, found := range literalPlaceholders.FindAllStringSubmatch(sql, -1) {
		i, _ := strconv.Atoi(found[1])
		m.literals = append(m.literals, i)
	}
	return m
}

func (m *literalSQL) append(dst []byte, sql string, literals []Literal) []byte {
	for i, at := range m.literals {
		dst = append(append(dst, m.pieces[i]...), sql[literals[at].Start:literals[at].End]...)
	}
	return append(dst, m.pieces[len(m.literals)]...)
}

// Text returns what the shard is sent in place of sql. It has the same parameters and columns. inserted is empty if it is sql itself.
func (t *Try) Text(sql string, literals []Literal) (text string, inserted []Insertion) {
	switch {
	case t.text == nil:
		return sql, nil
	case sql == t.text.of:
		return t.text.sql, t.text.inserted
	}
	return t.text.fill(sql, literals)
}

func (t *tryText) fill(sql string, literals []Literal) (string, []Insertion) {
	text, inserted := make([]byte, 0, len(t.sql)+len(sql)), make([]Insertion, len(t.splices))
	lx, from := tokensOf(sql), 0
	for i := range t.splices {
		s := &t.splices[i]
		for lx.number < s.token {
			lx.advance()
		}
		at := lx.Start
		if s.behind {
			at = lx.Pos
		}
		text = append(text, sql[from:at]...)
		before := len(text)
		text = s.sql.append(text, sql, literals)
		from, inserted[i] = at, Insertion{At: at, Grown: len([]rune(string(text[before:])))}
	}
	return string(append(text, sql[from:]...)), inserted
}

func tokensOf(sql string) *tokens {
	return &tokens{Lexer: sqltext.Lexer{SQL: sql, StdStrings: true}, number: -1}
}

// seek makes the token at a location of the tree the current one.
func (t *tokens) seek(location int32) {
	for t.advance(); t.Start < int(location) && t.kind != sqltext.TokEnd; {
		t.advance()
	}
}

// clause advances to the end of the query or write that has the current token: a closing bracket, a semicolon, the end of the text, or the word until. It
// returns the numbers of the token behind WHERE, or -1, and of the last token before that end.
func (t *tokens) clause(until string) (where, last int32) {
	where = -1
	for depth, point := 0, false; t.kind != sqltext.TokEnd; t.advance() {
		switch {
		case t.self('('), t.self('['):
			depth++
		case depth > 0 && (t.self(')') || t.self(']')):
			depth--
		case depth > 0, point:
		case t.self(')'), t.self(';'), t.is(until):
			return where, last
		case t.is("where"):
			where = t.number + 1
		}
		last, point = t.number, t.kind == sqltext.TokPoint
	}
	return where, last
}

const assume = topology.IndexSchema + ".assume"

// write makes the text for a condition. It returns nil if the condition has no place in the statement.
func (a *tryPlanner) write(condition string) *tryText {
	text := &tryText{condition: cutAtLiterals(condition), wide: !shardkey.IsASCII(condition), of: a.sql}
	for i, w := range a.writes {
		recheck, ok := a.recheck(w)
		lx := tokensOf(a.sql)
		lx.seek(w.target.Location)
		where, last := lx.clause("returning")
		if !ok || i == 0 && !a.typed(condition, lx.Start) {
			return nil
		}
		guard := "(SELECT " + assume + "(" + condition + "))" + recheck
		if where < 0 {
			text.splices = append(text.splices, splice{last, true, cutAtLiterals(" WHERE " + guard)})
		} else {
			text.splices = append(text.splices, splice{where, false, cutAtLiterals("(")}, splice{last, true, cutAtLiterals(") AND " + guard)})
		}
	}
	if a.top != nil {
		lx := a.queryStart()
		first := lx.number
		_, last := lx.clause("")
		text.splices = append(text.splices, splice{first, false, cutAtLiterals("SELECT * FROM (SELECT * FROM (")},
			splice{last, true, cutAtLiterals(") AS q OFFSET 0) AS q WHERE (SELECT " + condition + " OR " + assume + "(false))")})
	}
	text.sql, text.inserted = text.fill(a.sql, a.lits)
	return text
}

// queryStart returns the tokens at the beginning of the statement's SELECT. A WITH that writes must stay at the top, so the SELECT begins behind it.
func (a *tryPlanner) queryStart() *tokens {
	lx := tokensOf(a.sql)
	if len(a.writes) == 0 {
		lx.advance()
		return lx
	}
	list := a.top.WithClause.Ctes
	last := list[len(list)-1].GetCommonTableExpr()
	lx.seek(last.Location)
	for range 1 + min(len(last.Aliascolnames), 1) { // the brackets around its columns, and those around its query
		for !lx.self('(') {
			lx.advance()
		}
		lx.advance()
		lx.clause("")
	}
	lx.advance()
	return lx
}

// typed reports whether the statement uses each parameter of the condition before the offset end.
func (a *tryPlanner) typed(condition string, end int) bool {
	own := readParams(a.sql)
	return !slices.ContainsFunc(readParams(condition), func(p paramSpan) bool {
		return !slices.ContainsFunc(own, func(o paramSpan) bool { return o.number == p.number && o.Start < end })
	})
}

// recheck returns a further condition for a write in WITH. After a wait for a row's lock, RETURNING gives values that the statement's snapshot does not have.
// Such a value may refer to a row of another shard, so the condition then fails with 40001. ok is false if RETURNING may give other values anyway.
func (a *tryPlanner) recheck(w tryWrite) (sql string, ok bool) {
	if !w.nested {
		return "", true
	}
	r := w.relation
	for i, c := range r.columns {
		if !slices.ContainsFunc(a.sharded, func(o *relation) bool { return o != r && follows(o, c.node) }) {
			continue
		}
		column := &r.table.Columns[i]
		set := slices.ContainsFunc(w.set, func(n *pg.Node) bool { return n.GetResTarget().Name == column.Name })
		if set || len(w.set) > 0 && (column.Generated || r.table.Triggers && i != r.table.Key) || a.bounds[r] == "" {
			return "", false
		}
		if a.limits(c.node) == nil {
			own, value := strings.NewReplacer(a.alias(r)+".", identifier(r.name)+"."), a.column(r, i)
			sql += own.Replace(" AND CASE WHEN "+a.bounds[r]+" AND NOT "+value+equals) + "ANY (ARRAY(SELECT DISTINCT " +
				value + a.rowsOf(r) + " AND " + value + " IS NOT NULL)) AND " +
				own.Replace(value) + " IS NOT NULL THEN " + topology.IndexSchema + ".refuse_changed() ELSE true END"
		}
	}
	return sql, true
}

// follows reports whether a column of r follows n.
func follows(r *relation, n *node) bool {
	return slices.ContainsFunc(r.columns, func(c output) bool { return c.node != nil && reached(c.node)[n] })
}
