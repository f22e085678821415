package router

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
)

// locating turns a MERGE with any join into one by the shard key. A query joins source and target first.
// It gives each row of the source once for each shard key that the row meets. A row that meets none comes with the key that its INSERT stores.
//
//	USING s ON t.id = s.id   →   USING (s, with the keys) ON t.id = s.id AND t.key IS NOT DISTINCT FROM s."key of shardproxy"
type locating struct {
	*repartitioner
	s      *pg.MergeStmt
	target string // the name by which its columns are qualified
	failed bool   // the keys cannot be known before the MERGE runs
}

// The columns that the query adds to the source.
const (
	locatedKey = `"key of shardproxy"`     // of the rows that the source's row meets, or else writtenKey
	writtenKey = `"new key of shardproxy"` // that the action stores
	locatedMet = `"met of shardproxy"`     // true or NULL
	locatedRow = `"row of shardproxy"`     // the number of the source's row
)

// mergeLocated plans the query and the MERGE of one row, and adds the key to the join of s.
// The fence stops the INSERT of a row whose partner has just gone.
func (a *repartitioner) mergeLocated(f *Repartition, s *pg.MergeStmt, source *pg.SelectStmt) bool {
	m := a.merging
	l := &locating{repartitioner: a, s: s, target: cmp.Or(s.Relation.Alias.GetAliasname(), s.Relation.Relname)}
	if !m.table.Kind.ByKey() || m.source == "" || m.whole(s) {
		return false
	}
	query := l.query(source)
	if l.failed {
		return false
	}
	if _, _, refused := a.feedQuery(f, query, 0); refused != nil {
		return false
	}
	m.by, m.columns = len(m.columns), append(slices.Clip(m.columns), output{name: strings.Trim(locatedKey, `"`)}, output{name: strings.Trim(writtenKey, `"`)})
	if a.mergeOne(f, l.withParams(f.given+m.by+1)) != nil {
		return false
	}
	if t := f.row.Template; len(t.Tables) == 1 {
		t.Refusal.Reason = changedKey(m.table)
	}
	l.joinBy(s, identifier(m.source)+"."+locatedKey)
	return true
}

// query returns the rows of the source, with locatedKey and writtenKey behind their columns.
func (l *locating) query(source *pg.SelectStmt) *pg.SelectStmt {
	var columns, keys, inserts string
	for _, c := range l.merging.columns {
		columns += identifier(c.name) + ", "
	}
	set, joined := locatedKey, ""
	for _, n := range l.s.MergeWhenClauses {
		w := n.GetMergeWhenClause()
		switch key := l.keyIn(w); {
		case w.MatchKind != pg.MergeMatchKind_MERGE_WHEN_MATCHED:
			value, when := l.inserted(w), " WHEN "+l.text(cmp.Or(w.Condition, exprOf("true")))+" THEN "
			if keys == "" && w.Condition == nil && l.joinsBy(key) {
				joined = value
			}
			keys, inserts = keys+when+value, inserts+when+fmt.Sprint(w.CommandType == pg.CmdType_CMD_INSERT)
		case key != nil && !l.isKey(key):
			value := l.asKey(key)
			l.failed = l.failed || l.merging.columnOf(new(Repartition), key) < 0 || set != locatedKey && set != value
			set = value
		}
	}
	from, ok := deparse(source)
	if joined != "" {
		from = fmt.Sprintf("SELECT *, %s AS %s, true AS %s FROM (%s) AS %s", joined, locatedKey, locatedMet, from, identifier(l.merging.source))
	} else {
		from = l.join(from)
	}
	if l.failed = l.failed || !ok; l.failed {
		return nil
	}
	const met = "CASE WHEN " + locatedMet + " THEN "
	return selectOf("SELECT " + columns + met + locatedKey + keys + " END AS " + locatedKey + ", " + met + set + keys + " END AS " + writtenKey +
		" FROM (" + from + ") AS " + identifier(l.merging.source) + " WHERE " + met + "true" + inserts + " END")
}

// join returns the SQL that finds the keys which each row of the source meets.
func (l *locating) join(source string) string {
	table, columns := l.merging.table, ""
	g := newGatherer(l.placer)
	on := sqltree.Selecting(l.s.JoinCondition).ProtoReflect()
	g.noteWholes(on)
	l.failed = l.failed || g.wholes[l.target]
	used := g.usedIn(on, nil)
	for _, c := range table.Columns {
		if used.has(l.target, c.Name) {
			columns += identifier(c.Name) + ", "
		}
	}
	from := table.SQL()
	if !l.s.Relation.Inh {
		from = "ONLY " + from
	}
	const each = locatedRow + ", " + locatedKey
	return fmt.Sprintf("SELECT DISTINCT ON ("+each+") %[1]s.*, "+locatedKey+", "+locatedMet+
		" FROM (SELECT *, pg_catalog.row_number() OVER () AS "+locatedRow+" FROM (%[2]s) AS s) AS %[1]s"+
		" LEFT JOIN (SELECT %[3]s AS "+locatedKey+", true AS "+locatedMet+" FROM %[4]s) AS %[5]s ON %[6]s ORDER BY "+each,
		identifier(l.merging.source), source, columns+identifier(table.KeyColumn()), from, identifier(l.target), l.text(l.s.JoinCondition))
}

// withParams returns the MERGE with parameters for the keys: locatedKey has this number, and writtenKey the next.
func (l *locating) withParams(number int) *pg.MergeStmt {
	table, s := l.merging.table, proto.Clone(l.s).(*pg.MergeStmt)
	s.JoinCondition = replaced(exprOf("$1 IS TRUE"), s.JoinCondition) // only the added key shall place the row
	l.joinBy(s, fmt.Sprintf("$%d::%s", number, table.KeyType.Type()))
	for _, n := range s.MergeWhenClauses {
		w, written := n.GetMergeWhenClause(), exprOf("$%d::%s", number+1, table.KeyType.Type())
		if key := l.keyIn(w); key != nil {
			key.Node = written.Node
		} else if w.CommandType == pg.CmdType_CMD_INSERT {
			w.TargetList, w.Values = append(w.TargetList, pg.MakeResTargetNodeWithName(table.KeyColumn(), -1)), append(w.Values, written)
		}
	}
	return s
}

// joinBy adds to the join of s that the target has a certain shard key.
func (l *locating) joinBy(s *pg.MergeStmt, key string) {
	same := exprOf("%s.%s IS NOT DISTINCT FROM %s", identifier(l.target), identifier(l.merging.table.KeyColumn()), key)
	s.JoinCondition = conjunction(append(conjuncts(s.JoinCondition), same))
}

// joinsBy reports whether the join compares the shard key with a value that has the key's type. The target need not be read then.
func (l *locating) joinsBy(value *pg.Node) bool {
	if value.GetTypeCast() == nil {
		return false
	}
	name, _ := typeName(value.GetTypeCast().TypeName)
	is := func(key, other *pg.Node) bool {
		return l.isKey(key) && proto.Equal(sqltree.Unlocated(other), sqltree.Unlocated(value))
	}
	return keyTypeNamed(name) == l.merging.table.KeyType && slices.ContainsFunc(conjuncts(l.s.JoinCondition), func(n *pg.Node) bool {
		e := n.GetAExpr()
		return e.GetKind() == pg.A_Expr_Kind_AEXPR_OP && l.operator(e.Name) == "=" && (is(e.Lexpr, e.Rexpr) || is(e.Rexpr, e.Lexpr))
	})
}

// isKey reports whether n names the shard key of the target.
func (l *locating) isKey(n *pg.Node) bool {
	key := l.merging.table.KeyColumn()
	return bareName(n) == key || slices.Equal(sqltree.Names(n.GetColumnRef().GetFields()), []string{l.target, key})
}

// keyIn returns the value that an action gives to the shard key, nil for none.
func (l *locating) keyIn(w *pg.MergeWhenClause) *pg.Node {
	at := slices.IndexFunc(w.TargetList, func(n *pg.Node) bool { return n.GetResTarget().Name == l.merging.table.KeyColumn() })
	switch {
	case at < 0:
		return nil
	case at < len(w.Values):
		return w.Values[at]
	}
	return w.TargetList[at].GetResTarget().Val
}

// inserted returns the SQL of the shard key that an action of WHEN NOT MATCHED stores.
func (l *locating) inserted(w *pg.MergeWhenClause) string {
	table, key := l.merging.table, l.keyIn(w)
	if key == nil || hasDefault(key) {
		l.failed = l.failed || w.CommandType == pg.CmdType_CMD_INSERT && table.Columns[table.Key].Default != 0
		return "NULL"
	}
	l.failed = l.failed || key.GetColumnRef() != nil && l.merging.columnOf(new(Repartition), key) < 0 // a number of a sequence comes later
	return l.asKey(key)
}

func (l *locating) asKey(value *pg.Node) string {
	return l.text(value) + "::" + l.merging.table.KeyType.Type()
}

// text returns the SQL of an expression that both the query and the MERGE evaluate. They must get the same value.
func (l *locating) text(n *pg.Node) string {
	sql, ok := sqltree.Deparse(sqltree.Selecting(n))
	l.failed = l.failed || !ok || !l.settledEverywhere(n, false)
	return "(" + strings.TrimPrefix(sql, "SELECT ") + ")"
}
