package session

import (
	"context"

	"shardproxy/topology"
	"shardproxy/wire"
)

// keepReplica reports whether the current statement runs on a replica that the session already uses. If not, it ends
// the session's work there, so that the replica's backend can be given back.
func (s *Backends) keepReplica(ctx context.Context, l *Lane) (bool, error) {
	r := &s.Reads
	asked := r.Now.From != topology.ReadUnset
	if r.GoesOn {
		return true, nil
	}
	if !l.Begun {
		if asked && (!l.Synced || l.taken == s.Round.Load() && l.known == s.Cluster.InForce.Changed.Load()) {
			return true, nil
		}
		l.Sync()
		return false, s.answers.Receive(l)
	}
	// The transaction can continue on the primary if it is READ COMMITTED and has no open cursor or portal here.
	open := len(s.Tx.Cursors) > len(s.Tx.held) || len(s.names.Portals) > 0 || s.names.Portal.Kind != noPortal || l.Pending() || !l.Synced
	if asked && s.upToDate(ctx, l) && (open || l.Node.Up() && s.replicas.freshEnough(l.Shard, l.Node, l.Conn) || !s.ReadsCommitted(l)) {
		return true, nil
	}
	if !s.ReadsCommitted(l) {
		return true, s.Tx.takeUntold()
	}
	if !open {
		l.Query("COMMIT", QueryHidden)
		err := s.answers.Receive(l)
		l.Begun = false
		return false, err
	}
	if asked {
		return false, wire.Errorf(wire.CodeSerializationFailure, "shard %s has changed since the transaction began to read from a replica of it", s.ShardName(l.Shard)).
			WithHint("Run the transaction again.")
	}
	return true, nil
}

// upToDate reports whether a replica may run another statement of the open transaction. It may not if the replica lacks
// data that a newer map or schema relies on, or if the primary does not confirm the session's map.
func (s *Backends) upToDate(ctx context.Context, l *Lane) bool {
	changed := s.Cluster.InForce.Changed.Load()
	if l.known != changed {
		if !l.Node.Fresh().After(*changed) {
			return false
		}
		l.known = changed
	}
	return s.replicas.confirmed(ctx, s.routeTo(l.Shard), l.Shard)
}
