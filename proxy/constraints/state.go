package constraints

import (
	"slices"
	"sync/atomic"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/entries"
	"shardproxy/proxy/firing"
	"shardproxy/router"
	"shardproxy/topology"
)

// changes is the state of a statement that may change entries of global indexes, or keys: see Settler.settle.
type changes struct {
	reports   bool             // its shards must report them
	conflicts []router.Finder  // with ON CONFLICT: the global indexes in which its rows may meet others
	gives     []topology.Drawn // the indexes without entries for which it gives values
	handled   []router.Handled // see missedByHandler
	strays    *atomic.Int32    // router.Template.Habits().Strays, if its rows may refer to other shards

	onEachCopy bool // it does the same on every shard, as a write of a reference table does
	draws      bool // the proxy draws numbers for it
	moves      bool // it moves rows to other shards
	cascades   bool // it writes a reference table, and foreign keys may change other rows with it: see SparingCopies
	sparing    bool // SparingCopies has turned its setting on
	recounts   bool // the reported rows are older than the statement: see SettleExisting
	validates  bool // the reported rows are committed, and have their foreign key: see SettleBesideWrites

	commitFollows bool // it is the only statement, and the client has asked for the commit already: see commitsAtOnce
	trusts        bool // it runs on a remembered shard: see Settler.trusting
	keysFirst     bool // its new row gets its keys before the parents are locked: see Settler.takesKeysFirst
	upserts       bool // it is undone if another shard has one of its values: see Settler.TryUpsert

	hints    *router.Template       // the statement, while its shard may report by hints: see Settler.takesHints
	replaced map[entries.Entry]bool // see Settler.readRivals

	met       rowConflicts // what its new rows have met, while key ranges move
	orphan    error        // a row has no parent, though its foreign key may find the key: see orphanError
	keysAdded bool         // shards have got keys for which foreign keys wait: see checkKeys

	wanting      []*branch.Branch    // have reported missing keys, and have not checked their foreign keys since
	counterparts []earlyCounterparts // are on their way: see finishKeysFirst
}

// triggers is the state of a statement whose triggers leave deferred statements.
type triggers struct {
	fired   firing.Log
	depth   int                 // how many deferred statements have led to the current reports
	awaited []router.AwaitedKey // foreign keys that wait for the deferred statements
	roles   map[string]string   // by shard: the role of the next deferred statement in its report, see router.DeferredRole
	catches bool                // see router.Effects.Catches
}

// openWork is the state of a transaction.
type openWork struct {
	reported   bool        // a statement has reported what it has changed: so may the triggers that it has deferred
	relocated  bool        // it has moved rows to other shards
	wanted     []wantedKey // keys to which rows refer, and that no row had yet: see FindLateParents
	hiddenKeys []string    // tables of entries that it has written, and whose values its errors must not show
	trusted    int         // how many statements have run behind a savepoint for their keys; trustedMax: no further one may
}

// ForgetStatement comes before each attempt of a statement.
func (s *Settler) ForgetStatement() {
	s.changes, s.triggers, s.rights = changes{}, triggers{}, rights{}
}

// Nest is for a nested statement, until end.
func (s *Settler) Nest() (end func()) {
	c, t, r := s.changes, s.triggers, s.rights
	s.ForgetStatement()
	return func() { s.changes, s.triggers, s.rights = c, t, r }
}

// EndRound follows the last run of a round.
func (s *Settler) EndRound() { s.mustReport, s.reportsKeys = false, false }

// EndTransaction follows COMMIT and ROLLBACK.
func (s *Settler) EndTransaction() { s.open = openWork{} }

// RollBackTo follows a return to the savepoint with this transaction.Block.Sequence. The later rows that lacked their parents are gone.
func (s *Settler) RollBackTo(savepoint int) {
	s.open.wanted = slices.DeleteFunc(s.open.wanted, func(w wantedKey) bool { return w.since >= savepoint })
}

// LacksParents reports whether rows of the transaction still wait for their parents.
func (s *Settler) LacksParents() bool { return len(s.open.wanted) > 0 }

// IsListening reports whether the shards of the current statement must report its changes.
func (s *Settler) IsListening() bool { return s.changes.reports }

// IsDeferring reports whether the current statement has begun to run deferred statements.
func (s *Settler) IsDeferring() bool { return s.triggers.depth > 0 }

// ExpectOnCopies says that the current statement does the same on every shard, and that it writes a reference table.
func (s *Settler) ExpectOnCopies(same, writes bool) {
	s.changes.onEachCopy, s.changes.cascades = same, writes
}

// ExpectMoves says that the current statement deletes rows only to insert them on other shards.
func (s *Settler) ExpectMoves() { s.changes.moves = true }

// ExpectConflicts is for the INSERT … ON CONFLICT within a COPY.
func (s *Settler) ExpectConflicts(t *router.Template) { s.changes.conflicts = t.Effects.Conflicts }

// ExpectTry is ExpectReports for a try. missed is for a try that has changed nothing.
func (s *Settler) ExpectTry(t *router.Template) (missed func()) {
	before := s.changes.reports
	s.ExpectReports(t)
	return func() { s.changes.reports = before }
}

// Reports is true if a statement has to report which entries of global indexes it changes.
func (s *Settler) Reports(t *router.Template) bool {
	if t.Effects.Commits && !s.tx.Open { // a report takes a transaction block
		return false
	}
	if s.lazyWrites(t) != nil {
		return true
	}
	if t.Effects.Refers && !s.reportsKeys { // without a report, a missing key makes the round run again, and the numbers that a shard has drawn are lost
		s.reportsKeys = t.Habits().Strays.Load() > 0 || s.tx.Open || len(t.Effects.Numbers) > 0 ||
			t.Kind == router.Copy || s.stmt.Extended && !s.client.EndsRound() || !s.branches.MayRestart()
	}
	if t.Effects.Opaque && s.tx.Open { // it may defer foreign keys, and the proxy would not know
		s.open.trusted = trustedMax
	}
	return t.Effects.Reports || t.Effects.Refers && s.reportsKeys || t.Effects.Opaque || t.Effects.Commits || s.mustReport
}

// ExpectReports notes what the shards are to report of the current statement.
func (s *Settler) ExpectReports(t *router.Template) {
	s.changes.reports, s.changes.conflicts, s.changes.gives = s.Reports(t), t.Effects.Conflicts, t.Effects.Gives
	s.triggers.awaited, s.triggers.catches = t.Effects.Awaited, t.Effects.Catches
	s.changes.handled, s.changes.draws = t.Effects.Handled, len(t.Effects.Numbers) > 0
	if lazy := s.lazyWrites(t); lazy != nil {
		s.changes.gives, s.changes.handled = slices.Concat(s.changes.gives, lazy.Gives), lazy.Handled
	}
	if s.changes.strays = nil; t.Effects.Refers {
		s.changes.strays = &t.Habits().Strays
	}
}

// lazyWrites returns what a FETCH or MOVE may have to report, or nil: the functions in the query of a cursor run when their row is fetched.
func (s *Settler) lazyWrites(t *router.Template) *router.Effects {
	if t.Kind != router.Cursor {
		return nil
	}
	if _, declared := s.tx.Cursors[t.Utility.Name]; !declared && s.open.reported { // a function may have opened it
		return &router.Effects{}
	}
	return s.tx.Cursors[t.Utility.Name].Writes
}
