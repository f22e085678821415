package session

import (
	"context"
	"errors"
	"time"

	"shardproxy/internal/timelimit"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/replay"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/wire"
)

// How long a statement waits for a shard that lacks entries of the journal.
const (
	catchUpBriefly  = 400 * time.Millisecond // for a statement that can do with the old schema, or a transaction that may be in the way itself
	catchUpPatience = 30 * time.Second       // for any other
)

// BeforeCopies implements execute.Shards.
func (s *statement) BeforeCopies(ctx context.Context) error { return s.backends.refreshJournal(ctx) }

// refreshJournal is for a transaction that has its locks on the first shard. It may have waited for an entry that this proxy has not heard of.
func (s *backends) refreshJournal(ctx context.Context) error {
	if !s.cluster.WorksInWaves() && !s.tx.Replays() {
		return nil
	}
	if err := s.cluster.Journal.Refresh(ctx); err != nil {
		return &noBackendError{err}
	}
	return nil
}

// awaitJournal has the shard of a lane apply the entries that the current statement needs. A session that is bound to the shard does not wait:
// it may be mending it.
func (s *backends) awaitJournal(l *lane) error {
	journal := s.cluster.Journal
	state := journal.State()
	if state.Done == state.Head || l.shard == firstShard || s.tx.Failed || s.parameters.bound != unbound {
		return nil
	}
	shard := &s.routes.Snap.Shards[l.shard]
	position, stuck := journal.Position(shard)
	needed, wanted := s.entriesFor(state, position)
	if position < wanted && !l.begun && l.synced && l.node == nil {
		rows, err := s.answers.run(l, fence.JournalApplied)
		if err != nil {
			return err
		}
		journal.Note(shard, parseInt(rows[0][0]), parseInt(rows[0][1]))
		position, stuck = journal.Position(shard)
	}
	if position >= wanted || position >= needed && (l.begun || stuck || state.Paused) {
		return nil
	}
	ctx, end := s.presence.untilCanceled(context.Background())
	defer end()
	s.presence.waiter.Task.AnnounceBlocking()
	if position >= needed {
		if err := journal.CatchUp(ctx, shard, wanted, catchUpBriefly-time.Since(s.asked)); errors.Is(err, backend.ErrCanceled) {
			return err
		}
		return nil
	}
	if !l.begun {
		return journal.CatchUp(ctx, shard, needed, timelimit.Of(catchUpPatience))
	}
	err := journal.CatchUp(ctx, shard, needed, timelimit.Of(2*catchUpBriefly))
	if e, ok := err.(*wire.Error); ok {
		e.Code, e.Hint = wire.CodeSerializationFailure, "The locks of this transaction may be in its way. Run the transaction again."
	}
	return err
}

// entriesFor returns the entry that a shard at a position must have for the current statement, and the one that it should have.
func (s *backends) entriesFor(state *replay.State, position int64) (needed, wanted int64) {
	t := s.held.statement
	switch {
	case s.tx.Open && s.tx.everywhere, t != nil && t.Kind == router.AllBare: // all shards must do such work in one order
		return state.Head, state.Head
	case t == nil || !state.Changes(position, t.Tables):
		return state.Required, state.Required
	case len(s.stmt.shards) > 1: // all rows must have the same columns
		return state.Head, state.Head
	}
	return state.Required, state.Head
}
