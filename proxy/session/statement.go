package session

import (
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Statement is what the session knows of the current statement.
type Statement struct {
	Snap    *topology.Snapshot // the map that the statement is planned with
	Args    router.Args
	Shards  []topology.ShardID // where it runs
	Entries router.Entries     // what the map cannot tell: see LookUp
	Looked  bool               // it runs again as entries have been looked up for it
	Filled  FilledText         // how its text was made of the client's, if it was
	// Renamed is for EXECUTE, which shards get with another statement name than the client's. In their errors,
	// positions behind the first from characters are too high by shift.
	Renamed struct{ From, Shift int }

	Reports    bool             // it may change entries of global indexes, which settle then writes
	Alike      bool             // it does the same on every shard, as a write of a reference table does
	Moves      bool             // it moves rows to other shards
	Cascades   bool             // it writes a reference table, and foreign keys may change other rows with it: see sparingCopies
	Sparing    bool             // sparingCopies has turned its setting on
	Trusts     bool             // it runs behind a savepoint without reporting the keys that it refers to: see settler.trusting
	Recalled   bool             // its shard is a remembered one, and it needs that savepoint: see Planner.Recall
	Brought    bool             // keys were brought for which foreign keys wait: see checkKeys
	Conflicts  []router.Finder  // with ON CONFLICT: the global indexes in which its rows may meet others
	Gives      []topology.Drawn // the indexes without entries for which it gives values
	Met        RowConflicts     // what its new rows have met, while key ranges move
	Marks      int              // each shard sets so many savepoints before it works for the statement: see proxy/dispatch/conflictrows.go
	Tries      bool             // if another shard has a value that it gives, it returns to its savepoints: see proxy/dispatch/upsert.go
	Sole       bool             // it is the only statement of its transaction, so that it can be run again
	Refusals   Refusals         // how often it had to be planned again
	Unanswered int64            // client.Given when it was sent to its shards: the client has no part of the answer while Given is the same
	Muted      bool             // the client has been told that the statement failed, and gets no more answers to it

	Denied  *wire.Error // the refusal that takes the place of 42501, while the proxy works with fewer privileges than PostgreSQL would have; or nil
	Owner   string      // the role with which PostgreSQL would run the current deferred statement; "": the session's role
	Assumed bool        // the backends take that role: see Backends.AssumeRole

	Deferred []DeferredStatement // what triggers have left for the proxy to do
	Once     *Firings            // what triggers FOR EACH STATEMENT have done; nil: nothing yet
	Tables   []*topology.Table   // the tables that it uses, if it runs on several shards
	Depth    int                 // how many deferred statements have led to what triggers report now

	Reserves bool               // its shard is given numbers of sequences: see proxy/dispatch/reservenumbers.go
	Reserved []*ReservedNumbers // these
	Guessed  bool               // its shard may be wrong for a new row: a function takes a shard key there (Sequences.keyNumber), or a MERGE or ON CONFLICT expects a match there
}

// Next is begin for the client's next statement: what was looked up may be wrong for it.
func (t *Statement) Next() {
	t.Looked, t.Refusals, t.Reserved = false, Refusals{}, nil
	t.Begin()
}

// Begin makes t that of a new statement: nothing of the one before is left. What stays is memory to use again, and what counts for a round.
func (t *Statement) Begin() {
	t.Args.Keys.Reset()
	entries := t.Entries
	if !t.Looked {
		entries = router.Entries{}
	}
	snap, keys, shards, reserved, refusals, unanswered, muted := t.Snap, t.Args.Keys, t.Shards[:0], t.Reserved, t.Refusals, t.Unanswered, t.Muted
	*t = Statement{} // a literal with fields of t would be built on the stack, and then copied
	t.Entries, t.Snap, t.Args.Keys, t.Shards, t.Reserved, t.Refusals, t.Unanswered, t.Muted = entries, snap, keys, shards, reserved, refusals, unanswered, muted
}
