package router

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/shardkey"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// relocation is an UPDATE that sets the shard key. Rows that stay on their shard are updated there by the statement as it is.
type relocation struct {
	table    *topology.Table
	to       keySet // the new key, nil where it is computed from the row
	possible bool   // a row can be written on another shard
	home     *Finder
}

// movesRows reports whether an UPDATE that goes to this many shards may give a row the key of another shard. A Relocate then runs it.
func (t *Template) movesRows(shards int) bool {
	return t.across.relocation != nil && t.across.relocation.possible && (shards > 1 || t.across.relocation.to == nil)
}

// Relocates reports whether a Relocate runs the statement even if its keys lead to one shard.
func (t *Template) Relocates() bool { return t.movesRows(1) }

// Relocate runs an UPDATE that gives rows the key of another shard. Such a row is read and locked, written on its new shard, and deleted on the
// old one. Rows that stay on their shard are updated there.
type Relocate struct {
	Table *topology.Table
	// Read is planned as a statement by itself, with the numbers of the client's parameters. Reading is what is sent of it.
	Read string
	// Insert takes the rows as an array of text. The other two take arrays of tables and ctids.
	Insert, Update, Delete Text

	// Default is a query for the SQL of the shard key's default, if the statement sets the key to DEFAULT. Reading needs the result.
	Default string

	place string  // SQL of where a row is: the table that it is in, and its ctid
	home  *Finder // finds the row with which one is co-located by its new key, nil if the key decides by itself
}

// rowPlace stands for Relocate.place in Read, as each shard has its own.
const rowPlace = "'" + ownPrefix + "place'"

// keyDefault stands for the result of Relocate.Default in Read.
const keyDefault = "'" + ownPrefix + "default'"

// defaultSQL gives the default of column %[2]s in table %[1]s, or else that of its domain.
const defaultSQL = `SELECT COALESCE(pg_catalog.pg_get_expr(d.adbin, d.adrelid), pg_catalog.pg_get_expr(t.typdefaultbin, 0), 'NULL')
FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_type t ON t.oid = a.atttypid
	LEFT JOIN pg_catalog.pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
WHERE a.attrelid = %[1]s::pg_catalog.regclass AND a.attname = %[2]s`

// Reading gives the text that finds the rows. For each row that meets the condition it gives the row as text, its new key, the table that
// holds it, and its ctid. read is Read, or Read with one more condition.
func (r *Relocate) Reading(read, byDefault string) Text {
	return number(strings.NewReplacer(rowPlace, r.place, keyDefault, "("+byDefault+")").Replace(read))
}

// arrayPlaceholder stands for an array of the proxy's own, with its number from 1.
const arrayPlaceholder = ownPrefix + "a"

// number numbers the parameters of a text that the proxy has written.
func number(sql string) Text {
	w := pieceWriter{sql: sql, found: readParams(sql)}
	w.copy(0, len(sql))
	var replacements []string
	for i := range 2 {
		replacements = append(replacements, arrayPlaceholder+strconv.Itoa(i+1), "$"+strconv.Itoa(len(w.params)+i+1))
	}
	return Text{SQL: strings.NewReplacer(replacements...).Replace(w.text.String()), Params: w.params}
}

// setsKey reads the assignment to the shard key in an UPDATE.
func (a *reader) setsKey(table *topology.Table, v *pg.Node, sc *scope, key *node) {
	if ref, ok := sc.resolve(v); ok && ref.node == key || a.env.Bound {
		return
	}
	a.relocation = &relocation{table: table}
	if table.Colocation != nil {
		a.relocation.home = a.finder(table)
	}
	if s, ok := a.constant(v, table.KeyType); ok {
		a.relocation.to = a.viaParent(table, keySet{a.stored(table, s)})
	}
}

// placeRelocation decides how an UPDATE of the shard key runs. The statement has been placed by its conditions already.
func (a *placer) placeRelocation(s *pg.UpdateStmt) {
	r, t := a.relocation, a.t
	if r == nil || a.refusal != nil || t.Kind != Keyed && t.Kind != Scatter {
		return
	}
	r.possible = t.Routing.Combine && a.movable(s, r)
	a.cacheable = a.cacheable && (r.to != nil || len(a.lits) == 0) // another literal may be a time
	if !r.possible && (t.Kind == Scatter || r.to == nil) {
		a.refuse(changedKey(r.table))
		return
	}
	t.across.relocation = r
	if t.Kind == Keyed && r.to != nil {
		t.Routing.keys = append(t.Routing.keys[:len(t.Routing.keys):len(t.Routing.keys)], r.to)
		if !r.possible {
			t.Routing.Combine, t.Refusal.Reason = false, changedKey(r.table)
		}
	}
}

// movable reports whether an INSERT on another shard can do to a row what the UPDATE s does.
func (a *placer) movable(s *pg.UpdateStmt, r *relocation) bool {
	if !a.itself || a.writesView || len(s.FromClause) > 0 || s.WithClause != nil || len(a.t.Refusal.Unknown) > 0 || !a.rewritable() {
		return false
	}
	for _, n := range s.TargetList {
		t := n.GetResTarget()
		if slices.Contains(r.table.ReferredByChildren, t.Name) || len(t.Indirection) > 0 || assigned(t) == nil || sqltree.Contains(assigned(t), isSubLink) ||
			t.Name == r.table.KeyColumn() && r.to == nil && !a.settledEverywhere(assigned(t), false) {
			return false
		}
		if key := &r.table.Columns[r.table.Key]; t.Name == key.Name && assigned(t).GetSetToDefault() != nil &&
			(key.Sequence || key.Default == topology.Volatile || key.Default == topology.Stable) {
			return false
		}
	}
	for _, n := range s.ReturningList {
		if sqltree.Contains(n, func(n *pg.Node) bool { return isSubLink(n) || strings.HasPrefix(columnName(n), "old.") }) { // a new row has no old one
			return false
		}
	}
	return true
}

// assigned gives the value that SET gives to a column, nil where a sub-query gives several columns at once.
func assigned(t *pg.ResTarget) *pg.Node {
	m := t.Val.GetMultiAssignRef()
	if m == nil {
		return t.Val
	}
	if row := m.Source.GetRowExpr(); row != nil && int(m.Colno) <= len(row.Args) {
		return row.Args[m.Colno-1]
	}
	return nil
}

func (*Relocate) forText(p *planning) (Op, *Error) {
	n, err := p.parse()
	if err != nil || n.GetUpdateStmt() == nil {
		return nil, cmp.Or(err, errOtherPlan)
	}
	t := p.t
	w := relocationWriter{s: n.GetUpdateStmt(), table: t.across.relocation.table}
	w.name = w.s.Relation.Relname
	if w.s.Relation.Alias != nil {
		w.name = w.s.Relation.Alias.Aliasname
	}
	name := identifier(w.name)
	r := &Relocate{
		Table: t.across.relocation.table, home: t.across.relocation.home, place: name + ".tableoid::pg_catalog.text, " + name + ".ctid::pg_catalog.text",
	}
	r.Read = w.text(w.read())
	if w.defaults {
		r.Default = fmt.Sprintf(defaultSQL, topology.Literal(r.Table.SQL()), topology.Literal(r.Table.KeyColumn()))
	}
	r.Insert, r.Update, r.Delete = number(w.text(w.insert())), number(w.text(w.update())), number(w.text(w.delete()))
	if w.failed {
		return nil, changedKey(r.Table)
	}
	return r, nil
}

// relocationWriter writes the texts of a Relocate.
type relocationWriter struct {
	s        *pg.UpdateStmt
	table    *topology.Table
	name     string // by which the statement calls its table
	failed   bool
	defaults bool // the statement sets the shard key to DEFAULT
}

func (w *relocationWriter) text(n *pg.Node) string {
	sql, ok := sqltree.Deparse(n)
	w.failed = w.failed || !ok
	return sql
}

func (w *relocationWriter) relation() *pg.RangeVar { return proto.Clone(w.s.Relation).(*pg.RangeVar) }

func (w *relocationWriter) read() *pg.Node {
	name := identifier(w.name)
	n := sqltree.Parse("SELECT ROW(" + name + ".*)::pg_catalog.text, (0)::" + w.table.KeyType.Type() +
		"::pg_catalog.text, " + rowPlace + " FROM t FOR UPDATE OF " + name)
	s := n.GetSelectStmt()
	for _, set := range w.s.TargetList {
		if t := set.GetResTarget(); t.Name == w.table.KeyColumn() {
			key := assigned(t)
			if w.defaults = key.GetSetToDefault() != nil; w.defaults {
				key = exprOf(keyDefault)
			}
			s.TargetList[1].GetResTarget().Val.GetTypeCast().Arg.GetTypeCast().Arg = key
		}
	}
	s.FromClause = []*pg.Node{{Node: &pg.Node_RangeVar{RangeVar: w.relation()}}}
	s.WhereClause = w.s.WhereClause
	return n
}

// textRows is a sub-query of rows of a table, which the first array holds as text.
func textRows(table *topology.Table) string {
	// OFFSET 0 keeps the text from being read once for each column.
	return "(SELECT (q.r).* FROM (SELECT u.v::" + table.SQL() + " AS r FROM pg_catalog.unnest(" + arrayPlaceholder +
		"1::pg_catalog.text[]) AS u(v) OFFSET 0) AS q)"
}

// insert writes the rows as the UPDATE makes them: its SET is read by the server as it would be there.
func (w *relocationWriter) insert() *pg.Node {
	name := identifier(w.name)
	set := map[string]*pg.Node{}
	for _, n := range w.s.TargetList {
		set[n.GetResTarget().Name] = transformed(assigned(n.GetResTarget()), func(n *pg.Node) (*pg.Node, bool) {
			if c := n.GetColumnRef(); c != nil { // the rows read have the name of their table, but no schema
				c.Fields = c.Fields[max(0, len(c.Fields)-2):]
			}
			return n, false
		})
	}
	var columns, values []string
	var given []*pg.Node
	for _, c := range w.table.Columns {
		v := set[c.Name]
		if c.Generated || v.GetSetToDefault() != nil {
			continue
		}
		columns = append(columns, identifier(c.Name))
		values = append(values, name+"."+identifier(c.Name))
		given = append(given, v)
	}
	list := "" // all columns may get their defaults
	if len(columns) > 0 {
		list = "(" + strings.Join(columns, ", ") + ")"
	}
	n := sqltree.Parse("INSERT INTO t " + list + " OVERRIDING SYSTEM VALUE SELECT " + strings.Join(values, ", ") + " FROM " + textRows(w.table) + " AS " + name)
	s := n.GetInsertStmt()
	for i, v := range given {
		if v != nil {
			s.SelectStmt.GetSelectStmt().TargetList[i].GetResTarget().Val = v
		}
	}
	s.Relation, s.ReturningList = w.relation(), w.s.ReturningList
	return n
}

// found gives the condition that selects the rows that were read.
func (w *relocationWriter) found() *pg.Node {
	const tables, rows = arrayPlaceholder + "1::pg_catalog.text[]", arrayPlaceholder + "2::pg_catalog.text[]"
	name := identifier(w.name)
	return exprOf("%s.ctid = ANY (%s::pg_catalog.tid[]) AND (%s.tableoid, %s.ctid) IN (SELECT u.o::pg_catalog.oid, u.c::pg_catalog.tid"+
		" FROM ROWS FROM (pg_catalog.unnest(%s), pg_catalog.unnest(%s)) AS u(o, c))",
		name, rows, name, name, tables, rows)
}

func (w *relocationWriter) update() *pg.Node {
	s := proto.Clone(w.s).(*pg.UpdateStmt)
	s.WhereClause = w.found()
	return &pg.Node{Node: &pg.Node_UpdateStmt{UpdateStmt: s}}
}

func (w *relocationWriter) delete() *pg.Node {
	return &pg.Node{Node: &pg.Node_DeleteStmt{DeleteStmt: &pg.DeleteStmt{Relation: w.relation(), WhereClause: w.found()}}}
}

// Owner gives the shard that owns a row with the new key, which is given as text. If the table takes no row without a key, such a row stays on
// shard from, which refuses it. Of a it uses what belongs to the session (Foreign, IgnoresHold), and the
// entries: LookUp says that some are needed first.
func (r *Relocate) Owner(snap *topology.Snapshot, key []byte, null bool, from topology.ShardID, a *Args) (topology.ShardID, *Error) {
	hash, state := topology.NullKey, shardkey.OK
	switch {
	case !null && a.Foreign && r.Table.KeyType == topology.KeyText && !shardkey.IsASCII(key):
		return 0, shardkey.EncodingError()
	case !null:
		hash, state = shardkey.HashParam(r.Table.KeyType, key, false, 0, shardkey.Into(&r.Table.Columns[r.Table.Key]))
	default:
		switch shardkey.NullRuleOf(r.Table) {
		case shardkey.NullRefused:
			return 0, shardkey.NullError(r.Table)
		case shardkey.NullFails:
			return from, nil
		}
	}
	switch {
	case state != shardkey.OK:
		return 0, shardkey.ValueError(state)
	case r.home != nil && !null:
		a.Entries.Needed = true
		found, err := r.home.owners(snap, a, hash.Signed(), nil, 0)
		if err != nil || len(found) == 0 { // there is no row with which it could be co-located: the shard refuses the new key
			return from, err
		}
		return found[0], nil
	case snap.Held(hash) && !a.IgnoresHold:
		return 0, Held
	}
	return snap.Owner(hash), nil
}
