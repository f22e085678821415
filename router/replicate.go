package router

import (
	"fmt"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// Replicate runs a statement that writes a reference table and would do something else on each shard, for example because of now() or random(), or of
// the rows that it reads.
// One shard runs it. The others are given the rows that it wrote there.
type Replicate struct {
	First  Text // gives each row as text behind the columns of the client's RETURNING
	Others Text // takes these rows as an array of text
	Table  *topology.Table
	Lock   string // SQL that each shard runs first, or ""
}

// replay prepares a Replicate for statement n, whose effects would differ between shards. Where that cannot be done it returns a hint for the
// client.
func (a *placer) replay(n *pg.Node) (hint string) {
	const give = "Give the values in the statement."
	if n.GetMergeStmt() != nil {
		return "Use INSERT … ON CONFLICT, UPDATE or DELETE in place of MERGE."
	}
	target, set := writes(n)
	if target == nil {
		return give
	}
	table, view := a.writtenTable(target, fires(n))
	if !a.itself || a.oneRow || len(a.copies) != 1 || table != a.copies[0] || a.t.Traits.First || a.t.State.Pin ||
		a.t.State.CallsSetConfig() || len(a.t.Refusal.Unknown) > 0 ||
		!a.env.StdStrings || a.newer || strings.Contains(strings.ToLower(a.sql), arrayPlaceholder) {
		return give
	}
	if hint = a.triggering().copiable(table, fires(n)); hint != "" {
		return hint
	}
	if view != nil {
		if table = a.asTable(view); table == nil || !keepsPrimary(view.table, view.targets(set)) {
			return "Write the table below the view, or give the values in the statement."
		}
	}
	switch {
	case n.GetInsertStmt() != nil && len(set) == 0, keepsPrimary(table, set):
	case n.GetInsertStmt() != nil, !table.Partitioned && a.hasChildren(table):
		return "Give the table a primary key that the statement does not set, or the values in the statement."
	case len(n.GetUpdateStmt().GetFromClause()) > 0 && slices.ContainsFunc(n.GetUpdateStmt().ReturningList, isBareStar):
		return "Name the tables in RETURNING: table.*"
	}
	a.t.across.replicated = table
	return ""
}

// TableRead is a reference table that a write of reference tables reads. Each shard has a snapshot of its own, so the shards may see different rows.
type TableRead struct {
	Table   *topology.Table
	Written bool // the statement may also change it
}

// planUniformWrite plans a write of reference tables that does the same on every shard, provided that all shards read the same rows. A Replicate reads them
// once. Without a Replicate, the executor has to make sure of Routing.Reads.
func (a *placer) planUniformWrite(n *pg.Node) {
	if len(a.copiesRead) == 0 || a.refusal != nil {
		return
	}
	written := a.schema.Referring(a.copies)
	for _, table := range a.copiesRead {
		a.t.Routing.Reads = append(a.t.Routing.Reads, TableRead{table, slices.Contains(written, table)})
	}
	slices.SortFunc(a.t.Routing.Reads, func(x, y TableRead) int { return strings.Compare(x.Table.SQL(), y.Table.SQL()) }) // the order of their locks
	// A primary key does not cover child tables.
	if table := a.copies[0]; len(stored(table)) > 0 && (table.Partitioned || !a.hasChildren(table)) {
		a.replay(n)
	}
}

// keepsPrimary reports whether the primary key finds the rows on the other shards that a statement with this SET list has changed.
func keepsPrimary(table *topology.Table, set []*pg.Node) bool {
	return len(table.Primary) > 0 && !slices.ContainsFunc(set, func(n *pg.Node) bool { return slices.Contains(table.Primary, n.GetResTarget().GetName()) })
}

// hasChildren reports whether other tables inherit from a table, or are its partitions.
func (a *catalog) hasChildren(table *topology.Table) bool {
	for _, t := range a.schema.Tables {
		if t.Parent == table.TableName {
			return true
		}
	}
	return false
}

// isBareStar reports whether an item of a select list is * without the name of a table.
func isBareStar(n *pg.Node) bool {
	return isStar(n) && len(n.GetResTarget().GetVal().GetColumnRef().GetFields()) == 1
}

// writes gives the table that a statement writes, and its SET list.
func writes(n *pg.Node) (target *pg.RangeVar, set []*pg.Node) {
	switch v := n.GetNode().(type) {
	case *pg.Node_InsertStmt:
		return v.InsertStmt.Relation, v.InsertStmt.OnConflictClause.GetTargetList()
	case *pg.Node_UpdateStmt:
		return v.UpdateStmt.Relation, v.UpdateStmt.TargetList
	case *pg.Node_DeleteStmt:
		return v.DeleteStmt.Relation, nil
	}
	return nil, nil
}

func (op *Replicate) forText(p *planning) (Op, *Error) {
	n, err := p.parse()
	if err != nil {
		return nil, err
	}
	target, set := writes(n)
	name := target.Relname
	if target.Alias != nil {
		name = target.Alias.Aliasname
	}
	row := sqltree.Parse("SELECT ROW(" + identifier(name) + ".*)::pg_catalog.text").GetSelectStmt().TargetList
	table, others, lock := op.Table, "", ""
	rows, same := textRows(table), samePrimary(table)
	byText := n.GetInsertStmt() == nil && !keepsPrimary(table, set)
	if byText { // no other transaction may change rows between the look for a text and the write
		rows, same = rowsByText(table), "t.tableoid = x."+ownPrefix+"table AND t.ctid = x."+ownPrefix+"at"
		lock = "LOCK TABLE " + table.SQL() + " IN SHARE ROW EXCLUSIVE MODE"
	}
	switch v := n.GetNode().(type) {
	case *pg.Node_InsertStmt:
		v.InsertStmt.ReturningList = append(v.InsertStmt.ReturningList, row...)
		others = replayInsert(table, len(set) > 0)
	case *pg.Node_UpdateStmt:
		if byText {
			row = joinOld(v.UpdateStmt, table, identifier(name))
		}
		v.UpdateStmt.ReturningList = append(v.UpdateStmt.ReturningList, row...)
		others = "UPDATE " + table.SQL() + " AS t SET " + setAll(table, "x") + " FROM " + rows + " AS x WHERE " + same
	case *pg.Node_DeleteStmt:
		if byText {
			row = sqltree.Parse("SELECT ARRAY[ROW(" + identifier(name) + ".*)::pg_catalog.text]::pg_catalog.text").GetSelectStmt().TargetList
		}
		v.DeleteStmt.ReturningList = append(v.DeleteStmt.ReturningList, row...)
		others = "DELETE FROM " + table.SQL() + " AS t USING " + rows + " AS x WHERE " + same
	}
	first, ok := sqltree.Deparse(n)
	if !ok {
		return nil, &Error{
			Code: codeNotSupported, Message: "the statement cannot be written anew for its table's other copies", Hint: "Give the values in the statement.",
		}
	}
	return &Replicate{Table: table, First: number(first), Others: number(others), Lock: lock}, nil
}

// joinOld joins each row of an UPDATE with its version from before the statement.
// It gives the column for RETURNING that has both versions, as an array of texts. name is that of the table in the statement.
func joinOld(s *pg.UpdateStmt, table *topology.Table, name string) []*pg.Node {
	const old = ownPrefix + "old"
	join := sqltree.Parse(fmt.Sprintf("SELECT %[1]s.*, ARRAY[%[2]s_row, ROW(%[1]s.*)::pg_catalog.text]::pg_catalog.text "+
		"FROM (SELECT o.tableoid, o.ctid, ROW(o.*)::pg_catalog.text FROM %[3]s AS o) AS %[2]s(%[2]s_table, %[2]s_at, %[2]s_row) "+
		"WHERE %[1]s.tableoid = %[2]s_table AND %[1]s.ctid = %[2]s_at", name, old, table.SQL())).GetSelectStmt()
	for i, n := range s.ReturningList {
		if isBareStar(n) {
			s.ReturningList[i] = join.TargetList[0]
		}
	}
	s.FromClause = append(s.FromClause, join.FromClause...)
	s.WhereClause = pg.MakeBoolExprNode(pg.BoolExprType_AND_EXPR, slices.Concat(conjuncts(s.WhereClause), conjuncts(join.WhereClause)), -1)
	return join.TargetList[1:]
}

// rowsByText is textRows for rows that no primary key finds. Each text is an array of the old row and, for UPDATE, the new one. The sub-query gives the new
// row, and the place of one row with the old text. Of equal rows, each is taken once.
func rowsByText(table *topology.Table) string {
	return fmt.Sprintf("(WITH w AS (SELECT v[1] AS was, v[2]::%[1]s AS r, pg_catalog.row_number() OVER (PARTITION BY v[1]) AS n "+
		"FROM pg_catalog.unnest(%[2]s1::pg_catalog.text[]) AS u(pair), CAST(pair AS pg_catalog.text[]) AS v) "+
		"SELECT (w.r).*, o.of AS %[3]stable, o.at AS %[3]sat FROM w JOIN (SELECT q.*, pg_catalog.row_number() OVER (PARTITION BY q.was) AS n "+
		"FROM (SELECT k.tableoid, k.ctid, ROW(k.*)::pg_catalog.text FROM %[1]s AS k) AS q(of, at, was)"+
		" WHERE q.was IN (SELECT w.was FROM w)) AS o USING (was, n))",
		table.SQL(), arrayPlaceholder, ownPrefix)
}

func replayInsert(table *topology.Table, upsert bool) string {
	var columns, values, primary []string
	for _, c := range table.Columns {
		if !c.Generated {
			columns, values = append(columns, identifier(c.Name)), append(values, "x."+identifier(c.Name))
		}
	}
	sql := "INSERT INTO " + table.SQL() + " (" + strings.Join(columns, ", ") + ") OVERRIDING SYSTEM VALUE SELECT " +
		strings.Join(values, ", ") + " FROM " + textRows(table) + " AS x"
	if !upsert {
		return sql
	}
	for _, name := range table.Primary {
		primary = append(primary, identifier(name))
	}
	return sql + " ON CONFLICT (" + strings.Join(primary, ", ") + ") DO UPDATE SET " + setAll(table, "excluded")
}

// setAll gives the SET list that copies all columns that an UPDATE can change from the relation from.
func setAll(table *topology.Table, from string) string {
	var list []string
	for _, c := range table.Columns {
		if !c.Generated && !c.Always {
			list = append(list, identifier(c.Name)+" = "+from+"."+identifier(c.Name))
		}
	}
	return strings.Join(list, ", ")
}

func samePrimary(table *topology.Table) string {
	var list []string
	for _, name := range table.Primary {
		list = append(list, "t."+identifier(name)+" = x."+identifier(name))
	}
	return strings.Join(list, " AND ")
}
