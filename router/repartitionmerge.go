package router

import (
	"fmt"
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// merging is a MERGE whose source can be repartitioned. For a reference table all shards get all rows.
type merging struct {
	table   *topology.Table
	source  string // the name by which its columns are qualified
	columns []output
	by      int            // the one that is compared with the shard key; -1: none is
	unique  map[string]int // in place of by: those that are compared with the columns of a global index, by the names of these
}

// mergingBy gives the merging of a MERGE, nil where the columns of its source are not known. The items of sc are the
// target and the source.
func mergingBy(s *pg.MergeStmt, sc *scope, table *topology.Table) *merging {
	source := sc.items[1]
	if source.open || len(source.relations) != 1 || slices.ContainsFunc(source.columns, func(c output) bool { return c.name == "" }) {
		return nil
	}
	if table.Kind.Replicated() {
		return &merging{table: table, source: source.relations[0].name, columns: source.columns, by: -1}
	}
	for _, c := range conjuncts(s.JoinCondition) {
		e := c.GetAExpr()
		if e == nil || e.Kind != pg.A_Expr_Kind_AEXPR_OP || sqltree.Last(sqltree.Names(e.Name)) != "=" {
			continue
		}
		for _, sides := range [][2]*pg.Node{{e.Lexpr, e.Rexpr}, {e.Rexpr, e.Lexpr}} {
			key, ok := sc.resolve(sides[0])
			if !ok || key.node != sc.items[0].relations[0].key() {
				continue
			}
			if by, ok := sc.resolve(sides[1]); ok && by.local && by.item == 1 {
				at := slices.IndexFunc(source.columns, func(c output) bool { return c.name == by.name })
				return &merging{table: table, source: source.relations[0].name, columns: source.columns, by: at}
			}
		}
	}
	return &merging{table: table, source: source.relations[0].name, columns: source.columns, by: -1, unique: comparedColumns(s, sc)}
}

// planMergeRepartition gives a MERGE a Repartition where it would be refused without one: the rows of its source go to the shards that own their keys.
func (a *repartitioner) planMergeRepartition(s *pg.MergeStmt) {
	if s == nil || a.merging == nil || s.WithClause != nil || len(s.ReturningList) > 0 || !a.mayRepartition() {
		return
	}
	stored := false // the MERGE asks where rows are stored, or for rows of the target that no row of the source meets
	sqltree.WalkMessage(s.ProtoReflect(), func(n *pg.Node) {
		fields := sqltree.Names(n.GetColumnRef().GetFields())
		stored = stored || len(fields) > 2 || len(fields) > 0 && systemColumns[sqltree.Last(fields)] ||
			n.GetMergeWhenClause().GetMatchKind() == pg.MergeMatchKind_MERGE_WHEN_NOT_MATCHED_BY_SOURCE
	})
	if stored {
		return
	}
	if f, refused := a.makeMergeRepartition(s); refused == nil {
		a.runByRepartition(f)
	}
}

func (a *repartitioner) makeMergeRepartition(s *pg.MergeStmt) (*Repartition, *Error) {
	f := a.newRepartition()
	f.From.Compared = true
	s = proto.Clone(s).(*pg.MergeStmt)
	if !a.merging.nameScalar(s) {
		return nil, noRepartition("a sub-query uses the name of its source", "Use the name of the source's column.")
	}
	if a.merging.number(f, s); len(f.Draws) > 0 && a.merging.whole(s) {
		return nil, noRepartition("it uses the whole row of its source beside numbers from sequences", "Name the columns of the source.")
	}
	if slices.ContainsFunc(f.Draws, func(d Draw) bool { return a.disturbs(d.Sequence) }) {
		return nil, errCurrentDefault
	}
	source := selectOf("SELECT * FROM t")
	source.FromClause = []*pg.Node{proto.Clone(s.SourceRelation).(*pg.Node)}
	if _, _, refused := a.feedQuery(f, source, 0); refused != nil {
		return nil, refused
	}
	switch m := a.merging; {
	case (m.by >= 0 || m.table.Kind.Replicated()) && a.mergeOne(f, s) == nil:
	case m.unique != nil && a.mergeUnique(f, s) == nil:
	case !a.mergeLocated(f, s, source):
		return nil, noRepartition("more than its key decides what is done with it", hintByRow)
	}
	s = a.merging.from(s, selectOf(fmt.Sprintf("SELECT "+targetsPlaceholder+" FROM "+sourcePlaceholder+" AS "+rowsAlias, 0, 0)))
	f.Params = renumber(s)
	var ok bool
	if f.SQL, ok = sqltree.Deparse(&pg.Node{Node: &pg.Node_MergeStmt{MergeStmt: s}}); !ok {
		return nil, noRepartition("its text cannot be written anew", hintByRow)
	}
	return f, nil
}

// mergeOne plans the MERGE of one row. That says where each row goes, and proves that the rest of the statement needs one shard only.
func (a *repartitioner) mergeOne(f *Repartition, s *pg.MergeStmt) *Error {
	row := selectOf("SELECT")
	for i, c := range a.merging.columns {
		value := exprOf("$%d", f.given+i+1)
		if i == a.merging.by {
			value = exprOf("$%d::%s", f.given+i+1, a.merging.table.KeyType.Type())
		}
		row.TargetList = append(row.TargetList, pg.MakeResTargetNodeWithNameAndVal(c.name, value, 0))
	}
	for i := range f.Draws {
		value := exprOf("$%d::bigint", f.given+len(a.merging.columns)+i+1)
		row.TargetList = append(row.TargetList, pg.MakeResTargetNodeWithNameAndVal(NumberName(i), value, 0))
	}
	sql, ok := sqltree.Deparse(&pg.Node{Node: &pg.Node_MergeStmt{MergeStmt: a.merging.from(s, row)}})
	if !ok {
		return noRepartition("its text cannot be written anew", hintByRow)
	}
	b, n := a.inner(sql)
	b.oneRow = true
	b.statement(n)
	switch {
	case b.t.Kind == Reject && b.t.Refusal.Reason != nil:
		return b.t.Refusal.Reason
	case b.t.Kind != Keyed && (b.t.Kind != All || a.merging.by >= 0):
		return noRepartition("more than its key decides what is done with it", hintByRow)
	}
	f.row = &Planned{Template: b.t, SQL: b.sql, Literals: b.lits}
	return nil
}

// nameScalar puts the column in the place of the source's name, if the source is a function that returns scalars. The name of such a function is
// its value, while the name of the sub-query that replaces it is a row. nameScalar returns false if a sub-query has the name, and may mean another thing by it.
func (m *merging) nameScalar(s *pg.MergeStmt) (ok bool) {
	source := s.SourceRelation
	if fn := source.GetRangeFunction(); fn == nil || len(fn.Coldeflist) > 0 || len(m.columns) != 1 {
		return true
	}
	hidden := m.columns[0].name == m.source || m.table.ColumnIndex(m.source) >= 0 // the name of a column comes first
	isSource := func(n *pg.Node) bool {
		fields := n.GetColumnRef().GetFields()
		return len(fields) > 0 && fields[0].GetString_().GetSval() == m.source &&
			(len(fields) == 1 && !hidden || len(fields) == 2 && fields[1].GetAStar() != nil)
	}
	ok, s.SourceRelation = true, nil
	sqltree.WalkMessage(s.ProtoReflect(), func(n *pg.Node) {
		ok = ok && (n.GetSubLink() == nil || !sqltree.Contains(n.GetSubLink().Subselect, isSource))
	})
	sqltree.WalkMessage(s.ProtoReflect(), func(n *pg.Node) {
		if isSource(n) {
			n.GetColumnRef().Fields = []*pg.Node{pg.MakeStrNode(m.source), pg.MakeStrNode(m.columns[0].name)}
		}
	})
	s.SourceRelation = source
	return ok
}

// from gives s with rows as its source. The columns keep their names.
func (m *merging) from(s *pg.MergeStmt, rows *pg.SelectStmt) *pg.MergeStmt {
	s = proto.Clone(s).(*pg.MergeStmt)
	s.SourceRelation = &pg.Node{Node: &pg.Node_RangeSubselect{RangeSubselect: &pg.RangeSubselect{
		Subquery: &pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: rows}}, Alias: &pg.Alias{Aliasname: m.source},
	}}}
	return s
}

// number gives new rows the numbers that their table would draw from sequences. These come as further columns of the source, one for each of its rows.
func (m *merging) number(f *Repartition, s *pg.MergeStmt) {
	for _, n := range s.MergeWhenClauses {
		w := n.GetMergeWhenClause()
		if w.CommandType != pg.CmdType_CMD_INSERT {
			continue
		}
		for i := 0; len(w.TargetList) < min(len(w.Values), len(m.table.Columns)); i++ {
			w.TargetList = append(w.TargetList, pg.MakeResTargetNodeWithName(m.table.Columns[i].Name, -1))
		}
		for i, c := range m.table.Columns {
			d, draws := drawOf(m.table, i)
			at := slices.IndexFunc(w.TargetList, func(n *pg.Node) bool { return n.GetResTarget().Name == c.Name })
			if !draws || at >= 0 && w.Values[at].GetSetToDefault() == nil {
				continue
			}
			if at < 0 {
				at, w.TargetList, w.Values = len(w.Values), append(w.TargetList, pg.MakeResTargetNodeWithName(c.Name, -1)), append(w.Values, nil)
			}
			w.Values[at] = pg.MakeColumnRefNode([]*pg.Node{pg.MakeStrNode(m.source), pg.MakeStrNode(NumberName(len(f.Draws)))}, -1)
			if f.Draws = append(f.Draws, d); c.Always {
				w.Override = pg.OverridingKind_OVERRIDING_SYSTEM_VALUE
			}
		}
	}
}

// whole reports whether the actions of a MERGE use the row of its source as one value, or all of its columns.
func (m *merging) whole(s *pg.MergeStmt) (whole bool) {
	others := proto.Clone(s).(*pg.MergeStmt)
	others.SourceRelation = nil
	sqltree.WalkMessage(others.ProtoReflect(), func(n *pg.Node) {
		ref := n.GetColumnRef()
		whole = whole || ref != nil && (ref.Fields[len(ref.Fields)-1].GetAStar() != nil ||
			len(ref.Fields) == 1 && sqltree.Names(ref.Fields)[0] == m.source &&
				!slices.ContainsFunc(m.columns, func(c output) bool { return c.name == m.source }))
	})
	return whole
}

// NumberName is the name of a column of numbers from a sequence, behind those of a MERGE's source.
func NumberName(i int) string { return fmt.Sprintf("number%d of shardproxy", i+1) }

// withSource moves the WITH of a MERGE into its source, if nothing else uses it. So each shard can get its own rows of the source.
func withSource(s *pg.MergeStmt) {
	with, source := s.WithClause, s.SourceRelation
	if with == nil || source == nil || slices.ContainsFunc(with.Ctes, func(n *pg.Node) bool { return n.GetCommonTableExpr().Ctequery.GetSelectStmt() == nil }) {
		return
	}
	name, alias := "", source.GetRangeSubselect().GetAlias()
	if v := source.GetRangeVar(); v != nil {
		if name, alias = v.Relname, v.Alias; alias == nil {
			alias = &pg.Alias{Aliasname: v.Relname}
		}
	}
	others := proto.Clone(s).(*pg.MergeStmt)
	others.WithClause, others.SourceRelation = nil, nil
	used := false
	sqltree.WalkMessage(others.ProtoReflect(), func(n *pg.Node) { used = used || n.GetRangeVar() != nil })
	if used || alias == nil || name == "" && source.GetRangeSubselect() == nil {
		return
	}
	query := selectOf("SELECT * FROM t")
	query.WithClause, query.FromClause = with, []*pg.Node{source}
	s.WithClause = nil
	s.SourceRelation = &pg.Node{Node: &pg.Node_RangeSubselect{RangeSubselect: &pg.RangeSubselect{
		Subquery: &pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: query}}, Alias: &pg.Alias{Aliasname: alias.Aliasname},
	}}}
}
