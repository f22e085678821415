package branch

import (
	"cmp"
	"context"
	"slices"
	"time"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/wire"
)

// Drop removes a branch from the session and gives its backend back to the pool.
func (s *Set) Drop(b *Branch) {
	if b.RanCode {
		s.observer.Dropping(b)
	}
	i := slices.Index(s.All, b)
	if i < 0 {
		return
	}
	s.All = slices.Delete(s.All, i, i+1)
	s.client.ForgetBackend(b.Conn)
	s.noteSeen(b)
	if b.Node != nil {
		s.noteReturned(b)
	}
	be, share := b.Conn, b.share
	if b.Pending() || !b.Synced || b.gateKey != 0 {
		be.Broken = true // the next session must not get a backend that is at work, owes answers, or has a lock of ours
	}
	if b.Tables > 0 {
		be.Broken = true // after a temporary table, no session could set temp_buffers there. And the backend would keep these buffers
	}
	if b.Unreset {
		be.Settings = nil
	}
	b.clear(be)
	if len(s.spare) < 8 {
		s.spare = append(s.spare, b)
	}
	be.Pool().Release(be)
	s.quota.ReleaseShare(share)
}

// Release gives back the backends that are neither in a transaction nor pinned.
func (s *Set) Release() {
	if s.tx.Open {
		s.tx.rollbackElsewhere()
		return
	}
	if slices.ContainsFunc(s.All, func(b *Branch) bool { return b.gateKey != 0 }) {
		s.Cuts.openCommitGates()
	}
	s.observer.Releasing()
	s.Temporaries.settle()
	s.Clock.ofTransaction = transactionTime{}
	s.quota.EndTransaction()
	s.stmt.Args.Keys.Reset()
	for i := len(s.All) - 1; i >= 0; i-- {
		b := s.All[i]
		b.joined = nil
		if b.Conn.Status != 'I' && b.Synced { // a procedure or an unknown statement has left a transaction open
			s.noteSeen(b)
			s.adoptBlock(b)
			return
		}
		b.Begun = false
		if b.Pinned {
			s.noteSeen(b)
		} else {
			s.Drop(b)
		}
	}
	s.endWide()
}

// EndRound gives back what no transaction needs, and tells the proxy of a committed change of the schema.
func (s *Set) EndRound(ctx context.Context) {
	s.Release()
	s.quota.EndScatter()
	if !s.tx.Open {
		s.cluster.Stats.Transactions.Add(1)
		if s.tx.SchemaChanged || s.tx.RolesChanged {
			own, changes := s.tx.Own, s.tx.Changes
			s.tx.SchemaChanged, s.tx.RolesChanged, s.tx.Own, s.tx.Changes = false, false, nil, nil
			if err := s.cluster.Schema.Follow(ctx, own, changes); err != nil {
				s.client.Logger().Warn("the schema could not be read after a change", "error", err)
			}
			if tell := s.cluster.Config.SchemaChanged; tell != nil {
				tell()
			}
		}
	}
	if h := s.tx.TableHold; h != nil {
		h.Rests.Store(s.tx.Failed)
		if !s.tx.Open || s.tx.Lost() {
			s.Schema.EndTableHold()
		}
	}
}

// adoptBlock makes the transaction that is open on a backend that of the session.
func (s *Set) adoptBlock(b *Branch) {
	s.tx.begin("BEGIN", s.params.Settings)
	s.tx.Failed = b.Conn.Status == 'E'
	b.Begun, b.joined, b.stamped = true, b.Conn.Settings, b.Conn.Epoch
	b.Writes(router.Keys{})
}

// lose takes a backend out of the session after its connection has failed with err, and closes it.
func (s *Set) lose(b *Branch, err error) error {
	lost := &lane.LostError{Err: err, Undone: b.Begun}
	s.round.NoteLoss(s.client.RouteTo(b.Shard).Shard, err)
	switch round := s.client.Round(); {
	case b.Wrote && !b.Begun, // a write without a transaction may have taken effect
		b.Keeps != 0 && b.taken != round, // the backend had state from earlier rounds
		s.round.Open && b.Begun && b.worked && b.joinedIn != round:
		s.round.Bar()
	}
	if !s.client.IsKilled() {
		s.client.CountFault(&b.Visitor, cluster.FaultLost, wire.CodeConnectionFailure)
		b.Conn.Pool().Distrust()
		to := s.client.RouteTo(b.Shard)
		if node := cmp.Or(b.Node, to.View.Primary); node.Address() == b.Conn.Pool().Key().Address { // else another node has become the primary since
			to.Shard.Suspect(node)
		}
	}
	retreats := b.Node != nil && s.round.MayUsePrimary()
	if s.tx.Open && b.Begun && !retreats {
		s.tx.Failed, s.tx.Doomed = true, true
	}
	if b.Keeps != 0 {
		s.orphaned = s.client.ShardName(b.Shard)
	}
	b.Pinned = false
	lost.Shard = s.client.ShardName(b.Shard)
	s.Drop(b)
	if retreats {
		return &attempt.ReplicaError{Err: lost}
	}
	return lost
}

// Leave gives back all backends of the session. It closes those that are in a transaction or still owe an answer.
func (s *Set) Leave() {
	s.quota.EndScatter()
	s.tx.endEarly(false)
	defer s.endWide()
	for len(s.All) > 0 {
		b := s.All[0]
		if b.Pending() || b.Begun || !b.Synced {
			b.Conn.Broken = true
			if b.Pending() {
				cancelAbandoned(b.Conn)
			}
		}
		if b.Pinned {
			if s.tidy(b) != nil {
				b.Conn.Broken = true
			}
		}
		s.Drop(b)
	}
	if h := s.tx.TableHold; h != nil {
		go h.End(s.client.Logger())
	}
}

// tidy resets a backend that was pinned, so that another session can use it.
func (s *Set) tidy(b *Branch) error {
	if b.Conn.Broken {
		return lane.ErrSent
	}
	b.Silent = true
	if err := b.QueryNow("DISCARD ALL"); err != nil {
		return err
	}
	b.discarded()
	return nil
}

// cancelAbandoned cancels what a backend still runs for a client that has gone.
func cancelAbandoned(be *backend.Conn) {
	ctx, stop := context.WithTimeout(context.Background(), time.Second)
	defer stop()
	_ = be.Cancel(ctx)
}

// OrphanError returns the error that ends a session whose state on a shard was lost and cannot be restored, or nil.
func (s *Set) OrphanError() error {
	if s.orphaned == "" {
		return nil
	}
	return wire.Fatalf(wire.CodeAdminShutdown, "the state of this session on shard %s was lost with its connection", s.orphaned).
		WithHint("It listened, held a lock, or had temporary tables. Connect again.")
}

// ReleaseFrom gives back the backends that a read has taken since it had so many, unless a transaction needs them.
func (s *Set) ReleaseFrom(held int) error {
	if s.tx.Open || held >= len(s.All) {
		return nil
	}
	done := slices.Clone(s.All[held:])
	if err := s.SyncAll(done); err != nil {
		return err
	}
	for _, b := range done {
		if !b.Pinned {
			s.Drop(b)
		}
	}
	return nil
}

// DiscardOnAll runs DISCARD on all backends of the session. all says that it is DISCARD ALL.
func (s *Set) DiscardOnAll(sql string, all bool) error {
	for _, b := range slices.Clone(s.All) {
		b.Silent = all // DISCARD ALL makes the backend report its own defaults, not the session's
		err := b.QueryNow(sql)
		if b.Silent = false; err != nil {
			return err
		}
		if all {
			b.discarded()
			b.Pinned = s.client.Pooling == cluster.SessionPooling
		}
	}
	return nil
}
