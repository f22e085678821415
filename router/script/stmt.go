package script

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
)

// Verb is the kind of a Stmt, as the context of an error names it.
type Verb string

const (
	Block       Verb = "statement block"
	Assign      Verb = "assignment"
	If          Verb = "IF"
	Case        Verb = "CASE"
	While       Verb = "WHILE" // or LOOP
	ForInteger  Verb = "FOR with integer loop variable"
	ForRows     Verb = "FOR over SELECT rows"
	ForEach     Verb = "FOREACH over array"
	Exit        Verb = "EXIT"
	Continue    Verb = "CONTINUE"
	Return      Verb = "RETURN"
	ReturnNext  Verb = "RETURN NEXT"
	ReturnQuery Verb = "RETURN QUERY"
	Raise       Verb = "RAISE"
	Assert      Verb = "ASSERT"
	Diagnose    Verb = "GET DIAGNOSTICS"
	SQL         Verb = "SQL statement"
	Perform     Verb = "PERFORM"
	Execute     Verb = "EXECUTE"
	Commit      Verb = "COMMIT"
	Rollback    Verb = "ROLLBACK"
	Open        Verb = "OPEN"
	Fetch       Verb = "FETCH" // or MOVE
	Close       Verb = "CLOSE"
)

// Stmt is a statement of a Routine.
type Stmt struct {
	Verb  Verb
	Line  int
	Text  string // as it is written, without its semicolon
	Label string // of the block or loop; Exit, Continue: of the one that is left

	Verbatim string // SQL without INTO, Perform, Execute: the text that PostgreSQL keeps for Query, with its blanks and comments

	Query   *Query   // its statement, value or condition; nil if it has none
	Dynamic bool     // Query computes the text of the statement
	Args    []*Query // Dynamic: USING. ForInteger: from, to, by. Raise, Assert: the values in the message and options. Else the arguments of a cursor
	Words   []string // Raise: the text in front of each of Args, and behind the last. Diagnose: the item for each of Into
	Into    [][]string
	Target  *Query // Assign: what stands in front of :=
	Cursor  string // ForRows, Open, Fetch, Close: the variable of the cursor
	Chain   bool   // Commit, Rollback
	Strict  bool
	Reverse bool

	Conflicts string // the outermost block of Parse: the value of #variable_conflict, or ""
	Variables []Variable
	Body      []*Stmt
	Branches  []Branch // If, Case; Block: its handlers
}

// All returns s and all statements within it, in the order of the text.
func (s *Stmt) All() []*Stmt {
	all := []*Stmt{s}
	for _, branch := range append([]Branch{{Body: s.Body}}, s.Branches...) {
		for _, inner := range branch.Body {
			all = append(all, inner.All()...)
		}
	}
	return all
}

// Queries returns the SQL of s, of its conditions and of its declarations, without the SQL of the statements within s.
func (s *Stmt) Queries() []*Query {
	list := append([]*Query{s.Target, s.Query}, s.Args...)
	for _, v := range s.Variables {
		list = append(list, v.Default, v.Cursor)
	}
	for _, b := range s.Branches {
		list = append(list, b.When)
	}
	return slices.DeleteFunc(list, func(q *Query) bool { return q == nil })
}

// PlainSQL returns all SQL that s may run, as statements with semicolons. An expression becomes a SELECT.
// The statement EXECUTE, without arguments, stands for SQL that is built at run time.
func (s *Stmt) PlainSQL() string {
	var sql strings.Builder
	for _, s := range s.All() {
		if s.Dynamic {
			sql.WriteString("EXECUTE; ")
		} else if s.Verb == Commit || s.Verb == Rollback {
			sql.WriteString(string(s.Verb) + "; ")
		}
		for _, q := range s.Queries() {
			sql.WriteString(q.SQL + "; ")
		}
	}
	return sql.String()
}

// Contains reports whether any node in the SQL of s, or of a statement within s, satisfies is.
func (s *Stmt) Contains(is func(*pg.Node) bool) bool {
	return slices.ContainsFunc(s.All(), func(s *Stmt) bool {
		return slices.ContainsFunc(s.Queries(), func(q *Query) bool { return sqltree.Contains(q.Tree, is) })
	})
}

// Branch is a list of statements with the condition under which it runs.
type Branch struct {
	When       *Query   // nil for ELSE
	Errors     string   // of a handler: its conditions, as they are written
	Conditions []string // the names and SQLSTATEs in Errors
	Body       []*Stmt
}

// Variable is a declaration.
type Variable struct {
	Name, Type        string
	Written           string   // the type and its COLLATE as the text has them, without %ROWTYPE
	RowType           bool     // the type ends in %ROWTYPE
	Like              []string // the variable or column in front of %TYPE
	AliasFor          []string
	Constant, NotNull bool
	Default           *Query
	Cursor            *Query
	CursorParams      []string
}

// CaseValue is the variable by which the conditions of a Case read the value of its Query.
const CaseValue = "case value"
