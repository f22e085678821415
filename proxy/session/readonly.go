package session

import (
	"context"

	"shardproxy/topology"
	"shardproxy/wire"
)

// keepReplica reports whether the current statement runs on a replica that the session already uses. If not, it ends
// the session's work there, so that the replica's backend can be given back.
func (s *backends) keepReplica(ctx context.Context, l *lane) (bool, error) {
	r := &s.reads
	asked := r.now.From != topology.ReadUnset
	if r.goesOn {
		return true, nil
	}
	if !l.begun {
		if asked && (!l.synced || l.taken == s.round.Load() && l.known == s.cluster.InForce.Changed.Load()) {
			return true, nil
		}
		l.sync()
		return false, s.answers.receive(l)
	}
	// The transaction can continue on the primary if it is READ COMMITTED and has no open cursor or portal here.
	open := len(s.tx.cursors) > len(s.tx.held) || len(s.names.portals) > 0 || s.names.portal.kind != noPortal || l.pending() || !l.synced
	if asked && s.upToDate(ctx, l) && (open || l.node.Up() && s.replicas.freshEnough(l.shard, l.node, l.conn) || !s.readsCommitted(l)) {
		return true, nil
	}
	if !s.readsCommitted(l) {
		return true, s.tx.takeUnreported()
	}
	if !open {
		l.query("COMMIT", queryHidden)
		err := s.answers.receive(l)
		l.begun = false
		return false, err
	}
	if asked {
		return false, wire.Errorf(wire.CodeSerializationFailure, "shard %s has changed since the transaction began to read from a replica of it",
			s.shardName(l.shard)).
			WithHint("Run the transaction again.")
	}
	return true, nil
}

// upToDate reports whether a replica may run another statement of the open transaction. It may not if the replica lacks
// data that a newer map or schema relies on, or if the primary does not confirm the session's map.
func (s *backends) upToDate(ctx context.Context, l *lane) bool {
	changed := s.cluster.InForce.Changed.Load()
	if l.known != changed {
		if !l.node.Fresh().After(*changed) {
			return false
		}
		l.known = changed
	}
	return s.replicas.confirmed(ctx, s.routeTo(l.shard), l.shard)
}
