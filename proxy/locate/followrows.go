package locate

import (
	"cmp"
	"context"
	"slices"
	"time"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/parameters"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

// PostgreSQL takes a row that has left for another shard for a deleted one. So a statement that may have missed such a row asks its shards for relocations,
// and runs again if there were any (docs/decisions/0062-a-statement-follows-rows-that-change-their-shard.md).

// RowCheck says when a statement asks for relocations.
type RowCheck uint8

const (
	CheckNever  RowCheck = iota // keys lead to its one shard: a row that leaves no longer meets its condition
	checkAfter                  // if it has missed a row, it has changed none: see Locator.CheckedAfter
	checkAround                 // it may change some rows and miss others: see Locator.CheckedAround
)

const (
	gatesAfter   = 2           // a statement with checkAround that has run again so often holds relocations back
	readPatience = time.Second // a read that has run again for so long only compares its entries
)

// RowCheckOf returns the check for a statement on so many shards. byValues says that entries or a try have led there.
func (s *Locator) RowCheckOf(t *router.Template, shards int, byValues bool) RowCheck {
	f := t.Following
	switch {
	case !byValues && (shards == 1 || !f.Waits), !t.MayMissRows(), t.State.Cursor != "", !s.followsRows():
		return CheckNever
	case f.Repeats && (f.Together || !f.Waits):
		return checkAfter
	case !f.Waits, shards == 1 && t.Effects.Opaque: // a procedure may commit
		return CheckNever
	}
	return checkAround
}

// RowCheckFor is RowCheckOf for the shards of the statement's plan.
func (s *Locator) RowCheckFor(t *router.Template, shards []topology.ShardID) RowCheck {
	led := s.stmt.Entries.LeadToRows()
	if led && !s.stmt.Entries.Everywhere && t.MayMissRows() && (s.tx.Open || t.Following.Repeats && !t.Following.Waits) &&
		(s.DoubtsEntries() || t.State.Cursor != "" && s.followsRows()) {
		return checkAfter
	}
	return s.RowCheckOf(t, len(shards), led)
}

// DoubtsEntries reports whether entries and rows are read by lasting snapshots. A relocation may lie between these, and a further look-up would not show it.
func (s *Locator) DoubtsEntries() bool {
	return s.recordsRelocations() && s.reads.TakesCuts() && s.params.Modes().Isolation > parameters.ReadCommitted
}

// followsRows reports whether statements ask for relocations. Above READ COMMITTED, PostgreSQL itself refuses to lock a row that has left.
func (s *Locator) followsRows() bool {
	return s.recordsRelocations() && s.params.Modes().Isolation == parameters.ReadCommitted
}

// CheckedAfter calls run, which gives the client the whole answer to a statement on some shards. If the statement may have missed a row, the answer is taken
// back, and the error has it planned again.
func (s *Locator) CheckedAfter(ctx context.Context, t *router.Template, shards []topology.ShardID, run func() error) error {
	if s.RowCheckFor(t, shards) != checkAfter {
		return run()
	}
	if s.stmt.History.Retries.Followed.Times > 0 { // a replica may lack a row that has just arrived
		s.reads.UsePrimaries()
	}
	shards = slices.Clone(shards)
	enough := t.EnoughRows(&s.stmt.Args)
	answer, err := s.stmt.Tentatively(attempt.HoldMax, func() error {
		if err := run(); err != nil {
			return err
		}
		return s.branches.ReceiveAll()
	})
	count, held := answer.Count(), answer.IsHeld()
	if err != nil || count >= enough || !held && t.Following.Waits && s.followsRows() {
		return err
	}
	repeats := t.Following.Repeats && (count == 0 || len(t.Written) == 0)
	missed, err := s.mayHaveMissed(ctx, t.Tables, shards)
	if missed && (!held || !repeats || !t.Following.Waits && s.followsSlowly()) {
		missed, err = s.entriesChanged(ctx)
	}
	if err == nil && !missed {
		return nil
	}
	if !answer.Retract() || !repeats || !s.stmt.NoteRepeat() {
		if refused := s.fanout.ErrorFor(err); refused != nil { // an attempt.StaleError must not have the statement run again
			return refused
		}
		return cmp.Or(err, execute.ErrRelocated)
	}
	answer.Forget()
	return cmp.Or(err, error(&attempt.StaleError{Early: true, Relocated: true}))
}

// followsSlowly reports whether a read has used up readPatience.
func (s *Locator) followsSlowly() bool {
	return s.stmt.History.Retries.Followed.Times > 0 && time.Since(s.client.Asked) > readPatience
}

// entriesChanged reports whether entries may lead to other shards than the statement has used.
func (s *Locator) entriesChanged(ctx context.Context) (bool, error) {
	if !s.followsRows() {
		return true, nil
	}
	same, err := s.entriesHold(ctx)
	return !same, err
}

// mayHaveMissed asks the shards of a statement that has ended for relocations. The result is false if each has had none lately, or none since it was asked
// before the statement's look-ups.
func (s *Locator) mayHaveMissed(ctx context.Context, tables []*topology.Table, shards []topology.ShardID) (bool, error) {
	return s.statesChanged(ctx, tables, shards, &s.stmt.History.Retries.Followed.States)
}

// statesChanged is mayHaveMissed with the earlier answers of the shards, which it replaces.
func (s *Locator) statesChanged(ctx context.Context, tables []*topology.Table, shards []topology.ShardID, known *execute.RelocationStates) (bool, error) {
	tags, lasting := fence.TagsOf(s.branches.Schema.Current(), tables), !s.followsRows()
	var rows [][]string
	var err error
	if lasting || s.reads.OnReplicas() {
		rows, err = s.askStatesAsService(ctx, shards, tags)
	} else {
		rows, err = s.askStates(ctx, shards, tags)
	}
	if lasting {
		clear(*known)
	}
	changed := false
	for i, row := range rows {
		changed = s.noteState(shards[i], tags, row[0], known) || changed
	}
	return changed, err
}

// TriedInVain reports whether a try that has found no row to write or lock counts as a miss, though its condition held.
func (s *Locator) TriedInVain(ctx context.Context, t *router.Template, shard topology.ShardID) (bool, error) {
	if !t.Following.Waits || s.RowCheckOf(t, 1, true) != checkAfter {
		return false, nil
	}
	missed, err := s.mayHaveMissed(ctx, t.Tables, []topology.ShardID{shard})
	if missed { // the entries must be read after that question
		s.stmt.Entries = s.stmt.Entries.Again(nil)
	}
	return missed, err
}

// ParentsMayHaveLeft reports whether parents that were not found on some shards must be looked up again.
func (s *Locator) ParentsMayHaveLeft(ctx context.Context, keys string, shards []topology.ShardID) (bool, error) {
	if len(shards) == 0 || !s.followsRows() {
		return false, nil
	}
	parent := s.branches.Schema.Current().KeyParents()[keys]
	if parent == nil {
		return false, nil
	}
	slices.Sort(shards)
	missed, err := s.mayHaveMissed(ctx, []*topology.Table{parent}, slices.Compact(shards))
	if missed && !s.stmt.NoteRepeat() {
		return false, execute.ErrRelocated
	}
	return missed, err
}

// StepsMissedRows is execute.Moves.MissedRows.
func (s *Locator) StepsMissedRows(ctx context.Context, t *router.Template, trails []router.Trail, wrote bool, states *execute.RelocationStates) (bool, error) {
	lasting := s.DoubtsEntries()
	if !lasting && (wrote || !s.followsRows()) { // in READ COMMITTED a write has its RowWatch
		return false, nil
	}
	var tables []*topology.Table
	var shards []topology.ShardID
	for _, trail := range trails {
		tables, shards = append(tables, trail.Tables...), append(shards, trail.Shards...)
	}
	slices.Sort(shards)
	missed, err := s.statesChanged(ctx, tables, slices.Compact(shards), states)
	repeats := !wrote && !t.Effects.Opaque
	if missed && (!repeats || s.followsSlowly()) {
		missed, err = s.entriesChanged(ctx)
	}
	switch {
	case !missed || err != nil:
		return false, err
	case s.reads.OnReplicas():
		return false, branch.ErrNoCutOnReplica
	case s.tx.Snapshots.Own:
		return true, branch.ErrMissedCrossing
	case !repeats || !s.stmt.NoteRepeat():
		return false, execute.ErrRelocated
	}
	return true, nil
}

// RanInVain reports whether a nested write that has ended with a command tag must be planned again, as the rows that it was to find may have left.
func (s *Locator) RanInVain(ctx context.Context, t *router.Template, shards []topology.ShardID, tag string) (bool, error) {
	if _, count, _ := wire.SplitTag(tag); count > 0 || !t.Following.Waits || s.RowCheckFor(t, shards) != checkAfter {
		return false, nil
	}
	missed, err := s.mayHaveMissed(ctx, t.Tables, shards)
	if missed && (!t.Following.Repeats || !s.stmt.NoteRepeat()) {
		return false, execute.ErrRelocated
	} else if missed {
		s.stmt.Entries.Known = nil
	}
	return missed, err
}
