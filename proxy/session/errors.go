package session

import (
	"errors"
	"fmt"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// ErrShuttingDown is the error that ends a session which the proxy or an operator cuts off.
func ErrShuttingDown() *wire.Error {
	return wire.Fatalf(wire.CodeAdminShutdown, "terminating connection due to administrator command")
}

// errAborted is PostgreSQL's error for a statement in a failed transaction.
func errAborted() *wire.Error {
	return wire.Errorf(wire.CodeFailedTransaction, "current transaction is aborted, commands ignored until end of transaction block")
}

// refusal converts an error of the router to one for the client.
func refusal(refused *router.Error) *wire.Error {
	e := wire.Errorf(refused.Code, "%s", refused.Message)
	e.Detail, e.Hint, e.Position = refused.Detail, refused.Hint, refused.Position
	return e
}

// laneError is the loss of a backend: its connection broke, or its answers made no sense.
type laneError struct {
	shard  string
	err    error
	undone bool // the lost work was part of a transaction that is not committed
}

func (e *laneError) Error() string {
	if errors.Is(e.err, backend.ErrAway) { // there was no connection yet
		return e.err.Error()
	}
	return fmt.Sprintf("shard %s: connection lost: %v", e.shard, e.err)
}

func (e *laneError) Unwrap() error { return e.err }

// noBackendError is the reason why a session got no backend. Nothing was sent to the shard.
type noBackendError struct{ err error }

func (e *noBackendError) Error() string { return e.err.Error() }

func (e *noBackendError) Unwrap() error { return e.err }

// errSent is the error of a statement whose failure was already reported to the client.
var errSent = errors.New("statement failed on the shard")

// serverError is a shard's error for a statement of the proxy's own.
type serverError wire.Error

func (e *serverError) Error() string { return (*wire.Error)(e).Error() }

// Reported returns the error as the shard has reported it.
func (e *serverError) Reported() *wire.Error { return (*wire.Error)(e) }

// clientError is a failure to read from or write to the client: the session ends.
type clientError struct{ err error }

func (e *clientError) Error() string { return "client: " + e.err.Error() }

func (e *clientError) Unwrap() error { return e.err }

// replicaError is the failure of a replica that was not reported to the client: see retryOnPrimary.
type replicaError struct{ err error }

func (e *replicaError) Error() string { return "replica: " + e.err.Error() }

func (e *replicaError) Unwrap() error { return e.err }

// staleError says that a shard refuses the map that a statement was planned with. The statement has done nothing on that shard.
type staleError struct {
	shard string
	fence topology.Epoch // epoch of the fence; 0: not known, as a trigger has refused the write
	ours  topology.Epoch
	early bool // the statement was not sent to any shard

	freed  bool // a copy was removed that was in the way: see answers.clearWay
	undone bool // the shards have returned to a savepoint, so that the transaction goes on: see sender.savepointed

	relocated bool // the statement may have missed rows that have changed their shard: see followrows.go
}

func (e *staleError) Error() string {
	return fmt.Sprintf("shard %s takes no work planned with epoch %d of the topology any more: it is at epoch %d", e.shard, e.ours, e.fence)
}

// forClient returns the error that the client gets. In a transaction it is 40001: the transaction cannot move to the newer map, but can run again.
func (e *staleError) forClient(inTransaction bool) *wire.Error {
	if inTransaction {
		return wire.Errorf(wire.CodeSerializationFailure, "%v", e).WithHint("Key ranges have moved since the transaction began: run it again.")
	}
	return wire.Errorf(wire.CodeCannotConnectNow, "%v", e).
		WithHint("This proxy does not hear of changes of the topology, from the catalog or from its peers. Another one may.")
}

// isUndone reports whether err says that the shards have returned to a savepoint, so that the statement can run again in its transaction.
func isUndone(err error) bool {
	stale, ok := err.(*staleError)
	return ok && stale.undone
}

// isUnsupported reports whether err is the router's refusal of a statement that PostgreSQL would run.
func isUnsupported(err error) bool {
	refused, ok := err.(*router.Error)
	return ok && refused != nil && refused.Code == wire.CodeFeatureNotSupported
}

// wasNotSent reports whether a statement has stopped before any shard got it, and can be routed again.
func wasNotSent(err error) bool {
	stale, ok := err.(*staleError)
	return looksUp(err) || ok && stale.early
}
