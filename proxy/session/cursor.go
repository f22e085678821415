package session

import (
	"context"
	"slices"

	"shardproxy/proxy/clients"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/topology"
)

// fetchCursor runs FETCH of a cursor for which the client gets another RowDescription than the shard's: see branch.Cursor.Head.
func (s *runner) fetchCursor(ctx context.Context, shard topology.ShardID, t *router.Template, sql string) error {
	b, err := s.branches.ClaimOne(ctx, shard)
	if err != nil {
		return err
	}
	b.Head, b.KeepTag = s.tx.HeadOf(t), true
	b.Query(sql, lane.QueryReply)
	err = b.Receive()
	b.Head, b.KeepTag = nil, false
	if err == nil {
		s.out.Complete(b.Tag)
	}
	return err
}

// closeCursor runs CLOSE on the shard of the cursor, and CLOSE ALL on every shard of the transaction.
func (s *runner) closeCursor(ctx context.Context, t *router.Template, sql string) error {
	if t.Utility.Name == "" {
		if err := s.tx.RunOnAll(sql); err != nil {
			return err
		}
		for _, b := range slices.Clone(s.branches.All) {
			if b.Keeps&clients.KeepsCursors != 0 && !b.Begun {
				if err := b.QueryNow(sql); err != nil {
					return err
				}
			}
		}
		for name := range s.tx.Cursors {
			s.tx.ForgetCursor(name)
		}
		clear(s.names.portals)
		s.out.Complete("CLOSE CURSOR ALL")
		return nil
	}
	if at := s.names.portals[t.Utility.Name]; at != nil && at.kind == onShards {
		if at.merging != nil {
			s.fanout.LeaveMerge(at.merging)
		}
		delete(s.names.portals, t.Utility.Name)
		s.out.Complete("CLOSE CURSOR")
		return s.fanout.SyncOpen()
	}
	shard, ok := s.names.shardOfCursor(t.Utility.Name)
	if !ok {
		shard = s.branches.Home.AnyShard()
	}
	b, err := s.branches.Use(ctx, shard)
	if err != nil {
		return err
	}
	if err := b.QueryNow(sql); err != nil {
		return err
	}
	s.tx.ForgetCursor(t.Utility.Name)
	delete(s.names.portals, t.Utility.Name)
	s.out.Complete("CLOSE CURSOR")
	return nil
}
