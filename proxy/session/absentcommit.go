package session

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"shardproxy/internal/timelimit"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/replay"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

const (
	entryMax = 16 << 20 // bytes of an entry of the journal, which each proxy reads

	catchUpBriefly  = 400 * time.Millisecond // for a statement that can do with the old schema, or a transaction that may be in the way itself
	catchUpPatience = 30 * time.Second       // for any other
)

// commitInWaves commits a transaction with steps, on its lanes and on the absent shards.
func (s *control) commitInWaves(ctx context.Context) error {
	var writers []*lane
	for _, l := range s.lanes {
		if l.begun {
			l.writes(router.Keys{})
			l.changed, writers = true, append(writers, l)
		}
	}
	absent := s.shardsBeside(s.begunShards())
	parts := s.backends.partsOn(absent)
	entry, err := s.takeTurn(ctx, parts)
	if err == nil && entry == nil && slices.ContainsFunc(absent, s.hasCopies) { // a move has begun, and the steps do not leave its copies out
		err = transaction.ErrDiffers
	}
	if err != nil {
		_ = s.rollback()
		return err
	}
	if len(absent) == 0 {
		return s.commitLanes(ctx)
	}
	if entry == nil {
		defer func() { s.stmt.countedLater = parts.Counted.Load() }()
		return s.commitTwoPhase(ctx, writers, absentParts{s.backends, parts})
	}
	defer s.cluster.Journal.Changed() // also if the outcome is not known
	writers[0].wantsIdentity = true
	if err := s.commitLanes(ctx); err != nil {
		return err
	}
	return s.awaitRollout(ctx, entry)
}

// takeTurn waits until no other transaction commits in waves. If the absent shards can follow one by one, it adds an entry to the journal, and returns it.
func (s *control) takeTurn(ctx context.Context, parts *replay.Parts) (*replay.Entry, error) {
	rows, err := s.answers.run(s.firstBegun(), s.cluster.Schema.Secret().TakeTurnSQL(s.definesSchema()))
	if err != nil {
		return nil, err
	}
	if rows[0][0] != s.tx.definitions { // other shards would run the two transactions in another order than the first one
		return nil, wire.Errorf(wire.CodeSerializationFailure, "could not serialize access due to a concurrent change of the schema").WithHint("Run the transaction again.")
	}
	if err := s.backends.refreshJournal(ctx); err != nil {
		return nil, err
	}
	entry := s.entryOf(parts)
	if entry == nil {
		return nil, nil
	}
	body, err := json.Marshal(entry)
	if err != nil || len(body) > entryMax {
		return nil, err
	}
	for _, shard := range s.begunShards() {
		l, err := s.backends.lane(ctx, shard) // it catches up
		if err != nil {
			return nil, err
		}
		if _, err := s.answers.run(l, s.cluster.Schema.Secret().AdvanceJournalSQL(s.shardName(shard), entry.Number, entry.Stamp(), body)); err != nil {
			return nil, err
		}
		body = nil
	}
	return entry, nil
}

// countDefinition lets open transactions with steps notice a schema change that all shards have run at once.
func (s *control) countDefinition() error {
	defines := s.tx.schemaChanged || s.held.statement != nil && s.held.statement.Traits.Schema
	if !defines || !s.tx.everywhere || s.tx.Replays() || !s.cluster.WorksInWaves() || !s.cluster.Journal.Installed() {
		return nil
	}
	first := s.firstBegun()
	if first == nil || first.shard != firstShard || !first.wrote {
		return nil
	}
	_, err := s.answers.run(first, s.cluster.Schema.Secret().TakeTurnSQL(true))
	return err
}

// entryOf returns the next entry of the journal, or nil if all shards must commit together.
func (s *control) entryOf(parts *replay.Parts) *replay.Entry {
	at := slices.IndexFunc(parts.Steps, func(step *transaction.Step) bool { return step.Defines != "" })
	if at < 0 || len(parts.Absent) == 0 || s.tx.tableHold != nil || slices.ContainsFunc(parts.Steps, func(step *transaction.Step) bool { return step.Atomic }) {
		return nil
	}
	e := &replay.Entry{Number: s.cluster.Journal.State().Head + 1, At: time.Now(), Role: parts.Role, Statement: parts.Steps[at].Defines}
	for _, step := range parts.Steps {
		if e.Tables = append(e.Tables, step.Writes...); len(step.SQL) > 0 {
			e.Steps = append(e.Steps, step)
		}
	}
	if before := s.cluster.Snapshot().Schema; s.tx.own != nil {
		e.Tables = slices.AppendSeq(e.Tables, maps.Keys(s.tx.own.Schema.Part(before, before).Now.Tables))
	}
	slices.SortFunc(e.Tables, topology.TableName.Compare)
	e.Tables = slices.Compact(e.Tables)
	return e
}

// awaitRollout waits until all shards that answer have a committed entry. If the client cancels, it gets a warning, as from a wait for a synchronous replica.
func (s *control) awaitRollout(ctx context.Context, e *replay.Entry) error {
	journal, entry := s.cluster.Journal, e.Number
	_ = journal.Refresh(ctx) // Await asks again
	if s.tx.own != nil {     // for other sessions, the end of the round would be too late. It follows again, and reports a failure
		_ = s.cluster.Schema.Follow(ctx, s.tx.own, s.tx.changes)
	}
	if tell := s.cluster.Config.SchemaChanged; tell != nil {
		tell()
	}
	progress := func() string {
		shards, why := journal.State().Lacking(entry)
		if journal.State().Paused {
			why = "an operator has paused it"
		}
		return strings.TrimSuffix(fmt.Sprintf("schema change %d is committed, and %d shards still have to apply it: %s", entry, shards, why), ": ")
	}
	err := s.backends.whileWaiting(ctx, progress, func(ctx context.Context) error { return journal.Await(ctx, e) })
	if errors.Is(err, replay.ErrLost) {
		return err
	}
	if err != nil || journal.State().Done < entry {
		s.sendNotice(wire.SeverityWarning, "01000", progress())
	}
	return nil
}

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

// awaitJournal has the shard of a lane apply the entries that the current statement needs. A session that is bound to the shard does not wait: it may be mending it.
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
	s.presence.waiter.Task.StepAside()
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
	case len(s.stmt.shards) > 1 && t.Traits.Star: // all rows must have the same columns
		return state.Head, state.Head
	}
	return state.Required, state.Head
}

// absentParts is replay.Parts as transaction.TwoPhase uses them.
type absentParts struct {
	s     *backends
	parts *replay.Parts
}

func (a absentParts) Shards() (names []string) {
	for _, shard := range a.parts.Absent {
		names = append(names, shard.Name)
	}
	return names
}

func (a absentParts) HaveRows() bool {
	return slices.ContainsFunc(a.parts.Steps, func(step *transaction.Step) bool { return step.Writes != nil })
}

func (a absentParts) Prepare(ctx context.Context, sql func(string) string) error {
	err := a.s.whileWaiting(ctx, a.progress("have prepared"), func(ctx context.Context) error { return a.parts.Prepare(ctx, sql) })
	if err != nil {
		return err
	}
	return a.s.tx.tableHold.Holds()
}

func (a absentParts) End(sql func(string) string) {
	_ = a.s.whileWaiting(context.Background(), a.progress("have ended"), func(context.Context) error {
		a.parts.End(sql)
		return nil
	})
}

func (a absentParts) progress(verb string) func() string {
	return func() string {
		return fmt.Sprintf("%d of %d shards %s the transaction", a.parts.Done.Load(), len(a.parts.Absent), verb)
	}
}
