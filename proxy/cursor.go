package proxy

import (
	"context"
	"slices"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
)

// fetchCursor runs FETCH of a cursor for which the client gets another RowDescription than the shard's: see
// transaction.declare.
func (s *runner) fetchCursor(ctx context.Context, shard topology.ShardID, t *router.Template, sql string) error {
	l, err := s.Planner.ClaimLane(ctx, shard)
	if err != nil {
		return err
	}
	l.Head, l.KeepTag = s.Tx.HeadOf(t), true
	l.Query(sql, session.QueryReply)
	err = s.Answers.Receive(l)
	l.Head, l.KeepTag = nil, false
	if err == nil {
		s.Complete(l.Tag)
	}
	return err
}

// closeCursor runs CLOSE on the shard of the cursor, and CLOSE ALL on every shard of the transaction.
func (s *runner) closeCursor(ctx context.Context, t *router.Template, sql string) error {
	if t.Utility.Name == "" {
		if err := s.Control.RunOnLanes(sql); err != nil {
			return err
		}
		for _, l := range slices.Clone(s.Lanes) {
			if l.Keeps&session.KeepsCursors != 0 && !l.Begun {
				l.Query(sql, session.QueryHidden)
				if err := s.Answers.Receive(l); err != nil {
					return err
				}
			}
		}
		for name := range s.Tx.Cursors {
			s.Control.ForgetCursor(name)
		}
		clear(s.Names.Portals)
		s.Complete("CLOSE CURSOR ALL")
		return nil
	}
	if at := s.Names.Portals[t.Utility.Name]; at != nil && at.Kind == session.OnShards {
		if at.Merging != nil {
			s.several.LeaveMerge(at.Merging)
		}
		delete(s.Names.Portals, t.Utility.Name)
		s.Complete("CLOSE CURSOR")
		return s.several.SyncLanes()
	}
	shard, ok := s.Names.ShardOfCursor(t.Utility.Name)
	if !ok {
		shard = s.Backends.AnyShard()
	}
	l, err := s.Backends.Lane(ctx, shard)
	if err != nil {
		return err
	}
	l.Query(sql, session.QueryHidden)
	if err := s.Answers.Receive(l); err != nil {
		return err
	}
	s.Control.ForgetCursor(t.Utility.Name)
	delete(s.Names.Portals, t.Utility.Name)
	s.Complete("CLOSE CURSOR")
	return nil
}
