package execute

import (
	"context"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Shards is all that the executor sees of a session. One value serves one Statement. After an error the executor only returns.
type Shards interface {
	State() State
	// AnyShard returns the shard for a text that any shard can answer. It has the session's temporary tables.
	AnyShard() topology.ShardID
	// LookUp reads the entries of global indexes that State.Entries asks for. certain is false if all shards have to be asked instead.
	LookUp(ctx context.Context) (certain bool, err error)
	// Nest plans a statement that runs within this one.
	Nest(ctx context.Context, q Nested) (*Statement, Shards, error)
	// Transact acquires backends on the shards, and calls steps. The methods below may only be called by steps. A write is atomic.
	Transact(ctx context.Context, needs Needs, steps func() (tag string, err error)) (string, error)
	// BeforeCopies comes between a write on the first shard and its repetition on the others, which must have all schema changes of the first.
	BeforeCopies(ctx context.Context) error
	// InOneSnapshot calls read, whose fragments then see the same transactions if the session can arrange that.
	// It may call read again, unless that has called Send.
	InOneSnapshot(ctx context.Context, read func() error) error
	// SharesSnapshot reports whether a read loses nothing by taking two steps within InOneSnapshot in place of one.
	SharesSnapshot() bool

	// Describe returns the types of a text's parameters, and its RowDescription or NoData. clients says that the text is the client's own:
	// its errors then go to the client directly.
	Describe(ctx context.Context, shard topology.ShardID, text *backend.Statement, clients bool) (params, answer []byte, err error)
	// Expects reports whether the client may be given rows by this RowDescription, which another execution has kept.
	Expects(answer []byte) bool
	// Columns names the types of a result. collated has the numbers of the columns with a collation.
	Columns(ctx context.Context, shard topology.ShardID, fields []wire.Field) (columns []router.Column, collated []int, err error)
	// ISODates reports whether datestyle is known to be ISO.
	ISODates() bool
	// Deny replaces the error 42501 by refusal until undo is called.
	Deny(refusal *wire.Error) (undo func())
	// Number adds a column to rows for each draw from a sequence.
	Number(ctx context.Context, shard topology.ShardID, draws []router.Draw, rows *rowbuf.Buffer) ([]router.Column, error)

	// Queue puts a fragment in front of whatever its shard gets next. Its rows and its error arrive with the answer to that.
	Queue(ctx context.Context, f Fragment) error
	// Collect runs fragments for the proxy. Those of one shard must be neighbours.
	Collect(ctx context.Context, fragments []Fragment) error
	// Send runs fragments for a sink, and adds up their command tags.
	Send(ctx context.Context, b Batch, out *Sink) (tag string, err error)
	// Merge runs fragments whose rows are in order, and gives the client all rows in that order, with the end of the answer.
	Merge(ctx context.Context, m Merging, out *Sink) error
	// Answer gives a sink the RowDescription, if it still lacks that, and rows. rows may be nil.
	Answer(out *Sink, rows *rowbuf.Buffer) error

	Storage
	Conflicts
	Moves
}

// Storage has the files and tables for rows that do not fit into memory.
type Storage interface {
	// Spool returns a new Spool, which the caller must close.
	Spool() *rowbuf.Spool
	// TableShard returns the shard that may get a temporary table in place of the wanted one. Mostly these are the same.
	TableShard(wanted topology.ShardID) topology.ShardID
	// AllowTables returns the prefix for the names of new temporary tables on these shards.
	// If no such table is possible, it returns "" and the error otherwise, which may be nil.
	AllowTables(ctx context.Context, shards []topology.ShardID, otherwise error) (prefix string, err error)
}

// Conflicts has what INSERT … ON CONFLICT needs, whose rows must find rows of other shards.
type Conflicts interface {
	// Try calls write after a savepoint. If another shard already has a unique value that was written, Try rolls back to the savepoint, and taken is true.
	Try(ctx context.Context, write func() (string, error)) (tag string, taken bool, err error)
	// PlaceRows inserts rows one by one, and rolls them back. It returns the shard on which each row has ended. alone gives the INSERT of one row.
	PlaceRows(ctx context.Context, rows int, alone func(row int) (Fragment, error)) ([]topology.ShardID, error)
	// Settle calls write, and brings the global indexes up to date at once.
	Settle(ctx context.Context, write func() error) error
}

// Moves has what statements need if rows change their shard.
type Moves interface {
	// PrepareMove refuses moves that would not have the effect of the UPDATE. With cascades, the caller must update all rows where they are, and
	// Carry brings them to their new shards. Otherwise the caller inserts and deletes them, and Carry brings their child rows in between.
	PrepareMove(ctx context.Context, table *topology.Table, moves []Move) (cascades bool, err error)
	Carry(ctx context.Context, table *topology.Table, moves []Move) error
	// FinishMove checks the constraints that PrepareMove has deferred. The old rows are gone by then.
	FinishMove(ctx context.Context, moves []Move) error
	// MissedRows reports whether a part of the statement must run again, with new look-ups, as rows may have left the shards of its trails.
	// wrote says that the part is a write. states belongs to the attempts of that part.
	MissedRows(ctx context.Context, trails []router.Trail, wrote bool, states *RelocationStates) (bool, error)
}

// State is what the executor knows of a session at one moment.
type State struct {
	Snap    *topology.Snapshot // the map of the statement
	Latest  *topology.Snapshot // the newest map
	Args    *router.Args       // by which the statement was routed
	Entries *router.Entries

	ForeignEncoding bool // the client's encoding is not the server's
	IgnoresHold     bool
	IgnoresEntries  bool // see router.Env.Asks
	InTransaction   bool
	OnReplicas      bool
	BindsCuts       bool // the queries of one Collect or Send see the same transactions, and no later ones do

	Turn         uint // differs between sessions and between statements
	ShardsAtOnce int  // how many shards may work for one read at the same time
	Memory       int  // bytes of one source that may stay in memory
	Bounds       rowbuf.Bounds
}

// copiesOn returns the key ranges in which a shard may have unowned rows, because of a move.
func (s State) copiesOn(shard topology.ShardID) []topology.KeyRange {
	return s.Snap.ForeignOf(s.Latest, shard)
}

// Needs says which shards a statement takes before it begins.
type Needs struct {
	Template *router.Template // the limits for this template apply
	Shards   []topology.ShardID
	Later    []topology.ShardID // further shards that the statement may use when it can no longer be planned anew
	Writes   bool

	// Final is the shard of a final step, or nil. It is taken first, and its map is not checked again when the rows have been read.
	Final *topology.ShardID
}

// Nested is a statement that the proxy has made of a part of the client's.
type Nested struct {
	Prepared *backend.Statement
	Bind     *wire.Bind
	Planned  *router.Planned // nil: it has no template yet
	Query    bool            // it is a SELECT
}

// Fragment is what one shard runs.
type Fragment struct {
	Shard topology.ShardID
	SQL   string // without Prepared: the text, which has no parameters

	Template *router.Template // set if SQL is a whole statement for one shard, which may then be prepared there

	Prepared *backend.Statement
	Bind     []byte // the Rest of the Bind message; nil: Prepared is only parsed, which takes its locks
	Heads    bool   // the sink gets the shard's RowDescription
	Reused   bool   // Prepared is the same for each execution, so backends may keep it

	// Restore changes an error about the fragment into one about the client's text, above all its position. nil: it is the client's text.
	Restore func(*wire.Error)

	// For Send:
	Rows  []int      // INSERT: the numbers of the statement's rows that the shard gets, from 0
	Trial []Fragment // runs before all fragments, and is rolled back: see router.Template.Joined

	// For Queue and Collect:
	Data []byte         // of COPY … FROM STDIN
	Into *rowbuf.Buffer // nil: its rows are dropped
	Tag  *string        // receives the command tag of a shard's last fragment; may be nil

	Effect Effect
}

// Effect says what a fragment for the proxy means to the session.
type Effect uint8

const (
	Reads     Effect = iota
	ReadsLast        // a read after which the shard gets nothing more in this statement
	Locks            // a query that may lock rows, or that belongs to a write
	Writes
	WritesFirst // a write whose triggers' notices go to the client
	RollsBack   // a rollback to a savepoint
	Stores      // it fills or drops a table of collected rows
)

// Batch is the fragments of one statement.
type Batch struct {
	Fragments []Fragment
	Order     Order
	Writes    bool
	Reads     []router.TableRead // the reference tables of which all shards must read the same rows
	Guessed   bool               // a row may be on a wrong shard, whose fence then refuses it
}

// Order says how the shards of a Batch work together.
type Order uint8

const (
	AtOnce      Order = iota // the rows of one shard come after those of another
	InWaves                  // the same, on State.ShardsAtOnce at a time
	InTurn                   // each shard ends before the next one begins
	ErrorsFirst              // no row comes before an error. Fragment.Rows, if set, orders the rows
	MustAgree                // the first shard gives the answer, then the others must agree
	Final                    // one fragment, which may stay open for a Portal or a cursor
)

// Merging is the fragments of a router.Merge.
type Merging struct {
	Op            *router.Merge
	Fragments     []Fragment
	Order         router.Order
	Offset, Limit int64
	Bounds        *rowbuf.Bounds // of rows that arrive before the client asks for them
}

// Move is the rows of one shard whose new keys belong to one shard, which may be the same.
type Move struct {
	From, To topology.ShardID
	rows     *rowbuf.Buffer // as router.Relocate.Reading gives them
}

// Keys returns the new shard keys.
func (m Move) Keys() *rowbuf.Buffer { return m.rows.Project(1, 2) }

// Locations returns the table and the ctid of each row.
func (m Move) Locations() *rowbuf.Buffer { return m.rows.Project(2, 4) }
