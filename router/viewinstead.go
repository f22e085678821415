package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/shardkey"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// An INSTEAD OF trigger is read as a function that the statement calls for each row, with OLD and NEW as its arguments.

// insteadOf returns the triggers and rules of a view for some events, nil unless they replace the write.
func insteadOf(view *topology.Table, events topology.TriggerEvents) []topology.Trigger {
	if list, _ := view.Fired(events); slices.ContainsFunc(list, func(t topology.Trigger) bool { return t.Each }) {
		return list
	}
	return nil
}

// insteadTarget is target for a view with such triggers. UPDATE and DELETE read its rows.
func (a *reader) insteadTarget(v *pg.RangeVar, view *topology.Table, event topology.TriggerEvents) *writeTarget {
	w := unplacedTarget(v)
	if w.instead = view; event != topology.OnInsert {
		w.item = named(a.view(v, view), v.Alias, v.Relname)
	}
	return w
}

// insteadOfChange reads the triggers for an UPDATE with this SET list, or for a DELETE.
func (a *reader) insteadOfChange(w *writeTarget, event topology.TriggerEvents, set []*pg.Node, sc *scope) {
	if w.instead == nil {
		return
	}
	after := slices.Clone(w.columns)
	for _, n := range set {
		if i := w.instead.ColumnIndex(n.GetResTarget().GetName()); i >= 0 && i < len(after) {
			after[i] = a.newValue(&w.instead.Columns[i], []*pg.Node{n.GetResTarget().GetVal()}, sc)
		}
	}
	if slices.ContainsFunc(set, hasDefault) {
		a.insteadDefaults(w.instead, nil)
	}
	a.fireInstead(w.instead, event, slices.Clone(w.columns), after, sc)
}

// instead reads the triggers for an INSERT. selected has the columns of its query, if it has no VALUES.
func (a *insertReader) instead(selected rowset) {
	view, sc := a.target.instead, &scope{parent: a.outer, level: a.level, ctes: a.env}
	if view == nil {
		return
	}
	var row []output
	var given []int
	for i := range view.Columns {
		c, at := &view.Columns[i], i
		if len(a.s.Cols) > 0 {
			at = slices.IndexFunc(a.s.Cols, func(n *pg.Node) bool { return n.GetResTarget().GetName() == c.Name })
		}
		var cells []*pg.Node
		for _, values := range a.cells {
			if at >= 0 && at < len(values) && !slices.ContainsFunc(values, isRowStar) {
				cells = append(cells, values[at])
			}
		}
		switch {
		case at >= 0 && at < len(selected.columns) && !selected.open:
			row, given = append(row, assignedTo(c, selected.columns[at])), append(given, i)
		case len(cells) > 0 && len(cells) == len(a.cells) && !slices.ContainsFunc(cells, hasDefault):
			row, given = append(row, a.newValue(c, cells, sc)), append(given, i)
		}
	}
	a.insteadDefaults(view, given)
	a.fireInstead(view, topology.OnInsert, nil, row, sc)
}

func isRowStar(n *pg.Node) bool { return isStar(pg.MakeResTargetNodeWithVal(n, 0)) }

func hasDefault(n *pg.Node) bool {
	return sqltree.Contains(n, func(n *pg.Node) bool { return n.GetSetToDefault() != nil })
}

// insteadDefaults reads the defaults of a view's columns, but for the given ones.
func (a *reader) insteadDefaults(view *topology.Table, given []int) {
	for i := range view.Columns {
		switch c := &view.Columns[i]; {
		case slices.Contains(given, i):
		case c.Sequence || c.Calls != "":
			a.refuse(viewDefaultError(view, c))
		case c.Default == topology.Stable || c.Default == topology.Volatile:
			a.diverge("the default of column " + quoteName(c.Name) + " may give something else on each shard")
		}
	}
}

// newValue returns the known facts about a column of NEW that has one of some values.
func (a *reader) newValue(c *topology.Column, values []*pg.Node, sc *scope) output {
	t := topology.KeyTypeOf(c.Type)
	if set, ok := a.constantList(values, t); ok && t != topology.KeyNone && !c.Fuzzy {
		for i := range set {
			a.noteParamType(values[i], t, false)
			set[i].use = shardkey.Into(c)
		}
		return output{name: c.Name, node: &node{keyType: t, among: []keySet{set}}}
	}
	if ref, ok := sc.resolve(values[0]); ok && len(values) == 1 {
		return assignedTo(c, ref.output)
	}
	return output{name: c.Name}
}

// assignedTo returns the known facts about a column that gets the value of another column.
func assignedTo(c *topology.Column, from output) output {
	if from.node == nil || from.node.keyType != topology.KeyTypeOf(c.Type) || c.Length > 0 || c.Rounds || c.Fuzzy {
		from.node = nil
	}
	from.name = c.Name
	return from
}

// fireInstead reads the functions of a view's triggers. before and after are OLD and NEW.
func (a *reader) fireInstead(view *topology.Table, event topology.TriggerEvents, before, after []output, sc *scope) {
	for _, row := range [][]output{before, after} {
		for i := range row {
			row[i].filters = false
		}
	}
	triggers := insteadOf(view, event)
	if len(triggers) > 1 { // each gets the row that another one has returned
		after = nil
	}
	for _, t := range triggers {
		fn := a.schema.Routine(t.Function)
		if fn == nil || !t.Each || fn.Sending != "" {
			a.refuse(&Error{
				Code: codeNotSupported, Message: "view " + quoteName(view.Name) + " has a rule or a trigger that is not supported",
				Hint: "Give it only INSTEAD OF triggers, with functions of their own in PL/pgSQL.",
			})
			return
		}
		r := readTrigger(fn.Definition, eventNames[event])
		if r.unseen != "" {
			a.unseenCode(r)
			return
		}
		each(r.steps, func(n *pg.Node) { n.Node = spreadRows(n, view, nil).Node })
		b := a.newBodyReader(r, sc)
		b.record["old"], b.record["new"] = before, after
		known := len(a.sharded)
		b.visit()
		for _, r := range a.sharded[known:] {
			a.followOld(r, before)
		}
	}
}

// followOld takes the fact that a row with a unique value of OLD, as in WHERE id = OLD.id, is the row from which the view has that value.
func (a *reader) followOld(r *relation, old []output) {
	for _, u := range r.table.Uniques {
		i := r.table.ColumnIndex(u.Columns[0])
		if len(u.Columns) > 1 || i < 0 || r.columns[i].node == nil || u.Partial || u.Late || u.Repeats() ||
			len(r.table.Parts) > 0 || !a.schema.Holds(r.table, &u) {
			continue
		}
		for _, c := range old {
			if slices.Contains(r.columns[i].node.follows, c.node) && c.node.column() == u.Columns[0] && c.node.relation.table == r.table {
				r.key().follows = append(r.key().follows, c.node.relation.key())
			}
		}
	}
}

var eventNames = map[topology.TriggerEvents]string{topology.OnInsert: "INSERT", topology.OnUpdate: "UPDATE", topology.OnDelete: "DELETE"}

// testedEvent returns x for the condition TG_OP = 'x', and "" for any other condition.
func testedEvent(condition *pg.Node) string {
	e := onlyValue(condition).GetAExpr()
	if e.GetKind() != pg.A_Expr_Kind_AEXPR_OP || !slices.Equal(sqltree.Names(e.Name), []string{"="}) || bareName(e.Lexpr) != "tg_op" {
		return ""
	}
	return e.Rexpr.GetAConst().GetSval().GetSval()
}
