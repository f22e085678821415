package router

import (
	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// selectInto is the INTO of a SELECT, which stands in its leftmost part. It is taken out, and the SELECT is then that of CREATE TABLE AS.
func selectInto(n *pg.Node) *pg.CreateTableAsStmt {
	for s := n.GetSelectStmt(); s != nil; s = s.Larg {
		if into := s.IntoClause; into != nil {
			s.IntoClause = nil
			return &pg.CreateTableAsStmt{Query: n, Into: into, Objtype: pg.ObjectType_OBJECT_TABLE}
		}
	}
	return nil
}

// createAs reads CREATE TABLE AS, SELECT INTO and CREATE MATERIALIZED VIEW.
func (a *definer) createAs(s *pg.CreateTableAsStmt) {
	t, into := a.t, s.Into
	t.Kind, t.Traits.Write, t.Traits.Schema, t.Traits.Returns = All, true, true, false
	if a.makesTemporary(into.Rel) {
		a.createTemporaryAs(s)
		return
	}
	if a.schema.Levels.Adopting {
		return
	}
	if s.Query.GetSelectStmt() == nil {
		a.refuse(&Error{Code: codeNotSupported, Message: "CREATE TABLE AS EXECUTE is not supported", Hint: "Write the query itself."})
		return
	}
	a.query(s.Query, nil, nil, &level{top: true})
	a.later("CREATE TABLE AS")
	t.Traits.Returns = false
	if s.Objtype != pg.ObjectType_OBJECT_MATVIEW {
		a.planner.CreateAs(s)
	}
	switch {
	case s.Objtype == pg.ObjectType_OBJECT_MATVIEW:
		a.createView(s)
	case t.Traits.Temporary && !t.State.CallsSetConfig() && !a.env.Bound:
		a.fill(s)
		a.planner.BorrowAs(s)
	case into.SkipData: // WITH NO DATA: an empty table has no place yet that could be wrong
	case !t.State.CallsSetConfig() && !a.env.Bound:
		a.fill(s)
	}
}

// createView reads CREATE MATERIALIZED VIEW. If the rows would differ between shards, they are computed once.
func (a *definer) createView(s *pg.CreateTableAsStmt) {
	a.movingTimes()
	name := quoteName(s.Into.Rel.Relname)
	switch {
	case (len(a.sharded) > 0 || a.diverges != "") && !a.env.Bound && !a.parseOnly && !a.t.State.CallsSetConfig():
		if a.planner.ComputeView(s) {
			a.deferQuery()
		}
	case s.Into.SkipData:
	case len(a.sharded) > 0:
		a.refuse(&Error{
			Code: codeNotSupported, Message: name + " would hold other rows on each shard, as " + quoteName(a.sharded[0].table.Name) + " is sharded",
			Hint: "Create a view, or a table that INSERT … SELECT fills.",
		})
	case a.diverges != "":
		a.refuse(&Error{
			Code: codeNotSupported, Message: "the copies of " + name + " would differ", Detail: upper(a.diverges) + ".",
			Hint: "Create a table, and fill it with INSERT … SELECT.",
		})
	}
}

// fill has CREATE TABLE AS make an empty table, and fill it. Its query is judged later, when the INSERT is planned.
func (a *definer) fill(s *pg.CreateTableAsStmt) {
	a.deferQuery()
	a.parseOnly, a.t.Refusal.Unknown = false, nil
	a.planner.Fill(s)
}

// deferQuery forgets what speaks against running the statement's query on each shard: the query runs as a nested statement, with a plan of its own.
func (a *definer) deferQuery() {
	a.refusal, a.t.Refusal.Reason, a.t.Kind, a.t.Traits.First, a.cacheable = nil, nil, All, false, false
}

// refresh reads REFRESH MATERIALIZED VIEW.
func (a *definer) refresh(s *pg.RefreshMatViewStmt) {
	a.t.Traits.Schema = false
	table, _ := a.table(s.Relation)
	if table == nil || table.Kind != topology.View {
		return
	}
	a.view(nil, table)
	if a.diverges != "" {
		a.refuse(&Error{
			Code: codeNotSupported, Message: "the copies of materialized view " + quoteName(table.Name) + " would come to differ",
			Detail: upper(a.diverges) + ".",
		})
	}
	a.planner.Refresh(s, table, a.env.Bound)
}
