package router

import (
	"cmp"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// The shards have views with the names of system catalogs, which show the schema as the application wrote it: see topology.Schema.Shown. Where a
// statement reads such a catalog, it is sent with the name of the view.

// Introspection says how the text of a statement changes by that. The statement is a Reject until it has the other names. Places are counted in
// tokens, as two texts of one Template have literals of different lengths.
type Introspection struct {
	std   bool // standard_conforming_strings, when the tokens were counted
	edits []nameEdit
}

// errLooks is for a caller that does not follow Refusal.Looks.
var errLooks = &Error{Code: codeNotSupported, Message: "this statement cannot read the system catalogs here", Hint: "Read them in a statement of its own."}

// nameEdit puts text in the place of some tokens.
type nameEdit struct {
	first, count int32
	text         string
}

// Fill gives the text with the names of the views.
func (i *Introspection) Fill(sql string) (text string, inserted []Insertion) {
	var d Drawing
	lx := sqltext.Lexer{SQL: sql, StdStrings: i.std}
	next := int32(0)
	to := func(number int32) {
		for ; next <= number; next++ {
			lx.Next()
		}
	}
	for _, e := range i.edits {
		to(e.first)
		one := drawEdit{start: lx.Start, end: lx.Start, before: e.text, draw: -1}
		if e.count > 0 {
			to(e.first + e.count - 1)
			one.end = lx.Pos
		}
		d.edits = append(d.edits, one)
	}
	return d.Fill(sql, nil)
}

// introspecter finds the catalogs that a statement reads.
type introspecter struct {
	*catalog
	env       *Env
	relations []*pg.RangeVar
	calls     []*pg.FuncCall
	values    []*pg.SQLValueFunction
	columns   []*pg.ColumnRef
	grouped   []*pg.SelectStmt
	ctes      map[string]bool
	others    map[*pg.RangeVar]bool // the names of other members of FROM, and what only a table can be
	typed     bool                  // it calls a function that takes a row of pg_type, and would not take one of a view
}

// placedName is a name in the text, and what is to stand there.
type placedName struct {
	at     int // byte
	tokens int32
	text   string
	alias  string // the alias added to a relation without one, so that its old name still works; or ""
}

// introspect finds out how the names of catalogs change in a statement. It returns nil if they do not.
func (a *catalog) introspect(n *pg.Node, sql string, env *Env) *Introspection {
	if len(a.schema.Shown) == 0 || !readsNow(n) {
		return nil
	}
	in := &introspecter{catalog: a, env: env, ctes: map[string]bool{}, others: map[*pg.RangeVar]bool{}}
	sqltree.Walk(n, in.read)
	list := in.placed()
	if len(list) == 0 {
		return nil
	}
	slices.SortStableFunc(list, func(x, y placedName) int { return x.at - y.at })
	found := &Introspection{std: env.StdStrings}
	t := tokens{Lexer: sqltext.Lexer{SQL: sql, StdStrings: true}, number: -1}
	t.advance()
	for _, p := range list {
		command := false // TABLE name: the name has no alias there
		for t.Start < p.at && t.kind != sqltext.TokEnd {
			command = t.is("table")
			t.advance()
		}
		if t.Start != p.at || t.kind == sqltext.TokUQuoted {
			return nil
		}
		e := nameEdit{first: t.number, count: p.tokens, text: p.text}
		if p.alias != "" && !command {
			for t.number < e.first+e.count {
				t.advance()
			}
			if t.kind == sqltext.TokOperator && t.SQL[t.Start:t.Pos] == "*" { // the old sign for a table with its children
				e.count++
			}
			e.text += " AS " + identifier(p.alias)
		}
		found.edits = append(found.edits, e)
	}
	return found
}

// readsNow reports whether the catalogs in a statement are read when it runs, and not by a view or function that it makes.
func readsNow(n *pg.Node) bool {
	switch v := n.GetNode().(type) {
	case *pg.Node_SelectStmt, *pg.Node_InsertStmt, *pg.Node_UpdateStmt, *pg.Node_DeleteStmt, *pg.Node_MergeStmt, *pg.Node_CopyStmt,
		*pg.Node_PrepareStmt, *pg.Node_DeclareCursorStmt:
		return true
	case *pg.Node_ExplainStmt:
		return readsNow(v.ExplainStmt.Query)
	case *pg.Node_CreateTableAsStmt:
		return v.CreateTableAsStmt.Objtype == pg.ObjectType_OBJECT_TABLE
	}
	return false
}

// read collects what the statement reads.
func (a *introspecter) read(n *pg.Node) {
	switch v := n.GetNode().(type) {
	case *pg.Node_LockingClause:
		for _, of := range v.LockingClause.LockedRels {
			a.others[of.GetRangeVar()] = true
		}
	case *pg.Node_RangeTableSample:
		a.others[v.RangeTableSample.Relation.GetRangeVar()] = true
	case *pg.Node_RangeVar:
		if !a.others[v.RangeVar] {
			a.relations = append(a.relations, v.RangeVar)
		}
	case *pg.Node_FuncCall:
		a.calls = append(a.calls, v.FuncCall)
		a.typed = a.typed || strings.HasPrefix(sqltree.Last(sqltree.Names(v.FuncCall.Funcname)), "_pg_truetyp")
	case *pg.Node_SqlvalueFunction:
		a.values = append(a.values, v.SqlvalueFunction)
	case *pg.Node_ColumnRef:
		a.columns = append(a.columns, v.ColumnRef)
	case *pg.Node_CommonTableExpr:
		a.ctes[v.CommonTableExpr.Ctename] = true
	case *pg.Node_SelectStmt:
		a.group(v.SelectStmt)
	}
}

// group collects the queries with GROUP BY, also those that UNION and its like put together.
func (a *introspecter) group(s *pg.SelectStmt) {
	if s == nil {
		return
	}
	if len(s.GroupClause) > 0 {
		a.grouped = append(a.grouped, s)
	}
	a.group(s.Larg)
	a.group(s.Rarg)
}

// placed gives the names that change.
func (a *introspecter) placed() (list []placedName) {
	changed := map[string]bool{} // keyed by the qualifier of columns
	for _, v := range a.relations {
		schema, name := a.shown(v), v.Relname
		if schema == "" {
			continue
		}
		alias := v.Alias.GetAliasname()
		if stars, system := a.uses(cmp.Or(alias, name)); system {
			if name += "/system"; stars || !a.schema.Shown[name] {
				continue
			}
		}
		p := placedName{at: int(v.Location), tokens: 1, text: topology.CatalogSchema + "." + identifier(name)}
		if a.env.NoViews {
			if p.text += "()"; !a.schema.Shown[name+"()"] {
				continue
			}
		}
		if v.Schemaname != "" {
			p.tokens = 3
		}
		if alias == "" {
			p.alias = v.Relname
		}
		changed[cmp.Or(alias, schema+"."+v.Relname)], changed[cmp.Or(alias, v.Relname)] = true, true
		list = append(list, p)
	}
	for _, f := range a.calls {
		parts := sqltree.Names(f.Funcname)
		if name := sqltree.Last(parts); a.schema.Shown[name+"()"] && (len(parts) == 1 || len(parts) == 2 && parts[0] == "pg_catalog") {
			list = append(list, placedName{at: int(f.Location), tokens: int32(2*len(parts) - 1), text: topology.CatalogSchema + "." + identifier(name)})
		}
	}
	for _, f := range a.values {
		if f.Op == pg.SQLValueFunctionOp_SVFOP_CURRENT_CATALOG && a.schema.Shown["current_catalog()"] {
			list = append(list, placedName{at: int(f.Location), tokens: 1, text: topology.CatalogSchema + `."current_catalog"()`})
		}
	}
	for _, c := range a.columns {
		if parts := sqltree.Names(c.Fields); len(c.Fields) == 3 && changed[parts[0]+"."+parts[1]] {
			list = append(list, placedName{at: int(c.Location), tokens: 2})
		}
	}
	for _, s := range a.grouped {
		list = append(list, groupedAlso(s, changed)...)
	}
	return list
}

// shown gives the schema of a catalog that has a view, "" for all other relations.
func (a *introspecter) shown(v *pg.RangeVar) string {
	if !a.schema.Shown[v.Relname] || v.Catalogname != "" || !v.Inh || v.Relname == "pg_type" && a.typed {
		return ""
	}
	home := "information_schema"
	if strings.HasPrefix(v.Relname, "pg_") {
		home = "pg_catalog"
	}
	if v.Schemaname == "" && !a.ctes[v.Relname] {
		if home == "pg_catalog" {
			return home
		}
		for _, schema := range a.path {
			if _, taken := a.schema.Tables[topology.TableName{Schema: schema, Name: v.Relname}]; taken || schema == home {
				if taken {
					return ""
				}
				return home
			}
		}
	}
	if v.Schemaname == home {
		return home
	}
	return ""
}

// uses reports whether the statement asks for all columns of a relation, and for system columns such as tableoid. name is the one that its columns
// have before them.
func (a *introspecter) uses(name string) (stars, system bool) {
	for _, c := range a.columns {
		of := sqltree.Names(c.Fields[:len(c.Fields)-1])
		if len(of) > 0 && sqltree.Last(of) != name {
			continue
		}
		end := c.Fields[len(c.Fields)-1]
		stars = stars || end.GetAStar() != nil
		system = system || systemColumns[end.GetString_().GetSval()]
	}
	return stars, system
}

// groupedAlso makes up for primary keys, which catalogs have and views have not: behind GROUP BY c.oid, other columns of c may be used as they are.
// These are added to the list.
func groupedAlso(s *pg.SelectStmt, changed map[string]bool) (list []placedName) {
	in := map[string]bool{}
	for _, n := range s.GroupClause {
		in[strings.Join(sqltree.Names(n.GetColumnRef().GetFields()), ".")] = true
	}
	for _, n := range s.GroupClause {
		key := sqltree.Names(n.GetColumnRef().GetFields())
		if len(key) != 2 || !changed[key[0]] || key[1] != "oid" {
			continue
		}
		var text strings.Builder
		sqltree.Walk(&pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: s}}, func(n *pg.Node) {
			c := sqltree.Names(n.GetColumnRef().GetFields())
			if len(c) == 2 && c[0] == key[0] && c[1] != "" && !in[strings.Join(c, ".")] {
				in[strings.Join(c, ".")] = true
				text.WriteString(identifier(c[0]) + "." + identifier(c[1]) + ", ")
			}
		})
		if text.Len() > 0 {
			list = append(list, placedName{at: int(n.GetColumnRef().Location), text: text.String()})
		}
	}
	return list
}
