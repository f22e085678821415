package router

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// Sizes and statistics are sums over all shards. The session collects them first (DrawTotals), and one shard then runs the query with these sums as JSON.
// Relations are matched by their names, as their OIDs differ between shards.

// totalsQuery gives for each table and index of users: its full name, the schema and name of its table, and its figures as a JSON object.
const totalsQuery = `SELECT %s, n.nspname, t.relname, %s FROM %s AS x LEFT JOIN pg_catalog.pg_index i ON i.indexrelid = x.%s
	JOIN pg_catalog.pg_class t ON t.oid = COALESCE(i.indrelid, x.%[4]s) JOIN pg_catalog.pg_namespace n ON n.oid = t.relnamespace
	WHERE t.oid >= 16384 AND t.relkind IN ('r', 'p') AND t.relpersistence <> 't' AND n.nspname !~ '^shardproxy(_|$)'`

// totalAlias stands in each text that has its totals.
const totalAlias = ownPrefix + "total"

var (
	sizeFunctions = wordSet("pg_relation_size pg_table_size pg_indexes_size pg_total_relation_size")
	tableFigures  = wordSet("pg_stat_user_tables pg_stat_all_tables pg_statio_user_tables pg_statio_all_tables")
	indexFigures  = wordSet("pg_stat_user_indexes pg_stat_all_indexes pg_statio_user_indexes pg_statio_all_indexes")
)

// nameOfRelation returns SQL for the full name of a relation, by its OID. 1259 is pg_class.
func nameOfRelation(oid string) string {
	return "(pg_catalog.pg_identify_object(1259, " + oid + ", 0)).identity"
}

// drawTotals has a query that reads sizes or statistics wait for their totals, and one about replication slots for its answers.
func (a *analysis) drawTotals(n *pg.Node) {
	a.drawSlotCall(n)
	if a.t.Kind != Any || n.GetSelectStmt() == nil || a.t.DDL != nil || a.env.Bound || !a.env.StdStrings || strings.Contains(a.sql, totalAlias) {
		return
	}
	var grouped []*pg.Node
	current, ofServer := false, false
	estimates, system, ctes := false, false, map[string]bool{}
	sqltree.Walk(n, func(n *pg.Node) {
		if s := n.GetSelectStmt(); s.GetGroupClause() != nil {
			grouped = slices.Concat(grouped, s.GroupClause, s.TargetList)
		}
		fields := sqltree.Names(n.GetColumnRef().GetFields())
		name := sqltree.Last(fields)
		estimates, system = estimates || name == "reltuples" || name == "relpages", system || systemColumns[name] || len(fields) > 2
		current, ofServer = current || callsForPosition(n), ofServer || usesServerPositions(n)
		ctes[n.GetCommonTableExpr().GetCtename()] = true
	})
	sqltree.Walk(n, func(n *pg.Node) {
		v := n.GetRangeVar()
		// In these cases a sub-query could not replace the relation.
		if table, _ := a.table(v); table != nil || system || a.locks || ctes[v.GetRelname()] || !v.GetInh() || v.Catalogname != "" {
			v = nil
		}
		switch name := v.GetRelname(); {
		case name == "pg_class" && estimates && (v.Schemaname == topology.CatalogSchema || a.top.GroupClause == nil):
			a.drawFigures(v, "oid", "pg_catalog.json_build_object('reltuples', x.reltuples, 'relpages', x.relpages)")
		case name == slotsView && !ofServer:
			a.drawSlots(v, current)
		case callsForPosition(n) && !ofServer && !system:
			a.drawPosition(n.GetFuncCall())
		case tableFigures[name]:
			a.drawFigures(v, "relid", "pg_catalog.to_jsonb(x)")
		case indexFigures[name]:
			a.drawFigures(v, "indexrelid", "pg_catalog.to_jsonb(x)")
		case sizeFunctions[calledBuiltin(n)]:
			if slices.ContainsFunc(n.GetFuncCall().Args, func(arg *pg.Node) bool { return a.needsOwnLevel(arg, grouped) }) {
				a.refuse(&Error{
					Code: codeNotSupported, Message: "the size on all shards cannot be found for a set, a window function or a grouped expression",
					Hint: "Compute the relation in a sub-query in FROM.",
				})
			}
			a.drawSize(n.GetFuncCall())
		}
	})
	if len(a.drawing.edits) > 0 {
		a.refuseDraw(&Error{
			Code: codeNotSupported, Message: "sizes and statistics of all shards cannot be read here", Hint: "Read them in a statement of its own.",
		})
		a.attachDrawing()
	}
}

// needsOwnLevel reports whether an expression would mean something else in a sub-query. grouped has the GROUP BY and the targets of queries with groups.
func (a *analysis) needsOwnLevel(e *pg.Node, grouped []*pg.Node) bool {
	return a.givesSet([]*pg.Node{e}) || sqltree.Contains(e, func(n *pg.Node) bool {
		computed := n.GetTypeCast() != nil || n.GetFuncCall() != nil || n.GetAExpr() != nil
		return n.GetFuncCall().GetOver() != nil || computed && slices.ContainsFunc(grouped, func(g *pg.Node) bool {
			return proto.Equal(sqltree.Unlocated(n), sqltree.Unlocated(cmp.Or(g.GetResTarget().GetVal(), g)))
		})
	})
}

// drawOnce is draw for totals. Equal expressions must stay equal for GROUP BY and DISTINCT, so they share their parameter.
func (a *analysis) drawOnce(d Draw, e drawEdit) {
	if e.draw = slices.Index(a.drawing.Draws, d); e.draw < 0 {
		a.draw(d, e)
	} else {
		a.addEdit(e)
	}
}

// drawFigures replaces a catalog in FROM by a query that has the totals. oid is the catalog's column for the relation.
func (a *analysis) drawFigures(v *pg.RangeVar, oid, figures string) {
	query := fmt.Sprintf(totalsQuery, nameOfRelation("x."+oid), figures, "pg_catalog."+v.Relname, oid)
	a.drawColumns(v, Draw{Verb: DrawTotals, Sequence: query}, "", "::pg_catalog.jsonb) -> "+nameOfRelation("x."+oid))
}

// drawColumns gives some columns of a catalog in FROM other values. For its row x, these are the JSON object "(SELECT " + before + the drawn value + after.
func (a *analysis) drawColumns(v *pg.RangeVar, d Draw, before, after string) {
	e := a.nameEdit(v)
	e.before = "(SELECT " + totalAlias + ".* FROM " + a.sql[e.start:e.end] + " AS x, pg_catalog.jsonb_populate_record(x, (SELECT " + before
	e.after = after + ") AS " + totalAlias + ")" + e.after
	last := tokensOf(a.sql)
	for t := *last; t.Start < e.start; t.advance() {
		*last = t
	}
	if last.is("table") {
		e.start, e.before = last.Start, "SELECT * FROM "+e.before
	}
	a.drawOnce(d, e)
}

// drawSize replaces the call of a function for the size of a relation.
func (a *analysis) drawSize(f *pg.FuncCall) {
	name, further := builtinOperator(f.Funcname), ""
	if fork, ok := textOf(arg(f, 1)); ok && len(f.Args) == 2 {
		further = ", " + topology.Literal(fork)
	} else if len(f.Args) != 1 {
		return
	}
	size := func(of string) string { return "pg_catalog." + name + "(" + of + further + ")" }
	query := fmt.Sprintf(totalsQuery, nameOfRelation("x.oid"), "pg_catalog.json_build_object('size', "+size("x.oid")+")", "pg_catalog.pg_class", "oid")
	if only, ok := regclass(f.Args[0]); ok && strings.Trim(only, "0123456789") != "" {
		query += " AND x.oid = pg_catalog.to_regclass(" + topology.Literal(only) + ")"
	}
	open := tokens{Lexer: sqltext.Lexer{SQL: a.sql, StdStrings: true, Pos: int(f.Location)}}
	for open.advance(); !open.self('(') && open.kind != sqltext.TokEnd; {
		open.advance()
	}
	end := a.endOf(int(f.Location))
	first := a.cellAt(Span{Start: open.Start, End: end}, open.Start)
	a.drawOnce(Draw{Verb: DrawTotals, Sequence: query}, drawEdit{
		start: int(f.Location), end: first.Start, before: "CAST((SELECT COALESCE(((SELECT ",
		after: "::pg_catalog.jsonb) -> " + nameOfRelation(totalAlias) + " ->> 'size')::pg_catalog.int8, " +
			size(totalAlias) + ") AS " + name + " FROM (SELECT CAST(",
	})
	a.addEdit(drawEdit{
		start: first.End, end: end, before: " AS pg_catalog.regclass)) AS " + totalAlias + "s(" + totalAlias + ")) AS pg_catalog.int8)", draw: -1,
	})
}
