package router

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"shardproxy/router/ddl"
	"shardproxy/topology"
)

// Kind says how a statement is run.
type Kind uint8

const (
	Reject     Kind = iota + 1 // refused: Refusal.Reason says why
	Syntax                     // our grammar does not know it: let a shard parse (never run) it and report
	Any                        // no sharded relation: any one shard gives the exact answer
	Keyed                      // runs on the shards its keys hash to (Template.Route); usually one
	Scatter                    // runs on every shard; the rows are put one after another
	All                        // every shard must do it, atomically: writes of reference tables, DDL, LOCK, TRUNCATE
	AllBare                    // every shard must do it, outside of a transaction: VACUUM, CREATE INDEX CONCURRENTLY
	Insert                     // INSERT … VALUES of a sharded table, one key per row (Template.Route, Template.Split)
	Copy                       // COPY … FROM STDIN / TO STDOUT: Utility.Copy
	Tx                         // BEGIN, COMMIT, SAVEPOINT …: Utility.Tx
	Set                        // SET, RESET, SET LOCAL, SET TRANSACTION …: Utility.Set
	Show                       // SHOW name: Utility.Set.Name
	Discard                    // DISCARD: Utility.Name holds ALL, PLANS, SEQUENCES, TEMP
	Prepare                    // SQL PREPARE: Utility.Prepare
	Execute                    // SQL EXECUTE: Utility.Prepare
	Deallocate                 // SQL DEALLOCATE: Utility.Name, "" for ALL
	Cursor                     // FETCH, MOVE: Utility.Name
	Close                      // CLOSE: Utility.Name, "" for ALL
	Listen                     // LISTEN, UNLISTEN: Utility.Name ("" for UNLISTEN *)
	Notify                     // NOTIFY: runs on the first shard, where LISTEN listens
	Export                     // SELECT pg_export_snapshot(): every shard exports its own, and the client gets one name for all
	Script                     // it calls a routine that no shard can run alone: the proxy runs the statements of CallIn one by one
	Explain                    // EXPLAIN (SHARDPROXY) …: answered by the proxy for Utility.Explain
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
// but its Habits, its Tally and the descriptions that are kept with it.
type Template struct {
	Kind    Kind
	Traits  Traits
	Params  int // highest $n
	Tables  []*topology.Table
	Written []*topology.Table // of Tables: the targets of its INSERT, UPDATE, DELETE, MERGE or COPY
	Routing Routing
	Refusal Refusal
	Effects Effects
	State   SessionState
	Utility Utility
	DDL     *ddl.Change // nil unless the statement defines or maintains objects
	Notices []string    // to be sent to the client before the statement's own answer
	Shape   string      // the statement without its literals: see sqltext.Shape

	Following Following

	Tally atomic.Pointer[Tally] // counts its calls; nil before the first one

	habits Habits
	sample *Template // from which it is stretched, or nil
	across across
	cached cached
}

// Habits holds the facts that sessions learn by running a statement.
type Habits struct {
	Pace   Pace         // how long it usually takes
	Strays atomic.Int32 // above 0 if its rows have lately referred to other shards: see Effects.Refers
	Lasts  atomic.Int64 // about how many nanoseconds its last read over several shards took
	Widens atomic.Int32 // so many transactions that begin with it take their snapshots on all shards at once

	// Collected is above 0 if its Gather has run without a broadcast: the weight of the rows, the last time.
	Collected atomic.Int64

	// Collations has the collations of the columns of subplans, as a shard has named them: []string by the shape of the question.
	Collations sync.Map

	// Identifies says whether it pays to ask for the transaction's id behind this write. It misses if a later report gives the id anyway.
	Identifies Odds

	// Hints says whether it pays to ask only for the hints of this write. It misses if the shard has more to report.
	Hints Odds

	// KeysFirst says whether it pays to let this INSERT add its keys by itself. It misses if the statement has to run again.
	KeysFirst Odds
	repeats   repeats
}

// Habits returns the statement's habits, which hold for all lengths of a long list.
func (t *Template) Habits() *Habits { return &cmp.Or(t.sample, t).habits }

// runsAsRows reports whether the statement reads or writes rows, and its plan depends only on its text and on the schema as it is.
func (t *Template) runsAsRows() bool {
	return (t.TakesSnapshot() || t.Refusal.Draws != nil) && t.DDL == nil && len(t.Refusal.Unknown)+len(t.Refusal.Triggers) == 0
}

// Tally counts the calls of the Templates of one text. It outlives them, as they are made anew for each schema.
type Tally struct {
	Calls   atomic.Int64
	Dropped atomic.Bool // nobody reads it any more
}

// Traits are the properties that every statement has.
type Traits struct {
	Write     bool // it may write: it is not proven to be read-only
	Returns   bool // it gives rows (SELECT, RETURNING, SHOW, FETCH …)
	Schema    bool // it changes what topology.Schema holds
	First     bool // Any: it must run on the first shard (advisory locks, pg_notify). With a final step: that step must
	OIDs      bool // the answer may have OIDs, which differ between shards
	Temporary bool // it uses temporary objects: it runs on the session's backend that has them, or its final step does
	Single    bool // it uses single tables: it runs on the first shard, or the steps do that use them
	Private   bool // it changes temporary objects only: other sessions notice neither the change nor its commit
	Block     bool // PostgreSQL runs it in a transaction block only, else it gives 25P01 (LOCK TABLE, DECLARE without HOLD)

	Replica bool              // a replica gives the same answer as the primary
	Primary string            // not Replica: why
	Read    topology.ReadMode // the read mode that a comment asks for
}

// Routing says how the shards of one execution are found (Template.Route), and whether they may be several.
type Routing struct {
	Combine bool        // Keyed or Scatter over several shards gives the exact answer
	Several *Error      // with Combine: why it may need several shards, and what would leave one
	Reads   []TableRead // All: only the rows of these tables could make the statement differ between shards

	// BySettings, if not nil, may route a Scatter to one shard, which then runs the statement as it is written: see bySettings.
	BySettings *Template

	OrScript bool // the proxy can run its routine, and does so if Route refuses it
	handles  bool // a handler of its routine is around a write that the proxy checks afterwards
	converts bool // the CHECK of a domain reads sharded tables. In a routine that the proxy runs, any shard would compute it
	definer  bool // it calls a SECURITY DEFINER routine
	calls    bool // it calls a routine of users

	// Keyed: the first set holds the keys of the rows that matter; if there are more sets, all keys of
	// all of them must be on one and the same shard.
	keys    []keySet
	lookups []lookup // Keyed: which keys have to be looked up in global indexes
	shard   string   // Keyed by a hint that names a shard
	strays  bool     // Keyed, Insert: on its shard it may also read or change rows of other keys
	skips   bool     // Scatter: it passes over rows that others have locked

	rows          keySet    // Insert: the shard key of each row
	meetings      []meeting // Insert: of each row, if it goes to the shard of the row with which it conflicts
	inTurn        bool      // Insert: a row may give no row to RETURNING, so the pieces run one after another, in the order of the rows
	upserts       bool      // Insert: ON CONFLICT DO UPDATE
	merges        bool      // the Insert only finds the shards for the rows of a MERGE
	takesKey      bool      // ON CONFLICT DO UPDATE, or MERGE, sets the shard key to that of the new row
	noRepartition *Error    // INSERT … SELECT … ON CONFLICT: why its rows cannot go to the conflicting rows of other shards
	nullKey       *Error    // the refusal of a row whose shard key turns out to be NULL, where a shard might store it
}

// Refusal says why a statement cannot run as it stands, and what lets the session plan it again.
type Refusal struct {
	Reason  *Error         // Reject: the error. Syntax: the error if the shard finds none. Keyed, Insert without Combine: why several shards are refused
	Unbound string         // why it may only run in a session bound to one shard, "" where it may run in any
	Draws   *Drawing       // Reject: it can be planned once these numbers are in its text
	Looks   *Introspection // Reject: it can be planned once these names are in its text
	Unread  *Template      // Syntax: how the only shard that it can be for runs it, if that shard knows the syntax

	// Unknown names relations and functions that the schema does not hold. The session may load the
	// schema again and plan once more; if they stay unknown, a shard says so itself (42P01, 42883).
	Unknown []string
	// Triggers are blocks of PL/pgSQL that must change functions of triggers on all shards before the statement can run: see deferredstatement.go.
	Triggers []string
}

// Effects are the consequences of a statement for other shards than its own, which the proxy settles before the client hears of success.
type Effects struct {
	Reports      bool             // its shards may report entries of global indexes, keys or deferred statements: see topology.Schema.Reports
	Refers       bool             // its rows may refer to rows of other shards: see topology.Schema.Refers
	Opaque       bool             // it runs code that may do either
	Builds       bool             // that code is of single tables, and builds SQL. The session checks which tables it has used
	Commits      bool             // it is a CALL or DO that may end the transaction, so a shard must run it outside of a block
	Handled      []Handled        // errors that its handlers would miss on a shard
	Notifies     bool             // it calls pg_notify, or a function with NOTIFY
	Gives        []topology.Drawn // it gives values that a default would make unique: other shards are asked for them
	Conflicts    []Finder         // INSERT … ON CONFLICT: the global indexes in which a new row may conflict with another one
	PolicyValues []PolicyValue    // the values that the shards need to evaluate policies
	Time         *TimeUse         // nil: it does not read the time of its transaction
	Sets         bool             // its final step calls setval
	SetsNumbers  bool             // it calls setval for one of Numbers
	Numbers      []string         // sequences, as regclass reads them, that it draws from on the first shard; "": it may be any
	Reservations []*Reservation   // sequences from which a function draws on a shard that does not have them
	Awaited      []AwaitedKey     // foreign keys that are checked after the deferred statements of triggers
	Catches      bool             // a trigger with deferred statements has an EXCEPTION clause

	// Rereads has the tables that its volatile functions read. Each call takes a new snapshot.
	Rereads []*topology.Table

	order rowOrder
}

// UsesSequences reports whether a shard calls nextval or setval for the statement, and not the proxy.
func (e *Effects) UsesSequences() bool { return len(e.Numbers) > 0 || e.Sets }

// SessionState is what a statement leaves on its backend, where the session has to follow it.
type SessionState struct {
	Pin              bool      // state that pooling would lose: the session keeps the backend
	AltersTemporary  bool      // it makes, changes or drops temporary objects
	DropsAtCommit    bool      // the temporary table that it makes is dropped at the end of the transaction
	TemporaryNumbers bool      // it may take numbers from temporary sequences
	WithHold         bool      // Cursor outlives the transaction
	Cursor           string    // DECLARE: the cursor that it leaves open
	SetConfig        []SetStmt // its calls of set_config, in order; it then runs on one shard
	Residue          *Residue  // what triggers, functions and other code may leave; nil: nothing

	OnlySets *LocalSettings // nil if the statement does anything else
}

// CallsSetConfig reports whether the statement calls set_config.
func (s *SessionState) CallsSetConfig() bool { return len(s.SetConfig) > 0 }

// Changes reports whether the statement itself changes the state. Residue does not count.
func (s *SessionState) Changes() bool {
	return s.Pin || s.AltersTemporary || s.TemporaryNumbers || s.Cursor != "" || s.CallsSetConfig()
}

// across holds the operators that the analysis has found for a statement: see Template.Root.
type across struct {
	anchor      *anchor                // Keyed with Combine, Scatter, Copy to the client: see Owned
	gather      *Gather                // Keyed with Combine, Scatter
	pieces      atomic.Pointer[Gather] // for rows that need no final step, so that they can be fetched in pieces
	relocation  *relocation            // Keyed, Scatter: an UPDATE of the shard key
	replicated  *topology.Table        // All: the reference table that a Replicate writes
	steps       *Steps                 // Keyed with Combine, Scatter: its WITH writes
	repartition *Repartition           // Keyed with Combine, Scatter, All: an INSERT whose rows are read elsewhere
	try         *Try                   // Keyed, Scatter
	seeking     *seeking               // Insert: see Seek
	lockedWrite *lockedWrite           // Keyed with Combine, Scatter: see LockFirst
	query       bool                   // see IsQuery
}

// TakesSnapshot reports whether the statement reads or writes rows. PostgreSQL allows SET TRANSACTION only before such a statement,
// and LOCK must come before it to be of use.
func (t *Template) TakesSnapshot() bool {
	switch t.Kind {
	case Any, Keyed, Scatter, All, Insert, Copy:
		return !t.Traits.Block || t.State.Cursor != ""
	}
	return false
}

// InsertsOneRow reports whether the statement is an INSERT of one row by VALUES, and writes nothing else.
func (t *Template) InsertsOneRow() bool {
	return t.Kind == Insert && len(t.Routing.rows) == 1 && len(t.Written) == 1
}

// Reservation is a sequence from which the body of a function draws numbers.
// All sequences are those of the first shard, so another shard is given numbers for the call.
type Reservation struct {
	Draw
	Key   bool         // the only number is the shard key of a new row: it decides on which shard the function runs
	calls int          // in how many places a number is taken
	Usual atomic.Int32 // how many numbers a call has taken before
	Step  atomic.Int64 // by which the sequence counted then; 0: not known
}

// HeldBy reports whether the statement must wait for a table.
func (t *Template) HeldBy(held map[topology.TableName]topology.TableHold) bool {
	return slices.ContainsFunc(t.Tables, func(table *topology.Table) bool {
		hold := held[table.TableName]
		return hold == topology.HoldAll || hold != 0 && (t.Traits.Write || t.Effects.Opaque)
	})
}

// hintAtChoice tells the client of a refused statement if the proxy has sharded one of its tables unasked: the statement may run on reference tables.
func (t *Template) hintAtChoice() {
	at := slices.IndexFunc(t.Tables, (*topology.Table).Chosen)
	if reason := t.Refusal.Reason; at >= 0 && reason != nil && reason.Code == codeNotSupported && t.DDL == nil {
		hinted := *reason
		hinted.Hint = strings.TrimSpace(reason.Hint + "\nThe proxy has chosen to shard " + quoteName(t.Tables[at].Name) +
			". To undo that: " + topology.Placement{}.AlterTable(t.Tables[at].SQL()))
		t.Refusal.Reason = &hinted
	}
}
