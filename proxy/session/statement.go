package session

import (
	"sync/atomic"

	"shardproxy/proxy/firing"
	"shardproxy/proxy/output"
	"shardproxy/router"
	"shardproxy/topology"
)

// statementState is what the session knows of the current statement. A nested statement has its own.
type statementState struct {
	extended bool           // it has arrived by the extended protocol
	nesting  int            // within how many statements it runs: see answerOf
	scratch  router.Scratch // of the text that was planned last

	history history // outlasts the attempts

	// These fields belong to one attempt: see nextAttempt.
	attempt  attempt
	snap     *topology.Snapshot // the map that the statement is planned with
	filled   filledText         // how its text was made of the client's, if it was
	args     router.Args
	entries  router.Entries     // what the map cannot tell: see planner.lookUp
	shards   []topology.ShardID // where it runs
	tables   []*topology.Table  // the tables that it uses, if it runs on several shards or reports
	time     statementTime
	changes  changes
	triggers triggers
	rights   rights
}

// changes is the state of a statement that may change entries of global indexes, or keys: see settler.settle.
type changes struct {
	reports   bool             // its shards must report them
	conflicts []router.Finder  // with ON CONFLICT: the global indexes in which its rows may meet others
	gives     []topology.Drawn // the indexes without entries for which it gives values
	handled   []router.Handled // see missedByHandler
	strays    *atomic.Int32    // router.Template.Habits().Strays, if its rows may refer to other shards

	onEachCopy bool // it does the same on every shard, as a write of a reference table does
	moves      bool // it moves rows to other shards
	cascades   bool // it writes a reference table, and foreign keys may change other rows with it: see sparingCopies
	sparing    bool // sparingCopies has turned its setting on
	recounts   bool // the reported rows are older than the statement: see DDL.Settle
	validates  bool // the reported rows are committed, and have their foreign key: see DDL.SettleBesideWrites

	met       rowConflicts // what its new rows have met, while key ranges move
	orphan    error        // a row has no parent, though its foreign key may find the key: see orphanError
	keysAdded bool         // shards have got keys for which foreign keys wait: see checkKeys
}

// triggers is the state of a statement whose triggers leave deferred statements.
type triggers struct {
	fired   firing.Log
	depth   int                 // how many deferred statements have led to the current reports
	awaited []router.AwaitedKey // foreign keys that wait for the deferred statements
	catches bool                // see router.Effects.Catches
}

// nested returns the state of a statement that runs within t, and whose answer begins at start.
func (t *statementState) nested(start output.Position) *statementState {
	return &statementState{nesting: t.nesting + 1, snap: t.snap, attempt: attempt{start: start}}
}

// next begins the first attempt of the next statement.
func (t *statementState) next() {
	t.history = history{}
	t.nextAttempt()
}

// nextAttempt forgets the last attempt. The map stays until the statement is planned.
func (t *statementState) nextAttempt() {
	if !t.history.lookedUp {
		t.entries = router.Entries{}
	}
	t.history.lookedUp = false
	t.args.Keys.Reset()
	t.args, t.shards, t.tables = router.Args{Keys: t.args.Keys}, t.shards[:0], nil
	t.attempt = attempt{start: t.attempt.start, muted: t.attempt.muted}
	t.filled, t.time = filledText{}, statementTime{}
	t.changes, t.triggers, t.rights = changes{}, triggers{}, rights{}
}
