package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
)

// preparedStatements is PostgreSQL's view of what a session has prepared. On a backend it has the statements of all sessions that used the
// backend, under the proxy's names.
const preparedStatements = "pg_prepared_statements"

// preparedView replaces pg_prepared_statements in FROM by rows that the session gives. They have the type of the view, so they have the columns
// that the server's version knows.
func (a *reader) preparedView(v *pg.RangeVar) {
	start := int(v.Location)
	if v.Relname != preparedStatements || a.viewDepth > 0 || slices.ContainsFunc(a.drawing.edits, func(e drawEdit) bool { return e.start == start }) {
		return
	}
	edit := a.nameEdit(v)
	edit.before, edit.after = "pg_catalog.json_populate_recordset(NULL::pg_catalog."+preparedStatements+", ", "::pg_catalog.json)"+edit.after
	a.draw(Draw{Verb: DrawPrepared}, edit)
	a.refuseDraw(&Error{
		Code: codeNotSupported, Message: preparedStatements + " has the statements of several sessions", Hint: "Read it in a statement of its own.",
	})
}

// nameEdit begins the edit that replaces the name of a system catalog in FROM. The name stays as an alias.
func (a *reader) nameEdit(v *pg.RangeVar) drawEdit {
	lx := sqltext.Lexer{SQL: a.sql, StdStrings: a.env.StdStrings, Pos: int(v.Location)}
	lx.Next()
	if v.Schemaname != "" {
		lx.Next() // the point
		lx.Next()
	}
	edit := drawEdit{start: int(v.Location), end: lx.Pos}
	if v.Alias == nil {
		edit.after = " AS " + v.Relname
	}
	return edit
}
