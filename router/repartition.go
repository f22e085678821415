package router

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// repartitioner makes the Repartition of an INSERT or MERGE.
type repartitioner struct {
	*placer
	meetsByRow bool // each row of an INSERT's query may meet another one, on whatever shard that is
}

// Repartition runs an INSERT whose rows come from a query, if a row may belong to another shard than the one it is read on. The query runs as a
// statement by itself. Each of its rows goes to the shard that owns its key, or to all shards if the table is a reference table. A MERGE by the shard
// key runs in the same way, with its source as the query.
//
//	From ──► rows, as text ──► numbers of sequences behind them ──► Route ──► Text, on each shard over its rows
type Repartition struct {
	Text
	From  *Subplan
	Draws []Draw // the numbers that each row takes from sequences
	Each  bool   // RETURNING gives a row for each that is inserted
	Paged bool   // several statements, each for some of the rows, have the same effect as one

	row   *Planned // INSERT … VALUES of one row, or the MERGE of one: its parameters are those of the statement, and behind them the row's columns
	given int      // how many parameters the statement has
	sql   string   // the statement's text
}

func (a *repartitioner) newRepartition() *Repartition {
	return &Repartition{Text: Text{Sources: []int{0}, reads: []sourceRef{{}}}, From: &Subplan{Gives: "rows of the query"}, sql: a.sql, given: a.t.Params}
}

func (f *Repartition) forText(p *planning) (Op, *Error) {
	if f.sql == p.sql {
		return f, nil
	}
	own, err := p.anew(false)
	if err != nil || own.repartition == nil {
		return nil, cmp.Or(err, errOtherPlan)
	}
	return own.repartition, nil
}

// Broadcasts reports whether all shards get all rows.
func (f *Repartition) Broadcasts() bool { return f.row.Template.Kind == All }

// Reads gives Routing.Reads of the statement that writes the rows.
func (f *Repartition) Reads() []TableRead { return f.row.Template.Routing.Reads }

// Stays reports whether the rows go into a temporary or single table, which is on one shard.
func (f *Repartition) Stays() bool { return f.row.Template.Kind == Any }

// Single reports whether that is a single table.
func (f *Repartition) Single() bool { return f.row.Template.Traits.Single }

// Private reports whether other sessions cannot notice the inserted rows: see Traits.Private.
func (f *Repartition) Private() bool { return f.row.Template.Traits.Private }

// Key gives the column of a row, from 0, that decides which shard owns the row, and the type of the shard key. It gives -1 where all rows have
// the same key.
func (f *Repartition) Key() (column int, of topology.KeyType) {
	keys := slices.Concat(append(f.row.Template.Routing.keys, f.row.Template.Routing.rows)...)
	for i := range keys {
		if k := &keys[i]; k.origin == fromParam && int(k.index) >= f.given {
			return int(k.index) - f.given, k.keyType
		}
	}
	return -1, topology.KeyNone
}

// Route finds the shard of one row. The parameters of args are those of the statement, and the row's columns behind them.
func (f *Repartition) Route(snap *topology.Snapshot, args *Args, dst []topology.ShardID) ([]topology.ShardID, *Error) {
	args.SQL, args.Literals = f.row.SQL, f.row.Literals
	if f.From.Compared { // the rows of a MERGE do not meet each other
		args.Entries.placeAnew()
	}
	return f.row.Template.route(snap, args, dst)
}

// Given is the number of parameters that the statement has.
func (f *Repartition) Given() int { return f.given }

// planRepartition gives an INSERT a Repartition where it would be refused, or refused on several shards, without one,
// or where the rows of its query may meet others.
func (a *repartitioner) planRepartition(s *pg.InsertStmt) {
	a.meetsByRow = s.GetOnConflictClause() != nil && len(a.t.Effects.Conflicts) > 0 && s.SelectStmt.GetSelectStmt() != nil &&
		!plainValues(s.SelectStmt.GetSelectStmt())
	if s == nil || !a.mayRepartition() {
		return
	}
	source := a.sourceOf(s)
	if source == nil || a.awaitsNumbers() {
		return
	}
	f, refused := a.makeRepartition(s, source)
	if refused != nil {
		if a.refusal != nil {
			a.refusal, a.drawRefusal = refused, nil
		} else if a.meetsByRow {
			a.t.Routing.noRepartition = refused
		}
		return
	}
	a.runByRepartition(f)
}

// mayRepartition reports whether the statement needs a Repartition, and can be written anew.
func (a *repartitioner) mayRepartition() bool {
	t := a.t
	return !a.oneRow && !a.undivided && !a.env.Bound && (a.refusal != nil || a.meetsByRow || t.Kind == Keyed && t.Refusal.Reason != nil) &&
		!a.parseOnly && len(t.Refusal.Unknown) == 0 &&
		a.rewritable()
}

// runByRepartition makes f run the statement wherever it needs more than one shard.
func (a *repartitioner) runByRepartition(f *Repartition) {
	t := a.t
	a.numbers, a.drawn = nil, nil // its query and its row have their own
	t.across.repartition, t.Routing.Combine = f, true
	if a.refusal == nil && t.Kind == Keyed && !a.meetsByRow { // on one shard it runs as it is
		t.Refusal.Reason = nil
		return
	}
	a.refusal, t.Refusal.Reason, t.Routing.keys, t.Routing.rows, t.across.anchor, t.Traits.First = nil, nil, nil, nil, nil, false
	if t.Kind = Scatter; f.Broadcasts() {
		t.Kind = All
	}
}

// sourceOf gives the query of an INSERT as a statement by itself, with the WITH of the INSERT. VALUES becomes a query too. It
// gives nil where there is no such query.
func (a *repartitioner) sourceOf(s *pg.InsertStmt) *pg.SelectStmt {
	source := proto.Clone(s.SelectStmt.GetSelectStmt()).(*pg.SelectStmt)
	if s.SelectStmt.GetSelectStmt() == nil {
		return nil
	}
	if plainValues(source) && len(source.ValuesLists) > 1 {
		if source = a.typedValues(s, source); source == nil {
			return nil
		}
	} else if plainValues(source) {
		row := selectOf("SELECT")
		for _, cell := range source.ValuesLists[0].GetList().GetItems() {
			if cell.GetSetToDefault() != nil {
				return nil
			}
			row.TargetList = append(row.TargetList, pg.MakeResTargetNodeWithVal(cell, 0))
		}
		source = row
	}
	switch outer := s.WithClause; {
	case outer == nil:
	case source.WithClause == nil:
		source.WithClause = proto.Clone(outer).(*pg.WithClause)
	default: // a name in one WITH may hide a name in the other
		return nil
	}
	return source
}

// typedValues returns a query for several rows of VALUES, nil if there is none.
// INSERT converts each value by itself, but a query would find one type for all values of a column.
func (a *repartitioner) typedValues(s *pg.InsertStmt, values *pg.SelectStmt) *pg.SelectStmt {
	table, _ := a.table(s.Relation)
	if table == nil {
		return nil
	}
	for _, row := range values.ValuesLists {
		for i, cell := range row.GetList().GetItems() {
			at := i
			if i < len(s.Cols) {
				at = table.ColumnIndex(s.Cols[i].GetResTarget().GetName())
			}
			if at < 0 || at >= len(table.Columns) || hasDefault(cell) || isRowStar(cell) || i < len(s.Cols) && s.Cols[i].GetResTarget().Indirection != nil {
				return nil
			}
			row.GetList().Items[i] = withTypeOf(table, at, cell)
		}
	}
	query := selectOf("SELECT * FROM (SELECT) AS v")
	query.FromClause[0].GetRangeSubselect().Subquery.Node = &pg.Node_SelectStmt{SelectStmt: values}
	return query
}

// withTypeOf converts a value to the type of a column. It leaves the length to the INSERT, as a cast would cut the value.
func withTypeOf(table *topology.Table, column int, value *pg.Node) *pg.Node {
	c := &table.Columns[column]
	if name := topology.BuiltinName(c.Type); name != "" && name != "bit" { // bit means bit(1)
		cast := exprOf("NULL::%s", identifier(name))
		cast.GetTypeCast().Arg = value
		return cast
	}
	either := exprOf("COALESCE((NULL::%s).%s, NULL)", table.SQL(), identifier(c.Name))
	either.GetCoalesceExpr().Args[1] = value
	return either
}

// makeRepartition makes the Repartition of an INSERT that takes its rows from source, or says why there is none.
func (a *repartitioner) makeRepartition(s *pg.InsertStmt, source *pg.SelectStmt) (*Repartition, *Error) {
	f := a.newRepartition()
	width, plain, refused := a.feedQuery(f, source, len(s.Cols))
	if refused != nil {
		return nil, refused
	}
	cells := make([]*pg.Node, width)
	for i := range cells {
		if cells[i] = plain[i]; cells[i] == nil {
			cells[i] = exprOf("$%d", f.given+i+1)
		}
	}
	one := proto.Clone(s).(*pg.InsertStmt)
	one.WithClause = nil
	one.SelectStmt = &pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: selectOf("VALUES (1)")}}
	one.SelectStmt.GetSelectStmt().ValuesLists[0].GetList().Items = cells
	return f, a.feedRow(f, one, width)
}

func noRepartition(why, hint string) *Error {
	return &Error{Code: codeNotSupported, Message: "the rows of this INSERT may belong to other shards: " + why, Hint: hint}
}

const hintByRow = "Select the rows first, then insert them by INSERT … VALUES or COPY."

// feedQuery plans the query as a statement by itself. width is the number of its columns. plain are targets that take their type from the
// table's column, such as a literal: they must stand in the INSERT as they are written. Their numbers count from 0.
func (a *repartitioner) feedQuery(f *Repartition, source *pg.SelectStmt, listed int) (width int, plain map[int]*pg.Node, refused *Error) {
	targets := proto.Clone(source).(*pg.SelectStmt).TargetList
	params := renumber(source)
	sql, ok := deparse(source)
	if !ok {
		return 0, nil, noRepartition("its query cannot be written anew", hintByRow)
	}
	b, n := a.inner(sql)
	b.asked = true
	b.statement(n)
	q := f.From
	q.Text, q.Planned, q.Shape = Text{SQL: b.sql, Params: params}, &Planned{b.t, b.sql, b.lits}, &q.Text
	switch t := b.t; {
	case t.Kind == Reject && t.Refusal.Reason != nil:
		a.cacheable = a.cacheable && b.cacheable // another text may have a plan
		return 0, nil, t.Refusal.Reason
	case t.Kind != Any && t.Kind != Keyed && t.Kind != Scatter, t.State.CallsSetConfig(), t.State.Pin, t.across.steps != nil:
		return 0, nil, noRepartition("its query does more than to give rows", hintByRow)
	case len(t.Effects.Reservations) > 0:
		return 0, nil, noRepartition("a function in its query takes numbers from a sequence", "Call the function first, and insert what it gives.")
	}
	if width = listed; width == 0 {
		if width = len(b.result.columns); b.result.open || width == 0 {
			return 0, nil, noRepartition("the number of its columns is not known", "List the columns that it fills.")
		}
	}
	if source.Larg != nil || len(source.DistinctClause) > 0 {
		return width, nil, nil
	}
	plain, ok = b.untyped(targets)
	if !ok {
		return 0, nil, noRepartition("the columns of * in its query are not known", "Name them.")
	}
	return width, plain, nil
}

// untyped gives the targets that have no type of their own, by their number in the statement's result. ok is false where that number is not
// known.
func (a *reader) untyped(targets []*pg.Node) (plain map[int]*pg.Node, ok bool) {
	plain = map[int]*pg.Node{}
	var before rowset
	for _, n := range targets {
		v := n.GetResTarget().GetVal()
		switch c := v.GetAConst(); {
		case isStar(n) && a.last == nil:
			before.open = true
		case isStar(n):
			a.star(v, a.last.scope, &before)
			continue
		case v.GetParamRef() != nil, c != nil && (c.Isnull || c.GetSval() != nil):
			if before.open {
				return nil, false
			}
			plain[len(before.columns)] = v
		}
		before.columns = append(before.columns, output{})
	}
	return plain, true
}

// feedRow plans the INSERT of one row. That says where each row goes and which numbers of sequences it needs. Then it writes the INSERT of
// many rows.
func (a *repartitioner) feedRow(f *Repartition, one *pg.InsertStmt, width int) *Error {
	sql, ok := sqltree.Deparse(&pg.Node{Node: &pg.Node_InsertStmt{InsertStmt: one}})
	if !ok {
		return noRepartition("its text cannot be written anew", hintByRow)
	}
	b, n := a.inner(sql)
	b.oneRow = true
	b.statement(n)
	if d := b.t.Refusal.Draws; d != nil {
		if f.Draws = d.Draws; slices.ContainsFunc(f.Draws, func(d Draw) bool { return a.disturbs(d.Sequence) }) {
			return errCurrentDefault
		}
		if numbers := f.From.Planned.Template.Effects.Numbers; slices.ContainsFunc(f.Draws, func(d Draw) bool { return slices.Contains(numbers, d.Sequence) }) {
			return noRepartition("its query draws from the sequence of a column too", hintByRow)
		}
		sql, _ = d.Fill(sql, func(i int) string { return "$" + strconv.Itoa(f.given+width+i+1) })
		b, n = a.inner(sql)
		b.oneRow = true
		b.statement(n)
	}
	switch t := b.t; {
	case t.Kind == Reject && t.Refusal.Reason != nil:
		return t.Refusal.Reason
	case t.Kind != Insert && t.Kind != All && (t.Kind != Any || !t.Traits.Temporary && !t.Traits.Single), t.State.CallsSetConfig(), t.State.Pin:
		return noRepartition("ON CONFLICT or RETURNING needs more than the row", hintByRow)
	}
	c := one.OnConflictClause
	f.Each = !a.triggering().suppresses(b.t.Tables[0]) && (c == nil || c.Action == pg.OnConflictAction_ONCONFLICT_UPDATE && c.WhereClause == nil)
	f.row, f.Paged = &Planned{Template: b.t, SQL: b.sql, Literals: b.lits}, a.insertsInPages(one, b.t)
	return f.write(n.GetInsertStmt())
}

// insertsInPages reports whether nothing in an INSERT depends on where the statement ends.
// Triggers, policies and functions could read the rows of earlier pages, a foreign key could miss those of later ones,
// and ON CONFLICT refuses to update a row twice.
func (a *repartitioner) insertsInPages(s *pg.InsertStmt, t *Template) bool {
	whole := t.Tables[0]
	for whole.Whole != nil {
		whole = whole.Whole
	}
	parts := a.schema.WithParts(whole)
	seesRows := func(table *topology.Table) bool {
		fired, known := table.Fired(topology.OnInsert)
		return !known || len(fired) > 0 || table.Policies || len(table.Checks) > 0 ||
			slices.ContainsFunc(table.Columns, func(c topology.Column) bool { return c.Calls != "" }) ||
			slices.ContainsFunc(table.ForeignKeys, func(f topology.ForeignKey) bool { return slices.Contains(parts, a.schema.ParentOf(&f)) })
	}
	return !slices.ContainsFunc(parts, seesRows) &&
		s.ReturningList == nil && s.OnConflictClause.GetAction() != pg.OnConflictAction_ONCONFLICT_UPDATE && len(t.Effects.Conflicts) == 0
}

// write turns the INSERT of one row into that of many.
func (f *Repartition) write(s *pg.InsertStmt) *Error {
	s = proto.Clone(s).(*pg.InsertStmt)
	rows := selectOf(fmt.Sprintf("SELECT FROM "+sourcePlaceholder+" AS "+rowsAlias, 0))
	for _, cell := range s.SelectStmt.GetSelectStmt().ValuesLists[0].GetList().Items {
		value := transformed(cell, func(n *pg.Node) (*pg.Node, bool) {
			if p := n.GetParamRef(); p != nil && int(p.Number) > f.given {
				return collectedColumn(int(p.Number) - f.given - 1), true
			}
			return n, false
		})
		rows.TargetList = append(rows.TargetList, pg.MakeResTargetNodeWithVal(value, 0))
	}
	s.SelectStmt = &pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: rows}}
	f.Params = renumber(s)
	var ok bool
	if f.SQL, ok = sqltree.Deparse(&pg.Node{Node: &pg.Node_InsertStmt{InsertStmt: s}}); !ok {
		return noRepartition("its text cannot be written anew", hintByRow)
	}
	return nil
}
