package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// gatherer makes the Gather of a SELECT of which no shard can answer its share as it stands: tables are joined by other columns than their
// shard keys, or a sub-query reads rows of other shards.
//
// The statement runs on one shard. Each part of it that needs sharded tables is replaced by the rows of that part, which are gathered from the
// shards. A part is the largest query that shards can answer as a statement by itself (see part), or else one table with the conditions on
// that table alone.
type gatherer struct {
	a        *placer
	f        *Gather
	wholes   map[string]bool         // names that stand for a whole row, as a value or by name.*: all columns of such a table are gathered
	byText   map[string]int          // the input that has a text
	readings *readings               // of the statement's tree; nil: no scan is narrowed
	uses     []scanUse               // of the scans: see narrow
	lock     []*pg.Node              // the locking clause of a table's scan: see gatherLocked
	pruned   map[*pg.RangeVar]string // the names of the tables of which * stands for fewer columns now
	averages bool                    // averages of groups may be put together
	apart    bool                    // the final step runs where the temporary or single tables are not: their rows are gathered, too
	spreads  bool                    // the gathered rows are broadcast. With apart: no others are gathered
	kept     map[*pg.RangeVar]bool   // with spreads: sharded tables that are not gathered
	columns  [][]Column              // with spreads: of each input, as far as the plan depends on them
	why      string                  // why there is no such Gather, "" as long as there is one
	averaged bool                    // some are
	rights   bool                    // the client would read a view with its own rights, not with those of the owner
}

// gather makes a Gather that gathers the parts of the statement. It returns false where that cannot be done.
func (a *placer) gather() bool {
	if a.top == nil || a.part != nil || a.refusal != nil || len(a.t.Refusal.Unknown) > 0 || a.t.Traits.Write ||
		a.locks || a.t.Traits.First || a.t.State.CallsSetConfig() || a.t.State.Pin || a.visits != "" || !a.rewritable() {
		return false
	}
	g := a.gatherExactly(nil)
	if g.why != "" {
		if g.rights {
			a.ungathered = g.why
		}
		a.cacheable = a.cacheable && len(a.lits) == 0 // the text of another may be no time
		return false
	}
	a.t.across.gather = g.f
	a.offerBroadcasts(g.f)
	return true
}

// gatherExactly is gatherParts, with a form for the types whose averages cannot be combined.
func (a *placer) gatherExactly(kept *pg.RangeVar) *gatherer {
	g := a.gatherParts(true, kept)
	if g.why == "" && g.averaged {
		if raw := a.gatherParts(false, kept); raw.why == "" {
			g.f.raw = raw.f
		}
	}
	return g
}

func newGatherer(a *placer) *gatherer {
	return &gatherer{a: a, f: &Gather{sql: a.sql}, wholes: map[string]bool{}, byText: map[string]int{}, pruned: map[*pg.RangeVar]string{}}
}

// gatherParts makes the Gather. With averages the shards may give partial averages of groups. kept is nil, or it asks for one of Gather.Broadcasts: see keep.
func (a *placer) gatherParts(averages bool, kept *pg.RangeVar) *gatherer {
	g := newGatherer(a)
	g.averages = averages
	top := proto.Clone(a.top).(*pg.SelectStmt)
	g.shorten(top.ProtoReflect())
	if !g.readable(top.ProtoReflect()) {
		g.refuse("its rows depend on where they are stored")
	}
	if g.why == "" && !a.t.Traits.Temporary {
		g.pruneStars(top)
		g.readings = a.readAgain(&pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: top}})
	}
	g.noteWholes(top.ProtoReflect())
	key := g.keep(top, kept)
	g.f.tree = g.query(top, nil, false)
	if len(g.f.sources) == 0 {
		g.refuse("its parts were not found")
	}
	if g.why != "" {
		return g
	}
	g.narrow(nil)
	if g.write(&pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: g.f.tree}}) && kept != nil {
		g.broadcastTo(key)
	}
	return g
}

// write sets the Text of the Gather, and reports whether it could.
func (g *gatherer) write(n *pg.Node) bool {
	params := renumber(n)
	sql, ok := sqltree.Deparse(n)
	if !ok {
		g.refuse("its text cannot be written anew")
	}
	g.f.setText(sql, params)
	g.f.Broadcast = g.f.Writes || g.spreads
	return ok
}

// readable reports whether s gives the same answer wherever its rows are stored. So it must lock no rows, and name no column or relation that
// each shard has for itself.
func (g *gatherer) readable(s protoreflect.Message) bool {
	ctes := map[string]bool{}
	ok := true
	sqltree.WalkMessage(s, func(n *pg.Node) {
		if c := n.GetCommonTableExpr(); c != nil {
			ctes[c.Ctename] = true
		}
	})
	sqltree.Transform(s, func(n *pg.Node) (*pg.Node, bool) {
		switch v := n.GetNode().(type) {
		case *pg.Node_LockingClause:
			ok = ok && g.f.Writes // then it is one of a part, see query
		case *pg.Node_RangeTableSample:
			ok = false
		case *pg.Node_ColumnRef:
			fields := v.ColumnRef.Fields
			ok = ok && !systemColumns[fields[len(fields)-1].GetString_().GetSval()]
		case *pg.Node_RangeVar:
			table, _ := g.a.table(v.RangeVar)
			ok = ok && (table != nil || v.RangeVar.Schemaname == "" && ctes[v.RangeVar.Relname])
		}
		return n, g.f.Writes && isChecked(n)
	})
	return ok
}

func (g *gatherer) refuse(why string) {
	if g.why == "" {
		g.why = why
	}
}

// mention calls shorten and noteWholes.
func (g *gatherer) mention(s protoreflect.Message) {
	g.shorten(s)
	g.noteWholes(s)
}

// shorten writes the names of columns as table.column.
func (g *gatherer) shorten(s protoreflect.Message) {
	if !g.a.distinctNames(s) {
		g.refuse("its tables of one name in several schemas need aliases")
	}
}

// noteWholes notes the names in s that may stand for whole rows.
func (g *gatherer) noteWholes(s protoreflect.Message) {
	sqltree.WalkMessage(s, func(n *pg.Node) {
		if fields := n.GetColumnRef().GetFields(); len(fields) == 1 || len(fields) == 2 && fields[1].GetAStar() != nil {
			g.wholes[fields[0].GetString_().GetSval()] = true
		}
	})
}

// query gives the query that stands in the final step for s. operand says that s is an operand of a set operation.
func (g *gatherer) query(s *pg.SelectStmt, env *cteEnv, operand bool) *pg.SelectStmt {
	if g.why != "" || !g.sharded(s) && !g.picksCopies(s) {
		return s
	}
	if !readsCTE(s, env) && !g.hasKept(s) && g.a.settledEverywhere(&pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: s}}, false) {
		if part := g.part(s, operand); part != nil {
			g.noteUses(s, g.readings.all(s))
			return part
		}
	}
	if len(s.LockingClause) > 0 {
		g.refuse("its rows would not be locked")
	}
	env = g.with(s.WithClause, env)
	if s.Larg != nil {
		s.Larg, s.Rarg = g.query(s.Larg, env, true), g.query(s.Rarg, env, true)
	}
	s.GroupClause = append(s.GroupClause, g.a.dependents(s, env, false)...)
	if len(s.FromClause) > 0 {
		g.from(s, env)
	}
	g.inside(s, env)
	return s
}

// with replaces the queries of WITH by their forms for the final step. It returns env with their names added.
func (g *gatherer) with(w *pg.WithClause, env *cteEnv) *cteEnv {
	if w == nil {
		return env
	}
	within := make([]*cteEnv, len(w.Ctes))
	for i, n := range w.Ctes {
		within[i] = env
		env = &cteEnv{parent: env, cte: &cte{expr: n.GetCommonTableExpr()}}
	}
	for i, n := range w.Ctes {
		if w.Recursive {
			within[i] = env
		}
		of := n.GetCommonTableExpr().Ctequery.GetSelectStmt()
		if of == nil {
			g.refuse("a data-modifying WITH runs once")
			continue
		}
		n.GetCommonTableExpr().Ctequery = &pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: g.query(of, within[i], false)}}
	}
	return env
}

// inside replaces the sub-queries in all clauses of a SELECT but FROM and WITH.
func (g *gatherer) inside(s *pg.SelectStmt, env *cteEnv) {
	with, from, larg, rarg := s.WithClause, s.FromClause, s.Larg, s.Rarg
	s.WithClause, s.FromClause, s.Larg, s.Rarg = nil, nil, nil, nil
	sqltree.Transform(s.ProtoReflect(), func(n *pg.Node) (*pg.Node, bool) { return g.nested(n, env) })
	s.WithClause, s.FromClause, s.Larg, s.Rarg = with, from, larg, rarg
}

// nested gives the query that stands for one that is nested in an expression or in FROM.
func (g *gatherer) nested(n *pg.Node, env *cteEnv) (*pg.Node, bool) {
	s := n.GetSelectStmt()
	if s == nil {
		return n, false
	}
	return &pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: g.query(s, env, false)}}, true
}

// table finds the table or view that v names, nil where it names a CTE or nothing that is known.
func (g *gatherer) table(v *pg.RangeVar, env *cteEnv) *topology.Table {
	if v.Schemaname == "" && env.find(v.Relname) != nil {
		return nil
	}
	table, _ := g.a.table(v)
	return table
}

// sharded reports whether a query reads a sharded table. A view counts as one, as it may read one.
func (g *gatherer) sharded(s *pg.SelectStmt) bool {
	found := false
	sqltree.WalkMessage(s.ProtoReflect(), func(n *pg.Node) {
		if v := n.GetRangeVar(); v != nil {
			table, _ := g.a.table(v) // a CTE of its own name is none: then there is a part too many
			found = found || table != nil && g.gathers(table) && !g.kept[v]
		}
	})
	return found
}

// picksCopies reports whether each shard could pick other rows of reference tables, as LIMIT does, to write its own rows by. One shard then picks them for all.
func (g *gatherer) picksCopies(s *pg.SelectStmt) bool {
	if !g.f.Writes {
		return false
	}
	picks, copies := s.LimitCount != nil || s.LimitOffset != nil || distinctOn(s), false
	sqltree.WalkMessage(s.ProtoReflect(), func(n *pg.Node) {
		of := n.GetSelectStmt()
		picks = picks || of.GetLimitCount() != nil || of.GetLimitOffset() != nil || of != nil && distinctOn(of)
		if v := n.GetRangeVar(); v != nil {
			table, _ := g.a.table(v)
			copies = copies || table != nil && (table.Kind.Replicated() || table.Stored)
		}
	})
	return picks && copies
}

// gathers reports whether the final step needs the rows of a table, or perhaps of those below a view.
func (g *gatherer) gathers(table *topology.Table) bool {
	switch {
	case table.Kind == topology.Temporary, table.Kind.OnFirstShard():
		return g.apart
	case g.spreads && g.apart:
		return table.IsTemporary()
	}
	return table.Kind.ByKey() || table.Kind == topology.View && !table.Stored
}

// readsCTE reports whether s may refer to a query of env.
func readsCTE(s *pg.SelectStmt, env *cteEnv) bool {
	found := false
	sqltree.WalkMessage(s.ProtoReflect(), func(n *pg.Node) {
		v := n.GetRangeVar()
		found = found || v != nil && v.Schemaname == "" && env.find(v.Relname) != nil
	})
	return found
}

// add takes the only input of f into the gathered Gather, once for equal texts. It gives the query that stands in the final step for the rows
// of that input. p is the analysis of the part.
func (g *gatherer) add(f *Gather, p *analysis) *pg.SelectStmt {
	in := f.Scans[0]
	key := in.pull + "\x00" + string(rune(in.hidden))
	for _, n := range in.Params {
		key += "," + string(rune(n))
	}
	i, known := g.byText[key]
	if !known {
		i = len(g.f.Scans)
		in.t, in.sql, in.literals = p.t, p.sql, slices.Clone(p.lits)
		g.f.Scans = append(g.f.Scans, in)
		g.byText[key] = i
		if g.spreads {
			columns, ok := in.columnsOf(p.result)
			if g.columns = append(g.columns, columns); !ok {
				g.refuse("the columns of a part are not known")
			}
		}
	}
	g.f.sources = append(g.f.sources, i)
	g.averaged = g.averaged || len(in.averages) > 0
	return f.tree
}
