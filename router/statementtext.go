package router

import (
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

// statementText is the text that is analysed. The locations of nodes in the tree are places in it, except for nodes within views.
type statementText struct {
	env       *Env
	sql       string
	lits      []Literal
	newer     bool           // sql leaves out syntax that the grammar does not know
	viewDepth int            // in how many views the node stands that is read: locations are not of sql
	top       *pg.SelectStmt // the statement itself, where it is a SELECT
}

// readAs makes the analysis read another text than the one that shards are sent: see parse.
func (a *statementText) readAs(sql string) {
	var sc Scratch
	sqltext.Normalise(&sc, sql, true, 0, 0)
	a.sql, a.lits, a.newer = sql, sc.Literals, true
}

// rewritable reports whether the proxy can write the statement anew. Its text must be complete, mean the same in every session, and have none
// of the proxy's own placeholders.
func (a *statementText) rewritable() bool {
	return a.env.StdStrings && !a.newer && !strings.Contains(strings.ReplaceAll(strings.ToLower(a.sql), topology.IndexSchema, ""), ownPrefix)
}

func (a *statementText) literalText(i int32) string { return a.sql[a.lits[i].Start:a.lits[i].End] }

// endOf gives the end of the call that begins at start: the position behind the parenthesis that closes its arguments.
func (a *statementText) endOf(start int) int {
	lx := sqltext.Lexer{SQL: a.sql, StdStrings: a.env.StdStrings, Pos: start}
	depth := 0
	for tok := lx.Next(); tok != sqltext.TokEnd; tok = lx.Next() {
		switch {
		case tok == sqltext.TokSelf && a.sql[lx.Start] == '(':
			depth++
		case tok == sqltext.TokSelf && a.sql[lx.Start] == ')':
			if depth--; depth == 0 {
				return lx.Pos
			}
		}
	}
	return len(a.sql)
}

// end is where the statement ends, without its semicolon.
func (a *statementText) end() int {
	end, lx := 0, sqltext.Lexer{SQL: a.sql, StdStrings: true}
	for tok := lx.Next(); tok != sqltext.TokEnd; tok = lx.Next() {
		if tok != sqltext.TokSelf || a.sql[lx.Start] != ';' {
			end = lx.Pos
		}
	}
	return end
}
