package router

import (
	"maps"
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
)

// MERGE … ON t.email = s.email has to run where the row with that e-mail is, or else where the new row belongs. So each row of its source goes to the
// shard on which INSERT … ON CONFLICT (email) would run.

// MergesByEntries reports whether the rows of a MERGE find their shards by a global index.
func (f *Repartition) MergesByEntries() bool {
	return f.From.Compared && f.row.Template.Routing.Meets()
}

// comparedColumns gives the columns of the source that a MERGE compares with columns of its target, by the names of these. It gives nil if the join has
// any other condition. The items of sc are the target and the source.
func comparedColumns(s *pg.MergeStmt, sc *scope) map[string]int {
	compared := map[string]int{}
	for _, c := range conjuncts(s.JoinCondition) {
		e := c.GetAExpr()
		if e == nil || e.Kind != pg.A_Expr_Kind_AEXPR_OP || sqltree.Last(sqltree.Names(e.Name)) != "=" {
			return nil
		}
		var of [2]string // the column of the target, and that of the source
		for _, side := range []*pg.Node{e.Lexpr, e.Rexpr} {
			if ref, ok := sc.resolve(side); ok && ref.local && side.GetColumnRef() != nil {
				of[ref.item] = ref.name
			}
		}
		if _, twice := compared[of[0]]; twice || of[0] == "" || of[1] == "" {
			return nil
		}
		compared[of[0]] = slices.IndexFunc(sc.items[1].columns, func(c output) bool { return c.name == of[1] })
	}
	return compared
}

// mergeUnique is mergeOne for a MERGE by the columns of a global index. It must have one INSERT, which gives these columns the values of the join.
func (a *repartitioner) mergeUnique(f *Repartition, s *pg.MergeStmt) *Error {
	m, refused := a.merging, noRepartition("more than a unique value decides what is done with it", hintByRow)
	var action *pg.MergeWhenClause
	for _, n := range s.MergeWhenClauses {
		w := n.GetMergeWhenClause()
		if sqltree.Contains(n, func(n *pg.Node) bool { return n.GetSubLink() != nil }) || w.CommandType == pg.CmdType_CMD_INSERT && action != nil {
			return refused
		}
		if w.CommandType == pg.CmdType_CMD_INSERT {
			action = w
		}
	}
	given := func(column string) *pg.Node {
		at := slices.IndexFunc(action.GetTargetList(), func(n *pg.Node) bool { return n.GetResTarget().Name == column })
		if len(action.GetTargetList()) == 0 {
			at = m.table.ColumnIndex(column)
		}
		if at < 0 || at >= len(action.GetValues()) {
			return nil
		}
		return action.Values[at]
	}
	key := given(m.table.KeyColumn())
	if key == nil {
		return refused
	}
	insert := sqltree.Parse("INSERT INTO t VALUES (1) ON CONFLICT (c) DO NOTHING").GetInsertStmt()
	insert.Relation, insert.Cols, insert.Override = s.Relation, action.TargetList, action.Override
	infer := insert.OnConflictClause.Infer
	model := infer.IndexElems[0]
	infer.IndexElems = nil
	for _, name := range slices.Sorted(maps.Keys(m.unique)) {
		if m.columnOf(f, given(name)) != m.unique[name] {
			return refused
		}
		element := proto.Clone(model).(*pg.Node)
		element.GetIndexElem().Name = name
		infer.IndexElems = append(infer.IndexElems, element)
	}
	if m.computesKey(s) {
		return changedKey(m.table)
	}
	if err := a.mergeOne(f, m.byKey(f, s, key)); err != nil {
		return err
	}
	for _, t := range f.row.Template.Tables {
		if t != m.table { // a function reads it, perhaps by the key of the new row
			return refused
		}
	}
	row := insert.SelectStmt.GetSelectStmt().ValuesLists[0].GetList()
	row.Items = nil
	for _, value := range action.Values {
		row.Items = append(row.Items, transformed(value, func(n *pg.Node) (*pg.Node, bool) {
			if i := m.columnOf(f, n); i >= 0 {
				return exprOf("$%d", f.given+i+1), true
			}
			return n, false
		}))
	}
	sql, ok := sqltree.Deparse(&pg.Node{Node: &pg.Node_InsertStmt{InsertStmt: insert}})
	if !ok {
		return refused
	}
	b, n := a.inner(sql)
	b.oneRow = true
	if b.statement(n); b.t.Kind != Insert || !b.t.Routing.Meets() {
		return refused
	}
	b.t.Routing.takesKey, b.t.Routing.merges = f.row.Template.Routing.takesKey, true
	f.row = &Planned{Template: b.t, SQL: b.sql, Literals: b.lits}
	return nil
}

// computesKey reports whether an UPDATE of s sets the shard key to anything but a column.
func (m *merging) computesKey(s *pg.MergeStmt) bool {
	return slices.ContainsFunc(s.MergeWhenClauses, func(when *pg.Node) bool {
		return slices.ContainsFunc(when.GetMergeWhenClause().TargetList, func(n *pg.Node) bool {
			t := n.GetResTarget()
			return t.Name == m.table.KeyColumn() && t.Val != nil && t.Val.GetColumnRef() == nil
		})
	})
}

// byKey gives s as a MERGE by the shard key, which is the key of its new rows: all else in s must be possible on one shard, as for such a MERGE.
func (m *merging) byKey(f *Repartition, s *pg.MergeStmt, key *pg.Node) *pg.MergeStmt {
	s = proto.Clone(s).(*pg.MergeStmt)
	target := s.Relation.Relname
	if s.Relation.Alias != nil {
		target = s.Relation.Alias.Aliasname
	}
	if m.by = m.columnOf(f, key); m.by >= 0 {
		name := NumberName(m.by - len(m.columns))
		if m.by < len(m.columns) {
			name = m.columns[m.by].name
		}
		key = exprOf("%s.%s", identifier(m.source), identifier(name))
	}
	s.JoinCondition = exprOf("%s.%s = 1", identifier(target), identifier(m.table.KeyColumn()))
	s.JoinCondition.GetAExpr().Rexpr = key
	return s
}

// columnOf gives the number of the source's column that n names in an INSERT of a MERGE, -1 if it names none. Numbers from sequences are further columns.
func (m *merging) columnOf(f *Repartition, n *pg.Node) int {
	fields := sqltree.Names(n.GetColumnRef().GetFields())
	if len(fields) == 0 || len(fields) > 1 && fields[0] != m.source {
		return -1
	}
	for i := range f.Draws {
		if NumberName(i) == sqltree.Last(fields) {
			return len(m.columns) + i
		}
	}
	return slices.IndexFunc(m.columns, func(c output) bool { return c.name == sqltree.Last(fields) })
}
