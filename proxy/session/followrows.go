package session

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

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
	checkAfter                  // if it has missed a row, it has changed none: see runner.checkedAfter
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
	states    map[string]string  // by shard: its last answer to relocationState
	unsettled transaction.Groups // shards whose relocations may still have prepared entries
}

// rowCheckOf returns the check for a statement on so many shards. byValues says that entries or a try have led there.
func (s *planner) rowCheckOf(t *router.Template, shards int, byValues bool) rowCheck {
	f := t.Following
	switch {
	case !byValues && (shards == 1 || !f.Waits), !t.MayMissRows(), !s.followsRows():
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
	return s.rowCheckOf(t, len(shards), s.stmt.entries.LeadToRows())
}

// followsRows reports whether statements ask for relocations. Above READ COMMITTED, PostgreSQL itself refuses to lock a row that has left.
func (s *planner) followsRows() bool {
	return s.recordsRelocations() && s.parameters.modes().isolation == readCommitted
}

// errRelocated is the error of a statement that may have missed a row, and cannot run again.
func errRelocated() error {
	return wire.Errorf(wire.CodeSerializationFailure, "could not serialize access: a concurrent update has moved rows to another shard").
		WithHint("Run the transaction again.")
}

// noteRepeat counts a further attempt of the statement, and reports whether there may be one.
func (s *conversation) noteRepeat() bool {
	s.stmt.refusals.followed.times++
	s.stmt.refusals.tried = false
	return s.stmt.refusals.followed.times <= followsMax
}

// checkedAfter calls run, which gives the client the whole answer to a statement on some shards. If the statement may have missed a row, the answer is taken
// back, and the error has it planned again.
func (s *runner) checkedAfter(ctx context.Context, t *router.Template, shards []topology.ShardID, run func() error) error {
	if s.planner.rowCheckFor(t, shards) != checkAfter {
		return run()
	}
	if s.stmt.refusals.followed.times > 0 { // a replica may lack a row that has just arrived
		s.reads.now = topology.ReadMode{}
	}
	shards = slices.Clone(shards)
	given, hold, barred, enough := s.client.Given(), s.client.Hold, s.rerun.barred, t.EnoughRows(&s.stmt.args)
	s.client.Hold = max(hold, holdMax)
	err := run()
	if s.client.Hold = hold; err == nil {
		err = s.answers.receiveAll()
	}
	count, held := s.countSince(given)
	if err != nil || count >= enough || !held && t.Following.Waits {
		return err
	}
	missed, err := s.several.mayHaveMissed(ctx, t.Tables, shards)
	slow := s.stmt.refusals.followed.times > 0 && !t.Following.Waits && time.Since(s.asked) > readPatience
	if missed && (!held || slow) {
		var same bool
		same, err = s.planner.entriesHold(ctx)
		missed = !same
	}
	if err == nil && !missed {
		return nil
	}
	if !s.client.TakeBack(given) || !s.noteRepeat() {
		if refused := s.planner.errorFor(err); refused != nil { // a staleError must not have the statement run again
			return refused
		}
		return cmp.Or(err, errRelocated())
	}
	s.rerun.barred, s.stmt.unanswered = barred, given // it may have committed, but nothing
	return cmp.Or(err, error(&staleError{early: true, relocated: true}))
}

// countSince returns the count of the command tag that the client was given since a position. held is false if a part of that answer is gone.
func (s *conversation) countSince(given int64) (count int64, held bool) {
	if s.client.BytesWritten > given || s.client.Dropped && s.client.Most > 0 {
		return 0, false
	}
	eachMessage(s.client.Append()[given-s.client.BytesWritten:], func(m []byte) {
		switch m[0] {
		case 'C':
			_, count, _ = wire.SplitTag(string(m[5 : len(m)-1]))
		case 's': // the portal has given all rows that were asked for
			count = 1
		}
	})
	return count, true
}

// mayHaveMissed asks the shards of a statement that has ended for relocations. The result is false if each has had none lately, or none since it was asked
// before the statement's look-ups.
func (s *sender) mayHaveMissed(ctx context.Context, tables []*topology.Table, shards []topology.ShardID) (missed bool, err error) {
	tags, known := fence.TagsOf(s.currentSchema(), tables), &s.stmt.refusals.followed
	var rows [][]string
	if s.reads.now.From != topology.ReadUnset {
		rows, err = s.askBesideReplicas(ctx, shards, tags)
	} else {
		rows, err = s.askEach(ctx, shards, s.quota.readsAtOnce(), relocationState, tags)
	}
	for i, row := range rows {
		if name := s.shardName(shards[i]); !s.isSettled(shards[i], tags, row[0]) && known.states[name] != row[0] {
			if known.states == nil {
				known.states = make(map[string]string)
			}
			missed, known.states[name] = true, row[0]
		}
	}
	return missed, err
}

// triedInVain reports whether a try that has found no row to write or lock counts as a miss, though its condition held.
func (s *runner) triedInVain(ctx context.Context, t *router.Template, shard topology.ShardID, given int64) (bool, error) {
	if !t.Following.Waits || s.planner.rowCheckOf(t, 1, true) != checkAfter {
		return false, nil
	}
	if count, held := s.countSince(given); count > 0 || !held {
		return false, nil
	}
	missed, err := s.several.mayHaveMissed(ctx, t.Tables, []topology.ShardID{shard})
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
	if missed && !s.noteRepeat() {
		return false, errRelocated()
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
		return false, errRelocated()
	}
	return missed, err
}

// rowWatch is a statement with checkAround.
type rowWatch struct {
	template  *router.Template
	shards    []topology.ShardID
	nested    bool
	relocates bool  // it will enter the gates, so it must close none: two such statements would wait for each other
	enough    int64 // see router.Template.EnoughRows
}

// watchOf returns the rowWatch of a statement that the executor runs on some shards. It is nil if the statement needs none, or if its subplans have their own.
func (s *statement) watchOf(shards []topology.ShardID) *rowWatch {
	switch op := s.Plan.(type) {
	case router.Run, *router.Relocate, *router.Merge:
	case *router.Gather:
		if op.Broadcast {
			return nil
		}
	default:
		return nil
	}
	t := s.Template
	byValues := s.stmt.entries.LeadToRows() && len(t.Routing.Indexes()) > 0
	switch check := s.planner.rowCheckOf(t, len(shards), byValues); {
	case check == checkAround, check == checkAfter && t.Following.Waits && s.Nested && !s.checked:
		_, relocates := s.Plan.(*router.Relocate)
		return &rowWatch{template: t, shards: shards, nested: s.Nested, relocates: relocates}
	}
	return nil
}

// watchesOne reports whether a statement for one shard has checkAround. It then needs a transaction.
func (s *planner) watchesOne(t *router.Template, tried bool) bool {
	return t.Following.Waits && s.rowCheckOf(t, 1, tried || s.stmt.entries.LeadToRows()) == checkAround
}

// checkedAround returns run with the questions for relocations before and after it. run is a write in the open transaction, and gives its command tag.
func (s *settler) checkedAround(ctx context.Context, w *rowWatch, run func() (string, error)) func() (string, error) {
	if w == nil {
		return run
	}
	return func() (string, error) {
		if w.enough = math.MaxInt64; !w.nested {
			w.enough = w.template.EnoughRows(&s.stmt.args)
			hold := s.client.Hold
			s.client.Hold = max(hold, holdMax)
			defer func() { s.client.Hold = hold }()
		}
		tags := fence.TagsOf(s.stmt.snap.Schema, w.template.Tables)
		before, err := s.statesBefore(ctx, w, tags)
		switch {
		case err != nil:
			return "", err
		case before.closed:
			return run()
		}
		checked := func() (string, error) {
			tag, err := run()
			if err == nil {
				err = s.compareStates(ctx, w, tags, before.states, tag)
			}
			return tag, err
		}
		if before.lively && !w.nested && !s.stmt.restarts && s.stmt.marks == 0 && len(w.template.Written) > 0 {
			return s.savepointed(false, checked)
		}
		return checked()
	}
}

// statesAhead is what the shards have said before a statement with checkAround.
type statesAhead struct {
	states []string // of each shard; nil: the shards keep them
	lively bool     // rows of the tables have changed their shard lately, or are about to
	closed bool     // no row can leave: see fence.CloseGates
}

// statesBefore asks the shards of a statement that has not begun. A try needs no answer yet, so the question leaves with it.
func (s *settler) statesBefore(ctx context.Context, w *rowWatch, tags fence.Tags) (before statesAhead, err error) {
	tried := s.stmt.try.runs && !w.nested
	if tried && !s.cluster.Relocations.Recent(tags) {
		return before, s.queueOnEach(ctx, w.shards, keepRelocationState, tags)
	}
	if s.stmt.refusals.followed.times >= gatesAfter && !w.relocates {
		rows, err := s.askEach(ctx, w.shards, len(w.shards), closeGates, tags)
		if err != nil {
			return before, err
		}
		before.closed = !slices.ContainsFunc(rows, func(row []string) bool { return row[0] != "t" })
	}
	rows, err := s.askEach(ctx, w.shards, len(w.shards), relocationState, tags)
	settled := true
	for i, row := range rows {
		settled = s.isSettled(w.shards[i], tags, row[0]) && settled
		before.states, before.lively = append(before.states, row[0]), before.lively || !settled || row[1] == "t"
	}
	if err != nil || settled || tried || len(w.template.Routing.Indexes()) == 0 {
		return before, err
	}
	if hold, err := s.planner.entriesHold(ctx); hold || err != nil {
		return before, err
	}
	return before, s.followAgain(!w.nested)
}

// compareStates asks the shards of a statement that has ended with a command tag. It returns an error if rows have left or arrived meanwhile.
func (s *settler) compareStates(ctx context.Context, w *rowWatch, tags fence.Tags, before []string, tag string) error {
	t := w.template
	_, count, _ := wire.SplitTag(tag)
	if missed := s.stmt.try.runs && !s.stmt.try.holds && count == 0; missed && !w.nested || count >= w.enough {
		return nil
	}
	question := relocationState
	if before == nil {
		question = keptRelocationState
	}
	rows, err := s.askEach(ctx, w.shards, len(w.shards), question, tags)
	if err != nil {
		return s.endOwn(ctx, err)
	}
	changed := false
	for i, row := range rows {
		if before != nil {
			row[1] = before[i]
		}
		s.isSettled(w.shards[i], tags, row[0])
		changed = changed || row[0] != row[1]
	}
	if !changed {
		return nil
	}
	return s.followAgain(!w.nested && t.Following.Repeats && (count == 0 || len(t.Written) == 0))
}

// followAgain returns the error by which the client's statement is undone and runs again, or else errRelocated. harmless says that there is nothing to undo.
func (s *conversation) followAgain(harmless bool) error {
	again := &staleError{ours: s.routes.Snap.Epoch, relocated: true, undone: !s.stmt.restarts}
	if (harmless || s.stmt.restarts || s.stmt.marks > 0) && s.noteRepeat() && s.client.TakeBack(s.stmt.unanswered) && s.mayRepeat(again) {
		return again
	}
	return errRelocated()
}
