package session

import (
	"cmp"
	"context"
	"slices"
	"time"

	"shardproxy/proxy/execute"
	"shardproxy/proxy/output"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

// PostgreSQL takes a row that has left for another shard for a deleted one. So a statement that may have missed such a row asks its shards for relocations,
// and runs again if there were any (docs/decisions/0062-a-statement-follows-rows-that-change-their-shard.md).

// rowCheck says when a statement asks for relocations.
type rowCheck uint8

const (
	checkNever  rowCheck = iota // keys lead to its one shard: a row that leaves no longer meets its condition
	checkAfter                  // if it has missed a row, it has changed none: see core.checkedAfter
	checkAround                 // it may change some rows and miss others: see settler.checkedAround
)

const (
	followsMax   = 1000        // each repetition means that another transaction has committed, as in PostgreSQL's own wait for a row
	gatesAfter   = 2           // a statement with checkAround that has run again so often holds relocations back
	readPatience = time.Second // a read that has run again for so long only compares its entries
)

// followed is what the earlier attempts of a statement have learned of relocations.
type followed struct {
	times     int
	states    execute.RelocationStates
	unsettled transaction.Groups // shards whose relocations may still have prepared entries
}

// rowCheckOf returns the check for a statement on so many shards. byValues says that entries or a try have led there.
func (s *planner) rowCheckOf(t *router.Template, shards int, byValues bool) rowCheck {
	f := t.Following
	switch {
	case !byValues && (shards == 1 || !f.Waits), !t.MayMissRows(), t.State.Cursor != "", !s.followsRows():
		return checkNever
	case f.Repeats && (f.Together || !f.Waits):
		return checkAfter
	case !f.Waits, shards == 1 && t.Effects.Opaque: // a procedure may commit
		return checkNever
	}
	return checkAround
}

// rowCheckFor is rowCheckOf for the shards of the statement's plan.
func (s *planner) rowCheckFor(t *router.Template, shards []topology.ShardID) rowCheck {
	led := s.stmt.entries.LeadToRows()
	if led && !s.stmt.entries.Everywhere && t.MayMissRows() && (s.tx.Open || t.Following.Repeats && !t.Following.Waits) &&
		(s.doubtsEntries() || t.State.Cursor != "" && s.followsRows()) {
		return checkAfter
	}
	return s.rowCheckOf(t, len(shards), led)
}

// doubtsEntries reports whether entries and rows are read by lasting snapshots. A relocation may lie between these, and a further look-up would not show it.
func (s *planner) doubtsEntries() bool {
	return s.recordsRelocations() && s.parameters.takesCuts() && s.parameters.modes().isolation > readCommitted
}

// followsRows reports whether statements ask for relocations. Above READ COMMITTED, PostgreSQL itself refuses to lock a row that has left.
func (s *planner) followsRows() bool {
	return s.recordsRelocations() && s.parameters.modes().isolation == readCommitted
}

// noteRepeat counts a further attempt of the statement, and reports whether there may be one.
func (s *conversation) noteRepeat() bool {
	s.stmt.history.refusals.followed.times++
	s.stmt.history.refusals.tried = false
	return s.stmt.history.refusals.followed.times <= followsMax
}

// checkedAfter calls run, which gives the client the whole answer to a statement on some shards. If the statement may have missed a row, the answer is taken
// back, and the error has it planned again.
func (s *core) checkedAfter(ctx context.Context, t *router.Template, shards []topology.ShardID, run func() error) error {
	if s.planner.rowCheckFor(t, shards) != checkAfter {
		return run()
	}
	if s.stmt.history.refusals.followed.times > 0 { // a replica may lack a row that has just arrived
		s.reads.now = topology.ReadMode{}
	}
	shards = slices.Clone(shards)
	given, barred, enough := s.out.Position(), s.rerun.barred, t.EnoughRows(&s.stmt.args)
	release := s.out.Hold(holdMax)
	err := run()
	if release(); err == nil {
		err = s.answers.receiveAll()
	}
	count, held := s.countSince(given)
	if err != nil || count >= enough || !held && t.Following.Waits && s.planner.followsRows() {
		return err
	}
	repeats := t.Following.Repeats && (count == 0 || len(t.Written) == 0)
	missed, err := s.mayHaveMissed(ctx, t.Tables, shards)
	if missed && (!held || !repeats || !t.Following.Waits && s.followsSlowly()) {
		missed, err = s.planner.entriesChanged(ctx)
	}
	if err == nil && !missed {
		return nil
	}
	if !s.out.TakeBack(given) || !repeats || !s.noteRepeat() {
		if refused := s.planner.errorFor(err); refused != nil { // a staleError must not have the statement run again
			return refused
		}
		return cmp.Or(err, execute.ErrRelocated)
	}
	s.rerun.barred, s.stmt.attempt.start = barred, given // it may have committed, but nothing
	return cmp.Or(err, error(&staleError{early: true, relocated: true}))
}

// followsSlowly reports whether a read has used up readPatience.
func (s *conversation) followsSlowly() bool {
	return s.stmt.history.refusals.followed.times > 0 && time.Since(s.asked) > readPatience
}

// entriesChanged reports whether entries may lead to other shards than the statement has used.
func (s *planner) entriesChanged(ctx context.Context) (bool, error) {
	if !s.followsRows() {
		return true, nil
	}
	same, err := s.entriesHold(ctx)
	return !same, err
}

// MissedRows implements execute.Moves.
func (s *statement) MissedRows(ctx context.Context, trails []router.Trail, wrote bool, states *execute.RelocationStates) (bool, error) {
	lasting := s.planner.doubtsEntries()
	if !lasting && (wrote || !s.planner.followsRows()) { // in READ COMMITTED a write has its rowWatch
		return false, nil
	}
	var tables []*topology.Table
	var shards []topology.ShardID
	for _, trail := range trails {
		tables, shards = append(tables, trail.Tables...), append(shards, trail.Shards...)
	}
	slices.Sort(shards)
	missed, err := s.statesChanged(ctx, tables, slices.Compact(shards), states)
	repeats := !wrote && !s.Template.Effects.Opaque
	if missed && (!repeats || s.followsSlowly()) {
		missed, err = s.planner.entriesChanged(ctx)
	}
	switch {
	case !missed || err != nil:
		return false, err
	case s.reads.now.From != topology.ReadUnset:
		return false, errNoCutOnReplica
	case s.tx.snapshots.own:
		return true, errMissedCrossing
	case !repeats || !s.noteRepeat():
		return false, execute.ErrRelocated
	}
	return true, nil
}

// countSince returns the count of the command tag that the client was given since a position. held is false if a part of that answer is gone.
func (s *conversation) countSince(given output.Position) (count int64, held bool) {
	answer, held := s.out.Since(given)
	if answer.Has('s') { // the portal has given all rows that were asked for
		return 1, true
	}
	_, count, _ = wire.SplitTag(answer.Tag())
	return count, held
}

// mayHaveMissed asks the shards of a statement that has ended for relocations. The result is false if each has had none lately, or none since it was asked
// before the statement's look-ups.
func (s *core) mayHaveMissed(ctx context.Context, tables []*topology.Table, shards []topology.ShardID) (bool, error) {
	return s.statesChanged(ctx, tables, shards, &s.stmt.history.refusals.followed.states)
}

// statesChanged is mayHaveMissed with the earlier answers of the shards, which it replaces.
func (s *core) statesChanged(ctx context.Context, tables []*topology.Table, shards []topology.ShardID, known *execute.RelocationStates) (bool, error) {
	tags, lasting := fence.TagsOf(s.currentSchema(), tables), !s.planner.followsRows()
	var rows [][]string
	var err error
	if lasting || s.reads.now.From != topology.ReadUnset {
		rows, err = s.askStatesAsService(ctx, shards, tags)
	} else {
		rows, err = s.askEach(ctx, shards, s.quota.readsAtOnce(), relocationState, tags)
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

// triedInVain reports whether a try that has found no row to write or lock counts as a miss, though its condition held.
func (s *runner) triedInVain(ctx context.Context, t *router.Template, shard topology.ShardID, given output.Position) (bool, error) {
	if !t.Following.Waits || s.planner.rowCheckOf(t, 1, true) != checkAfter {
		return false, nil
	}
	if count, held := s.countSince(given); count > 0 || !held {
		return false, nil
	}
	missed, err := s.mayHaveMissed(ctx, t.Tables, []topology.ShardID{shard})
	if missed { // the entries must be read after that question
		s.stmt.entries = s.stmt.entries.Again(nil)
	}
	return missed, err
}

// ranInVain reports whether a nested write that has ended with a command tag must be planned again, as the rows that it was to find may have left.
func (s *statement) ranInVain(ctx context.Context, tag string) (bool, error) {
	t := s.Template
	if _, count, _ := wire.SplitTag(tag); count > 0 || !t.Following.Waits || s.planner.rowCheckFor(t, s.Shards) != checkAfter {
		return false, nil
	}
	missed, err := s.mayHaveMissed(ctx, t.Tables, s.Shards)
	if missed && (!t.Following.Repeats || !s.noteRepeat()) {
		return false, execute.ErrRelocated
	} else if missed {
		s.stmt.entries.Known = nil
	}
	return missed, err
}

// parentsMayHaveLeft reports whether parents that were not found on some shards must be looked up again.
func (s *sender) parentsMayHaveLeft(ctx context.Context, keys string, shards []topology.ShardID) (bool, error) {
	if len(shards) == 0 || !s.planner.followsRows() {
		return false, nil
	}
	parent := s.currentSchema().KeyParents()[keys]
	if parent == nil {
		return false, nil
	}
	slices.Sort(shards)
	missed, err := s.mayHaveMissed(ctx, []*topology.Table{parent}, slices.Compact(shards))
	if missed && !s.noteRepeat() {
		return false, execute.ErrRelocated
	}
	return missed, err
}
