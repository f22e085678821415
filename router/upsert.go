package router

import (
	"fmt"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// Seek is for an INSERT … VALUES … ON CONFLICT whose new rows may meet rows that no global index leads to, or that have to leave their shards.
type Seek struct {
	// Find gives for each new row: its number from 0, that of the first new row with the same values, and whether the shard has a row with these.
	Find Text
	// Moves has an UPDATE for each new row, if ON CONFLICT sets the shard key. It gives the row that is met the new key.
	Moves []Text
}

// seeking holds the data that a Template keeps for its Seek.
type seeking struct {
	table   *topology.Table
	columns []string // the columns on which rows conflict
	cells   []int    // their places in a row of VALUES
	key     int      // that of the shard key, -1 if the rows that are met cannot be moved beforehand
}

// seeks reports whether an Insert has a Seek.
func (t *Template) seeks() bool {
	return t.across.seeking != nil && t.Kind == Insert && t.Routing.Combine
}

// seek prepares a Seek, if ON CONFLICT is by given values that a default would make unique, or if it may move a row that a global index finds.
func (a *insertReader) seek(c *pg.OnConflictClause) {
	if a.table == nil || a.writesView || a.insert == nil || !a.itself || !a.level.top || a.oneRow ||
		a.s.WithClause != nil || len(a.cells) == 0 || !a.rewritable() {
		return
	}
	s := &seeking{table: a.table, key: -1}
	for _, d := range a.t.Effects.Gives {
		if s.columns == nil && isArbiter(c, d.Unique) {
			s.columns = d.Unique.Columns
		}
	}
	if a.t.Routing.takesKey && a.movesAhead(c) {
		s.key = slices.Index(a.columns, a.table.Key)
	}
	if uniques, _ := a.conflicting(a.table, c); s.key >= 0 && len(uniques) > 0 {
		if _, ids := uniques[0].Table.DrawnBy(uniques[0].Unique); ids || a.t.Routing.Meets() && len(uniques) == 1 {
			s.columns = uniques[0].Unique.Columns
		}
	}
	for _, name := range s.columns {
		s.cells = append(s.cells, slices.Index(a.columns, a.table.ColumnIndex(name)))
	}
	if s.columns != nil && !slices.ContainsFunc(s.cells, a.varies) && (s.key < 0 || !a.varies(s.key)) {
		a.t.across.seeking = s
	}
}

// isArbiter reports whether ON CONFLICT looks for a row in a unique index of plain columns.
func isArbiter(c *pg.OnConflictClause, u *topology.Unique) bool {
	by := c.GetInfer().GetIndexElems()
	if len(by) == 0 {
		return c.GetInfer().GetConname() == "" || c.GetInfer().GetConname() == u.Name
	}
	return len(by) == len(u.Columns) && !slices.ContainsFunc(u.Columns, func(name string) bool { return !conflictsBy(c, name) })
}

// movesAhead reports whether DO UPDATE comes to the same if its row has the new shard key already.
func (a *insertReader) movesAhead(c *pg.OnConflictClause) bool {
	readsKey := func(n *pg.Node) bool {
		name := sqltree.Names(n.GetColumnRef().GetFields())
		at := a.table.ColumnIndex(sqltree.Last(name))
		return len(name) > 0 && name[0] != "excluded" && (at < 0 || at == a.table.Key || a.table.Columns[at].Generated)
	}
	return c.WhereClause == nil && !slices.ContainsFunc(c.TargetList, func(n *pg.Node) bool { return sqltree.Contains(n, readsKey) })
}

// varies reports whether a place in the rows of VALUES may have anything but a constant or parameter.
func (a *insertReader) varies(at int) bool {
	return at < 0 || slices.ContainsFunc(a.cells, func(row []*pg.Node) bool {
		return at >= len(row) || sqltree.Contains(row[at], func(n *pg.Node) bool {
			return n.GetFuncCall() != nil || n.GetSubLink() != nil || n.GetSetToDefault() != nil || n.GetSqlvalueFunction() != nil
		})
	})
}

// Seek gives the texts for a statement of a Template whose plan is an Upsert.
func (t *Template) Seek(sql string) (*Seek, *Error) {
	failed := &Error{Code: "XX000", Message: "the rows of the statement could not be read again"}
	tree, err := pg.Parse(sql)
	if err != nil || len(tree.Stmts) != 1 {
		return nil, failed
	}
	s, made := t.across.seeking, &Seek{}
	table := s.table.SQL()
	typed, columns, same := []string{"-1"}, []string{}, []string{} // the first row gives the values the types of the columns
	for i, name := range s.columns {
		typed = append(typed, "(NULL::"+table+")."+identifier(name))
		columns, same = append(columns, "v."+columnNumber(i+1)), append(same, "t."+identifier(name)+" = v."+columnNumber(i+1))
	}
	rows := []string{strings.Join(typed, ", ")}
	for i, row := range tree.Stmts[0].Stmt.GetInsertStmt().GetSelectStmt().GetSelectStmt().GetValuesLists() {
		readable := true
		cell := func(at int) string {
			text, ok := deparse(sqltree.Selecting(row.GetList().Items[at]).GetSelectStmt())
			readable = readable && ok
			return "(" + strings.TrimPrefix(text, "SELECT ") + ")"
		}
		var values, where []string
		for k, at := range s.cells {
			values = append(values, cell(at))
			where = append(where, identifier(s.columns[k])+" = "+values[k])
		}
		rows = append(rows, fmt.Sprintf("%d, %s", i, strings.Join(values, ", ")))
		if s.key >= 0 {
			made.Moves = append(made.Moves,
				number(fmt.Sprintf("UPDATE %s SET %s = %s WHERE %s", table, identifier(s.table.KeyColumn()), cell(s.key), strings.Join(where, " AND "))))
		}
		if !readable {
			return nil, failed
		}
	}
	made.Find = number(fmt.Sprintf("SELECT v.column1, pg_catalog.min(v.column1) OVER (PARTITION BY %[1]s), EXISTS (SELECT FROM %[2]s AS t WHERE %[3]s)"+
		" FROM (VALUES (%[4]s)) AS v WHERE ROW(%[1]s) IS NOT NULL",
		strings.Join(columns, ", "), table, strings.Join(same, " AND "), strings.Join(rows, "), (")))
	return made, nil
}

// Meet gives the shard for a new row of shard own that meets a row of shard holder. If that is own, the row has to be moved there first.
func (t *Template) Meet(own, holder topology.ShardID) (topology.ShardID, *Error) {
	switch {
	case !t.Routing.takesKey:
		return holder, nil
	case own != holder && t.across.seeking.key < 0:
		return 0, errMovesMet()
	}
	return own, nil
}
