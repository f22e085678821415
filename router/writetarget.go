package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// writeTarget is the table or view that an INSERT, UPDATE, DELETE or MERGE writes.
type writeTarget struct {
	*item                   // as the statement sees it
	table   *topology.Table // nil if the proxy does not place the rows; then nothing has to be proven for them
	row     *relation       // of table
	through *updatableView  // the view that the statement names in place of table
	instead *topology.Table // the view that the statement names, if triggers replace the write
}

func unplacedTarget(v *pg.RangeVar) *writeTarget {
	return &writeTarget{item: named(rowset{open: true}, v.Alias, v.Relname)}
}

// target reads the table or view that a statement writes. event is 0 for MERGE.
func (a *reader) target(v *pg.RangeVar, event topology.TriggerEvents) *writeTarget {
	a.t.Traits.Write = true
	a.count()
	table, known := a.table(v)
	if table.IsTemporary() {
		a.usesTemporary(table.Name)
	}
	w := unplacedTarget(v)
	switch {
	case table == nil:
		if !known {
			a.unknown(v)
			a.parseOnly = true
		}
		return w
	case table.Kind == topology.Other:
		if !table.IsTemporary() { // else PostgreSQL reports the error
			a.elsewhere(table)
		}
		return w
	case table.Kind == topology.View:
		w = a.viewTarget(v, table, event)
	default:
		var ok bool
		if w.item, ok = a.base(table, v.Alias); !ok {
			return w
		}
		w.table, w.row = table, w.relations[0]
		a.noteWritten(table)
		switch event {
		case topology.OnUpdate:
			a.limitByPolicies(w.row, 'w')
		case topology.OnDelete:
			a.limitByPolicies(w.row, 'd')
		}
		if table.Kind.Replicated() {
			a.copies = append(a.copies, table)
		}
	}
	a.readings.note(v, w.rowset, nil)
	a.noteSpot(w.item, v)
	for _, r := range w.drives {
		if r.spot != nil {
			r.spot.target = true
		}
	}
	return w
}

// returned gives the scope of RETURNING behind an UPDATE with this SET list, or a DELETE.
// The facts of WHERE do not hold for a column that may have got another value.
// The shard key keeps them, as a row only stays on its shard with a key of that shard. Triggers are trusted to keep the key to which child tables refer.
func (w *writeTarget) returned(set []*pg.Node, sc *scope) *scope {
	if w.instead == nil && (w.table == nil || set == nil) {
		return sc
	}
	keeps := func(shown output) bool {
		if w.instead != nil {
			return false
		}
		i := slices.IndexFunc(w.row.columns, func(c output) bool { return c.node == shown.node })
		if i < 0 || i == w.table.Key {
			return true
		}
		c := &w.table.Columns[i]
		assigned := slices.ContainsFunc(set, func(n *pg.Node) bool { return n.GetResTarget().GetName() == c.Name })
		return !assigned && !c.Generated && (!w.table.Triggers || slices.Contains(w.table.ReferredByChildren, c.Name))
	}
	r := *w.relations[0]
	r.columns = slices.Clone(r.columns)
	for i, c := range r.columns {
		if !keeps(c) {
			r.columns[i] = output{name: c.name}
		}
	}
	rows := w.rowset
	rows.columns = r.columns
	return sc.within(append([]*item{{rowset: rows, relations: []*relation{&r}}}, sc.items[1:]...)...)
}
