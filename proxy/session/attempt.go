package session

import (
	"slices"

	"shardproxy/proxy/execute"
	"shardproxy/proxy/output"
	"shardproxy/proxy/sequence"
	"shardproxy/router"
	"shardproxy/topology"
)

// attempt is one run of a statement. It says how the run can be undone, and so whether another may follow. retry.go lists the reasons for that.
type attempt struct {
	start output.Position // of its answer, once its shards have got it
	muted bool            // the client has an error, and gets no further answers

	// A rollback of the whole transaction undoes it.
	onlyStatement bool // the transaction has no other statement
	ownsBlock     bool // and the proxy has begun a block for it
	commitFollows bool // and the client has asked for the commit already: see commitsAtOnce

	// A rollback to a savepoint undoes it.
	savepoints int  // each shard sets so many before it works for the statement: see savepointed
	trusts     bool // it runs on a remembered shard: see settler.trusting
	upserts    bool // it is undone if another shard has one of its values: see statement.Try

	// It may turn out to be on the wrong shard, or to have the wrong numbers.
	try      tryState
	guessed  bool // a function draws a shard key there (see findNumbers), or MERGE or ON CONFLICT expects a match there
	reserves bool // its shard is given numbers of sequences
}

// history is what a statement keeps from one attempt to the next.
type history struct {
	lookedUp  bool // statementState.entries was read for the next attempt
	reserved  sequence.Reservation
	evaluated *evaluatedArguments
	refusals  refusalCount
}

// refusalCount counts how often a statement had to run again by one map. A new map sets the count back: while maps follow each other quickly, each
// may be outdated before the statement has backends on all its shards.
type refusalCount struct {
	valued bool // the transaction has its policyValues

	by    topology.Epoch // the map
	times int

	copies int  // that were in the way of the statement: see answers.clearWay
	noCopy bool // and the last time there was none

	taken   []int64 // places of values that rows of other shards have, though the statement has met copies of these rows: see settler.passCopies
	tried   bool    // it has missed on the shards that it could try: see trial
	doubted bool    // it has run again as it may have met something that was just being written

	followed followed
}

func (r *refusalCount) add(by topology.Epoch) {
	if r.by != by {
		r.by, r.times = by, 0
	}
	r.times++
}

func (r *refusalCount) tooMany(by topology.Epoch) bool { return r.by == by && r.times >= RefusalsMax }

// beginAnswer must be called before the shards get the statement.
func (s *conversation) beginAnswer() { s.stmt.attempt.start = s.out.Position() }

// holdsAnswer reports whether the client has been sent no part of the attempt's answer.
func (s *conversation) holdsAnswer() bool { return s.out.Holds(s.stmt.attempt.start) }

// retractAnswer removes the attempt's answer from the output, if holdsAnswer.
func (s *conversation) retractAnswer() bool { return s.out.TakeBack(s.stmt.attempt.start) }

// mayRepeat reports whether the current statement, which failed with err, can run again without the client's noticing.
func (s *conversation) mayRepeat(err error) bool {
	if _, replica := err.(*replicaError); replica {
		return s.out.Holds(s.reads.from) // see rounds.retryOnPrimary
	}
	_, stale := err.(*staleError)
	refused, _ := err.(*router.Error)
	return (stale || refused == router.Held) && (s.stmt.attempt.onlyStatement || isUndone(err)) &&
		!s.stmt.history.refusals.tooMany(s.routes.Snap.Epoch) && s.out.Position() == s.stmt.attempt.start
}

// barRerun keeps the current statement and its round from running again, as a part of them may be committed.
func (s *conversation) barRerun() { s.rerun.barred, s.stmt.attempt.onlyStatement = true, false }

// undone returns the error that has a statement planned again. The statement must have had no effect.
func (s *conversation) undone() error { return &staleError{ours: s.routes.Snap.Epoch, undone: true} }

// missed retracts the answer, and returns the error that has the statement run again, or nil if it cannot.
// It is for a statement that ran on a wrong assumption, such as an INSERT … ON CONFLICT that did not find the expected row on its shard.
func (s *conversation) missed() error {
	s.retractAnswer()
	if again := (&staleError{ours: s.routes.Snap.Epoch, undone: s.stmt.attempt.savepoints > 0}); s.mayRepeat(again) {
		return again
	}
	return nil
}

// followAgain returns the error by which the client's statement is undone and runs again, or else execute.ErrRelocated.
// harmless says that there is nothing to undo.
func (s *conversation) followAgain(harmless bool) error {
	again := &staleError{ours: s.routes.Snap.Epoch, relocated: true, undone: !s.stmt.attempt.ownsBlock}
	if (harmless || s.stmt.attempt.ownsBlock || s.stmt.attempt.savepoints > 0) && s.noteRepeat() && s.retractAnswer() && s.mayRepeat(again) {
		return again
	}
	return execute.ErrRelocated
}

// undoAttempt prepares for a further attempt of the current statement. What earlier statements of the pipeline have done must stay.
func (s *pipeline) undoAttempt() error {
	if !s.stmt.attempt.onlyStatement {
		return nil
	}
	return s.control.abortUnsynced()
}

// undoably runs f, which is a whole statement. If that is an INSERT … ON CONFLICT which has to run again, or if a copy of a row was in its way, all shards
// return to where they were.
func (s *settler) undoably(f func() (string, error)) (string, error) {
	if s.stmt.attempt.onlyStatement || s.stmt.attempt.savepoints > 0 || len(s.stmt.changes.conflicts) == 0 && !s.stmt.attempt.reserves && !s.meetsCopies() {
		return f()
	}
	return s.savepointed(false, f)
}

// conflictSavepoint is the savepoint that each shard sets before it works for such a statement within a transaction.
const conflictSavepoint = "shardproxy_met"

// savepointed runs f behind a savepoint on each shard that it uses. The shards return there if f has to run again, or if it is only a trial.
func (s *sender) savepointed(trial bool, f func() (string, error)) (string, error) {
	// The lanes that still have to report changes from before the trial.
	telling := slices.DeleteFunc(slices.Clone(s.lanes), func(l *lane) bool { return !trial || !l.reports })
	s.stmt.attempt.savepoints++
	tag, err := f()
	s.stmt.attempt.savepoints--
	for _, l := range slices.Clone(s.lanes) {
		hasSavepoint := l.savepoints > s.stmt.attempt.savepoints
		l.savepoints = min(l.savepoints, s.stmt.attempt.savepoints)
		switch {
		case !hasSavepoint || err != nil && !isUndone(err): // then the client's transaction has failed
			continue
		case err != nil || trial:
			s.stmt.attempt.muted = true
			l.sync()
			_ = s.answers.receive(l)
			s.stmt.attempt.muted = false
			sql := "ROLLBACK TO SAVEPOINT " + conflictSavepoint + "; RELEASE SAVEPOINT " + conflictSavepoint
			if l.reports = slices.Contains(telling, l); !l.reports {
				sql += "; SET LOCAL shardproxy.telling = ''"
			}
			l.query(sql, queryHidden) // a portal of the failed statement is in the way of lane.execute
			l.stamped = 0
		default:
			l.execute("RELEASE SAVEPOINT " + conflictSavepoint)
			if !s.stmt.extended {
				l.sync()
			}
		}
		if failed := s.answers.receive(l); failed != nil {
			return "", failed
		}
	}
	return tag, err
}
