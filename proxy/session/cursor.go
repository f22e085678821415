package session

import (
	"context"
	"maps"
	"slices"

	"shardproxy/router"
	"shardproxy/topology"
)

// fetchCursor runs FETCH of a cursor for which the client gets another RowDescription than the shard's: see transactionState.declare.
func (s *runner) fetchCursor(ctx context.Context, shard topology.ShardID, t *router.Template, sql string) error {
	l, err := s.planner.claimLane(ctx, shard)
	if err != nil {
		return err
	}
	l.head, l.keepTag = s.tx.headOf(t), true
	l.query(sql, queryReply)
	err = s.answers.receive(l)
	l.head, l.keepTag = nil, false
	if err == nil {
		s.sendTag(l.tag)
	}
	return err
}

// lazyWrites returns what a FETCH or MOVE may have to report, or nil: the functions in the query of a cursor run when their row is fetched.
func (s *conversation) lazyWrites(t *router.Template) *router.Effects {
	if t.Kind != router.Cursor {
		return nil
	}
	if _, declared := s.tx.cursors[t.Utility.Name]; !declared && s.tx.reported { // a function may have opened it
		return &router.Effects{}
	}
	return s.tx.cursorWrites[t.Utility.Name]
}

// closeCursor runs CLOSE on the shard of the cursor, and CLOSE ALL on every shard of the transaction.
func (s *runner) closeCursor(ctx context.Context, t *router.Template, sql string) error {
	if t.Utility.Name == "" {
		if err := s.control.runOnLanes(sql); err != nil {
			return err
		}
		for _, l := range slices.Clone(s.lanes) {
			if l.keeps&keepsCursors != 0 && !l.begun {
				l.query(sql, queryHidden)
				if err := s.answers.receive(l); err != nil {
					return err
				}
			}
		}
		for name := range s.tx.cursors {
			s.control.forgetCursor(name)
		}
		clear(s.names.portals)
		s.sendTag("CLOSE CURSOR ALL")
		return nil
	}
	if at := s.names.portals[t.Utility.Name]; at != nil && at.kind == onShards {
		if at.merging != nil {
			s.several.leaveMerge(at.merging)
		}
		delete(s.names.portals, t.Utility.Name)
		s.sendTag("CLOSE CURSOR")
		return s.several.syncLanes()
	}
	shard, ok := s.names.shardOfCursor(t.Utility.Name)
	if !ok {
		shard = s.backends.anyShard()
	}
	l, err := s.backends.lane(ctx, shard)
	if err != nil {
		return err
	}
	l.query(sql, queryHidden)
	if err := s.answers.receive(l); err != nil {
		return err
	}
	s.control.forgetCursor(t.Utility.Name)
	delete(s.names.portals, t.Utility.Name)
	s.sendTag("CLOSE CURSOR")
	return nil
}

// noteCursor notes the shard of a new cursor. A cursor WITH HOLD keeps its backend pinned until it is closed. head is
// as for transactionState.declare.
func (s *control) noteCursor(t *router.Template, shard topology.ShardID, head []byte) {
	s.tx.declare(t.State.Cursor, shard, head)
	if !t.State.WithHold && (t.Effects.Reports || t.Effects.Opaque && s.currentSchema().ConstraintsSpanShards()) {
		s.tx.cursorWrites[t.State.Cursor] = &t.Effects
	}
	i := slices.IndexFunc(s.lanes, func(l *lane) bool { return l.shard == s.tx.cursors[t.State.Cursor] })
	if !t.State.WithHold || s.tx.held[t.State.Cursor] || i < 0 {
		return
	}
	if s.tx.held == nil {
		s.tx.held = make(map[string]bool)
	}
	s.tx.held[t.State.Cursor] = true
	if !s.tx.Open {
		s.tx.declared[t.State.Cursor] = -1
	}
	s.lanes[i].keep(keepsCursors)
	s.lanes[i].decides = s.lanes[i].decides || s.tx.Open
}

// forgetCursor forgets a cursor that is closed, and unpins its backend if no other cursor needs it.
func (s *control) forgetCursor(name string) {
	shard, held := s.tx.cursors[name], s.tx.held[name]
	s.tx.forget(name)
	if !held {
		return
	}
	for other := range s.tx.held {
		if s.tx.cursors[other] == shard {
			return
		}
	}
	for _, l := range s.lanes {
		if l.shard == shard {
			l.unkeep(keepsCursors, s.pooling)
		}
	}
}

// forgetBehind forgets the cursors, portals and merges that were begun after a savepoint, which has this number in transaction.Block.Sequence.
// ROLLBACK TO has ended them on the shards.
func (s *control) forgetBehind(savepoint int) {
	gone := func(at *portal) bool { return at.merging != nil && at.merging.sequence >= savepoint }
	if gone(&s.names.portal) {
		s.names.portal = portal{}
	}
	maps.DeleteFunc(s.names.portals, func(_ string, at *portal) bool { return at.sequence >= savepoint || gone(at) })
	for name := range s.tx.cursors {
		if s.tx.declared[name] >= savepoint {
			s.forgetCursor(name)
		}
	}
}
