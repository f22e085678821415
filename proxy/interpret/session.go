package interpret

import (
	"fmt"

	"shardproxy/topology"
	"shardproxy/wire"
)

// Session runs SQL in the transaction of the client's statement. The error of a statement is a *wire.Error, of which the client has not heard.
type Session interface {
	// Run runs a statement as if the client had sent it.
	Run(sql string) (*Result, error)
	// RunEnding is Run for a CALL or DO that may end the transaction, if this routine may.
	RunEnding(sql string) (*Result, error)
	// Compute has one shard run a DO block. It returns the block's notices, also with an error.
	Compute(block string) ([]*wire.Error, error)
	// Notify sends the client a notice at once.
	Notify(notice *wire.Error)
	// Describe has one shard parse a statement.
	Describe(sql string) (Description, error)
	// AnyShard returns a shard that can answer a query of the catalog.
	AnyShard() topology.ShardID
	// Ask has a shard answer a query of its catalog. NULL is "".
	Ask(shard topology.ShardID, sql string) ([][]string, error)

	// IsLocal reports whether any shard can compute a query without the proxy: it uses no table, sequence or lock, and leaves nothing in the session.
	IsLocal(sql string) bool
	// MayHaveColumn reports whether a relation has a column, or is not known.
	MayHaveColumn(relation topology.TableName, name string) bool
	// Caused reports whether the proxy may have caused an error where PostgreSQL has none.
	Caused(e *wire.Error) bool
	// Changes counts the statements that may have changed the schema or a setting.
	Changes() int
	// Loops returns one value that a routine shares with the routines that it calls.
	Loops() *Loops
	// CheckText refuses a type whose text does not read back as the same value with these settings.
	CheckText(oid uint32, dateStyle, floatDigits string) error

	// AsDefiner calls run, the body of a SECURITY DEFINER routine. owner is "" if that is the current role. caller is the value of the parameter role.
	AsDefiner(owner, caller string, run func() error) error
	// End ends the transaction, or fails if the client has begun it.
	End(commit bool) error
}

// Result is the answer to a statement.
type Result struct {
	Fields   []wire.Field // nil if it is no statement with rows
	Rows     [][]string
	Count    int64
	Snapshot bool // it has read tables in a snapshot of its own
	Acts     bool // it may have had an effect for each row

	Written, Rereads []string // tables that it has written, and that its volatile functions have read
}

// Description has the columns of a statement, with the OIDs of one shard.
type Description struct {
	Shard     topology.ShardID
	Fields    []wire.Field
	Modifiers []int32
}

// BytesMax bounds the rows of one statement, and the result of a routine. They are held in memory, and the result becomes a part of a statement's text.
const BytesMax = 16 << 20

// ErrTooLarge returns the error for more than BytesMax.
func ErrTooLarge() error {
	return refusal(fmt.Sprintf("a result of more than %d MB", BytesMax>>20), "Work in batches, or send the query by itself.")
}

// ErrCannotEnd returns PostgreSQL's error for a COMMIT or ROLLBACK where none is allowed.
func ErrCannotEnd() error {
	return raised(wire.CodeInvalidTermination, "invalid transaction termination")
}

// refusal is the error for what PostgreSQL runs, and this package does not.
func refusal(what, hint string) *wire.Error {
	return wire.Errorf(wire.CodeFeatureNotSupported, "%s is not supported in a routine that needs several shards", what).WithHint("%s", hint)
}

// RaiseRoutine is the field Routine of an error that the routine itself has raised.
const RaiseRoutine = "exec_stmt_raise"

// raised returns an error that PL/pgSQL has in the same place. A handler may catch it.
func raised(code, format string, args ...any) *wire.Error {
	e := wire.Errorf(code, format, args...)
	e.Routine = RaiseRoutine
	return e
}

// own turns the error of SQL that this package has written into one that no handler catches.
func (c *call) own(err error) error {
	e, ok := err.(*wire.Error)
	if !ok || c.Caused(e) {
		return err
	}
	return refusal("a value or type that a shard cannot read again", "Cast the value to text where it is selected.").WithDetail("%s: %s", e.Code, e.Message)
}

func (c *call) ask(sql string) ([][]string, error) {
	rows, err := c.Ask(c.AnyShard(), sql)
	return rows, c.own(err)
}
