package txtime

import (
	"slices"
	"strings"

	"shardproxy/router/sqltext"
)

// call is an expression that gives the time of the transaction.
type call struct {
	end      int    // the token behind the call
	column   string // the name that the call gives a column; "": a cast behind the call gives the name
	typeName string // with its precision
}

// ofStatement is the one call whose time changes with each statement.
const ofStatement = "statement_timestamp"

// keywordTypes has the types of the calls that need no parentheses.
var keywordTypes = map[string]string{
	"current_timestamp": "timestamptz", "localtimestamp": "timestamp", "current_date": "date", "current_time": "timetz", "localtime": "time",
}

// callAt reads the call that begins at token i.
func (t *tokens) callAt(i int) (c call, ok bool) {
	if t.isNow(i+1) && t.namesTimeType(i) {
		return call{i + 2, t.name(i), t.name(i)}, true
	}
	if t.isNow(i) {
		before, after := i-1, i+1
		for t.is(before, "(") && t.is(after, ")") && !t.callsFunction(before) {
			before, after = before-1, after+1
		}
		name := after + 1
		if t.is(name, "pg_catalog") && t.is(name+1, ".") {
			name += 2
		}
		casts := t.is(after, "::") && !t.is(i-1, "timestamp", "timestamptz", "zone") || t.is(after, "as") && t.is(before-1, "cast")
		return call{i + 1, "", "timestamptz"}, casts && slices.Contains(timeTypeNames, t.name(name))
	}
	if kind := t.list[i].kind; kind != sqltext.TokWord && kind != sqltext.TokQuoted || t.is(i-1, ".", "as") {
		return c, false
	}
	schema, name, end := t.qualified(i)
	if name == "now" || name == "transaction_timestamp" || name == ofStatement {
		return call{end + 2, name, "timestamptz"}, (schema == "" || schema == "pg_catalog") && t.is(end, "(") && t.is(end+1, ")")
	}
	c = call{end, name, keywordTypes[name]}
	if c.typeName == "" || !t.is(i, name) {
		return c, false
	}
	if t.is(end, "(") && t.is(end+2, ")") {
		c.end, c.typeName = end+3, c.typeName+"("+t.text(end+1)+")"
	}
	return c, true
}

// Reading says how a text of SQL or PL/pgSQL reads the time of the transaction.
type Reading struct {
	Calls    bool     // the text has a call
	Compared []string // the columns that a WHERE compares with the time itself
	Stamped  []string // all names in the text, if the text may store the time itself
}

// Read finds the calls in a text.
func Read(sql string) (r Reading) {
	t, where, stores := lex(sql, true), false, false
	for i := range t.list {
		where = t.is(i, "where") || where && !t.is(i, ";", "set", "insert")
		c, ok := t.callAt(i)
		r.Calls = r.Calls || ok
		switch {
		case !ok || c.column == ofStatement || !strings.HasPrefix(c.typeName, "time") || t.is(c.end, "+", "-"):
		case !where:
			stores = true
		case t.compares(i - 1):
			r.Compared = append(r.Compared, t.name(i-2))
		case t.is(i-2, "distinct") && t.is(i-3, "is"):
			r.Compared = append(r.Compared, t.name(i-4))
		case t.compares(c.end):
			_, name, _ := t.qualified(c.end + 1)
			r.Compared = append(r.Compared, name)
		}
	}
	for i := 0; stores && i < len(t.list); i++ {
		if name := t.name(i); name != "" {
			r.Stamped = append(r.Stamped, name)
		}
	}
	return r
}
