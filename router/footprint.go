package router

import (
	"slices"
	"strconv"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// Footprint says which shards a statement needs, as far as that is known without the values of its parameters. It has no pointers into the schema.
// Package advice computes the load of a placement from it.
type Footprint struct {
	Refusal *Error // why it is refused, also if only for some values; or nil
	Numbers bool   // it first takes numbers from the sequences of the first shard
	Gives   bool   // all shards are asked for the ids that it gives: see topology.Drawn
	Try     *TryFootprint

	Accesses  []Access
	Final     bool // one shard then runs a final step
	Relocates bool // the statement may move rows to other shards
}

// Reach says how the shards of an Access are chosen.
type Reach uint8

const (
	ReachAny Reach = iota + 1
	ReachFirst
	ReachKeys
	ReachEvery
)

// Access is one text that shards run for a statement.
type Access struct {
	Reach    Reach
	Table    topology.TableName // the first sharded table in it, if there is one
	Values   int                // ReachKeys: how many values lead to its shards; 0: the elements of an array, or the rows of a query
	Narrowed bool               // an earlier access supplies the values
	LookUps  []IndexRead        // of each value
}

// IndexRead is a look-up in a global index, or in counterparts.
type IndexRead struct {
	Of      topology.TableName // the table whose rows the index finds
	Several bool               // a value may have several rows
}

// TryFootprint describes a Try for which a key or a global index gives the shard.
type TryFootprint struct {
	Table            topology.TableName // whose rows lead to the shard
	LooksUp, Many    bool               // a global index gives the shard; the statement has several values
	Single, Children bool               // as in Try
}

// Usage says which columns a statement compares, joins and writes.
type Usage struct {
	Tables   []topology.TableName
	Compared []TableColumn    // with constants or parameters, by = or IN
	Joins    [][2]TableColumn // each pair is there once
	Writes   []Write
}

// TableColumn names a column.
type TableColumn struct {
	Table  topology.TableName
	Column string
}

// Write is an INSERT, UPDATE, DELETE or MERGE in a statement.
type Write struct {
	Table  topology.TableName
	Events topology.TriggerEvents
	Set    []string // the columns that it updates
	Rows   int      // of VALUES; 0 for other forms
}

// UsageOf analyses a statement. It finds only the columns of sharded tables. ok is false unless the statement reads or writes rows of known tables, or of none.
func UsageOf(schema *topology.Schema, env *Env, sql string) (u Usage, ok bool) {
	bound := *env
	bound.Bound = true // so the statement is read, but not placed, which takes much longer
	a, n := analyseRows(schema, &bound, sql)
	if a == nil || a.t.DDL != nil || len(a.t.Refusal.Unknown) > 0 {
		return u, false
	}
	for _, t := range a.t.Tables {
		u.Tables = append(u.Tables, t.TableName)
	}
	columns := map[*node]TableColumn{}
	for _, r := range a.sharded {
		for i, c := range r.columns {
			if c.node != nil && i < len(r.table.Columns) {
				columns[c.node] = TableColumn{r.table.TableName, r.table.Columns[i].Name}
			}
		}
	}
	for _, r := range a.sharded {
		for _, c := range r.columns {
			if own, known := columns[c.node]; known {
				u.note(own, c.node, r, columns)
			}
		}
	}
	if !a.t.Traits.Write {
		return u, true
	}
	sqltree.Walk(n, func(n *pg.Node) {
		target, set := writes(n)
		if n.GetMergeStmt() != nil {
			target = n.GetMergeStmt().Relation
		}
		if target == nil {
			return
		}
		if table, view := a.writtenTable(target, fires(n)); table != nil && table.Kind != topology.View {
			w := Write{Table: table.TableName, Events: fires(n), Rows: len(n.GetInsertStmt().GetSelectStmt().GetSelectStmt().GetValuesLists())}
			for _, column := range view.targets(set) {
				w.Set = append(w.Set, column.GetResTarget().GetName())
			}
			u.Writes = append(u.Writes, w)
		}
	})
	return u, true
}

// note adds the facts of one column of r.
func (u *Usage) note(own TableColumn, n *node, r *relation, columns map[*node]TableColumn) {
	inArm := slices.ContainsFunc(slices.Concat(r.ors...), func(arm map[*node]keySet) bool { return arm[n] != nil })
	if (len(n.among) > 0 || inArm) && !slices.Contains(u.Compared, own) {
		u.Compared = append(u.Compared, own)
	}
	for _, next := range n.follows {
		if other, known := columns[next]; known && other != own && !slices.Contains(u.Joins, [2]TableColumn{other, own}) &&
			!slices.Contains(u.Joins, [2]TableColumn{own, other}) {
			u.Joins = append(u.Joins, [2]TableColumn{own, other})
		}
	}
}

// analyseRows analyses a SELECT, INSERT, UPDATE, DELETE or MERGE without the plan cache. Both results are nil for any other text.
func analyseRows(schema *topology.Schema, env *Env, sql string) (*analysis, *pg.Node) {
	if sqltext.Guard(sql, env.StdStrings, DefaultConfig().MaxTokens) != nil {
		return nil, nil
	}
	outer := newAnalysis(&topology.Snapshot{Schema: schema}, env, "", nil)
	a, n := outer.inner(sql)
	if target, _ := writes(n); target == nil && n.GetSelectStmt() == nil && n.GetMergeStmt() == nil {
		return nil, nil
	}
	a.statement(n)
	return a, n
}

// FootprintOf plans a statement for which UsageOf is ok.
func FootprintOf(schema *topology.Schema, env *Env, sql string) *Footprint {
	f := &Footprint{}
	a, n := analyseRows(schema, env, sql)
	if a != nil && a.t.Refusal.Draws != nil {
		params := a.t.Params
		f.Numbers = slices.ContainsFunc(a.t.Refusal.Draws.Draws, func(d Draw) bool { return d.Verb == DrawNext || d.Verb == DrawComputed })
		filled, _ := a.t.Refusal.Draws.Fill(sql, func(i int) string { return "$" + strconv.Itoa(params+i+1) })
		a, n = analyseRows(schema, env, filled)
	}
	if a == nil {
		return &Footprint{Refusal: &Error{Code: codeSyntax, Message: "the statement cannot be read"}}
	}
	a.planTry(n)
	t := a.t
	several := len(t.Routing.keys) > 1 || slices.ContainsFunc(t.Routing.keys, keySet.many) || len(t.Routing.rows) > 1
	switch {
	case t.Kind == Reject && t.Routing.calls && scripted(t, &topology.Snapshot{Schema: schema}, env, sql).Kind == Script:
		f.Accesses = []Access{{Reach: ReachEvery}} // at worst: its statements are planned while it runs
	case t.Kind == Reject, t.Kind == Syntax, several && !t.Routing.Combine && t.Refusal.Reason != nil:
		f.Refusal = t.Refusal.Reason
	case t.Refusal.Unbound != "":
		f.Refusal = &Error{Code: codeNotSupported, Message: t.Refusal.Unbound}
	default:
		f.Gives, f.Relocates, f.Try = len(t.Effects.Gives) > 0, t.across.relocation != nil, t.tryFootprint()
		f.add(t)
	}
	return f
}

// add adds the accesses of a statement, or of a subplan.
func (f *Footprint) add(t *Template) {
	own := t.access()
	switch a := &t.across; {
	case own.Reach == ReachKeys && own.Values == 1 && !slices.ContainsFunc(own.LookUps, func(l IndexRead) bool { return l.Several }) &&
		a.steps == nil && a.repartition == nil:
	case a.steps != nil:
		for _, step := range a.steps.List[1:] {
			if step.Planned != nil {
				f.add(step.Planned.Template)
			} else {
				f.Accesses = append(f.Accesses, Access{Reach: ReachKeys, Table: own.Table, Values: 1})
			}
		}
		if first := a.steps.List[0].Planned; first != nil {
			f.add(first.Template)
			return
		}
	case a.repartition != nil && a.repartition.From.Planned != nil:
		if f.add(a.repartition.From.Planned.Template); t.Kind != All {
			own = Access{Reach: ReachKeys, Table: own.Table, Narrowed: true}
		}
	case t.gathersApart():
		for i, scan := range a.gather.Scans {
			access := scan.t.access()
			if n := a.gather.NarrowingOf(i, &Args{}); n != nil {
				access = n.Form.t.access()
				access.Narrowed = true
			}
			f.Accesses = append(f.Accesses, access)
		}
		if f.Final = !a.gather.Writes; f.Final {
			return
		}
		if t.Kind != All { // the write is planned anew, mostly for one key
			own = Access{Reach: ReachKeys, Table: own.Table, Values: 1}
		}
	case a.gather != nil:
		f.Final = a.gather.merge == nil
	}
	f.Accesses = append(f.Accesses, own)
}

// access describes the shards to which the keys of t lead.
func (t *Template) access() Access {
	a := Access{Reach: ReachKeys}
	if at := slices.IndexFunc(t.Tables, func(table *topology.Table) bool { return table.Kind.ByKey() }); at >= 0 {
		a.Table = t.Tables[at].TableName
	}
	switch {
	case t.Kind == Scatter, t.Kind == All:
		a.Reach = ReachEvery
	case t.Traits.First, t.Traits.Single:
		a.Reach = ReachFirst
	case t.Kind != Keyed && t.Kind != Insert:
		a.Reach = ReachAny
	}
	if a.Reach != ReachKeys {
		return a
	}
	read := func(f Finder) {
		if r := (IndexRead{f.Of.TableName, f.Entries.RepeatsEntries()}); !slices.Contains(a.LookUps, r) {
			a.LookUps = append(a.LookUps, r)
		}
	}
	arrays := false
	count := func(set keySet) int {
		arrays = arrays || slices.ContainsFunc(set, func(s keySource) bool { return s.origin == fromArrayLiteral || s.origin == fromArrayParam })
		return len(set)
	}
	for _, s := range slices.Concat(slices.Concat(t.Routing.keys...), t.Routing.rows) {
		values := count(keySet{s})
		switch {
		case s.origin == fromEntry:
			l := &t.Routing.lookups[s.index]
			read(l.Finder)
			for _, set := range l.values {
				values *= max(count(set), 1)
			}
		case s.origin == fromMeeting:
			for _, l := range t.Routing.meetings[s.index].lookups {
				read(l.Finder)
			}
		case s.home != nil:
			read(*s.home)
		}
		a.Values += values
	}
	if a.Values = max(a.Values, 1); arrays {
		a.Values = 0
	}
	return a
}

func (t *Template) tryFootprint() *TryFootprint {
	try := t.Try()
	if try == nil || len(try.keys) == 0 && try.finder == nil {
		return nil
	}
	f := &TryFootprint{
		Table: t.access().Table, Single: try.Single, Children: try.Children, Many: len(try.keys) > 1 || slices.ContainsFunc(try.keys, keySet.many),
	}
	if len(try.keys) == 0 {
		f.Table, f.LooksUp, f.Many = try.finder.Of.TableName, true, try.finder.many()
	}
	return f
}
