package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// makeGatherFirst makes the Gather for an UPDATE or DELETE that needs rows of other shards than those that it changes. These rows are broadcast.
// It returns false where there is none.
func (a *placer) makeGatherFirst(n *pg.Node) bool {
	t := a.t
	if !a.itself || len(a.copies) > 1 || len(a.sharded) == 0 && !t.Traits.Temporary && !t.Traits.Single ||
		t.Traits.Temporary && t.Traits.Single || a.relocation != nil || len(t.Refusal.Unknown) > 0 ||
		t.Traits.First || t.State.CallsSetConfig() || t.State.Pin || a.visits != "" || a.parseOnly || !a.rewritable() {
		return false
	}
	n = proto.Clone(n).(*pg.Node)
	g := newGatherer(a)
	g.f.Writes = true
	g.mention(n.ProtoReflect())
	var target *pg.RangeVar
	var with *pg.WithClause
	var from, returning []*pg.Node
	var where *pg.Node
	switch v := n.GetNode().(type) {
	case *pg.Node_UpdateStmt:
		with, target, from, where = v.UpdateStmt.WithClause, v.UpdateStmt.Relation, v.UpdateStmt.FromClause, v.UpdateStmt.WhereClause
		returning = v.UpdateStmt.ReturningList
	case *pg.Node_DeleteStmt:
		with, target, from, where = v.DeleteStmt.WithClause, v.DeleteStmt.Relation, v.DeleteStmt.UsingClause, v.DeleteStmt.WhereClause
		returning = v.DeleteStmt.ReturningList
	default:
		return false
	}
	if g.pickByVersion(n, target, where); !g.readable(n.ProtoReflect()) {
		return false
	}
	table, _ := a.writtenTable(target, fires(n))
	g.apart = !table.IsTemporary() && (table == nil || !table.Kind.OnFirstShard())
	if !a.locks && !t.Traits.Temporary && !t.Traits.Single { // a narrowed scan would lock fewer rows
		g.readings = a.readAgain(n)
	}
	f := &gatherFrom{gatherer: g, every: slices.ContainsFunc(returning, isBareStar), used: g.usedIn(n.ProtoReflect(), nil), env: g.with(with, nil)}
	for _, item := range slices.Concat([]*pg.Node{{Node: &pg.Node_RangeVar{RangeVar: target}}}, from) {
		f.know(item)
	}
	conditions := conjuncts(where)
	for i := range from {
		from[i] = f.item(from[i], conditions)
	}
	sqltree.Transform(n.ProtoReflect(), func(n *pg.Node) (*pg.Node, bool) {
		if n.GetRangeSubselect() != nil {
			return n, true // of from, where it has been read
		}
		return f.within(n)
	})
	if g.why != "" || len(g.f.sources) == 0 || g.picking() > 1 || versionsIn(n) > 1 { // only the written table is left to have system columns
		return false
	}
	g.narrow(target)
	if !g.write(n) {
		return false
	}
	t.across.gather = g.f
	return true
}

// followTarget gives a scan the constants of the written table's column that it follows, as in
//
//	UPDATE posts SET likes = (SELECT count(*) FROM likes WHERE post_id = posts.id) WHERE id = $1
//
// The values of that column cannot be gathered first: the write has a later snapshot, and may find further rows.
func (w *narrower) followTarget(use scanUse, target []readColumn) {
	if w.hasOtherUse(use) {
		return
	}
	for i, c := range use.columns {
		at := slices.IndexFunc(target, func(t readColumn) bool { return c.filters && t.node != nil && slices.Contains(c.outer(), t.node) })
		if at < 0 {
			continue
		}
		for _, condition := range target[at].node.relation.conditions {
			e := condition.GetAExpr()
			if e == nil || bareName(e.Lexpr) != target[at].name || !w.a.equalsConstants(e, c.node.keyType) {
				continue
			}
			form := w.makeForm(use, i, func(column *pg.Node) *pg.Node {
				same := proto.Clone(condition).(*pg.Node)
				same.GetAExpr().Lexpr = column
				return same
			})
			if form != nil {
				w.f.Scans[use.scan] = form
				return
			}
		}
	}
}

// equalsConstants reports whether e compares its left side with one constant, a list or an array, by =.
func (a *reader) equalsConstants(e *pg.A_Expr, t topology.KeyType) (ok bool) {
	switch e.Kind {
	case pg.A_Expr_Kind_AEXPR_OP:
		_, ok = a.constant(e.Rexpr, t)
	case pg.A_Expr_Kind_AEXPR_OP_ANY:
		_, ok = a.constants(e.Rexpr, t)
	case pg.A_Expr_Kind_AEXPR_IN:
		_, ok = a.constantList(e.Rexpr.GetList().GetItems(), t)
	}
	return ok && a.operator(e.Name) == "="
}

// picking counts the inputs that lock more rows than the result may need.
func (g *gatherer) picking() (n int) {
	for _, in := range g.f.Scans {
		if in.pick != "" {
			n++
		}
	}
	return n
}

// planGatherFirst saves an UPDATE or DELETE that would be refused, or could run on one shard only, because of the place of other rows: these
// are gathered first. before is the refusal that the statement had before it was placed.
func (a *placer) planGatherFirst(n *pg.Node, before *Error) {
	t := a.t
	if n.GetUpdateStmt() == nil && n.GetDeleteStmt() == nil || a.env.Bound || before != nil || a.refusal == nil && (t.Kind != Keyed || t.Routing.Combine) {
		return
	}
	if !a.makeGatherFirst(n) {
		a.lacksPlan()
		return
	}
	switch {
	case len(a.copies) > 0:
		t.Kind, t.Routing.keys = All, nil
	case a.refusal != nil:
		t.Kind, t.Routing.keys = Scatter, nil
	}
	a.refusal, t.Refusal.Reason, t.Routing.Combine, t.across.anchor = nil, nil, true, nil
}
