package branch

import (
	"context"
	"slices"
	"time"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/replicas"
	"shardproxy/topology"
	"shardproxy/wire"
)

// keepReplica reports whether the current statement runs on a replica that the session already uses. If not, it ends
// the session's work there, so that the replica's backend can be given back.
func (s *Set) keepReplica(ctx context.Context, b *Branch) (bool, error) {
	asked := s.reads.OnReplicas()
	if s.reads.GoesOn {
		return true, nil
	}
	if !b.Begun {
		if asked && (!b.Synced || b.taken == s.client.Round() && b.known == s.cluster.InForce.Changed.Load()) {
			return true, nil
		}
		b.Sync()
		return false, b.Receive()
	}
	// The transaction can continue on the primary if it is READ COMMITTED and has no open cursor or portal here.
	open := s.tx.hasOwnCursors() || s.observer.HasPortal(topology.NoShard) || b.Pending() || !b.Synced
	if asked && s.upToDate(ctx, b) && (open || b.Node.Up() && s.reads.FreshEnough(b.Shard, b.Node, b.Conn) || !s.tx.ReadsCommitted(b)) {
		return true, nil
	}
	if !s.tx.ReadsCommitted(b) {
		return true, s.tx.TakeUnreported()
	}
	if !open {
		err := b.QueryNow("COMMIT")
		b.Begun = false
		return false, err
	}
	if asked {
		return false, wire.Errorf(wire.CodeSerializationFailure, "shard %s has changed since the transaction began to read from a replica of it",
			s.client.ShardName(b.Shard)).
			WithHint("Run the transaction again.")
	}
	return true, nil
}

// upToDate reports whether a replica may run another statement of the open transaction. It may not if the replica lacks
// data that a newer map or schema relies on, or if the primary does not confirm the session's map.
func (s *Set) upToDate(ctx context.Context, b *Branch) bool {
	changed := s.cluster.InForce.Changed.Load()
	if b.known != changed {
		if !b.Node.Fresh().After(*changed) {
			return false
		}
		b.known = changed
	}
	return s.reads.Confirmed(ctx, s.client.RouteTo(b.Shard), b.Shard)
}

// ConfirmReplicas is for answers of replicas whose primary is away (replicas.Reads.TakeDoubt). It asks each replica, after its
// answer, for the epoch of the fence. If that is not above the epoch of the session's map, it was not when the replica
// answered, either. Else it gives an error, and the answer is not sent.
func (s *Set) ConfirmReplicas() error {
	if !s.reads.TakeDoubt() {
		return nil
	}
	for _, b := range slices.Clone(s.All) {
		if b.Node == nil {
			continue
		}
		shard := s.client.ShardName(b.Shard)
		lease, _, err := s.cluster.Level.ReadLease(shard, false, false, b.Run)
		if err == nil && lease.Epoch > s.client.StampEpoch() {
			err = wire.Errorf(wire.CodeSerializationFailure, "key ranges of shard %s have moved", shard)
		}
		if _, refused := err.(*wire.Error); refused {
			return &attempt.ReplicaError{Err: err}
		} else if err != nil {
			return err
		}
	}
	return nil
}

// noteReturned notes that the session has finished with a branch's replica, and how long the replica took.
func (s *Set) noteReturned(b *Branch) {
	var since time.Time
	if !b.Begun && !b.Conn.Broken { // within a transaction the time would include that of the client
		since = s.client.Asked
	}
	b.Node.End(since)
}

// noteSeen notes what a branch has shown the session or written, at the end of its transaction or of the branch.
func (s *Set) noteSeen(b *Branch) {
	if b.Wrote || b.shown {
		s.reads.NoteShown(b.Shard, b.Node, b.Wrote)
	}
	if b.Wrote {
		s.cluster.Written.Note(s.reads.WrittenOn(b.Shard), &b.keys, s.cluster.MomentOf(time.Now()))
	}
	b.Wrote, b.locks, b.shown = false, false, false
	b.keys.Reset()
}

// Holdings sums up the session's backends for the choice of a read mode.
func (s *Set) Holdings() (has replicas.Holdings) {
	for _, b := range s.All {
		has.Replica, has.Begun, has.Tied = has.Replica || b.Node != nil, has.Begun || b.Begun, has.Tied || b.Pinned || b.Wrote
		has.Busy = has.Busy || b.Node == nil || b.Begun || !b.Synced || b.Pending()
	}
	return has
}
