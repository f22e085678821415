package router

import (
	"regexp"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// Sequelize's findOrCreate makes a temporary function of one INSERT that gives the new row, or else the detail of the error that a unique value is taken, and
// calls it in FROM. A function does not notice the rows of other shards. So the proxy runs the INSERT as a statement of its own, and puts what it gives into the
// text in place of the call (DrawRow, DrawCaught).

// attempt is the body of such a function. Its groups are the INSERT, the variable for the row, and that for the detail.
var attempt = regexp.MustCompile(`(?is)^\s*BEGIN\s+(INSERT\s+INTO\s.+?)\s+RETURNING\s+\*\s+INTO\s+(\w+)\s*;\s*EXCEPTION\s+WHEN\s+unique_violation\s+THEN\s+` +
	`GET\s+STACKED\s+DIAGNOSTICS\s+(\w+)\s*=\s*PG_EXCEPTION_DETAIL\s*;\s*END\s*;?\s*$`)

// drawAttempt reports whether a SELECT only calls such a function.
func (a *analysis) drawAttempt(s *pg.SelectStmt) bool {
	if a.temporaries == nil || a.env.Bound || len(s.FromClause) != 1 {
		return false
	}
	from := s.FromClause[0].GetRangeFunction()
	if from == nil || from.Alias != nil || from.Ordinality || len(from.Coldeflist) > 0 || len(from.Functions) != 1 {
		return false
	}
	call := from.Functions[0].GetList().GetItems()[0].GetFuncCall()
	parts := sqltree.Names(call.GetFuncname())
	if len(parts) != 2 || !topology.IsTemporary(parts[0]) || len(call.Args) > 0 {
		return false
	}
	fn := a.temporaries.Function(parts[1])
	if len(fn.Routines) != 1 {
		return false
	}
	insert, columns := readAttempt(fn.Routines[0].Definition)
	if insert == "" {
		return false
	}
	at := int(call.Location)
	a.usesTemporary(parts[1])
	a.t.Traits.Write = true
	a.draw(Draw{Verb: DrawRow, Sequence: insert}, drawEdit{start: at, end: at, before: "(SELECT ", after: "::" + columns[0].sql + " AS " + identifier(columns[0].name)})
	a.draw(Draw{Verb: DrawCaught}, drawEdit{start: at, end: a.endOf(at), before: ", ", after: "::" + columns[1].sql + " AS " + identifier(columns[1].name) + ") AS " + identifier(parts[1])})
	a.refuseDraw(&Error{Code: codeNotSupported, Message: "function " + quoteName(parts[1]) + " inserts a row and looks for unique values of other shards", Hint: "Send the INSERT by itself."})
	return true
}

// attemptColumn is a column that such a function gives.
type attemptColumn struct{ name, sql string }

// readAttempt gives the INSERT of such a function, which returns the new row as a text, and the columns of the row and of the detail. insert is "" for all other
// functions.
func readAttempt(definition string) (insert string, columns [2]attemptColumn) {
	s := oneStatement(definition).GetCreateFunctionStmt()
	if s == nil || len(s.Parameters) != 2 {
		return "", columns
	}
	body := ""
	for _, n := range s.Options {
		switch d := n.GetDefElem(); d.Defname {
		case "as":
			body = sqltree.Names(d.Arg.GetList().GetItems())[0]
		case "language":
			if d.Arg.GetString_().GetSval() != "plpgsql" {
				return "", columns
			}
		case "set", "security":
			return "", columns
		}
	}
	m := attempt.FindStringSubmatch(body)
	if m == nil {
		return "", columns
	}
	for i, n := range s.Parameters {
		p := n.GetFunctionParameter()
		if p.Mode != pg.FunctionParameterMode_FUNC_PARAM_OUT || !strings.EqualFold(p.Name, m[2+i]) || len(p.ArgType.ArrayBounds) > 0 {
			return "", columns
		}
		var quoted []string
		for _, part := range sqltree.Names(p.ArgType.Names) {
			quoted = append(quoted, identifier(part))
		}
		columns[i] = attemptColumn{p.Name, strings.Join(quoted, ".")}
	}
	n := oneStatement(m[1]).GetInsertStmt()
	if n == nil || n.Relation.Alias != nil || len(n.ReturningList) > 0 || len(n.SelectStmt.GetSelectStmt().GetValuesLists()) != 1 ||
		sqltree.Contains(n.SelectStmt, func(n *pg.Node) bool { return n.GetColumnRef() != nil || n.GetParamRef() != nil }) { // a variable
		return "", columns
	}
	return m[1] + " RETURNING (" + identifier(n.Relation.Relname) + ".*)::pg_catalog.text", columns
}
