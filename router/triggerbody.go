package router

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/script"
	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// Questions about the body of a trigger that need no analysis of its queries. Those about statements ask the tree.
// Those about words ask the tokens, as reach does: they err on the safe side, and need no parser for each write that is planned.

func hasHandler(s *script.Stmt) bool { return s.Verb == script.Block && s.Branches != nil }

func isVariableNamed(n *pg.Node, name string) bool {
	return slices.Equal(sqltree.Names(n.GetColumnRef().GetFields()), []string{name})
}

// returnsNew reports whether a trigger function always returns the new row.
func returnsNew(body string) bool {
	tree, err := script.Parse(body)
	return err == nil && !slices.ContainsFunc(tree.All(), func(s *script.Stmt) bool {
		return s.Verb == script.Return && (s.Query == nil || !isVariableNamed(onlyValue(s.Query.Tree), "new"))
	})
}

// assignedColumns returns the columns of NEW to which the body of a trigger may give another value.
func assignedColumns(body string, table *topology.Table) (columns []string) {
	var targets [][]string
	if tree, err := script.Parse(body); err == nil {
		for _, s := range tree.All() {
			targets = append(targets, s.Into...)
		}
	} else if mentions(body, "new") { // it may be in another language
		targets = [][]string{{"new"}}
	}
	for _, c := range table.Columns {
		if slices.ContainsFunc(targets, func(name []string) bool { return name[0] == "new" && (len(name) == 1 || name[1] == c.Name) }) {
			columns = append(columns, c.Name)
		}
	}
	return columns
}

// mentions reports whether one of some words stands in a body, outside of strings and comments.
func mentions(body string, words ...string) bool {
	return slices.ContainsFunc(lex(body, false).tokens, func(t token) bool { return t.kind == sqltext.TokWord && slices.Contains(words, t.text) })
}

// maySet reports whether a BEFORE trigger may change a column: its function has the column's name, uses NEW as a whole, or returns another row.
func maySet(t *topology.Trigger, column string) bool {
	if t.Language != "plpgsql" || strings.Contains(strings.ToLower(t.Source), strings.ToLower(column)) {
		return true
	}
	c := lex(t.Source, false)
	for i, tok := range c.tokens {
		isNew, returned := tok.isName() && tok.text == "new", c.word(i-1) == "return"
		if returned && !isNew && c.word(i) != "null" || isNew && c.word(i+1) != "." && (!returned || c.word(i+1) != ";") {
			return true
		}
	}
	return false
}

// setsRowOnly reports whether a trigger only changes the row that is written.
func (a *catalog) setsRowOnly(t *topology.Trigger) bool {
	if t.Language != "plpgsql" || t.When != "" {
		return false
	}
	c := lex(t.Source, false)
	for i, tok := range c.tokens {
		switch name := strings.ToLower(tok.text); {
		case tok.kind == sqltext.TokOpen, runsSQL[c.word(i)]:
			return false
		case tok.isName() && c.word(i+1) == "(" && !plainWords[name]:
			fn := a.schema.Functions[name]
			if !fn.Builtin || sequenceFunctions[name] || administrative[name] || hidden[name] || hasAnyPrefix(name, hiddenPrefixes) ||
				fn.Volatility == topology.Volatile && !harmless[name] {
				return false
			}
		}
	}
	return true
}

var (
	// runsSQL are the words with which PL/pgSQL does something beside the row.
	runsSQL = wordSet(`select insert update delete merge truncate perform execute call do copy create alter drop grant revoke notify listen
		lock table with set reset commit rollback open fetch move query into`)

	// plainWords may stand before a parenthesis without being a function.
	plainWords = wordSet(`if elsif elseif and or not in is then else when case return while loop coalesce greatest least nullif row array between
		like ilike from exists any all some numeric decimal varchar char timestamp timestamptz time interval`)
)
