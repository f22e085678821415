package branch

import (
	"context"
	"errors"
	"time"

	"shardproxy/internal/timelimit"
	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/replay"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

// How long a statement waits for a shard that lacks entries of the journal.
const (
	catchUpBriefly  = 400 * time.Millisecond // for a statement that can do with the old schema, or a transaction that may be in the way itself
	catchUpPatience = 30 * time.Second       // for any other
)

// RefreshJournal is for a transaction that has its locks on the first shard. It may have waited for an entry that this proxy has not heard of.
func (s *Schema) RefreshJournal(ctx context.Context) error {
	if !s.cluster.WorksInWaves() && !s.tx.Replays() {
		return nil
	}
	if err := s.cluster.Journal.Refresh(ctx); err != nil {
		return &attempt.NoBackendError{Err: err}
	}
	return nil
}

// awaitJournal has the shard of a branch apply the entries that the current statement needs. A session that is bound to the shard does not wait:
// it may be mending it.
func (s *Schema) awaitJournal(b *Branch) error {
	journal := s.cluster.Journal
	state := journal.State()
	if state.Done == state.Head || b.Shard == topology.FirstShard || s.tx.Failed || s.params.IsBound() {
		return nil
	}
	shard := &s.client.Routes.Snap.Shards[b.Shard]
	position, stuck := journal.Position(shard)
	needed, wanted := s.entriesFor(state, position)
	if position < wanted && !b.Begun && b.Synced && b.Node == nil {
		rows, err := b.Run(fence.JournalApplied)
		if err != nil {
			return err
		}
		journal.Note(shard, backend.ParseInt(rows[0][0]), backend.ParseInt(rows[0][1]))
		position, stuck = journal.Position(shard)
	}
	if position >= wanted || position >= needed && (b.Begun || stuck || state.Paused) {
		return nil
	}
	ctx, end := s.client.UntilCanceled(context.Background())
	defer end()
	s.client.Waiter.Task.AnnounceBlocking()
	if position >= needed {
		if err := journal.CatchUp(ctx, shard, wanted, catchUpBriefly-time.Since(s.client.Asked)); errors.Is(err, backend.ErrCanceled) {
			return err
		}
		return nil
	}
	if !b.Begun {
		return journal.CatchUp(ctx, shard, needed, timelimit.Of(catchUpPatience))
	}
	err := journal.CatchUp(ctx, shard, needed, timelimit.Of(2*catchUpBriefly))
	if e, ok := err.(*wire.Error); ok {
		e.Code, e.Hint = wire.CodeSerializationFailure, "The locks of this transaction may be in its way. Run the transaction again."
	}
	return err
}

// entriesFor returns the entry that a shard at a position must have for the current statement, and the one that it should have.
func (s *Schema) entriesFor(state *replay.State, position int64) (needed, wanted int64) {
	t := s.set.held.statement
	switch {
	case s.tx.Open && s.tx.Everywhere, t != nil && t.Kind == router.AllBare: // all shards must do such work in one order
		return state.Head, state.Head
	case t == nil || !state.Changes(position, t.Tables):
		return state.Required, state.Required
	case len(s.stmt.Shards) > 1: // all rows must have the same columns
		return state.Head, state.Head
	}
	return state.Required, state.Head
}
