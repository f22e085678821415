package router

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// Steps runs a statement whose WITH writes, if the rows are on several shards: each query of the WITH is a subplan, and so is the statement without them.
// A step gets the rows of earlier ones as arrays.
//
//	WITH gone AS (DELETE FROM a … RETURNING *) INSERT INTO b SELECT * FROM gone
//	     └── rows, as text ──► one array for each column ──► WITH gone AS (SELECT … FROM unnest(…)) INSERT INTO b …
//
// In PostgreSQL all parts see the tables as they were before. So no step may read what an earlier one has written.
type Steps struct {
	List         []*Subplan
	Main         int   // the step that is the statement itself
	AfterParents []int // the steps that write a child table, and need the entries of the parents that earlier steps have written

	sql string // the statement's text
}

func (s *Steps) forText(p *planning) (Op, *Error) {
	if s.sql == p.sql {
		return s, nil
	}
	own, err := p.anew(false)
	if err != nil || own.steps == nil {
		return nil, cmp.Or(err, errOtherPlan)
	}
	return own.steps, nil
}

// stepper makes the Steps of a statement.
type stepper struct {
	*placer
	with   *pg.WithClause
	plain  map[string]bool // queries of the WITH that read nothing: they stay as they are
	number map[string]int  // the step of each other one
	made   Steps
	why    *Error // why there are none, nil as long as there are some

	wrote    map[*topology.Table]bool // what earlier steps may have changed
	wroteAny bool                     // their triggers may have changed any table
}

// withOf gives the WITH of a statement.
func withOf(n *pg.Node) **pg.WithClause {
	switch v := n.GetNode().(type) {
	case *pg.Node_SelectStmt:
		return &v.SelectStmt.WithClause
	case *pg.Node_InsertStmt:
		return &v.InsertStmt.WithClause
	case *pg.Node_UpdateStmt:
		return &v.UpdateStmt.WithClause
	case *pg.Node_DeleteStmt:
		return &v.DeleteStmt.WithClause
	case *pg.Node_MergeStmt:
		return &v.MergeStmt.WithClause
	}
	return new(*pg.WithClause)
}

// planSteps gives a statement Steps that would be refused without them, or could run on one shard only, as a query of its WITH must run once.
func (a *placer) planSteps(n *pg.Node) {
	n = a.hoistVolatile(n)
	t, with := a.t, *withOf(n)
	once := func(c *pg.Node) bool {
		return c.GetCommonTableExpr().GetCtequery().GetSelectStmt() == nil || joinedOf(n) != nil && a.isVolatile(c)
	}
	// A Gather would leave the volatile function to each shard of the write. Such a plan is right only for a table that one shard writes first or alone.
	gathers := joinedOf(n) != nil && t.across.gather != nil && len(a.copies) == 0 && !t.Traits.Temporary && !t.Traits.Single && a.isVolatile(n)
	switch {
	case !slices.ContainsFunc(with.GetCtes(), once), a.env.Bound, a.part != nil, a.oneRow, a.ends,
		t.across.repartition != nil, len(t.Refusal.Unknown) > 0, a.parseOnly, t.State.CallsSetConfig(), t.State.Pin, !a.rewritable(),
		a.refusal == nil && (t.Kind != Keyed || t.Routing.Combine) && !gathers, a.awaitsNumbers():
		return
	}
	b := &stepper{placer: a, with: with, plain: map[string]bool{}, number: map[string]int{}, made: Steps{sql: a.sql}, wrote: map[*topology.Table]bool{}}
	b.make(n)
	if b.why != nil {
		a.lacksPlan()
		if a.refusal != nil {
			a.refusal, a.drawRefusal, t.Refusal.Reason = b.why, nil, b.why
		} else if !gathers {
			t.Refusal.Reason = b.why
		}
		return
	}
	if a.refusal != nil {
		t.Kind, t.Routing.keys, t.Routing.rows = Scatter, nil, nil
	}
	a.refusal, a.drawRefusal, a.numbers = nil, nil, nil
	t.across.steps, t.Refusal.Reason, t.Routing.Combine, t.Traits.First, t.across.anchor, t.across.gather, t.across.replicated = &b.made,
		nil, true, false, nil, nil, nil
}

// joinedOf returns the FROM of an UPDATE or the USING of a DELETE, nil for another statement.
func joinedOf(n *pg.Node) []*pg.Node {
	if update := n.GetUpdateStmt(); update != nil {
		return update.FromClause
	}
	return n.GetDeleteStmt().GetUsingClause()
}

// isVolatile reports whether n calls a function such as random, which changes nothing and gives another value each time.
func (a *placer) isVolatile(n *pg.Node) bool {
	return sqltree.Contains(n, func(n *pg.Node) bool {
		name := sqltree.Last(sqltree.Names(n.GetFuncCall().GetFuncname()))
		return a.schema.Functions[name].Volatility == topology.Volatile && changesNothing(name)
	})
}

// hoistVolatile returns a write in which each volatile sub-query that it joins is a query of the WITH. Migrations give groups of rows an id so:
//
//	UPDATE events SET visit = v.id FROM (SELECT session, gen_random_uuid() AS id FROM events GROUP BY session) v WHERE …
func (a *placer) hoistVolatile(n *pg.Node) *pg.Node {
	hoisted := func(item *pg.Node) bool {
		return item.GetRangeSubselect().GetAlias() != nil && !item.GetRangeSubselect().Lateral && a.isVolatile(item)
	}
	if !slices.ContainsFunc(joinedOf(n), hoisted) {
		return n
	}
	n = proto.Clone(n).(*pg.Node)
	with := cmp.Or(*withOf(n), new(pg.WithClause))
	for _, item := range joinedOf(n) {
		if sub := item.GetRangeSubselect(); hoisted(item) {
			item.Node = &pg.Node_RangeVar{RangeVar: &pg.RangeVar{Relname: addQuery(with, sub.Subquery), Inh: true, Relpersistence: "p", Alias: sub.Alias}}
		}
	}
	*withOf(n) = with
	return n
}

// addQuery adds a query to a WITH, and returns its name.
func addQuery(with *pg.WithClause, query *pg.Node) string {
	name := "shardproxy_before" + strconv.Itoa(len(with.Ctes))
	with.Ctes = append(with.Ctes, &pg.Node{Node: &pg.Node_CommonTableExpr{CommonTableExpr: &pg.CommonTableExpr{
		Ctename: name, Ctequery: query, Ctematerialized: pg.CTEMaterialize_CTEMaterializeDefault,
	}}})
	return name
}

func (b *stepper) refuse(why, hint string) {
	if b.why == nil {
		b.why = &Error{Code: codeNotSupported, Message: "this statement would need rows of several shards: " + why, Hint: hint}
	}
}

const hintSteps = "Run the parts one after another, in a transaction."

// make makes the steps: first the queries that only read, as they see the tables before all changes.
func (b *stepper) make(n *pg.Node) {
	if b.with.Recursive {
		b.refuse("WITH RECURSIVE writes", hintSteps)
		return
	}
	n = proto.Clone(n).(*pg.Node)
	*withOf(n) = nil
	b.with = proto.Clone(b.with).(*pg.WithClause)
	b.hoist(n.GetSelectStmt().GetLarg())
	b.hoist(n.GetSelectStmt().GetRarg())
	used := b.uses(n)
	for i := len(b.with.Ctes) - 1; i >= 0; i-- {
		c := b.with.Ctes[i].GetCommonTableExpr()
		if c.Ctequery.GetSelectStmt() == nil || used[c.Ctename] {
			for name := range b.uses(c.Ctequery) {
				used[name] = true
			}
		}
	}
	var late []stepQuery
	for _, n := range b.with.Ctes {
		c := n.GetCommonTableExpr()
		switch query := c.Ctequery.GetSelectStmt(); {
		case query != nil && !used[c.Ctename]:
		case query != nil && !sqltree.Contains(c.Ctequery, func(n *pg.Node) bool { return n.GetRangeVar() != nil }) && b.settledEverywhere(c.Ctequery, false):
			b.plain[c.Ctename] = true
		case query != nil && !b.waits(c.Ctequery):
			b.add(c.Ctename, proto.Clone(c.Ctequery).(*pg.Node), true)
		default:
			late = append(late, stepQuery{c.Ctename, proto.Clone(c.Ctequery).(*pg.Node)})
		}
	}
	for late = append(late, stepQuery{"", n}); len(late) > 0; {
		i := b.nextStep(late)
		b.add(late[i].name, late[i].query, used[late[i].name])
		late = slices.Delete(late, i, i+1)
	}
}

// hoist moves a side of a UNION into the WITH, if it reads a table that the WITH writes: there it runs before the write. Clients get or create a row so:
//
//	WITH made AS (INSERT … ON CONFLICT DO NOTHING RETURNING *) SELECT * FROM made UNION ALL SELECT * FROM users WHERE email = $1
func (b *stepper) hoist(side *pg.SelectStmt) {
	if side == nil || side.WithClause != nil {
		return
	}
	if side.Larg != nil {
		b.hoist(side.Larg)
		b.hoist(side.Rarg)
		return
	}
	query := &pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: proto.Clone(side).(*pg.SelectStmt)}}
	written := slices.ContainsFunc(b.with.Ctes, func(n *pg.Node) bool {
		target, _ := writes(n.GetCommonTableExpr().Ctequery)
		return target != nil && sqltree.Contains(query, func(n *pg.Node) bool { return n.GetRangeVar().GetRelname() == target.Relname })
	})
	untyped := slices.ContainsFunc(side.TargetList, func(n *pg.Node) bool { // it takes its type from the other side
		c := n.GetResTarget().GetVal().GetAConst()
		return c.GetIsnull() || c.GetSval() != nil
	})
	if !written || untyped || b.waits(query) {
		return
	}
	proto.Reset(side)
	proto.Merge(side, selectOf("SELECT * FROM "+addQuery(b.with, query)))
}

// uses gives the names of the WITH that stand in n.
func (b *stepper) uses(n *pg.Node) map[string]bool {
	used := map[string]bool{}
	sqltree.Walk(n, func(n *pg.Node) {
		if v := n.GetRangeVar(); v != nil && v.Schemaname == "" {
			used[v.Relname] = true
		}
	})
	return used
}

// waits reports whether n uses a query of the WITH that is no step yet.
func (b *stepper) waits(n *pg.Node) bool {
	used := b.uses(n)
	return slices.ContainsFunc(b.with.Ctes, func(n *pg.Node) bool {
		name := n.GetCommonTableExpr().Ctename
		_, done := b.number[name]
		return used[name] && !done && !b.plain[name]
	})
}

// add makes a step of a query. gives says that others use its rows.
func (b *stepper) add(name string, n *pg.Node, gives bool) {
	s := &Subplan{Writes: n.GetSelectStmt() == nil, Compared: true, Gives: "rows of a query in WITH"}
	if table := b.targetOf(n); table != nil && table.Colocation != nil && b.wrote[b.schema.Tables[table.Colocation.Table]] {
		b.made.AfterParents = append(b.made.AfterParents, len(b.made.List))
	}
	b.follows(n)
	if s.Text = b.text(n); gives && (!s.Writes || returningOf(n) != nil) {
		s.Shape = new(b.text(&pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: shapeOf(n)}}))
	}
	if len(s.Sources) == 0 && b.why == nil { // the types of the others are known when it runs
		if inner, tree := b.inner(s.SQL); inner != nil {
			inner.statement(tree)
			if t := inner.t; t.Kind == Reject && t.Refusal.Reason != nil && t.Refusal.Reason != LookUp {
				b.why = t.Refusal.Reason
			}
		}
	}
	if name != "" {
		b.number[name] = len(b.made.List)
	} else {
		b.made.Main = len(b.made.List)
	}
	b.made.List = append(b.made.List, s)
}

// text writes a query with a WITH of all that it uses.
func (b *stepper) text(n *pg.Node) Text {
	n = proto.Clone(n).(*pg.Node)
	q := Text{replans: true}
	used := b.uses(n)
	with := &pg.WithClause{}
	for i := len(b.with.Ctes) - 1; i >= 0; i-- {
		c := b.with.Ctes[i].GetCommonTableExpr()
		at, staged := b.number[c.Ctename]
		if !used[c.Ctename] || !staged && !b.plain[c.Ctename] {
			continue
		}
		c = proto.Clone(c).(*pg.CommonTableExpr)
		if staged {
			q.Sources, q.reads = append(q.Sources, at), append(q.reads, sourceRef{number: at, source: at})
			c.Ctequery = sqltree.Parse(RowsOf(at).SQL)
		}
		for name := range b.uses(c.Ctequery) {
			used[name] = true
		}
		with.Ctes = append([]*pg.Node{{Node: &pg.Node_CommonTableExpr{CommonTableExpr: c}}}, with.Ctes...)
	}
	slices.Sort(q.Sources)
	if own := withOf(n); *own != nil { // its names hide those around it
		with.Ctes = append(slices.DeleteFunc(with.Ctes, func(n *pg.Node) bool {
			return slices.ContainsFunc((*own).Ctes, func(m *pg.Node) bool {
				return m.GetCommonTableExpr().Ctename == n.GetCommonTableExpr().Ctename
			})
		}), (*own).Ctes...)
		(*own).Ctes = with.Ctes
	} else if len(with.Ctes) > 0 {
		*own = with
	}
	q.Params = renumber(n)
	var ok bool
	if q.SQL, ok = sqltree.Deparse(n); !ok {
		b.refuse("its text cannot be written anew", hintSteps)
	}
	return q
}

// returningOf gives the RETURNING list of a write.
func returningOf(n *pg.Node) []*pg.Node {
	switch v := n.GetNode().(type) {
	case *pg.Node_InsertStmt:
		return v.InsertStmt.ReturningList
	case *pg.Node_UpdateStmt:
		return v.UpdateStmt.ReturningList
	case *pg.Node_DeleteStmt:
		return v.DeleteStmt.ReturningList
	case *pg.Node_MergeStmt:
		return v.MergeStmt.ReturningList
	}
	return nil
}

// shapeOf gives a SELECT that reads what a statement reads, and has its columns.
func shapeOf(n *pg.Node) *pg.SelectStmt {
	s := selectOf("SELECT")
	s.TargetList = returningOf(n)
	table := func(v *pg.RangeVar) []*pg.Node { return []*pg.Node{{Node: &pg.Node_RangeVar{RangeVar: v}}} }
	switch v := n.GetNode().(type) {
	case *pg.Node_SelectStmt:
		return v.SelectStmt
	case *pg.Node_InsertStmt:
		s.FromClause = table(v.InsertStmt.Relation)
	case *pg.Node_UpdateStmt:
		s.WithClause, s.FromClause = v.UpdateStmt.WithClause, append(table(v.UpdateStmt.Relation), v.UpdateStmt.FromClause...)
	case *pg.Node_DeleteStmt:
		s.WithClause, s.FromClause = v.DeleteStmt.WithClause, append(table(v.DeleteStmt.Relation), v.DeleteStmt.UsingClause...)
	case *pg.Node_MergeStmt:
		s.WithClause, s.FromClause = v.MergeStmt.WithClause, append(table(v.MergeStmt.Relation), v.MergeStmt.SourceRelation)
	}
	return proto.Clone(s).(*pg.SelectStmt)
}

// follows proves that a step reads nothing that an earlier one may have changed, and notes what it changes itself.
func (b *stepper) follows(n *pg.Node) {
	for _, t := range b.reads(n) {
		if b.wroteAny {
			b.refuse("the WITH may change "+quoteName(t.Name)+" by triggers", hintSteps)
		} else if b.wrote[t] {
			b.refuse("it needs "+quoteName(t.Name)+" as it was before its WITH writes", hintSteps)
		}
	}
	table := b.targetOf(n)
	if table == nil {
		return
	}
	events := fires(n)
	if fired, known := table.Fired(events); !known || slices.ContainsFunc(fired, func(t topology.Trigger) bool { return !b.setsRowOnly(&t) }) {
		b.wroteAny = true
	}
	if b.wrote[table] && slices.ContainsFunc(table.Fires, func(t topology.Trigger) bool { return !t.Each && t.Events&events != 0 }) {
		b.refuse("it writes "+quoteName(table.Name)+" twice, whose trigger FOR EACH STATEMENT must fire once", hintSteps)
	}
	b.wrote[table] = true
	if events&(topology.OnUpdate|topology.OnDelete) == 0 {
		return
	}
	for _, t := range b.schema.Referring([]*topology.Table{table}) {
		b.wrote[t] = true
	}
}

// reads gives the tables whose rows a statement reads. An INSERT only reads its own table to find rows that are in its way.
func (b *stepper) reads(n *pg.Node) []*topology.Table {
	if insert := n.GetInsertStmt(); insert != nil && insert.OnConflictClause == nil {
		source := proto.Clone(insert.SelectStmt).(*pg.Node)
		if source.GetSelectStmt() == nil {
			return nil
		}
		if source.GetSelectStmt().WithClause == nil {
			source.GetSelectStmt().WithClause = insert.WithClause
		}
		n = source
	}
	q := b.text(n)
	sql := strings.NewReplacer(b.unknownRows()...).Replace(q.SQL)
	inner, tree := b.inner(sql)
	if inner == nil {
		b.refuse("its text cannot be written anew", hintSteps)
		return nil
	}
	inner.statement(tree)
	return inner.t.Tables
}

// unknownRows replaces the placeholders of all steps by rows of which nothing is known.
func (b *stepper) unknownRows() (replacements []string) {
	for i := range b.made.List {
		replacements = append(replacements, fmt.Sprintf(sourcePlaceholder, i), "pg_catalog.json_populate_recordset(NULL::pg_catalog.record, NULL)",
			fmt.Sprintf(targetsPlaceholder, i), "*")
	}
	return replacements
}
