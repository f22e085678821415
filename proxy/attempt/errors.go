package attempt

import (
	"errors"
	"fmt"

	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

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

// NoBackendError is the reason why a session got no backend. Nothing was sent to the shard.
type NoBackendError struct{ Err error }

func (e *NoBackendError) Error() string { return e.Err.Error() }

func (e *NoBackendError) Unwrap() error { return e.Err }

// ReplicaError is the failure of a replica that was not reported to the client, so that the primary can still answer.
type ReplicaError struct{ Err error }

func (e *ReplicaError) Error() string { return "replica: " + e.Err.Error() }

func (e *ReplicaError) Unwrap() error { return e.Err }

// StaleError says that a shard refuses the map that a statement was planned with. The statement has done nothing on that shard.
type StaleError struct {
	Shard string
	Fence topology.Epoch // epoch of the fence; 0: not known, as a trigger has refused the write
	Ours  topology.Epoch
	Early bool // the statement was not sent to any shard

	Freed  bool // a copy was removed that was in the way
	Undone bool // the shards have returned to a savepoint, so that the transaction goes on: see branch.Transaction.Savepointed

	Relocated bool // the statement may have missed rows that have changed their shard: see locate/followrows.go
}

func (e *StaleError) Error() string {
	return fmt.Sprintf("shard %s takes no work planned with epoch %d of the topology any more: it is at epoch %d", e.Shard, e.Ours, e.Fence)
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
	return ok && stale.Undone
}

// IsUnsupported reports whether err is the router's refusal of a statement that PostgreSQL would run.
func IsUnsupported(err error) bool {
	refused, ok := err.(*router.Error)
	return ok && refused != nil && refused.Code == wire.CodeFeatureNotSupported
}

// WasNotSent reports whether a statement has stopped before any shard got it, and can be routed again.
func WasNotSent(err error) bool {
	stale, ok := err.(*StaleError)
	return LooksUp(err) || ok && stale.Early
}

// LooksUp reports whether a statement failed because LookUp has to find its shards first.
func LooksUp(err error) bool {
	refused, ok := err.(*router.Error)
	return ok && refused == router.LookUp
}

// ErrPlanAgain says that routing has changed the schema. The statement has had no effect, and needs a new plan.
var ErrPlanAgain = errors.New("the statement must be planned again")
