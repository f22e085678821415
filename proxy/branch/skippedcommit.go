package branch

import (
	"cmp"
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
	"shardproxy/topology"
	"shardproxy/wire"
)

const (
	entryMax      = 16 << 20         // bytes of an entry of the journal, which each proxy reads
	progressEvery = 10 * time.Second // how often a client that waits for the journal gets a notice
)

// commitWithSkipped commits a transaction with steps. Shards that are still skipped get an entry of the journal.
func (s *Schema) commitWithSkipped(ctx context.Context) error {
	entry, err := s.addEntry(ctx)
	if err != nil {
		_ = s.tx.Rollback()
		return err
	}
	for _, b := range s.set.All {
		if b.Begun { // it has run the steps
			b.Writes(router.Keys{})
			b.Changed = true
		}
	}
	if entry == nil {
		return s.tx.commitBranches(ctx)
	}
	defer s.cluster.Journal.Changed() // also if the outcome is not known
	s.set.FirstBegun().wantsIdentity = true
	if err := s.tx.commitBranches(ctx); err != nil {
		return err
	}
	return s.awaitRollout(ctx, entry)
}

// addEntry adds the transaction to the journal. It returns nil if all shards have joined after all.
func (s *Schema) addEntry(ctx context.Context) (*replay.Entry, error) {
	away, err := s.awayAmong(ctx, s.shardsBeside(s.requiredShards()))
	if err == nil { // a shard that is back may have readers, which must not get rows of two schemas
		err = s.set.Join(ctx, s.shardsBeside(away))
	}
	if err == nil {
		err = s.takeTurn(ctx)
	}
	if err != nil || len(away) == 0 {
		return nil, err
	}
	entry := s.nextEntry()
	body, err := json.Marshal(entry)
	if err != nil {
		return nil, err
	}
	if len(body) > entryMax || s.tx.TableHold != nil {
		return nil, s.set.Join(ctx, away)
	}
	for _, b := range s.set.All {
		var stored []byte
		if b.Shard == topology.FirstShard {
			stored = body
		}
		if b.Begun {
			b.Start(s.cluster.Schema.Secret().AdvanceJournalSQL(s.client.ShardName(b.Shard), entry.Number, entry.Stamp(), stored))
		}
	}
	return entry, s.set.ReceiveAll()
}

// takeTurn waits until no other change of the schema commits, and has the shards of the transaction apply all earlier entries. So all shards have one order.
func (s *Schema) takeTurn(ctx context.Context) error {
	rows, err := s.set.FirstBegun().Run(s.cluster.Schema.Secret().TakeTurnSQL(true))
	if err != nil {
		return err
	}
	if s.tx.Replays() && rows[0][0] != s.tx.definitions { // a step might mean something else on a shard that runs it later
		return wire.Errorf(wire.CodeSerializationFailure, "could not serialize access due to a concurrent change of the schema").
			WithHint("Run the transaction again.")
	}
	err = s.RefreshJournal(ctx)
	for i := 0; i < len(s.set.All) && err == nil; i++ {
		err = s.awaitJournal(s.set.All[i])
	}
	return err
}

// countDefinition lets open transactions with steps notice a schema change that all shards have run at once.
func (s *Schema) countDefinition(ctx context.Context) error {
	if !s.tx.defines || s.tx.Replays() || !s.cluster.WorksInWaves() || !s.cluster.Journal.Installed() {
		return nil
	}
	first := s.set.FirstBegun()
	if first == nil || first.Shard != topology.FirstShard || !first.Wrote {
		return nil
	}
	return s.takeTurn(ctx)
}

// nextEntry returns the transaction as skipped shards would run it.
func (s *Schema) nextEntry() *replay.Entry {
	settings := s.params.Settings
	if origin := s.params.Defaults.Origin; origin != nil {
		settings = origin.With(settings)
	}
	set := transaction.Run(backend.NoSettings.Difference(settings.Without("application_name")))
	e := &replay.Entry{Number: s.cluster.Journal.State().Head + 1, At: time.Now(), Role: s.client.User.ServerUser}
	for _, step := range slices.Insert(s.tx.Steps("", s.params.Settings, false), 0, set) {
		if e.Statement = cmp.Or(e.Statement, step.Defines); len(step.SQL) > 0 {
			e.Steps = append(e.Steps, step)
		}
	}
	if before := s.cluster.Snapshot().Schema; s.tx.Own != nil {
		e.Tables = slices.AppendSeq(e.Tables, maps.Keys(s.tx.Own.Schema.Part(before, before).Now.Tables))
	}
	slices.SortFunc(e.Tables, topology.TableName.Compare)
	return e
}

// awaitRollout waits until all shards that answer have a committed entry. If the client cancels, it gets a warning, as from a wait for a synchronous replica.
func (s *Schema) awaitRollout(ctx context.Context, e *replay.Entry) error {
	journal, entry := s.cluster.Journal, e.Number
	_ = journal.Refresh(ctx) // Await asks again
	if s.tx.Own != nil {     // for other sessions, the end of the round would be too late. It follows again, and reports a failure
		_ = s.cluster.Schema.Follow(ctx, s.tx.Own, s.tx.Changes)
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
	err := s.whileWaiting(ctx, progress, func(ctx context.Context) error { return journal.Await(ctx, e) })
	if errors.Is(err, replay.ErrLost) {
		return err
	}
	if err != nil || journal.State().Done < entry {
		s.client.SendNotice(wire.SeverityWarning, "01000", progress())
	}
	return nil
}

// whileWaiting runs work that the client may cancel, and tells the client of the progress.
func (s *Schema) whileWaiting(ctx context.Context, progress func() string, work func(context.Context) error) error {
	ctx, end := s.client.UntilCanceled(ctx)
	defer end()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	done := make(chan error, 1)
	go func() { done <- work(ctx) }()
	for {
		s.client.Waiter.Task.AnnounceBlocking()
		select {
		case err := <-done:
			return err
		case <-time.After(timelimit.Of(progressEvery)):
		}
		if s.client.HungUp() {
			cancel(backend.ErrHungUp)
		} else if !s.out.Holding() {
			s.client.SendNotice(wire.SeverityNotice, "00000", progress())
			_ = s.out.Flush()
		}
	}
}
