package session

import (
	"errors"
	"fmt"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

const (
	CodeDuplicateTable = "42P07"
)

// ErrShuttingDown is the error that ends a session which the proxy or an operator cuts off.
func ErrShuttingDown() *wire.Error {
	return wire.Fatalf(wire.CodeAdminShutdown, "terminating connection due to administrator command")
}

// ErrAborted is PostgreSQL's error for a statement in a failed transaction.
func ErrAborted() *wire.Error {
	return wire.Errorf(wire.CodeFailedTransaction, "current transaction is aborted, commands ignored until end of transaction block")
}

// Refusal converts an error of the router to one for the client.
func Refusal(refused *router.Error) *wire.Error {
	e := wire.Errorf(refused.Code, "%s", refused.Message)
	e.Detail, e.Hint, e.Position = refused.Detail, refused.Hint, refused.Position
	return e
}

// LaneError is the loss of a backend: its connection broke, or its answers made no sense.
type LaneError struct {
	Shard  string
	Err    error
	Undone bool // the lost work was part of a transaction that is not committed
}

func (e *LaneError) Error() string {
	if errors.Is(e.Err, backend.ErrAway) { // there was no connection yet
		return e.Err.Error()
	}
	return fmt.Sprintf("shard %s: connection lost: %v", e.Shard, e.Err)
}

func (e *LaneError) Unwrap() error { return e.Err }

// noBackendError is the reason why a session got no backend. Nothing was sent to the shard.
type noBackendError struct{ err error }

func (e *noBackendError) Error() string { return e.err.Error() }

func (e *noBackendError) Unwrap() error { return e.err }

// ErrSent is the error of a statement whose failure the client has been told already.
var ErrSent = errors.New("statement failed on the shard")

// ServerError is a shard's error for a statement of the proxy's own.
type ServerError wire.Error

func (e *ServerError) Error() string { return (*wire.Error)(e).Error() }

// Reported returns the error as the shard has reported it.
func (e *ServerError) Reported() *wire.Error { return (*wire.Error)(e) }

// ClientError is a failure to read from or write to the client: the session ends.
type ClientError struct{ Err error }

func (e *ClientError) Error() string { return "client: " + e.Err.Error() }

func (e *ClientError) Unwrap() error { return e.Err }

// ReplicaError is the failure of a replica that the client has not been told of: see retryOnPrimary.
type ReplicaError struct{ err error }

func (e *ReplicaError) Error() string { return "replica: " + e.err.Error() }

func (e *ReplicaError) Unwrap() error { return e.err }

// StaleError says that a shard refuses the map that a statement was planned with. The statement has done nothing on that shard.
type StaleError struct {
	shard string
	fence topology.Epoch // epoch of the fence; 0: not known, as a trigger has refused the write
	ours  topology.Epoch
	Early bool // the statement was not sent to any shard

	Freed  bool // a copy was removed that was in the way: see Answers.clearWay
	undone bool // the shards have returned to a savepoint, so that the transaction goes on: see proxy/dispatch/conflictrows.go
}

func (e *StaleError) Error() string {
	return fmt.Sprintf("shard %s takes no work planned with epoch %d of the topology any more: it is at epoch %d", e.shard, e.ours, e.fence)
}

// ForClient returns the error that the client gets. In a transaction it is 40001: the transaction cannot move to the newer map, but can run again.
func (e *StaleError) ForClient(inTransaction bool) *wire.Error {
	if inTransaction {
		return wire.Errorf(wire.CodeSerializationFailure, "%v", e).WithHint("Key ranges have moved since the transaction began: run it again.")
	}
	return wire.Errorf(wire.CodeCannotConnectNow, "%v", e).
		WithHint("This proxy does not hear of changes of the topology, from the catalog or from its peers. Another one may.")
}

// IsUndone reports whether err says that the shards have returned to a savepoint, so that the statement can run again in its transaction.
func IsUndone(err error) bool {
	stale, ok := err.(*StaleError)
	return ok && stale.undone
}
