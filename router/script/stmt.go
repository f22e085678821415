package script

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
)

// Stmt is a statement of a Routine.
type Stmt struct {
	Verb  Verb
	Line  int
	Text  string // as it is written, without its semicolon
	Label string // of the block or loop; Exit, Continue: of the one that is left

	Query   *Query   // its statement, value or condition; nil if it has none
	Dynamic bool     // Query computes the text of the statement
	Args    []*Query // Dynamic: USING. ForInteger: from, to, by. Raise, Assert: the values in the message and options
	Words   []string // Raise: the text in front of each of Args, and behind the last. Diagnose: the item for each of Into
	Into    [][]string
	Target  *Query // Assign: what stands in front of :=
	Cursor  string // ForRows: the variable that has the query
	Chain   bool   // Commit, Rollback
	Strict  bool
	Reverse bool

	Variables []Variable
	Body      []*Stmt
	Branches  []Branch // If, Case; Block: its handlers
}

// Branch is a list of statements with the condition under which it runs.
type Branch struct {
	When   *Query // nil for ELSE
	Errors string // of a handler: its conditions, as they are written
	Body   []*Stmt
}

// Variable is a declaration.
type Variable struct {
	Name, Type        string
	Like              []string // the variable or column in front of %TYPE
	AliasFor          []string
	Constant, NotNull bool
	Default           *Query
	Cursor            *Query
}

// CaseValue is the variable by which the conditions of a Case read the value of its Query.
const CaseValue = "case value"
