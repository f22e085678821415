package session

import (
	"maps"
	"slices"

	"shardproxy/router"
	"shardproxy/topology"
)

// NoteCursor notes the shard of a new cursor. A cursor WITH HOLD keeps its backend pinned until it is closed. head is
// as for Transaction.declare.
func (s *Control) NoteCursor(t *router.Template, shard topology.ShardID, head []byte) {
	s.Tx.declare(t.State.Cursor, shard, head)
	i := slices.IndexFunc(s.Lanes, func(l *Lane) bool { return l.Shard == s.Tx.Cursors[t.State.Cursor] })
	if !t.State.WithHold || s.Tx.held[t.State.Cursor] || i < 0 {
		return
	}
	if s.Tx.held == nil {
		s.Tx.held = make(map[string]bool)
	}
	s.Tx.held[t.State.Cursor] = true
	if !s.Tx.Open {
		s.Tx.declared[t.State.Cursor] = -1
	}
	s.Lanes[i].Keep(KeepsCursors)
}

// ForgetCursor forgets a cursor that is closed, and unpins its backend if no other cursor needs it.
func (s *Control) ForgetCursor(name string) {
	shard, held := s.Tx.Cursors[name], s.Tx.held[name]
	s.Tx.Forget(name)
	if !held {
		return
	}
	for other := range s.Tx.held {
		if s.Tx.Cursors[other] == shard {
			return
		}
	}
	for _, l := range s.Lanes {
		if l.Shard == shard {
			l.unkeep(KeepsCursors, s.Pooling)
		}
	}
}

// forgetBehind forgets the cursors, portals and merges that were begun after a savepoint, which has this number in
// Transaction.Sequence. ROLLBACK TO has ended them on the shards.
func (s *Control) forgetBehind(savepoint int) {
	gone := func(at *Portal) bool { return at.Merging != nil && at.Merging.Sequence >= savepoint }
	if gone(&s.names.Portal) {
		s.names.Portal = Portal{}
	}
	maps.DeleteFunc(s.names.Portals, func(_ string, at *Portal) bool { return at.Sequence >= savepoint || gone(at) })
	for name := range s.Tx.Cursors {
		if s.Tx.declared[name] >= savepoint {
			s.ForgetCursor(name)
		}
	}
}
