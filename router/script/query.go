package script

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// Query is a statement of SQL within a routine. An expression is the SELECT that computes it.
type Query struct {
	SQL  string
	Tree *pg.Node

	// Parse leaves the other fields empty.
	Refs      []Ref    // in the order of the text
	Command   string   // INSERT, UPDATE, DELETE, MERGE, SELECT, or "" for any other statement
	Unlimited bool     // it is a SELECT to whose end a LIMIT can be added
	Bare      bool     // it only selects Refs[0]
	Controls  bool     // it ends or changes the transaction, or is a COPY or SELECT INTO a table
	Sets      string   // the parameter of a SET or RESET
	Collates  bool     // it may order texts, or fold their case
	Skips     bool     // it may leave a part of an expression uncomputed
	Locks     bool     // it has FOR UPDATE or the like
	Writes    bool     // it is a write, or has one in its WITH
	Arbiters  []string // the columns of ON CONFLICT
	Alters    Alteration
	Invokes   *Invocation

	Relations  []topology.TableName // as they are written
	CallsByRow bool                 // it may call a function for each row, and not only once in FROM
	Opaque     bool                 // a function in FROM gives columns whose names are not known
	names      map[string]int       // how often a name stands in the text, other than as the first name of a Ref
	from       bool                 // there are columns
}

// Ref is a name or a parameter in a Query, which may be a variable.
type Ref struct {
	Start, End int
	Names      []string // such as r and id, $1, or r and *
	Expands    bool     // a star here stands for several values
	Heading    string   // the name that it gives a column of the result, or ""
	ColumnEnd  int      // where the expression of that column ends
}

// ReadQuery reads one statement. It returns nil if the grammar does not know it.
func ReadQuery(sql string) *Query {
	q := &Query{SQL: sql, Tree: sqltree.One(sql)}
	if q.Tree == nil {
		return nil
	}
	q.describe()
	return q
}

// describe fills the fields that follow from SQL and Tree.
func (q *Query) describe() {
	n := q.Tree
	q.names, q.Controls = map[string]int{}, n.GetTransactionStmt() != nil || n.GetCopyStmt() != nil
	q.Sets = n.GetVariableSetStmt().GetName()
	q.Alters, q.Invokes = alterationOf(n), invocationOf(n)
	switch v := n.Node.(type) {
	case *pg.Node_SelectStmt:
		q.Command, q.Unlimited = "SELECT", v.SelectStmt.LimitCount == nil && v.SelectStmt.LimitOffset == nil
		q.Controls = v.SelectStmt.IntoClause != nil
	case *pg.Node_InsertStmt:
		q.Command = "INSERT"
	case *pg.Node_UpdateStmt:
		q.Command = "UPDATE"
	case *pg.Node_DeleteStmt:
		q.Command = "DELETE"
	case *pg.Node_MergeStmt:
		q.Command = "MERGE"
	case *pg.Node_CreateTableAsStmt, *pg.Node_ExplainStmt, *pg.Node_CallStmt, *pg.Node_DeclareCursorStmt:
	default: // it takes no variables
		return
	}
	q.findRefs(n)
}

// Expression returns the text of an expression as the routine has it.
func (q *Query) Expression() string { return strings.TrimPrefix(q.SQL, "SELECT ") }

// MayName reports whether the text itself, or PostgreSQL, may give a column or a relation this name.
func (q *Query) MayName(name string) bool {
	return q.from && (q.names[name] > 0 || slices.Contains(unwritten, strings.TrimRight(name, "0123456789")))
}

var (
	unwritten = strings.Fields("column ?column? f excluded ctid xmin xmax cmin cmax tableoid int float bool numeric bpchar varchar timestamptz timezone btrim")
	collating = strings.Fields("< > <= >= ~ ~* !~ !~* between ilike similar order min max least greatest upper lower initcap collation pg_collation_for")
	skipping  = strings.Fields("case coalesce and or between in")
	clauses   = strings.Fields(", ; from into where group having window order limit offset fetch for union intersect except on returning with")
)

// noteUse notes the relations of a node, and what it does to them.
func (q *Query) noteUse(n *pg.Node) {
	written := cmp.Or(n.GetInsertStmt().GetRelation(), n.GetUpdateStmt().GetRelation(), n.GetDeleteStmt().GetRelation(), n.GetMergeStmt().GetRelation())
	if v := cmp.Or(written, n.GetRangeVar()); v != nil {
		q.Relations = append(q.Relations, topology.TableName{Schema: v.Schemaname, Name: v.Relname})
	}
	if name := n.GetIndexElem().GetName(); name != "" {
		q.Arbiters = append(q.Arbiters, name)
	}
	if s := n.GetSelectStmt(); s != nil {
		calls := func(n *pg.Node) bool {
			return sqltree.Contains(n, func(n *pg.Node) bool { return n.GetFuncCall() != nil })
		}
		once := len(s.FromClause) == 1 && s.FromClause[0].GetRangeFunction() != nil
		q.CallsByRow = q.CallsByRow || !once || calls(s.WhereClause) || slices.ContainsFunc(s.TargetList, calls)
	}
	q.Writes, q.Locks, q.Opaque = q.Writes || written != nil, q.Locks || n.GetLockingClause() != nil, q.Opaque || n.GetRangeFunction() != nil
	q.from = q.from || len(q.Relations) > 0 || n.GetRangeSubselect() != nil || n.GetRangeTableFunc() != nil || n.GetJsonTable() != nil
}

func (q *Query) findRefs(root *pg.Node) {
	tokens := scan(q.SQL)
	for _, t := range tokens {
		q.names[t.name()]++
		q.Collates = q.Collates || slices.Contains(collating, t.word()) || strings.HasPrefix(t.word(), "regexp_")
		q.Skips = q.Skips || slices.Contains(skipping, t.word())
	}
	tokenAt := func(at int) (int, bool) {
		return slices.BinarySearchFunc(tokens, at, func(t token, at int) int { return t.start - at })
	}
	columns, expands, sorted := map[*pg.Node]*pg.ResTarget{}, map[*pg.Node]bool{}, map[*pg.Node]bool{}
	sqltree.Walk(root, func(n *pg.Node) {
		q.noteUse(n)
		if t := n.GetResTarget(); t != nil && t.Name == "" {
			columns[named(t.Val)], expands[t.Val] = t, true
		}
		for _, item := range slices.Concat(n.GetList().GetItems(), n.GetRowExpr().GetArgs()) {
			expands[item] = true
		}
		noteSorted(n.GetSelectStmt(), sorted)
		ref := Ref{Expands: expands[n]}
		if p := n.GetParamRef(); p != nil {
			ref.Start, ref.Names = int(p.Location), []string{"$" + strconv.Itoa(int(p.Number))}
		} else if c := n.GetColumnRef(); c != nil && !sorted[n] {
			if ref.Start, ref.Names = int(c.Location), sqltree.Names(c.Fields); c.Fields[len(c.Fields)-1].GetAStar() != nil {
				ref.Names[len(c.Fields)-1] = "*"
			}
		}
		first, found := tokenAt(ref.Start)
		if ref.Names == nil || !found || slices.ContainsFunc(q.Refs, func(r Ref) bool { return r.Start == ref.Start }) { // SET (a, b) = … has its value twice
			return
		}
		last := first + 2*(len(ref.Names)-1)
		ref.End = tokens[last].end()
		if t := columns[n]; t != nil && (n.GetColumnRef() != nil || t.Val == n) {
			start, _ := tokenAt(int(t.Location))
			ref.Heading, ref.ColumnEnd = sqltree.Last(ref.Names), columnEnd(tokens[start:])
			if n.GetParamRef() != nil {
				ref.Heading = "?column?"
			}
		}
		q.Refs, q.Bare = append(q.Refs, ref), q.Command == "SELECT" && first == 1 && last == len(tokens)-1
		q.names[ref.Names[0]]--
	})
	slices.SortFunc(q.Refs, func(a, b Ref) int { return a.Start - b.Start })
}

// columnEnd returns where the first item of a select list ends. It is one that named looks into, so it has no operator outside of brackets.
func columnEnd(tokens []token) (end int) {
	depth := 0
	for i, t := range tokens {
		switch word := t.word(); {
		case i > 0 && tokens[i-1].text == ".", word == "with" && i+1 < len(tokens) && tokens[i+1].word() == "time":
		case word == "(", word == "[", word == "case":
			depth++
		case word == ")", word == "]", word == "end":
			if depth--; depth < 0 {
				return end
			}
		case depth == 0 && slices.Contains(clauses, word):
			return end
		}
		end = t.end()
	}
	return end
}

// named returns the part of an expression from which a column takes its name.
func named(n *pg.Node) *pg.Node {
	if slices.ContainsFunc(n.GetAIndirection().GetIndirection(), func(n *pg.Node) bool { return n.GetAIndices() == nil }) {
		return n
	}
	for _, inner := range []*pg.Node{n.GetTypeCast().GetArg(), n.GetAIndirection().GetArg(), n.GetCollateClause().GetArg(), n.GetCaseExpr().GetDefresult()} {
		if inner != nil {
			return named(inner)
		}
	}
	return n
}

// noteSorted notes the items of ORDER BY, GROUP BY and DISTINCT ON that name a column of the result. No variable can hide such a column.
func noteSorted(s *pg.SelectStmt, sorted map[*pg.Node]bool) {
	if s == nil {
		return
	}
	noteSorted(s.Larg, sorted)
	noteSorted(s.Rarg, sorted)
	for _, n := range slices.Concat(s.SortClause, s.GroupClause, s.DistinctClause) {
		if by := n.GetSortBy(); by != nil {
			n = by.Node
		}
		name := sqltree.Names(n.GetColumnRef().GetFields())
		sorted[n] = len(name) == 1 && (s.Larg != nil || slices.ContainsFunc(s.TargetList, func(target *pg.Node) bool {
			t := target.GetResTarget()
			own := slices.Concat(named(t.Val).GetColumnRef().GetFields(), named(t.Val).GetFuncCall().GetFuncname())
			if names := sqltree.Names(own); len(names) == 2 && names[1] == name[0] && slices.Contains(s.GroupClause, n) && readsTable(s, names[0]) {
				return false // GROUP BY prefers the column of the table
			}
			return t.Name == name[0] || t.Name == "" && sqltree.Last(sqltree.Names(own)) == name[0]
		}))
	}
}

// readsTable reports whether FROM has a table with a name or alias.
func readsTable(s *pg.SelectStmt, name string) bool {
	is := func(n *pg.Node) bool {
		return cmp.Or(n.GetRangeVar().GetAlias().GetAliasname(), n.GetRangeVar().GetRelname()) == name
	}
	return slices.ContainsFunc(s.FromClause, func(n *pg.Node) bool { return sqltree.Contains(n, is) })
}
