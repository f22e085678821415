package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// A write through a view is planned as a write of the table below it. The shards get the statement with the view's names, so PostgreSQL applies the
// privileges, the view's condition and CHECK OPTION.

// updatableView is a view whose writes PostgreSQL turns into writes of one table. A nil one stands for a table that is written by its own name.
type updatableView struct {
	view    *topology.Table
	query   *pg.SelectStmt
	below   *updatableView // nil if the query reads the table itself
	table   *topology.Table
	columns []int // for each column of the view: the table's column, -1 if the view computes it
}

// updatable returns how PostgreSQL writes through a view. It is nil unless the view leads to one table, without rules or INSTEAD OF triggers for the events.
// PostgreSQL has further conditions, which the shards check.
func (a *catalog) updatable(view *topology.Table, events topology.TriggerEvents, depth int) *updatableView {
	if view == nil || view.Kind != topology.View || view.Stored || view.IsTemporary() || depth == maxViews || insteadOf(view, events) != nil {
		return nil
	}
	u := &updatableView{view: view, query: sqltree.One(view.Definition).GetSelectStmt()}
	if len(u.query.GetFromClause()) != 1 || u.query.WithClause != nil || len(u.query.TargetList) != len(view.Columns) {
		return nil
	}
	from, _ := a.table(u.from())
	if u.table, u.below = from, a.updatable(from, events, depth+1); u.below != nil {
		u.table = u.below.table
	}
	if u.table == nil || !u.table.Placed() {
		return nil
	}
	names := tableColumns(from, u.from().Alias)
	for _, n := range u.query.TargetList {
		i := slices.Index(names, sqltree.Last(sqltree.Names(n.GetResTarget().GetVal().GetColumnRef().GetFields())))
		if i >= 0 && u.below != nil {
			i = u.below.columns[i]
		}
		u.columns = append(u.columns, i)
	}
	return u
}

func (u *updatableView) from() *pg.RangeVar { return u.query.FromClause[0].GetRangeVar() }

// writtenTable returns the table that a write of v changes. If v names a view that is not updatable, it returns the view.
func (a *catalog) writtenTable(v *pg.RangeVar, events topology.TriggerEvents) (*topology.Table, *updatableView) {
	table, _ := a.table(v)
	if u := a.updatable(table, events, 0); u != nil {
		return u.table, u
	}
	return table, nil
}

// nameOf returns the name by which the statement knows column i of the table, "" if the view hides the column.
func (u *updatableView) nameOf(table *topology.Table, i int) string {
	if u == nil {
		return table.Columns[i].Name
	}
	if at := slices.Index(u.columns, i); at >= 0 {
		return u.view.Columns[at].Name
	}
	return ""
}

// inTable returns the table's name for a column of the view, "" if it has none.
func (u *updatableView) inTable(name string) string {
	if at := u.view.ColumnIndex(name); at >= 0 && u.columns[at] >= 0 {
		return u.table.Columns[u.columns[at]].Name
	}
	return ""
}

// targets returns a SET list with the table's names. The values stay the statement's own nodes.
func (u *updatableView) targets(list []*pg.Node) (named []*pg.Node) {
	if u == nil {
		return list
	}
	for _, n := range list {
		t := n.GetResTarget()
		named = append(named, &pg.Node{Node: &pg.Node_ResTarget{ResTarget: &pg.ResTarget{Name: u.inTable(t.Name), Indirection: t.Indirection, Val: t.Val}}})
	}
	return named
}

// inserted is targets for the columns of an INSERT whose rows have width values.
func (u *updatableView) inserted(list []*pg.Node, width int) []*pg.Node {
	if u != nil && len(list) == 0 {
		for _, c := range u.view.Columns[:min(width, len(u.columns))] {
			list = append(list, pg.MakeResTargetNodeWithName(c.Name, 0))
		}
	}
	return u.targets(list)
}

// conflict returns ON CONFLICT with the table's names for the columns of its index and of SET.
func (u *updatableView) conflict(c *pg.OnConflictClause) *pg.OnConflictClause {
	if u == nil || c.GetInfer() == nil {
		return c
	}
	infer := proto.Clone(c.Infer).(*pg.InferClause)
	for _, n := range infer.IndexElems {
		n.GetIndexElem().Name = u.inTable(n.GetIndexElem().Name)
	}
	return &pg.OnConflictClause{Action: c.Action, Infer: infer, TargetList: u.targets(c.TargetList), WhereClause: c.WhereClause}
}

// asTable returns the view as a table through which a Replicate can copy rows.
// It is nil unless the view shows each column once, and the same rows on every shard.
func (a *catalog) asTable(u *updatableView) *topology.Table {
	for one := u; one != nil; one = one.below {
		if where := one.query.WhereClause; sqltree.Contains(where, isSubLink) || !a.settledEverywhere(where, false) {
			return nil
		}
	}
	t := &topology.Table{TableName: u.view.TableName, Kind: u.table.Kind, Key: -1, Triggers: u.table.Triggers}
	shown := 0
	for at, i := range u.columns {
		c := topology.Column{Generated: true}
		if i >= 0 && slices.Index(u.columns, i) == at {
			c, shown = u.table.Columns[i], shown+1
		}
		c.Name = u.view.Columns[at].Name
		t.Columns = append(t.Columns, c)
	}
	for _, name := range u.table.Primary {
		t.Primary = append(t.Primary, u.nameOf(u.table, u.table.ColumnIndex(name)))
	}
	if shown < len(u.table.Columns) || u.table.Policies {
		return nil
	}
	return t
}

// viewTarget is target for a view. event is 0 for MERGE.
func (a *reader) viewTarget(v *pg.RangeVar, view *topology.Table, event topology.TriggerEvents) *writeTarget {
	defer a.mention(view) // Template.Tables begins with the written table
	a.writesView = true
	if u := a.updatable(view, event, 0); u != nil && event != 0 {
		return a.updatableTarget(v, u, event)
	}
	if insteadOf(view, event) != nil {
		return a.insteadTarget(v, view, event)
	}
	a.refuse(&Error{
		Code: codeNotSupported, Message: "this write through view " + quoteName(view.Name) + " is not supported",
		Hint: "Write the table below it.",
	})
	a.parseOnly = a.parseOnly || !view.IsTemporary() && event != 0 // PostgreSQL has errors of its own for most such views
	return unplacedTarget(v)
}

// updatableTarget reads the query of an updatable view over the written table.
func (a *reader) updatableTarget(v *pg.RangeVar, u *updatableView, event topology.TriggerEvents) *writeTarget {
	defer a.enterDefinition(!u.view.Invoker)()
	w := a.target(u.from(), event)
	if w.table == nil {
		return unplacedTarget(v)
	}
	sc, rows, filtered, before := &scope{items: []*item{w.item}, level: &level{}}, rowset{drives: w.drives}, all, len(a.sharded)
	if event == topology.OnInsert { // a new row need not meet the condition
		filtered = neither
	}
	a.condition(u.query.WhereClause, sc, filtered)
	a.targets(u.query.TargetList, sc, &rows)
	// CHECK OPTION and RETURNING see the new row, of which only the shard is known.
	if slices.ContainsFunc(a.sharded[before:], func(r *relation) bool { return !w.table.Kind.ByKey() || !reached(r.key())[w.row.key()] }) {
		a.refuse(alone("a write through view "+quoteName(u.view.Name), hintAlone))
	}
	for i := range min(len(rows.columns), len(u.columns)) {
		rows.columns[i].name = u.view.Columns[i].Name
	}
	w.item, w.through = named(rows, v.Alias, v.Relname), u
	return w
}

// viewDefaults refuses a write that uses a default of a view, if the plan depends on it and the table has another one.
// given has the table's columns that get a value.
func (a *reader) viewDefaults(u *updatableView, given []int) {
	for ; u != nil; u = u.below {
		for at, i := range u.columns {
			own := &u.view.Columns[at]
			if i < 0 || own.Default == 0 || slices.Contains(given, i) {
				continue
			}
			c := &u.table.Columns[i]
			same := own.Draws == c.Draws && own.Computes == c.Computes && own.Calls == c.Calls && own.Random == c.Random
			if !same || i == u.table.Key && !own.Sequence && !own.Random {
				a.refuse(viewDefaultError(u.view, own))
				a.undrawn = true
			} else if own.Default != topology.Immutable && !own.Sequence {
				a.diverge("the default of column " + quoteName(own.Name) + " may give something else on each shard")
			}
		}
	}
}

func viewDefaultError(view *topology.Table, c *topology.Column) *Error {
	return &Error{
		Code: codeNotSupported, Message: "the default of column " + quoteName(c.Name) + " of view " + quoteName(view.Name) + " is not supported",
		Hint: "Give the value in the statement, or leave the default to the table.",
	}
}

// hiddenDraws refuses an INSERT through a view that hides a column for which the proxy has to give a value.
func (a *reader) hiddenDraws(u *updatableView) {
	if u == nil || a.bodies > 0 || u.table.Kind.OnFirstShard() {
		return
	}
	for i, c := range u.table.Columns {
		if _, draws := drawOf(u.table, i); draws && !slices.Contains(u.columns, i) {
			a.refuse(&Error{
				Code:    codeNotSupported,
				Message: "view " + quoteName(u.view.Name) + " hides column " + quoteName(c.Name) + ", whose default the proxy has to fill in",
				Hint:    "Let the view show the column, or insert into the table.",
			})
			a.undrawn = true
		}
	}
}
