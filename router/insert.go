package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/shardkey"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// insertReader reads one INSERT.
type insertReader struct {
	*reader
	s      *pg.InsertStmt
	outer  *scope  // around the statement
	env    *cteEnv // what its query sees
	level  *level
	table  *topology.Table // nil where the proxy does not place its rows
	target *writeTarget

	columns []int        // of VALUES: the column of the table that each value goes to
	cells   [][]*pg.Node // the rows of VALUES
}

// insertStmt reads INSERT. The new row's shard key must be a constant, or a column that is proven
// to be a key of the shard where the statement runs.
func (a *reader) insertStmt(s *pg.InsertStmt, outer *scope, env *cteEnv, lv *level) rowset {
	env = a.with(s.WithClause, outer, env)
	w := a.target(s.Relation, topology.OnInsert)
	it, table, ok := w.item, w.table, w.table != nil
	a.hiddenDraws(w.through)
	it.open = it.open || !ok
	a.noteSideEffects(table, topology.OnInsert, nil)
	a.t.State.TemporaryNumbers = a.t.State.TemporaryNumbers || table != nil && table.Numbered
	sc := &scope{items: []*item{it}, parent: outer, level: lv, ctes: env}
	r := &insertReader{reader: a, s: s, outer: outer, env: env, level: lv, table: table, target: w}
	var rows rowset
	a.selectRow(s.SelectStmt.GetSelectStmt())
	switch source := s.SelectStmt.GetSelectStmt(); {
	case source == nil:
		if ok {
			r.defaultValues()
		}
	case plainValues(source):
		r.values(source)
	default:
		rows = r.query()
	}
	r.instead(rows)
	r.onConflict(sc)
	rows.columns, rows.open = nil, false
	a.returning(s.ReturningList, sc, &rows)
	if key := r.reserved(); key != nil && s.OnConflictClause == nil && !a.triggering().suppresses(table) { // there is a row, and it has a key
		for i := range rows.columns {
			rows.columns[i].nulled = rows.columns[i].node != key
		}
		rows.sure = true
	}
	return rows
}

// defaultValues reads INSERT … DEFAULT VALUES.
func (a *insertReader) defaultValues() {
	a.listed(0)
	a.undrawn = a.undrawn || a.viewDepth > 0 || !a.level.top && !a.level.once || !a.drawAll(a.s, a.target)
	a.keys(make([]keySource, 0, 1), 1)
}

// selectRow turns VALUES ((row).*) into SELECT (row).*, which means the same and lists its columns.
func (a *findings) selectRow(s *pg.SelectStmt) {
	if len(s.GetValuesLists()) != 1 {
		return
	}
	cells := s.ValuesLists[0].GetList().GetItems()
	if !slices.ContainsFunc(cells, func(n *pg.Node) bool {
		i := n.GetAIndirection()
		return i != nil && i.Indirection[len(i.Indirection)-1].GetAStar() != nil
	}) {
		return
	}
	if slices.ContainsFunc(cells, func(n *pg.Node) bool { return n.GetSetToDefault() != nil }) {
		a.refuse(&Error{Code: codeNotSupported, Message: "DEFAULT beside (row).* in VALUES is not supported", Hint: "List the columns that the row fills."})
		return
	}
	s.ValuesLists = nil
	for _, n := range cells {
		s.TargetList = append(s.TargetList, pg.MakeResTargetNodeWithVal(n, -1))
	}
}

// plainValues reports whether a source of rows is VALUES and nothing around it.
func plainValues(s *pg.SelectStmt) bool {
	return len(s.ValuesLists) > 0 && s.WithClause == nil && len(s.SortClause) == 0 && s.LimitCount == nil && s.LimitOffset == nil && len(s.LockingClause) == 0
}

// listed is insertColumns for the statement's own list, which may have the names of a view.
func (a *insertReader) listed(width int) []int {
	u := a.target.through
	list := u.inserted(a.s.Cols, width)
	var given []int
	if u != nil && !hasDefault(a.s.SelectStmt) {
		for _, n := range list {
			given = append(given, a.table.ColumnIndex(n.GetResTarget().GetName()))
		}
	}
	a.viewDefaults(u, given)
	return a.insertColumns(a.table, list, width, a.s.Override)
}

// insertColumns gives the index of the column that each value goes to, and notes the defaults of
// all others but the shard key. width is the number of values in a row.
func (a *reader) insertColumns(table *topology.Table, list []*pg.Node, width int, override pg.OverridingKind) []int {
	var columns []int
	given := make([]bool, len(table.Columns))
	for _, n := range list {
		i := table.ColumnIndex(n.GetResTarget().GetName())
		columns = append(columns, i)
		if i < 0 {
			a.parseOnly = true // 42703 is the shard's to report
			a.unknownColumn(table, n.GetResTarget().GetName())
		} else {
			given[i] = true
		}
	}
	if len(list) == 0 {
		for i := range min(width, len(table.Columns)) {
			columns = append(columns, i)
			given[i] = true
		}
	}
	if len(columns) != width {
		a.parseOnly = true // 42601
	}
	for i, c := range table.Columns {
		switch {
		case table.Kind.ByKey() && i == table.Key && !given[i]: // the caller's to judge
		case !given[i] || c.Sequence && override == pg.OverridingKind_OVERRIDING_USER_VALUE:
			a.defaulted(table, i)
		}
	}
	return columns
}

func missingKey(table *topology.Table) *Error {
	c := table.Columns[table.Key]
	if c.Default == 0 && !c.Sequence {
		return shardkey.NullError(table)
	}
	return &Error{
		Code: codeNotSupported, Hint: "Give the value in the statement.",
		Message: "the default of the shard key " + quoteName(table.Name) + "." + quoteName(c.Name) + " cannot be used: the row's shard depends on it",
	}
}

// noKey is the refusal of new rows whose key is none that is known.
func noKey(table *topology.Table, columns []int) *Error {
	if slices.Contains(columns, table.Key) {
		return computedKey(table)
	}
	return missingKey(table)
}

func computedKey(table *topology.Table) *Error {
	return &Error{
		Code:    codeNotSupported,
		Message: "the value of the shard key " + quoteName(table.Name) + "." + quoteName(table.KeyColumn()) + " is not known before the statement runs",
		Hint:    "Give it as a literal or parameter, or select it from the shard key of another table.",
	}
}

// values reads INSERT … VALUES.
func (a *insertReader) values(source *pg.SelectStmt) {
	sc := &scope{parent: a.outer, level: a.level, ctes: a.env}
	var columns []int
	if a.table != nil {
		columns = a.listed(len(source.ValuesLists[0].GetList().GetItems()))
	}
	a.undrawn = a.undrawn || a.givesSet(source.ValuesLists) // each of its rows has a number of its own
	if a.table != nil && (a.level.top || a.level.once) && a.viewDepth == 0 && draws(a.table) && !a.parseOnly {
		a.drawDefaults(a.s, a.target, columns)
	}
	keys := make([]keySource, 0, len(source.ValuesLists))
	a.columns = columns
	for _, n := range source.ValuesLists {
		a.cells = append(a.cells, n.GetList().GetItems())
		keys = append(keys, a.row(n.GetList().GetItems(), columns, sc, len(source.ValuesLists) == 1)...)
	}
	if a.table != nil && (len(keys) > 0 || !slices.Contains(columns, a.table.Key)) {
		a.keys(keys, len(source.ValuesLists))
	}
}

// row reads one row of VALUES, and gives its shard key, if it is known. A column that is named twice gives two.
func (a *insertReader) row(cells []*pg.Node, columns []int, sc *scope, only bool) (keys keySet) {
	isKey := func(c int) bool { return a.table.Kind.ByKey() && c == a.table.Key }
	for i, c := range columns {
		switch {
		case i >= len(cells) || c < 0:
			a.parseOnly = true
		case isKey(c):
			if k, ok := a.key(cells[i], sc, only); ok {
				keys = append(keys, k)
			}
		case cells[i].GetSetToDefault() != nil:
			a.defaulted(a.table, c)
		case isDrawn(cells[i]):
		default:
			a.gives(a.table, c)
			a.noteParamType(cells[i], topology.KeyTypeOf(a.table.Columns[c].Type), false)
		}
	}
	for i, cell := range cells {
		if i < len(columns) && isKey(columns[i]) {
			continue // key has read it
		}
		a.expression(cell, sc)
	}
	return keys
}

// keys takes the shard keys of count new rows. None at all are those of rows without a key.
func (a *insertReader) keys(rows keySet, count int) {
	table := a.table
	if !table.Kind.ByKey() {
		return
	}
	if len(rows) == 0 {
		s, ok := a.noValue()
		if !ok {
			return
		}
		if rows = slices.Repeat(keySet{s}, count); s.origin == fromReservation && count > 1 {
			a.refuse(severalKeys(a.t.Effects.Reservations[s.index]))
		}
	}
	if len(rows) != count {
		return // refused
	}
	key := a.target.row.key()
	key.among = append(key.among, rows)
	if a.level.top {
		a.insert = a.viaParent(table, rows)
	}
}

// noValue is the key of a row that is given none. It is refused if it may get one.
func (a *insertReader) noValue() (keySource, bool) {
	if a.drawsKey(a.table) {
		return a.reservedKey(a.table), true
	}
	if s, ok := a.keyFromSettings(); ok {
		return a.stored(a.table, s), true
	}
	rule := shardkey.ByDefault(a.table)
	if rule == shardkey.NullRefused {
		a.refuseDraw(missingKey(a.table))
	}
	return keySource{origin: fromNull, keyType: a.table.KeyType, null: rule}, rule != shardkey.NullRefused
}

// keyFromSettings is noValue for a row whose default or trigger takes the key from settings.
func (a *insertReader) keyFromSettings() (keySource, bool) {
	if a.table.Columns[a.table.Key].Default == 0 {
		return a.triggerKey(a.table)
	}
	if !a.takesSettings || a.bodies == 0 { // the value is put into the text
		return keySource{}, false
	}
	return a.storedKey(indexExpression(a.table.KeyDefault), a.table.KeyType)
}

// key reads the value that a new row has as its shard key. Where the row is the only one,
// it may be a sub-query that selects a key.
func (a *insertReader) key(n *pg.Node, sc *scope, only bool) (keySource, bool) {
	table := a.table
	if n.GetSetToDefault() != nil {
		return a.noValue()
	}
	if sub := n.GetSubLink(); sub != nil && sub.SubLinkType == pg.SubLinkType_EXPR_SUBLINK && only {
		rows := a.subquery(sub, sc)
		if len(rows.columns) == 1 {
			rows.columns[0].nulled = true // there may be no row
		}
		if len(rows.columns) != 1 || rows.open || !a.storedFrom(table, a.target.row.key(), rows.columns[0]) {
			a.refuse(computedKey(table))
		}
		return keySource{}, false
	}
	a.expression(n, sc)
	a.noteParamType(n, table.KeyType, false)
	s, ok := a.assigned(n, table.KeyType)
	ref, known := sc.resolve(n) // of a query around it, or a parameter of the function in which it stands
	switch {
	case ok:
		return a.stored(table, s), true
	case known && only && a.storedFrom(table, a.target.row.key(), ref.output):
	case a.drawCall(n.GetFuncCall(), table), !only && a.level.top && a.viewDepth == 0 && a.drawCast(a.s, n, table):
		a.refuseDraw(computedKey(table))
	default:
		a.refuse(computedKey(table))
	}
	return keySource{}, false
}

// query reads INSERT … SELECT.
func (a *insertReader) query() rowset {
	s, table := a.s, a.table
	rows := a.reader.query(s.SelectStmt, a.outer, a.env, &level{top: a.level.top})
	if table == nil {
		return rows
	}
	width := len(rows.columns)
	if rows.open {
		width = max(len(s.Cols), 0)
		if width == 0 {
			width = len(a.target.columns)
		}
	}
	a.copying = table.Kind.Replicated() && a.level.top && a.itself && !a.oneRow
	columns := a.listed(width)
	a.copying = false
	if s.OnConflictClause != nil && s.OnConflictClause.Action == pg.OnConflictAction_ONCONFLICT_NOTHING {
		a.diverge("ON CONFLICT DO NOTHING may keep another of several rows on each shard")
	}
	if !table.Kind.ByKey() {
		return rows
	}
	for _, c := range columns {
		a.gives(table, c)
	}
	for i, c := range columns {
		if c == table.Key && !rows.open && i < len(rows.columns) && a.storedFrom(table, a.target.row.key(), rows.columns[i]) {
			return rows
		}
	}
	if !a.selectsParameter(slices.Index(columns, table.Key), len(rows.columns)) {
		a.refuse(noKey(table, columns))
	}
	return rows
}

// selectsParameter takes the shard key from SELECT …, $1 without FROM, and reports whether it is that. The parameter gets the type of its column, as in VALUES.
// at is the position of the key among width columns.
func (a *insertReader) selectsParameter(at, width int) bool {
	s := a.s.SelectStmt.GetSelectStmt()
	if at < 0 || at >= width || width != len(s.TargetList) || a.table.Colocation != nil ||
		len(s.FromClause)+len(s.DistinctClause)+len(s.GroupClause)+len(s.SortClause) > 0 {
		return false
	}
	n := s.TargetList[at].GetResTarget().GetVal()
	source, ok := a.constant(n, a.table.KeyType)
	if !ok || n.GetParamRef() == nil {
		return false
	}
	a.noteParamType(n, a.table.KeyType, false)
	key := a.target.row.key()
	key.among = append(key.among, keySet{a.stored(a.table, source)})
	return true
}

// onConflict reads ON CONFLICT. Rows that it keeps from being inserted give no row to RETURNING.
func (a *insertReader) onConflict(sc *scope) {
	if len(a.s.ReturningList) > 0 && a.table != nil && a.triggering().suppresses(a.table) {
		a.shuffled = "RETURNING of several shards may lack the rows that a trigger suppressed"
	}
	c := a.target.through.conflict(a.s.OnConflictClause)
	if c == nil {
		return
	}
	switch {
	case len(a.s.ReturningList) == 0:
	case c.Action == pg.OnConflictAction_ONCONFLICT_NOTHING:
		a.t.Routing.inTurn = true
	case c.WhereClause != nil:
		a.t.Routing.inTurn = true
	}
	for _, e := range c.Infer.GetIndexElems() {
		a.expression(e.GetIndexElem().GetExpr(), sc)
	}
	a.expression(c.Infer.GetWhereClause(), sc)
	if c.Action == pg.OnConflictAction_ONCONFLICT_UPDATE {
		a.conflictUpdate(c, sc)
	}
	a.meet(c)
	a.seek(c)
	for i := range a.t.Effects.Gives {
		if d := &a.t.Effects.Gives[i]; a.t.across.seeking == nil && a.table != nil &&
			slices.Contains(a.schema.WithParts(a.table), d.Table) && isArbiter(c, d.Unique) {
			d.Arbiter = true
		}
	}
}

// conflictUpdate reads DO UPDATE SET. The shard key may be set to what it is.
func (a *insertReader) conflictUpdate(c *pg.OnConflictClause, sc *scope) {
	table := a.table
	a.t.Routing.upserts = true
	a.noteSideEffects(table, topology.OnUpdate, c.TargetList)
	a.t.Routing.strays = a.t.Routing.strays || table == nil || table.Kind.ByKey() && !conflictsBy(c, table.KeyColumn())
	excluded := &relation{name: "excluded", aliased: true, open: table == nil}
	inner := sc.within(a.target.item, &item{relations: []*relation{excluded}})
	list := c.TargetList
	if table != nil {
		excluded.columns = a.target.blind().columns
		list = nil
		for _, n := range c.TargetList {
			if t := n.GetResTarget(); table.Kind.ByKey() && t.Name == table.KeyColumn() {
				ref, ok := inner.resolve(assigned(t))
				a.t.Routing.takesKey = a.t.Routing.takesKey || a.excludedKey(t)
				if !a.excludedKey(t) && !(ok && ref.node == a.target.row.key()) {
					a.refuse(changedKey(table))
				}
				a.expression(t.Val, inner)
				continue
			}
			list = append(list, n)
		}
	}
	a.assignments(list, inner, a.target, false)
	a.expression(c.WhereClause, inner)
}

// excludedKey reports whether a SET of ON CONFLICT is key = EXCLUDED.key: the row that is there is on the shard of that key, and stays.
func (a *insertReader) excludedKey(t *pg.ResTarget) bool {
	key, several := a.target.through.nameOf(a.table, a.table.Key), t.Val.GetMultiAssignRef()
	if row := several.GetSource().GetRowExpr().GetArgs(); slices.ContainsFunc(row, isRowStar) { // ROW(excluded.*)
		of := sqltree.Names(row[0].GetColumnRef().GetFields())
		return len(row) == 1 && len(of) == 2 && of[0] == "excluded" &&
			slices.IndexFunc(a.target.columns, func(c output) bool { return c.name == key }) == int(several.Colno)-1
	}
	return columnName(assigned(t)) == "excluded."+key
}

// conflictsBy reports whether ON CONFLICT meets only rows with the same value of a column.
func conflictsBy(c *pg.OnConflictClause, column string) bool {
	return slices.ContainsFunc(c.GetInfer().GetIndexElems(), func(n *pg.Node) bool { return n.GetIndexElem().GetName() == column })
}

// blindConflict refuses ON CONFLICT by columns without the shard key, where new rows get a key of their own: the row that they are to meet
// has another one, and so is likely to be on another shard.
func (a *placer) blindConflict(s *pg.InsertStmt) {
	by := s.GetOnConflictClause().GetInfer().GetIndexElems()
	if len(by) == 0 || a.t.Routing.Meets() {
		return
	}
	table, u := a.writtenTable(s.Relation, topology.OnInsert)
	if u != nil {
		s = &pg.InsertStmt{Cols: u.inserted(s.Cols, len(u.columns)), SelectStmt: s.SelectStmt, OnConflictClause: u.conflict(s.OnConflictClause)}
	}
	if table == nil || !table.Kind.ByKey() || table.Key < 0 || !table.Columns[table.Key].Sequence && table.KeyDefault == "" {
		return
	}
	if indexes, _ := a.conflicting(table, s.OnConflictClause); len(indexes) > 0 {
		return
	}
	key := table.KeyColumn()
	at := slices.IndexFunc(s.Cols, func(n *pg.Node) bool { return n.GetResTarget().GetName() == key })
	if len(s.Cols) == 0 {
		at = table.Key
	}
	defaulted := func(row *pg.Node) bool {
		cells := row.GetList().GetItems()
		return at < len(cells) && cells[at].GetSetToDefault() != nil
	}
	if conflictsBy(s.OnConflictClause, key) ||
		at >= 0 && !slices.ContainsFunc(s.SelectStmt.GetSelectStmt().GetValuesLists(), defaulted) {
		return
	}
	a.refusal, a.drawRefusal = nil, nil
	a.refuse(&Error{
		Code:    codeNotSupported,
		Message: "ON CONFLICT would not find a row of another shard, as new rows of " + quoteName(table.Name) + " get another " + quoteName(key),
		Hint:    "Look for the row first, or make " + quoteName(table.Name) + " a reference table.",
	})
}
