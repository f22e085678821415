package session

import (
	"sync/atomic"

	"shardproxy/proxy/firing"
	"shardproxy/proxy/output"
	"shardproxy/proxy/sequence"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// statementState is what the session knows of the current statement.
type statementState struct {
	extended bool           // it has arrived by the extended protocol
	nesting  int            // within how many statements it runs: see answerOf
	scratch  router.Scratch // of the text that was planned last

	snap    *topology.Snapshot // the map that the statement is planned with
	args    router.Args
	shards  []topology.ShardID // where it runs
	entries router.Entries     // what the map cannot tell: see LookUp
	looked  bool               // it runs again as entries have been looked up for it
	try     tryState
	time    statementTime
	filled  filledText // how its text was made of the client's, if it was

	reports    bool             // it may change entries of global indexes, which settle then writes
	alike      bool             // it does the same on every shard, as a write of a reference table does
	moves      bool             // it moves rows to other shards
	cascades   bool             // it writes a reference table, and foreign keys may change other rows with it: see sparingCopies
	sparing    bool             // sparingCopies has turned its setting on
	trusts     bool             // it runs behind a savepoint, on a shard that the proxy remembers: see settler.trusting
	strays     *atomic.Int32    // router.Template.Habits().Strays, if its rows may refer to other shards
	orphan     error            // a row has no parent, though its foreign key may find the key: see orphanError
	brought    bool             // keys were brought for which foreign keys wait: see checkKeys
	recounts   bool             // the reported rows are older than the statement: see DDL.Settle
	validates  bool             // the rows that it reports are committed, and have their foreign key: see DDL.SettleBesideWrites
	conflicts  []router.Finder  // with ON CONFLICT: the global indexes in which its rows may meet others
	gives      []topology.Drawn // the indexes without entries for which it gives values
	handled    []router.Handled // see missedByHandler
	met        rowConflicts     // what its new rows have met, while key ranges move
	marks      int              // each shard sets so many savepoints before it works for the statement: see conflictrows.go
	tries      bool             // if another shard has a value that it gives, it returns to its savepoints: see upsert.go
	sole       bool             // it is the only statement of its transaction, so that it can be run again
	last       bool             // and that transaction commits right behind it: see commitsAtOnce
	restarts   bool             // the proxy has begun that transaction, and rolls it back if the statement must run again
	refusals   refusalCount     // how often it had to be planned again
	unanswered output.Position  // the position when it was sent to its shards: the client has no part of the answer while Given is the same
	muted      bool             // the client has been told that the statement failed, and gets no more answers to it

	denied  *wire.Error // the refusal that takes the place of 42501, while the proxy works with fewer privileges than PostgreSQL would have; or nil
	owner   string      // the role with which PostgreSQL would run the current deferred statement; "": the session's role
	assumed bool        // the backends take that role: see backends.assumeRole

	fired   firing.Log          // what triggers have left for the proxy to do
	awaited []router.AwaitedKey // foreign keys that wait for these
	catches bool                // see router.Effects.Catches
	tables  []*topology.Table   // the tables that it uses, if it runs on several shards or reports
	depth   int                 // how many deferred statements have led to what triggers report now

	reserves bool                 // its shard is given numbers of sequences: see reservenumbers.go
	reserved sequence.Reservation // these
	guessed  bool                 // its shard may be wrong for a new row: a function takes a shard key there (see findNumbers), or a MERGE or ON CONFLICT expects a match there
}

// nested returns the state of a statement that runs within t, and whose answer begins at start.
func (t *statementState) nested(start output.Position) *statementState {
	return &statementState{nesting: t.nesting + 1, snap: t.snap, unanswered: start}
}

// next is begin for the client's next statement: what was looked up may be wrong for it.
func (t *statementState) next() {
	t.looked, t.refusals, t.reserved = false, refusalCount{}, nil
	t.begin()
}

// begin makes t that of a new statement: nothing of the one before is left. What stays is memory to use again, and what counts for a round.
func (t *statementState) begin() {
	t.args.Keys.Reset()
	entries := t.entries
	if !t.looked {
		entries = router.Entries{}
	}
	snap, keys, shards, reserved, refusals, unanswered, muted := t.snap, t.args.Keys, t.shards[:0], t.reserved, t.refusals, t.unanswered, t.muted
	extended, nesting, scratch := t.extended, t.nesting, t.scratch
	*t = statementState{} // a literal with fields of t would be built on the stack, and then copied
	t.extended, t.nesting, t.scratch = extended, nesting, scratch
	t.entries, t.snap, t.args.Keys, t.shards, t.reserved, t.refusals, t.unanswered, t.muted = entries, snap, keys, shards, reserved, refusals, unanswered, muted
}
