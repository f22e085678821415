package router

// Utility is a utility statement, taken apart. Template.Kind says which field is filled.
type Utility struct {
	Name        string // of the cursor, prepared statement or channel; what DISCARD discards
	Tx          TxStmt
	Set         SetStmt
	Constraints ConstraintsStmt
	Prepare     PrepareStmt
	Copy        *CopyStmt
	Explain     ExplainStmt
}

// ExplainStmt is an EXPLAIN, taken apart. Except for EXPLAIN (SHARDPROXY), the rest of the Template is that of the explained statement.
type ExplainStmt struct {
	Plans PlanFormat // each shard gives a plan of its own; 0: only one shard may run it
	Timed int        // ANALYZE: where the statement begins in the text, if the proxy has to run it for several shards
	Text  string     // EXPLAIN (SHARDPROXY): the explained statement

	NoTiming, NoSummary, NoCosts, Verbose bool // options, with Timed
}

// TxVerb is a transaction control statement.
type TxVerb uint8

const (
	Begin TxVerb = iota + 1
	Commit
	Rollback
	Savepoint
	Release
	RollbackTo
	PrepareTransaction // refused, and ends the transaction all the same
)

// TxStmt is a transaction control statement, taken apart.
type TxStmt struct {
	Verb  TxVerb
	Name  string // of the savepoint
	Chain bool   // COMMIT AND CHAIN
	Read  bool   // BEGIN READ ONLY
}

// SetVerb is what a SET statement does.
type SetVerb uint8

const (
	SetValue          SetVerb = iota + 1 // SET name = value; also set_config(name, value, local)
	SetDefault                           // SET name TO DEFAULT, RESET name
	SetResetAll                          // RESET ALL
	SetTransaction                       // SET TRANSACTION …: of the current transaction only
	SetCharacteristic                    // SET SESSION CHARACTERISTICS AS TRANSACTION …
)

// SetStmt is a SET, RESET or SHOW statement, taken apart. Name is lower case; "role",
// "session_authorization", "timezone", "client_encoding", "xmloption" stand for their special spellings.
type SetStmt struct {
	Verb  SetVerb
	Name  string
	Value string // where it is one literal or identifier (shardproxy.* settings and SET TRANSACTION SNAPSHOT need it)
	// Values holds all of a list, also of one (search_path), and the modes of SET TRANSACTION as NAME or
	// NAME=value ("transaction_isolation=serializable").
	Values []string
	Local  bool
	// Unread: of set_config, where its value is not known, or not whether it is called at all: to be read
	// back after the statement. Then Value is "", and Name too where any setting may have changed.
	Unread bool
}

// ConstraintsStmt is a SET CONSTRAINTS: whether it says DEFERRED, and the tables of entries whose constraints it is about, too.
type ConstraintsStmt struct {
	Deferred bool
	Names    []string // none for ALL
	Entries  []string
}

// PrepareStmt is SQL PREPARE or EXECUTE, taken apart.
type PrepareStmt struct {
	Name      string
	NameSpan  Span       // of the name in the statement's text, to put another in its place
	Types     []string   // PREPARE: the declared type names as written
	Body      Span       // PREPARE: of the statement behind AS; DECLARE that Finishes: of the query
	Arguments []Argument // EXECUTE
}

// Argument of EXECUTE: a literal, or something whose value is not known before it runs.
type Argument struct {
	Known bool
	Null  bool
	Value string // as PostgreSQL's input function of the parameter's type would read it
}
