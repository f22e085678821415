package router

import (
	"strings"
	"sync/atomic"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// Kind says how a statement is run.
type Kind uint8

const (
	Reject     Kind = iota + 1 // refused: Template.Reason says why
	Syntax                     // our grammar does not know it: let a shard parse (never run) it and report
	Any                        // no sharded relation: any one shard gives the exact answer
	Keyed                      // runs on the shards its keys hash to (Template.Route); usually one
	Scatter                    // runs on every shard; the rows are put one after another
	All                        // every shard must do it, atomically: writes of reference tables, DDL, LOCK, TRUNCATE
	AllBare                    // every shard must do it, outside of a transaction: VACUUM, CREATE INDEX CONCURRENTLY
	Insert                     // INSERT … VALUES of a sharded table, one key per row (Template.Route, Template.Split)
	Copy                       // COPY … FROM STDIN / TO STDOUT: Template.Copy
	Tx                         // BEGIN, COMMIT, SAVEPOINT …: Template.Tx
	Set                        // SET, RESET, SET LOCAL, SET TRANSACTION …: Template.Set
	Show                       // SHOW name: Template.Set.Name
	Discard                    // DISCARD: Template.Name holds ALL, PLANS, SEQUENCES, TEMP
	Prepare                    // SQL PREPARE: Template.Prepare
	Execute                    // SQL EXECUTE: Template.Prepare
	Deallocate                 // SQL DEALLOCATE: Template.Name, "" for ALL
	Cursor                     // FETCH, MOVE: Template.Name
	Close                      // CLOSE: Template.Name, "" for ALL
	Listen                     // LISTEN, UNLISTEN: Template.Name ("" for UNLISTEN *)
	Notify                     // NOTIFY: runs on the first shard, where LISTEN listens
	Export                     // SELECT pg_export_snapshot(): every shard exports its own, and the client gets one name for all
	Script                     // DO with DDL: the proxy runs Template.Steps one by one
	Explain                    // EXPLAIN (SHARDPROXY) …: answered by the proxy from Template.Inner
)

var kindNames = [...]string{
	Reject: "reject", Syntax: "syntax", Any: "any", Keyed: "keyed", Scatter: "scatter", All: "all", AllBare: "allbare",
	Insert: "insert", Copy: "copy", Tx: "tx", Set: "set", Show: "show", Discard: "discard", Prepare: "prepare", Execute: "execute",
	Deallocate: "deallocate", Cursor: "cursor", Close: "close", Listen: "listen", Notify: "notify", Export: "export",
	Script: "script", Explain: "explain",
}

func (k Kind) String() string {
	if int(k) < len(kindNames) && kindNames[k] != "" {
		return kindNames[k]
	}
	return "none"
}

// Template is what is known of a statement before the values of its literals and parameters are. All sessions share it. Nothing in it changes
// but its Pace and the descriptions that are kept with it.
type Template struct {
	Kind      Kind
	Write     bool              // it may write: it is not proven to be read-only
	Replica   bool              // a replica gives the same answer as the primary
	Primary   string            // not Replica: why
	Read      topology.ReadMode // the read mode that a comment asks for
	Returns   bool              // gives rows (SELECT, RETURNING, SHOW, FETCH …)
	Index     string            // with Spans: the name of the new index, "" if PostgreSQL chooses it
	Spans     bool              // AllBare: it makes or drops unique indexes whose values the shard key does not decide
	Schema    bool              // changes what topology.Schema holds (DDL)
	Roles     bool              // All: it changes roles, which all databases of a server share
	Database  string            // All, AllBare: the database that it is about
	First     bool              // Any: must run on the first shard (advisory locks, pg_notify). Scatter with a Finish: its last step must
	Pin       bool              // leaves session state on the backend that pooling would lose: keep the backend
	Unbound   string            // why it may only run in a session bound to one shard, "" where it may run in any
	Temporary bool              // it uses temporary objects: it runs on the session's backend that has them, or its last step does
	Single    bool              // it uses single tables: it runs on the first shard, or the steps do that use them
	Private   bool              // all that it changes are temporary objects: nobody else can notice, nor when it is committed
	Alters    bool              // it makes, changes or drops temporary objects
	Numbered  bool              // it may take numbers from temporary sequences
	Passing   bool              // the table that it makes is dropped at the end of the transaction
	Block     bool              // PostgreSQL runs it in a transaction block only, else it gives 25P01 (LOCK TABLE, DECLARE without HOLD)
	Config    bool              // calls set_config, on one shard: SetConfig holds what is set
	Residue   *Residue          // the session state that triggers, functions and other code may leave on its backends; nil: none
	Combine   bool              // Keyed or Scatter over several shards gives the exact answer
	Reason    *Error            // Keyed, Insert without Combine: why several shards are refused. Reject: the error. Syntax: the error if the shard finds none
	Several   *Error            // Keyed, Scatter with Combine: why it may need several shards, and what would leave one
	Draws     *Drawing          // Reject: it can be planned once these numbers are in its text
	Looks     *Introspection    // Reject: it can be planned once these names are in its text
	Numbers   []string          // sequences, as regclass reads them, that it draws from on the first shard; "": it may be any
	Lends     []*Lend           // sequences from which a function draws on a shard that does not have them: see Lend
	Params    int               // highest $n
	Shape     string            // the statement without its literals: see sqltext.Shape
	Pace      Pace              // how long it usually takes
	Tells     bool              // it may change rows whose values are unique over all shards: see topology.Schema.Tells
	Refers    bool              // its rows may refer to rows of other shards: see topology.Schema.Refers
	Hides     bool              // it runs code that may do so, or that may end the transaction
	Errands   []string          // blocks of PL/pgSQL that change functions of triggers on all shards, before the statement can run: see errand.go
	Tables    []*topology.Table
	Reads     []TableRead // All: only the rows of these tables could make the statement differ between shards

	Tx      TxStmt
	Set     SetStmt
	Defers  ConstraintsStmt
	Copy    *CopyStmt
	Prepare PrepareStmt
	Name    string     // also, for DROP TABLE: its only table; for AllBare: the command, where PostgreSQL also runs it in a transaction block
	Declare string     // DECLARE: name of the cursor that the statement leaves open in its transaction
	Hold    bool       // and behind it: WITH HOLD
	Plans   PlanFormat // EXPLAIN, of Kind Keyed or Scatter: each shard gives a plan of its own; 0: only one shard may run it
	Timed   int        // EXPLAIN ANALYZE: where the statement begins in the text, if the proxy has to run it for several shards. All else here is of that statement
	Inner   *Template  // EXPLAIN (SHARDPROXY): of what
	Text    string     // EXPLAIN (SHARDPROXY): the inner statement's text
	Unread  *Template  // Syntax: how the only shard that it can be for runs it, if that shard knows the syntax

	// Unknown names relations and functions that the schema does not hold. The session may load the
	// schema again and plan once more; if they stay unknown, a shard says so itself (42P01, 42883).
	Unknown   []string
	SetConfig []SetStmt          // the settings that calls of set_config make, in order
	Create    *CreateTable       // CREATE TABLE: the new table and its place
	Instead   string             // All: what the shards get in place of the client's text; "": the text itself
	Renames   topology.TableName // ALTER … RENAME, SET SCHEMA: the name that the table has then, also if a column of it is renamed
	Settles   []*topology.Table  // ALTER TABLE: a reference table that may live with others by its new foreign key, and those that may then live with it
	Mark      *TableMark         // ALTER TABLE: the rows stay where they are, and the rules for shard keys say otherwise, or do so no more
	Places    *Place             // ALTER TABLE … SET (shardproxy.…), or DROP COLUMN of the shard key: the rows get another place
	Loose     bool               // ALTER TABLE adds a foreign key to which the rows need not hold that are there
	Lifts     *topology.Table    // ALTER TABLE adds foreign keys over shards to this partitioned table; Instead adds them to one partition: see lift
	Validates []Validated        // ALTER TABLE … VALIDATE CONSTRAINT: foreign keys that may refer to rows of other shards
	Reshapes  *topology.Table    // ALTER TABLE drops columns of it, changes their types, or changes its owner
	Unplaces  bool               // and among these is the one by which its rows live with others
	Retypes   bool               // and among these is its shard key, whose values keep their hash
	Rewrites  bool               // ALTER TABLE computes new values for a column that is there
	Frees     []string           // SQL for all shards before the statement: it removes what is ours and would be in the way
	Restores  []string           // ALTER TABLE: SQL for all shards behind it, as it also changes what is ours
	Renumbers *NewNumbers        // ALTER TABLE adds columns with sequences to a sharded table
	Times     *TimeDefaults      // CREATE and ALTER TABLE: defaults that would differ between shards
	Attaches  *topology.Table    // ALTER TABLE makes this partitioned table a partition
	Joins     *topology.Table    // ALTER TABLE makes it a partition or child table, and it was in no family
	Extends   *Extension         // ALTER TABLE adds columns to a reference table
	Leaves    *topology.Table    // ALTER TABLE drops the foreign key by which its rows live with others
	Gives     []topology.Drawn   // it gives values that a default would make unique: other shards are asked for them
	Conflicts []Finder           // INSERT … ON CONFLICT: the global indexes in which a new row may meet another one
	unfed     *Error             // INSERT … SELECT … ON CONFLICT: why its rows cannot go to those that they meet on other shards
	Computed  Computed           // CREATE and REFRESH MATERIALIZED VIEW: their steps, where the rows have to be collected
	Filling   *Filling           // CREATE TABLE AS, SELECT INTO: how they are run
	Notices   []string           // to be sent to the client as NOTICE before the statement's own answer

	// Keyed: the first set holds the keys of the rows that matter; if there are more sets, all keys of
	// all of them must be on one and the same shard.
	keys     []keySet
	lookups  []lookup  // Keyed: which keys have to be looked up in global indexes
	meetings []meeting // Insert: of each row, if it goes to the shard of the row that it meets
	seeking  *seeking  // Insert: see Seek
	takesKey bool      // ON CONFLICT DO UPDATE sets the shard key to that of the new row
	rows     keySet    // Insert: the shard key of each row
	inTurn   bool      // Insert: a row may give no row to RETURNING, so the pieces run one after another, in the order of the rows
	upserts  bool      // Insert: ON CONFLICT DO UPDATE
	skips    bool      // Scatter: it passes over rows that others have locked
	shard    string    // Keyed by a hint that names a shard
	strays   bool      // Keyed, Insert: on its shard it may also read or change rows of other keys

	anchor   *anchor                // Keyed with Combine, Scatter, Copy to the client: see Owned
	finish   *Finish                // Keyed with Combine, Scatter: the last step is one shard's
	pieces   atomic.Pointer[Finish] // a Finish for rows that need no last step, so that they can be fetched in pieces: see Router.Finish
	rekey    *rekeying              // Keyed, Scatter: an UPDATE of the shard key
	replayed *topology.Table        // All: the reference table that a Replay writes
	stages   *Stages                // Keyed with Combine, Scatter: its WITH writes
	feed     *Feed                  // Keyed with Combine, Scatter, All: an INSERT whose rows are read elsewhere

	Steps []ScriptStep // of a Script

	arguments []*pg.Node // of EXECUTE

	nullKey *Error // the refusal of a row whose shard key turns out to be NULL, where a shard might store it

	cached cached
}

// TakesSnapshot reports whether the statement reads or writes rows. PostgreSQL allows SET TRANSACTION only before such a statement, and LOCK must come before it to be of use.
func (t *Template) TakesSnapshot() bool {
	switch t.Kind {
	case Any, Keyed, Scatter, All, Insert, Copy:
		return !t.Block || t.Declare != ""
	}
	return false
}

// Lend is a sequence from which the body of a function draws numbers. All sequences are those of the first shard, so another shard is lent numbers for the
// call.
type Lend struct {
	Draw
	Key   bool         // the only number is the shard key of a new row: it decides on which shard the function runs
	calls int          // in how many places a number is taken
	Usual atomic.Int32 // how many numbers a call has taken before
	Step  atomic.Int64 // by which the sequence counted then; 0: not known
}

// CreateTable is the table that CREATE TABLE makes.
type CreateTable struct {
	Name    topology.TableName
	Columns []topology.Column
	Kind    topology.TableKind
	Key     int    // index into Columns, -1 for a reference table
	Notice  string // says where its rows will live, "" where the rules name the table
	Unsure  bool   // the type of its shard key is known when the table is there: see Placed
	New     bool   // the statement fails if the table is there already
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
	At    int    // the character, from 1, at which a literal stands in the text; 0 for all else
}

// ArgumentSQL is an argument of EXECUTE as an expression, false where it cannot be written anew.
func (t *Template) ArgumentSQL(i int) (string, bool) {
	s := selectOf("SELECT")
	s.TargetList = []*pg.Node{pg.MakeResTargetNodeWithVal(t.arguments[i], 0)}
	sql, ok := deparse(s)
	return strings.TrimPrefix(sql, "SELECT "), ok
}
