package branch

import (
	"context"
	"slices"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/entries"
	"shardproxy/proxy/parameters"
	"shardproxy/proxy/transaction"
	"shardproxy/topology"
)

// Early has the entries of a transaction's rows that are not changed within the transaction.
type Early struct {
	Added []entries.Entry // they are committed already
	Left  []Left

	undone bool // a return to a savepoint may have taken rows back
}

// Left is an entry whose row the transaction has deleted or changed.
type Left struct {
	entries.Entry
	since int // transaction.Block.Sequence at that time
}

// LeaveEntry leaves an entry to the sweeper.
func (tx *Transaction) LeaveEntry(e entries.Entry) {
	tx.Early.Left = append(tx.Early.Left, Left{e, tx.Sequence})
}

// Of returns all entries of one table.
func (e *Early) Of(table string) (texts []string) {
	all := slices.Clone(e.Added)
	for _, left := range e.Left {
		all = append(all, left.Entry)
	}
	for _, entry := range all {
		if entry.Table == table {
			texts = append(texts, entry.Text)
		}
	}
	return texts
}

// rollBackTo follows a return to the savepoint with this transaction.Block.Sequence.
func (e *Early) rollBackTo(savepoint int) {
	e.Left, e.undone = slices.DeleteFunc(e.Left, func(l Left) bool { return l.since >= savepoint }), true
}

// endEarly gives the sweeper the entries that may have no row now.
func (tx *Transaction) endEarly(committed bool) {
	if !committed || tx.Early.undone {
		tx.cluster.Entries.Doubt(tx.Early.Added...)
	}
	for _, left := range tx.Early.Left {
		tx.cluster.Entries.Doubt(left.Entry)
	}
	tx.Early = Early{}
}

// HasEntries reports whether the transaction has changed entries on any of its branches.
func (s *Set) HasEntries() bool {
	return slices.ContainsFunc(s.All, func(b *Branch) bool { return b.hasEntries })
}

// HoldsLocks reports whether the session must see the prepared parts of other transactions: see heldLocks.
func (s *Set) HoldsLocks() bool { return s.held.on != 0 }

// MayShare reports whether a connection that sessions share can read or write the entries of a shard for this session.
// That connection must see the same tables and entries as the session's transaction.
func (s *Set) MayShare(shard topology.ShardID, writes bool) bool {
	b, journal := s.On(shard), s.cluster.Journal.State()
	if s.tx.Own != nil || s.tx.SchemaChanged || s.tx.defines || journal.Done != journal.Head || b != nil && b.hasEntries {
		return false
	}
	switch isolation := s.params.Modes().Isolation; {
	case isolation == parameters.ReadCommitted:
		return true
	case b != nil && b.Begun:
		return false
	case writes: // the shard's snapshot will be newer than the entry. A serializable reader of entries must conflict with their writer
		return isolation == parameters.RepeatableRead && !s.tx.Has(func(e transaction.Logged) bool { return e.Snapshots != nil })
	}
	return s.tx.Snapshots.Own
}

// SendShared sends steps to a shard, on a connection that sessions share.
func (s *Set) SendShared(ctx context.Context, shard topology.ShardID, writes bool, steps ...*backend.Step) *entries.Request {
	to := s.client.RouteTo(shard)
	to.Shard.Wake(ctx)
	s.client.NoteSending(&clients.Visitor{Stats: to.Stats}, to.Pool, false)
	r := &entries.Request{Shard: to.Shard, Epoch: s.client.StampEpoch(), Steps: steps, Writes: writes, Task: s.client.Waiter.Task}
	s.cluster.Entries.Send(r)
	return r
}

// AwaitShared waits for the answer to SendShared, and reports whether the steps have succeeded.
func (s *Set) AwaitShared(ctx context.Context, shard topology.ShardID, r *entries.Request) (bool, error) {
	s.out.FlushEarlierRounds()
	if err := s.client.ParkUntil(ctx, r.Done); err != nil {
		return false, &attempt.NoBackendError{Err: err}
	}
	s.client.NoteAnswered(&clients.Visitor{Stats: s.client.RouteTo(shard).Stats})
	return r.Err == nil, nil
}
