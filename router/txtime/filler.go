package txtime

import (
	"slices"
	"strings"

	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

// Query asks a shard for the times of its transaction and its statement, in a form that means the same under all settings.
const Query = `SELECT pg_catalog.to_char(pg_catalog.timezone('UTC', pg_catalog.now()), ` + format + `),
	pg_catalog.to_char(pg_catalog.timezone('UTC', pg_catalog.statement_timestamp()), ` + format + `)`

const format = `'YYYY-MM-DD HH24:MI:SS.US"+00"'`

// Times is the answer to Query. The calls for a time that is "" stay as they are.
type Times struct{ Transaction, Statement string }

// Filler writes one time into statements.
type Filler struct {
	Times
	StdStrings bool                                      // standard_conforming_strings
	Table      func(schema, name string) *topology.Table // returns nil for an unknown table
}

// Edit replaces a span of a text, which may be empty.
type Edit struct {
	sqltext.Span
	Text string
}

// Edits returns the changes that give a statement the time, in the order of the text. A definition that PostgreSQL stores keeps its calls.
// complete is false if a default of the statement still takes the shard's own time.
func (f *Filler) Edits(sql string) (edits []Edit, complete bool) {
	e := editor{Filler: f, tokens: lex(sql, f.StdStrings)}
	switch {
	case e.is(0, "select", "insert", "update", "delete", "merge", "with", "values", "(", "declare", "call", "execute", "copy"):
		e.walk(0, e.find(0), "")
	case e.is(0, "explain") && e.find(0, "create") == e.find(0):
		if slices.ContainsFunc(e.list, func(t token) bool { return strings.EqualFold(sql[t.Start:t.End], "analyze") }) {
			e.walk(0, e.find(0), "")
		}
	case e.is(0, "create") && e.find(0, "table") <= 3:
		e.walk(e.find(0, "as"), e.find(0), "")
	case e.is(0, "alter") && e.is(1, "table"):
		e.alterTable(2)
	}
	slices.SortStableFunc(e.edits, func(a, b Edit) int { return a.Start - b.Start })
	return e.edits, !e.incomplete
}

// expression returns an expression with the time in it.
func (f *Filler) expression(sql string) string {
	e := editor{Filler: f, tokens: lex(sql, true)}
	e.walk(0, len(e.list), "")
	for _, edit := range slices.Backward(e.edits) {
		sql = sql[:edit.Start] + edit.Text + sql[edit.End:]
	}
	return sql
}

// editor collects the edits of one text.
type editor struct {
	*Filler
	tokens
	edits      []Edit
	incomplete bool
}

// replace replaces the tokens from i up to end.
func (e *editor) replace(i, end int, text string) {
	e.edits = append(e.edits, Edit{sqltext.Span{Start: e.list[i].Start, End: e.list[end-1].End}, " " + text + " "})
}

// insert adds a text between token i and the token before.
func (e *editor) insert(i int, text string) {
	at := e.list[i-1].End
	e.edits = append(e.edits, Edit{sqltext.Span{Start: at, End: at}, " " + text + " "})
}

// walk edits the tokens from i up to end. clause is the keyword of the clause in which they stand.
func (e *editor) walk(i, end int, clause string) {
	var target *topology.Table
	for query := false; i < end; i = e.list[i].last + 1 {
		if call, ok := e.callAt(i); ok {
			e.fillCall(i, call, clause, query && clause == "from" && e.is(i-1, "from", "join", "lateral", ",") && e.beginsClause(i-1))
			i = call.end - 1
			continue
		}
		switch {
		case e.isNow(i):
			e.comparedWord(i)
		case e.list[i].last > i:
			e.walk(i+1, e.list[i].last, clause)
		case e.list[i].kind != sqltext.TokWord || !e.beginsClause(i):
		case e.is(i, "select", "returning"), e.is(i, "from") && query:
			clause, query = e.name(i), true
		case e.is(i, "where", "group", "having", "window", "order", "limit"):
			clause = e.name(i)
		case e.is(i, "insert") && e.is(i+1, "into"):
			var next int
			target, next = e.tableAt(i + 2)
			e.newRows(target, next)
		case e.is(i, "insert") && e.is(i-1, "then"):
			e.newRows(target, i+1)
		case e.is(i, "merge") && e.is(i+1, "into"):
			target, _ = e.tableAt(i + 2)
		case e.is(i, "update") && !e.is(i-1, "do", "then", "for", "key"):
			target, _ = e.tableAt(i + 1)
			query = true
		case e.is(i, "set") && target != nil:
			clause = "set"
			e.assignments(target, i+1)
		}
	}
}

// tableAt reads the target of a statement, and returns the position behind the name and an alias with AS.
func (e *editor) tableAt(i int) (*topology.Table, int) {
	if e.is(i, "only") {
		i++
	}
	schema, name, end := e.qualified(i)
	if e.is(end, "as") {
		end += 2
	}
	return e.Table(schema, name), end
}

// fillCall replaces a call by the time. The call may give a column its name, which only a sub-query can do in all places. So the select list gets a
// sub-query, and so do the clauses whose expressions must equal those of the list. Elsewhere a constant lets the shard use its statistics.
func (e *editor) fillCall(i int, c call, clause string, inFrom bool) {
	time := e.Transaction
	if c.column == ofStatement {
		time = e.Statement
	}
	if time == "" {
		return
	}
	value := "CAST('" + time + "' AS pg_catalog.timestamptz)"
	if c.typeName != "timestamptz" {
		value = "CAST(" + value + " AS pg_catalog." + c.typeName + ")"
	}
	named := value + " AS " + topology.Identifier(c.column)
	switch {
	case inFrom && (e.name(c.end) == "" || e.is(c.end, behindSelectList...) || e.is(c.end, "join", "cross", "inner", "left", "right", "full", "natural")):
		value = named
	case slices.Contains([]string{"select", "returning", "group", "having", "window", "order"}, clause) && c.column != "":
		value = "(SELECT " + named + ")"
	}
	e.replace(i, c.end, value)
}

var behindSelectList = strings.Fields("from where group having window order limit offset fetch for on returning union intersect except")
