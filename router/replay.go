package router

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// Replay runs a statement that writes a reference table and would do something else on each shard, for example because of now() or random().
// One shard runs it. The others are given the rows that it wrote there.
type Replay struct {
	First  Numbered // gives each row as text behind the columns of the client's RETURNING
	Others Numbered // takes these rows as an array of text
}

// Guards reports whether the table has triggers, which must not fire on the other shards for the rows that these are given.
func (t *Template) Guards() bool {
	return t.replayed != nil && t.replayed.Triggers || t.Extends != nil && t.Extends.Table.Triggers
}

// Replays reports whether a statement of kind All is run by a Replay, where there are several shards.
func (t *Template) Replays() bool { return t.replayed != nil }

// replay prepares a Replay for statement n, whose effects would differ between shards. Where that cannot be done it returns a hint for the
// client.
func (a *placer) replay(n *pg.Node) (hint string) {
	const give = "Give the values in the statement."
	target, set := writes(n)
	if target == nil {
		return give
	}
	table, _ := a.table(target)
	if !a.itself || a.oneRow || len(a.copies) != 1 || table != a.copies[0] || a.t.First || a.t.Pin || a.t.Config || len(a.t.Unknown) > 0 ||
		!a.env.StdStrings || a.newer || strings.Contains(strings.ToLower(a.sql), arrayMark) {
		return give
	}
	if hint = a.triggering().copiable(table, fires(n)); hint != "" {
		return hint
	}
	switch {
	case n.GetInsertStmt() != nil && len(set) == 0:
	case len(table.Primary) == 0:
		return "Give the table a primary key, or the values in the statement."
	case slices.ContainsFunc(set, func(n *pg.Node) bool { return slices.Contains(table.Primary, n.GetResTarget().GetName()) }):
		return "Set the primary key in a statement of its own."
	}
	a.t.replayed = table
	return ""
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

// Replay gives the texts for a statement of a Template that Replays.
func (t *Template) Replay(sql string) (*Replay, *Error) {
	tree, err := pg.Parse(sql)
	if err != nil || len(tree.Stmts) != 1 {
		return nil, &Error{Code: "XX000", Message: "the statement could not be read again"}
	}
	n := proto.Clone(tree.Stmts[0].Stmt).(*pg.Node)
	target, set := writes(n)
	name := target.Relname
	if target.Alias != nil {
		name = target.Alias.Aliasname
	}
	row := parsed("SELECT ROW(" + identifier(name) + ".*)::pg_catalog.text").GetSelectStmt().TargetList
	others := ""
	switch v := n.GetNode().(type) {
	case *pg.Node_InsertStmt:
		v.InsertStmt.ReturningList = append(v.InsertStmt.ReturningList, row...)
		others = replayInsert(t.replayed, len(set) > 0)
	case *pg.Node_UpdateStmt:
		v.UpdateStmt.ReturningList = append(v.UpdateStmt.ReturningList, row...)
		others = "UPDATE " + fullName(t.replayed) + " AS t SET " + setAll(t.replayed, "x") + " FROM " + textRows(t.replayed) + " AS x WHERE " + samePrimary(t.replayed)
	case *pg.Node_DeleteStmt:
		v.DeleteStmt.ReturningList = append(v.DeleteStmt.ReturningList, row...)
		others = "DELETE FROM " + fullName(t.replayed) + " AS t USING " + textRows(t.replayed) + " AS x WHERE " + samePrimary(t.replayed)
	}
	first, ok := deparsed(n)
	if !ok {
		return nil, &Error{Code: codeNotSupported, Message: "the statement cannot be written anew for its table's other copies", Hint: "Give the values in the statement."}
	}
	return &Replay{First: number(first), Others: number(others)}, nil
}

func replayInsert(table *topology.Table, upsert bool) string {
	var columns, values, primary []string
	for _, c := range table.Columns {
		if !c.Generated {
			columns, values = append(columns, identifier(c.Name)), append(values, "x."+identifier(c.Name))
		}
	}
	sql := "INSERT INTO " + fullName(table) + " (" + strings.Join(columns, ", ") + ") OVERRIDING SYSTEM VALUE SELECT " + strings.Join(values, ", ") + " FROM " + textRows(table) + " AS x"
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
