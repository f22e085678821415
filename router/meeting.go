package router

import (
	"maps"
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/shardkey"
	"shardproxy/topology"
)

// INSERT … ON CONFLICT (email) has to run where the row with that e-mail is. A new row of it belongs to the shard of its own key. So the
// global index is asked first: a row whose values are there goes to the shard of the row that it will meet.

// Again gives what is left of e for the next attempt of a statement whose new rows have these places.
func (e *Entries) Again(met map[topology.KeyHash][]Entry) Entries {
	return Entries{Met: met, ByRow: e.ByRow}
}

// meetBy notes the arbiters of an Insert. With Exact, it forgets their entries that were read for another purpose, and so were not confirmed.
func (e *Entries) meetBy(t *Template) {
	e.Exact = e.Exact || t.Routing.takesKey || t.Routing.merges
	for _, f := range t.Effects.Conflicts {
		if !slices.Contains(e.Arbiters, f) {
			e.Arbiters = append(e.Arbiters, f)
			maps.DeleteFunc(e.Known, func(entry Entry, keys []topology.KeyHash) bool { return e.Exact && entry.Finder == f && len(keys) > 0 })
		}
	}
}

// placesByRow reports whether the rows of an Insert have to find their shards one by one: see Entries.ByRow.
func (t *Template) placesByRow(e *Entries) bool {
	return e.ByRow && t.Kind == Insert && t.Routing.Combine && len(t.Routing.rows) > 1 && len(t.Effects.Conflicts) > 0
}

// meeting says where a new row goes that may meet another one.
type meeting struct {
	own     keySource
	lookups []lookup // one for each index in which it may meet a row
}

// Meets reports whether rows of an Insert go to the shards of the rows that they meet by a unique value. If such a row is gone meanwhile, or
// has just come, the statement has to be planned again.
func (r *Routing) Meets() bool { return r.meetings != nil }

// meet finds out which rows the new ones may meet. It changes nothing if that is only possible on the shard of their own key, or not known.
func (a *insertReader) meet(c *pg.OnConflictClause) {
	if a.table == nil {
		return
	}
	uniques, ok := a.conflicting(a.table, c)
	uniques = slices.DeleteFunc(uniques, a.leavesOut)
	if a.viewDepth > 0 && len(uniques) > 0 { // the rest of the function needs the shard of the new row
		a.refuse(&Error{
			Code: codeNotSupported, Message: "ON CONFLICT in a function would not find a row of another shard",
			Hint: "Send this INSERT by itself.",
		})
	}
	for _, u := range uniques {
		a.t.Effects.Conflicts = append(a.t.Effects.Conflicts, Finder{a.schema.Entries(u.Table, u.Unique), u.Table})
	}
	uniques = slices.DeleteFunc(uniques, a.allDraw) // a new number seldom meets a row: the statement then runs again
	if !ok || len(uniques) == 0 || a.insert == nil || a.reader.env.Asks || len(a.cells) != len(a.insert) {
		return
	}
	meetings := make([]meeting, len(a.insert))
	for i, own := range a.insert {
		meetings[i].own = own
		for _, u := range uniques {
			if a.drawsID(u, a.cells[i]) {
				continue
			}
			l, known := a.newValues(u.Unique, a.cells[i])
			if !known {
				return
			}
			if l != nil {
				meetings[i].lookups = append(meetings[i].lookups, *l)
			}
		}
	}
	a.t.Routing.meetings = meetings
	for i := range a.insert {
		a.insert[i] = keySource{origin: fromMeeting, keyType: a.table.KeyType, index: int32(i), null: a.insert[i].null}
	}
}

// leavesOut reports whether an index of ids is left out of Effects.Conflicts. A random uuid meets no row. A function cannot go on elsewhere, so it gets an
// error if its id meets a row of another shard: see topology.Drawn.Arbiter.
func (a *insertReader) leavesOut(u topology.PartIndex) bool {
	d, ok := u.Table.DrawnBy(u.Unique)
	switch {
	case !ok:
		return false
	case a.allDraw(u) && a.table.Columns[a.table.ColumnIndex(d.Column)].Random && !a.table.Triggers:
		return true
	case a.viewDepth > 0:
		d.Arbiter = true
		a.t.Effects.addGiven(d)
		return true
	}
	return false
}

// allDraw reports whether u is an index of ids, and all rows of VALUES take their id from its default.
func (a *insertReader) allDraw(u topology.PartIndex) bool {
	return len(a.cells) > 0 && !slices.ContainsFunc(a.cells, func(row []*pg.Node) bool { return !a.drawsID(u, row) })
}

// drawsID is allDraw for one row.
func (a *insertReader) drawsID(u topology.PartIndex, row []*pg.Node) bool {
	d, ok := u.Table.DrawnBy(u.Unique)
	if !ok || a.table.ColumnIndex(d.Column) < 0 {
		return false
	}
	at := slices.Index(a.columns, a.table.ColumnIndex(d.Column))
	return at < 0 || at < len(row) && (row[at].GetSetToDefault() != nil || isDrawn(row[at]))
}

// conflicting gives the global indexes of a table, or of its partitions, in which ON CONFLICT looks for a row. It returns false if the values there are not
// those of columns, or if only the shards know the partition.
func (a *catalog) conflicting(table *topology.Table, c *pg.OnConflictClause) (list []topology.PartIndex, ok bool) {
	var by []string
	for _, n := range c.GetInfer().GetIndexElems() {
		by = append(by, n.GetIndexElem().GetName())
	}
	named := c.GetInfer().GetConname()
	if !table.Partitioned {
		return a.conflictingBy(table, by, named)
	}
	if named != "" { // the constraints of the partitions have other names
		at := slices.IndexFunc(table.Uniques, func(u topology.Unique) bool { return u.Name == named })
		if at < 0 {
			return nil, false
		}
		by = table.Uniques[at].Columns
	}
	for _, part := range table.Parts {
		if part := a.schema.Tables[part]; !part.Partitioned {
			more, _ := a.conflictingBy(part, by, "")
			list = append(list, more...)
		}
	}
	return list, false
}

// conflictingBy gives the global indexes of a table with these columns, or of this name. Without both, it gives all.
func (a *catalog) conflictingBy(table *topology.Table, by []string, named string) (list []topology.PartIndex, ok bool) {
	by = slices.Sorted(slices.Values(by))
	ok = true
	for i := range table.Uniques {
		u := &table.Uniques[i]
		columns := u.Targets()
		// PostgreSQL refuses ON CONFLICT by a DEFERRABLE constraint.
		if named != "" && named != u.Name || by != nil && !slices.Equal(by, columns) || u.Late || u.Repeats() || a.schema.Entries(table, u) == nil {
			continue
		}
		ok = ok && !u.Partial && !slices.Contains(u.Columns, "")
		list = append(list, topology.PartIndex{Table: table, Unique: u})
	}
	return list, ok
}

// newValues gives the lookup of a row by the values that a new row has in an index. It is nil if one of them is NULL, which meets no other.
// known is false if a value is not known before the statement runs.
func (a *insertReader) newValues(u *topology.Unique, cells []*pg.Node) (l *lookup, known bool) {
	l = &lookup{Finder: Finder{a.schema.Entries(a.table, u), a.table}}
	for _, name := range u.Columns {
		i := a.table.ColumnIndex(name)
		column := &a.table.Columns[i]
		at := slices.Index(a.columns, i)
		if at < 0 || cells[at].GetSetToDefault() != nil {
			if column.Default != 0 || column.Sequence || column.Generated {
				return nil, false
			}
			return nil, true
		}
		s, ok := a.constant(cells[at], topology.KeyTypeOf(column.Type))
		if !ok || column.Fuzzy || topology.KeyTypeOf(column.Type) == topology.KeyNone {
			return nil, false
		}
		if s.origin == fromNull {
			return nil, true
		}
		s.use = shardkey.Into(column)
		l.values = append(l.values, keySet{s})
	}
	return l, true
}

// route adds the shard of a new row to dst[from:]: that of the row that it meets, of an earlier new row with the same value, or its own.
func (m *meeting) route(t *Template, snap *topology.Snapshot, a *Args, dst []topology.ShardID, from int) ([]topology.ShardID, *Error) {
	if a.Entries != nil && a.Entries.ByRow {
		return t.routeSet(snap, a, keySet{m.own}, dst, from)
	}
	if a.Entries != nil {
		a.Entries.meetBy(t)
	}
	var places []Entry
	for i := range m.lookups {
		met := len(dst)
		more, err := m.lookups[i].route(snap, a, dst, met)
		if err != nil {
			return dst, err
		}
		if len(more) > met {
			shard, err := m.shardFor(t, snap, a, more[met])
			return addShard(dst, from, shard), err
		}
		list, _ := m.lookups[i].places(a)
		for _, place := range list {
			places = append(places, Entry{m.lookups[i].Finder, place})
		}
	}
	for _, e := range places {
		if shard, ok := a.Entries.new[e]; ok {
			return addShard(dst, from, shard), nil
		}
	}
	before := len(dst)
	dst, err := t.routeSet(snap, a, keySet{m.own}, dst, before)
	if err != nil || len(dst) == before {
		return dst, err
	}
	own := dst[before]
	for _, e := range places {
		if a.Entries.new == nil {
			a.Entries.new = make(map[Entry]topology.ShardID)
		}
		a.Entries.new[e] = own
	}
	return addShard(dst[:before], from, own), nil
}

// met gives the shard for a new row of a key that belongs to shard own. If it has met another row when the statement ran before, that is the shard of the
// other row.
func (e *Entries) met(t *Template, snap *topology.Snapshot, a *Args, key topology.KeyHash, own topology.ShardID) (topology.ShardID, *Error) {
	var missing *Error
	e.meetBy(t)
	for _, entry := range e.Met[key] {
		keys, known := e.Known[entry]
		switch {
		case !known:
			e.Wanted, missing = append(e.Wanted, entry), LookUp
		case len(keys) == 0: // it is gone, or is another new row of the statement: the first one decides
			if shard, ok := e.new[entry]; ok {
				return shard, missing
			}
			if e.new == nil {
				e.new = make(map[Entry]topology.ShardID)
			}
			e.new[entry] = own
		case snap.Held(keys[0]) && !a.IgnoresHold:
			return 0, Held
		case t.Routing.takesKey && snap.Owner(keys[0]) != own:
			return 0, errMovesMet()
		default:
			return snap.Owner(keys[0]), nil
		}
	}
	return own, missing
}

// shardFor gives the shard for a new row that meets a row of shard met. With SET key = EXCLUDED.key, that row may have to leave its shard.
func (m *meeting) shardFor(t *Template, snap *topology.Snapshot, a *Args, met topology.ShardID) (topology.ShardID, *Error) {
	if !t.Routing.takesKey {
		return met, nil
	}
	own, err := t.routeSet(snap, a, keySet{m.own}, nil, 0)
	switch {
	case err != nil || len(own) == 0 || own[0] == met:
		return met, err
	case !t.seeks():
		return met, errMovesMet()
	}
	a.Entries.Moves = true
	return own[0], nil
}

func errMovesMet() *Error {
	return &Error{
		Code: codeNotSupported, Message: "ON CONFLICT or MERGE would move the row that is there to another shard",
		Hint: "Leave the shard key out of SET, or UPDATE the row.",
	}
}
