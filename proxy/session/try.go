package session

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
)

// A statement with a router.Try first runs on one shard, in the way of any statement for one shard. After a miss the client's answer is taken back, and the
// statement goes on as if nothing had happened. These shards are tried, until one has the rows:
//
//	the shard of its key, and no other
//	the shard where the proxy has seen the row, or else the only shard that the transaction has used
//	the shard that a look-up gives, unless the plan would run there anyway
//	above READ COMMITTED, the transaction's shards: see snapshotShards

// trial is the tries of one statement.
type trial struct {
	*runner
	template *router.Template
	filled   *filledText                                  // see request
	run      func(topology.ShardID) (hit bool, err error) // tries a shard that has been claimed
	missed   []topology.ShardID
}

// tryState is what the session knows of the try that runs.
type tryState struct {
	runs  bool
	holds bool // an answer without rows is no miss
}

// tryHold is how much of a try's answer is held back, in bytes. That of a miss has no rows, so this is enough for the widest RowDescription.
const tryHold = 256 << 10

// mayTry reports whether the current statement may begin with a try.
func (s *runner) mayTry(t *router.Template) bool {
	return t.Try() != nil && !s.stmt.history.refusals.tried && s.rerun.times == 0 && !s.tx.Failed && !s.out.Diverts() &&
		len(s.stmt.snap.Shards) > 1 && !s.stmt.snap.AnyHeld() && s.stmt.snap.Schema.Held == nil && !s.planner.seesReplaced(t)
}

// tryFirst tries the shards for a statement whose arguments have been set. done says that the client has its answer, or gets the error.
func (s *trial) tryFirst(ctx context.Context) (done bool, err error) {
	try := s.template.Try()
	s.stmt.args.Keys.Reset()
	switch shard, lead := s.template.Shard(s.stmt.snap, &s.stmt.args, s.cluster.LookUpCache); lead {
	case router.NoTry:
		return false, nil
	case router.NoLead:
		if shard, ok := s.onlyShard(); ok {
			done, err = s.tryBy(ctx, try.Guessed, shard)
		}
	default:
		done, err = s.tryBy(ctx, try.Found, shard)
	}
	if !done && try.LooksUp(&s.stmt.args, s.planAsks()) {
		done, err = s.tryOwner(ctx)
	}
	s.stmt.history.refusals.tried = !done
	return done, err
}

// planAsks reports whether the statement's plan may ask further shards than a look-up gives, or ask for relocations.
func (s *trial) planAsks() bool {
	return len(s.planner.snapshotShards()) > 0 || s.planner.doubtsEntries() || s.planner.rowCheckOf(s.template, 1, true) != checkNever
}

// tryOwner looks the shard up, and tries it.
func (s *trial) tryOwner(ctx context.Context) (done bool, err error) {
	try, entries := s.template.Try(), &s.stmt.entries
	s.stmt.args.Keys.Reset()
	owners, refused := try.Owners(s.stmt.snap, &s.stmt.args)
	if refused == router.LookUp {
		if certain, err := s.planner.lookUp(ctx); err != nil {
			return true, err
		} else if !certain { // the statement gets a plan without look-ups
			return true, s.undone()
		}
		owners, refused = try.Owners(s.stmt.snap, &s.stmt.args)
	}
	switch {
	case refused != nil, !try.Single && len(owners) != 1:
		return false, nil
	case !try.Single:
		return s.tryBy(ctx, try.Found, owners[0])
	}
	for _, shard := range append(owners, entries.Joined...) {
		if done, err = s.tryOn(ctx, shard); done {
			return true, err
		}
	}
	entries.Joined = slices.DeleteFunc(entries.Joined, func(shard topology.ShardID) bool { return slices.Contains(s.missed, shard) })
	return false, nil
}

// tryBy is tryOn, unless such tries usually miss.
func (s *trial) tryBy(ctx context.Context, odds *router.Odds, shard topology.ShardID) (done bool, err error) {
	if slices.Contains(s.missed, shard) || !odds.Draw() {
		return false, nil
	}
	if done, err = s.tryOn(ctx, shard); err == nil && (done || slices.Contains(s.missed, shard)) {
		odds.Note(done)
	}
	return done, err
}

// tryOn tries one shard, unless it has missed before or may have copies of rows.
func (s *trial) tryOn(ctx context.Context, shard topology.ShardID) (done bool, err error) {
	other := func(id topology.ShardID) bool { return id != shard }
	if slices.Contains(s.missed, shard) || s.hasCopies(shard) || s.template.Try().Children && slices.ContainsFunc(s.planner.snapshotShards(), other) {
		return false, nil
	}
	had := slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.shard == shard })
	if err := s.planner.claim(ctx, shard); err != nil {
		return true, err
	}
	if !s.hasCopies(shard) { // the wait for a backend may have been long
		reports := s.stmt.changes.reports
		s.stmt.args.Keys.More = true
		s.expectReports(s.template)
		if hit, err := s.run(shard); hit || err != nil {
			s.noteHeat(s.template, s.filled, 1)
			if s.tx.Open && s.template.Traits.Write {
				if row, ok := s.template.Try().Row(&s.stmt.args); ok {
					s.tx.locked = lockedRow{row, shard}
				}
			}
			return true, err
		}
		s.missed, s.stmt.changes.reports = append(s.missed, shard), reports
	}
	if i := slices.IndexFunc(s.lanes, func(l *lane) bool { return l.shard == shard }); i >= 0 {
		if l := s.lanes[i]; !had && !s.tx.Open && !l.pinned && l.synced && !l.pending() {
			s.inUse.drop(l)
		}
	}
	return false, nil
}

// onlyShard returns the shard on which the open transaction has run its statements, if that is one shard.
func (s *conversation) onlyShard() (shard topology.ShardID, ok bool) {
	for _, l := range s.lanes {
		if l.begun && l.claimed {
			if ok {
				return 0, false
			}
			shard, ok = l.shard, s.stmt.snap.Shards[l.shard].State != topology.ShardJoining
		}
	}
	return shard, ok
}

// snapshotShards returns the shards on which the transaction reads by a snapshot from before the current statement. Entries on other shards may be newer than
// that snapshot, so a look-up may not lead to a row that the transaction has seen.
func (s *planner) snapshotShards() (shards []topology.ShardID) {
	if len(s.lanes) == 0 || s.parameters.modes().isolation == readCommitted {
		return nil
	}
	for _, l := range s.lanes {
		if (l.begun || !l.synced) && s.stmt.snap.Shards[l.shard].State != topology.ShardJoining {
			shards = append(shards, l.shard)
		}
	}
	return shards
}

// judged calls run, which gives the client the whole answer of a try. After a miss the answer is taken back.
func (s *runner) judged(ctx context.Context, t *router.Template, shard topology.ShardID, run func() error) (hit bool, err error) {
	given, barred, release := s.out.Position(), s.rerun.barred, s.out.Hold(tryHold)
	s.stmt.attempt.try = tryState{runs: true, holds: !t.Try().Unconfirmed}
	err = run()
	s.stmt.attempt.try.runs = false
	if release(); err != nil || !s.out.Holds(given) {
		return true, err
	}
	if s.stmt.attempt.try.holds {
		var inVain bool
		if inVain, err = s.triedInVain(ctx, t, shard, given); !inVain && err == nil {
			return true, nil
		}
	}
	answer, whole := s.out.Since(given)
	if !whole || answer.Has('D') || answer.Has('C') && !strings.HasSuffix(answer.Tag(), " 0") {
		return true, err
	}
	kept := answer.Only("1S")                // the session counts ParseComplete and ParameterStatus as sent
	s.rerun.barred = barred || kept.Has('S') // a miss may have committed, but no change
	s.out.TakeBack(given)
	s.out.Add(kept)
	return false, err
}

var holdsNotice, failsNotice = []byte("\x00C" + router.CodeHolds + "\x00"), []byte("\x00C" + router.CodeFails + "\x00")

// take reports whether the notice m tells the outcome of the try's condition, and notes that.
func (t *tryState) take(m []byte) bool {
	holds := t.runs && bytes.Contains(m, holdsNotice)
	if !holds && (!t.runs || !bytes.Contains(m, failsNotice)) {
		return false
	}
	t.holds = holds
	return true
}

// tryText tries a request that its shard gets by a Query.
func (s *runner) tryText(ctx context.Context, r request) (done bool, err error) {
	if r.bound != nil || r.command != nil && !r.command.mayRepeatFor(r.prepared) {
		return false, nil
	}
	t, sql, literals, filled := r.template, r.sql, r.literals, s.stmt.filled
	s.planner.setArgs(sql, literals, r.params)
	return (&trial{runner: s, template: t, filled: r.filled, run: func(shard topology.ShardID) (bool, error) {
		text, inserted := t.Try().Text(sql, literals)
		if len(inserted) > 0 && r.command == nil {
			s.stmt.filled = filledText{sql: sql, shape: t.Shape, inserted: inserted, before: filled.orNil()}
		}
		defer func() { s.stmt.filled = filled }()
		return s.judged(ctx, t, shard, func() error { return s.sendText(ctx, &r, shard, text) })
	}}).tryFirst(ctx)
}

// statementFor returns the statement that shards get for the text of a try. Its columns must be those that were described to the client.
func (s *conversation) statementFor(p *prepared, text string) *backend.Statement {
	own := p.statement
	if text == own.SQL {
		return own
	}
	if described := own.Description(); described != nil && own.Interned() {
		st := s.cluster.Statements.Intern(text, own.Types, own.Generation(), own.Reading())
		if is := st.Describe(described); is == described || s.cluster.OwnTypes.SameDescription(s.routes.Snap, is, described) {
			return st
		}
	}
	return own.As(text)
}
