package session

import (
	"context"
	"slices"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/locate"
	"shardproxy/router"
	"shardproxy/topology"
)

// A statement with a router.Try first runs on one shard, in the way of any statement for one shard. After a miss the client's answer is taken back, and the
// statement goes on as if nothing had happened. These shards are tried, until one has the rows:
//
//	the shard of its key, and no other
//	the shard where the proxy has seen the row, or else the only shard that the transaction has used
//	the shard that a look-up gives, unless the plan would run there anyway
//	above READ COMMITTED, the transaction's shards: see branch.Cuts.SnapshotShards

// trial is the tries of one statement.
type trial struct {
	*runner
	template *router.Template
	filled   *lane.FilledText                             // see request
	run      func(topology.ShardID) (hit bool, err error) // tries a shard that has been claimed
	missed   []topology.ShardID
}

// tryHold is how much of a try's answer is held back, in bytes. That of a miss has no rows, so this is enough for the widest RowDescription.
const tryHold = 256 << 10

// mayTry reports whether the current statement may begin with a try.
func (s *runner) mayTry(t *router.Template) bool {
	return t.Try() != nil && !s.stmt.History.Retries.Tried && s.round.Times == 0 && !s.tx.Failed && !s.out.Diverts() &&
		len(s.stmt.Snap.Shards) > 1 && !s.stmt.Snap.AnyHeld() && s.stmt.Snap.Schema.Held == nil && !s.locate.SeesReplaced(t)
}

// tryFirst tries the shards for a statement whose arguments have been set. done says that the client has its answer, or gets the error.
func (s *trial) tryFirst(ctx context.Context) (done bool, err error) {
	try := s.template.Try()
	s.stmt.Args.Keys.Reset()
	declined := false // the remembered shard of a parent was not worth a try, so neither is the shard of a look-up
	switch shard, lead := s.template.Shard(s.stmt.Snap, &s.stmt.Args, s.cluster.LookUpCache); lead {
	case router.NoTry:
		return false, nil
	case router.NoLead:
		if shard, ok := s.branches.Home.OnlyShard(); ok {
			done, err = s.tryBy(ctx, try.Guessed, shard)
		}
	default:
		done, err = s.tryBy(ctx, try.Found, shard)
		declined = try.Children && !try.Single && s.missed == nil
	}
	if !done && !declined && try.LooksUp(&s.stmt.Args, s.planAsks()) {
		done, err = s.tryOwner(ctx)
	}
	s.stmt.History.Retries.Tried = !done
	return done, err
}

// planAsks reports whether the statement's plan may ask further shards than a look-up gives, or ask for relocations.
func (s *trial) planAsks() bool {
	return len(s.branches.Cuts.SnapshotShards()) > 0 || s.locate.DoubtsEntries() || s.locate.RowCheckOf(s.template, 1, true) != locate.CheckNever
}

// tryOwner looks the shard up, and tries it.
func (s *trial) tryOwner(ctx context.Context) (done bool, err error) {
	try, entries := s.template.Try(), &s.stmt.Entries
	s.stmt.Args.Keys.Reset()
	owners, refused := try.Owners(s.stmt.Snap, &s.stmt.Args)
	if refused == router.LookUp {
		if certain, err := s.locate.LookUp(ctx); err != nil {
			return true, err
		} else if !certain { // the statement gets a plan without look-ups
			return true, s.stmt.Undone()
		}
		owners, refused = try.Owners(s.stmt.Snap, &s.stmt.Args)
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
	if slices.Contains(s.missed, shard) || s.stmt.HasCopies(shard) ||
		s.template.Try().Children && (s.branches.Cuts.MayJoinLater() || slices.ContainsFunc(s.branches.Cuts.SnapshotShards(), other)) {
		return false, nil
	}
	had := s.branches.On(shard) != nil
	if err := s.branches.Claim(ctx, shard); err != nil {
		return true, err
	}
	if !s.stmt.HasCopies(shard) { // the wait for a backend may have been long
		s.stmt.Args.Keys.More = true
		missed := s.constraints.ExpectTry(s.template)
		if hit, err := s.run(shard); hit || err != nil {
			s.noteHeat(s.template, s.filled, 1)
			if s.tx.Open && s.template.Traits.Write {
				if row, ok := s.template.Try().Row(&s.stmt.Args); ok {
					s.locate.Locked.Note(row.Entries.Name, row.Place, shard)
				}
			}
			return true, err
		}
		s.missed = append(s.missed, shard)
		missed()
	}
	if b := s.branches.On(shard); b != nil && !had && !s.tx.Open && !b.Pinned && b.Synced && !b.Pending() {
		s.branches.Drop(b)
	}
	return false, nil
}

// judged calls run, which gives the client the whole answer of a try. After a miss the answer is taken back.
func (s *runner) judged(ctx context.Context, t *router.Template, shard topology.ShardID, run func() error) (hit bool, err error) {
	try := &s.stmt.Attempt.Try
	*try = attempt.TryState{Runs: true, Holds: !t.Try().Unconfirmed}
	answer, err := s.stmt.Tentatively(tryHold, run)
	if try.Runs = false; err != nil || !answer.IsHeld() || !answer.IsEmpty() {
		return true, err
	}
	if try.Holds {
		var inVain bool
		if inVain, err = s.locate.TriedInVain(ctx, t, shard); !inVain && err == nil {
			return true, nil
		}
	}
	if !answer.Retract() {
		return true, err
	}
	answer.Forget()
	return false, err
}

// tryText tries a request that its shard gets by a Query.
func (s *runner) tryText(ctx context.Context, r request) (done bool, err error) {
	if r.bound != nil || r.command != nil && !r.command.mayRepeatFor(r.prepared) {
		return false, nil
	}
	t, sql, literals, filled := r.template, r.sql, r.literals, s.stmt.Filled
	s.locate.SetArgs(sql, literals, r.params)
	return (&trial{runner: s, template: t, filled: r.filled, run: func(shard topology.ShardID) (bool, error) {
		text, inserted := t.Try().Text(sql, literals)
		if len(inserted) > 0 && r.command == nil {
			s.stmt.Filled = lane.FilledText{SQL: sql, Shape: t.Shape, Inserted: inserted, Before: filled.OrNil()}
		}
		defer func() { s.stmt.Filled = filled }()
		return s.judged(ctx, t, shard, func() error { return s.sendText(ctx, &r, shard, text) })
	}}).tryFirst(ctx)
}

// statementFor returns the statement that shards get for the text of a try. Its columns must be those that were described to the client.
func (s *runner) statementFor(p *prepared, text string) *backend.Statement {
	own := p.statement
	if text == own.SQL {
		return own
	}
	if described := own.Description(); described != nil && own.Interned() {
		st := s.cluster.Statements.Intern(text, own.Types, own.Generation(), own.Reading())
		if is := st.Describe(described); is == described || s.cluster.OwnTypes.SameDescription(s.client.Routes.Snap, is, described) {
			return st
		}
	}
	return own.As(text)
}
