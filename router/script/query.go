package script

import (
	"slices"
	"strconv"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// Query is a statement of SQL within a routine. An expression is the SELECT that computes it.
type Query struct {
	SQL       string
	Refs      []Ref  // in the order of the text
	Command   string // INSERT, UPDATE, DELETE, MERGE, SELECT, or "" for any other statement
	Unlimited bool   // it is a SELECT to whose end a LIMIT can be added
	Bare      bool   // it only selects Refs[0]
	Controls  bool   // it ends or changes the transaction, or is a COPY
	Sets      string // the parameter of a SET or RESET
	Collates  bool   // it may order texts, or fold their case

	Relations []topology.TableName // as they are written
	Opaque    bool                 // a function in FROM gives columns whose names are not known
	names     map[string]int       // how often a name stands in the text, other than as the first name of a Ref
	from      bool                 // there are columns
}

// Ref is a name or a parameter in a Query, which may be a variable.
type Ref struct {
	Start, End int
	Names      []string // such as r and id, $1, or r and *
	Heading    Heading
	Expands    bool // a star here stands for several values
}

// Heading says whether a Ref gives a column of the result its name.
type Heading uint8

const (
	NoHeading    Heading = iota
	WholeColumn          // the Ref is all of that column
	WithinColumn         // a cast or subscript follows
)

// ReadQuery reads one statement. It returns nil if the grammar does not know it.
func ReadQuery(sql string) *Query {
	n := sqltree.One(sql)
	if n == nil {
		return nil
	}
	q := &Query{SQL: sql, names: map[string]int{}, Controls: n.GetTransactionStmt() != nil || n.GetCopyStmt() != nil}
	q.Sets = n.GetVariableSetStmt().GetName()
	switch v := n.Node.(type) {
	case *pg.Node_SelectStmt:
		q.Command, q.Unlimited = "SELECT", v.SelectStmt.LimitCount == nil && v.SelectStmt.LimitOffset == nil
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
		return q
	}
	q.findRefs(n)
	return q
}

// MayName reports whether the text itself may give a column or a relation this name.
func (q *Query) MayName(name string) bool { return q.from && q.names[name] > 0 }

var collating = strings.Fields("< > <= >= ~ ~* !~ !~* between ilike similar order min max least greatest upper lower initcap collation")

func (q *Query) findRefs(root *pg.Node) {
	tokens := scan(q.SQL)
	for _, t := range tokens {
		q.names[t.name()]++
		q.Collates = q.Collates || slices.Contains(collating, t.word()) || strings.HasPrefix(t.word(), "regexp_")
	}
	headings, expands, sorted := map[*pg.Node]Heading{}, map[*pg.Node]bool{}, map[*pg.Node]bool{}
	sqltree.Walk(root, func(n *pg.Node) {
		for _, v := range []*pg.RangeVar{n.GetRangeVar(), n.GetInsertStmt().GetRelation(), n.GetUpdateStmt().GetRelation(), n.GetDeleteStmt().GetRelation(), n.GetMergeStmt().GetRelation()} {
			if v != nil {
				q.Relations = append(q.Relations, topology.TableName{Schema: v.Schemaname, Name: v.Relname})
			}
		}
		q.Opaque = q.Opaque || n.GetRangeFunction() != nil
		q.from = q.from || len(q.Relations) > 0 || n.GetRangeSubselect() != nil || n.GetRangeTableFunc() != nil || n.GetJsonTable() != nil
		if t := n.GetResTarget(); t != nil && t.Name == "" {
			headings[named(t.Val)] = WithinColumn
			headings[t.Val], expands[t.Val] = WholeColumn, true
		}
		for _, item := range slices.Concat(n.GetList().GetItems(), n.GetRowExpr().GetArgs()) {
			expands[item] = true
		}
		noteSorted(n.GetSelectStmt(), sorted)
		ref := Ref{Heading: headings[n], Expands: expands[n]}
		if p := n.GetParamRef(); p != nil {
			ref.Start, ref.Names, ref.Heading = int(p.Location), []string{"$" + strconv.Itoa(int(p.Number))}, NoHeading
		} else if c := n.GetColumnRef(); c != nil && !sorted[n] {
			if ref.Start, ref.Names = int(c.Location), sqltree.Names(c.Fields); c.Fields[len(c.Fields)-1].GetAStar() != nil {
				ref.Names[len(c.Fields)-1] = "*"
			}
		}
		first, found := slices.BinarySearchFunc(tokens, ref.Start, func(t token, at int) int { return t.start - at })
		if ref.Names == nil || !found || slices.ContainsFunc(q.Refs, func(r Ref) bool { return r.Start == ref.Start }) { // SET (a, b) = … has its value twice
			return
		}
		last := first + 2*(len(ref.Names)-1)
		if ref.End = tokens[last].end(); ref.Heading == WholeColumn && tokens[first-1].text == "(" {
			ref.Heading = WithinColumn
		}
		q.Refs, q.Bare = append(q.Refs, ref), q.Command == "SELECT" && first == 1 && last == len(tokens)-1
		q.names[ref.Names[0]]--
	})
	slices.SortFunc(q.Refs, func(a, b Ref) int { return a.Start - b.Start })
}

// named returns the part of an expression from which a column takes its name.
func named(n *pg.Node) *pg.Node {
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
			return t.Name == name[0] || t.Name == "" && sqltree.Last(sqltree.Names(own)) == name[0]
		}))
	}
}

// token is a word, constant or sign of a text.
type token struct {
	text  string
	start int
}

func (t token) end() int { return t.start + len(t.text) }

// word returns the token as a key word. A quoted name keeps its quotes.
func (t token) word() string {
	text := []byte(t.text)
	for i, c := range text {
		text[i] = sqltext.Lower(c)
	}
	return string(text)
}

func (t token) name() string {
	if strings.HasPrefix(t.text, `"`) {
		return strings.ReplaceAll(t.text[1:len(t.text)-1], `""`, `"`)
	}
	return t.word()
}

// scan returns the tokens of a text without its comments, nil if it has none or is malformed.
func scan(text string) (tokens []token) {
	scanned, _ := pg.Scan(text)
	for _, t := range scanned.GetTokens() {
		if t.Token != pg.Token_SQL_COMMENT && t.Token != pg.Token_C_COMMENT {
			tokens = append(tokens, token{text[t.Start:max(t.Start, t.End)], int(t.Start)})
		}
	}
	return tokens
}
