package constraints

import (
	"context"
	"slices"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/firing"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/wire"
)

// Some values must be unique over all shards (package globalindex). A statement that may change them runs in a
// transaction, also on one shard: the shard reports which entries of global indexes have changed, and the proxy writes these
// on their own shards before the client hears of success.

// settle writes the entries of the rows that the current statement has changed. failed is the error of the statement: then
// its transaction is rolled back, or returns to a savepoint, and what was reported is gone. The
// client gets no rows of a statement that fails here: given is the position before them. reword changes the error of a value
// that is taken.
func (s *Settler) settle(ctx context.Context, failed error, given output.Position, reword func(*wire.Error)) error {
	s.changes.reports, s.open.reported = false, true
	if failed != nil {
		for _, b := range s.branches.All {
			b.Reports = false
		}
		return failed
	}
	var reported, awaited []globalindex.EntryChange
	var waiting []firing.Deferred
	outer := s.rights
	defer func() { s.rights = outer }()
	var err error
	for more := true; more && err == nil; {
		reported, err = s.reported(reported)
		if more = s.isReporting(); err == nil && !more {
			err = s.passCopies()
			if waiting = append(s.triggers.fired.Take(), waiting...); len(waiting) > 0 {
				reported = s.withoutAwaited(reported, &awaited)
			} else if awaited != nil {
				reported, awaited = append(awaited, reported...), nil
			}
		}
		if err == nil && len(reported) > 0 && (!more || len(reported) >= gatherMax) {
			if !more { // cascades may follow
				s.triggers.fired.NextCascade()
			}
			err = s.settleReported(ctx, reported, reword)
			reported, more = reported[:0], more || s.isReporting()
		}
		if err == nil && !more && len(waiting) > 0 {
			err = s.runDeferred(ctx, waiting[0])
			waiting, more = waiting[1:], true
		}
	}
	if e, ok := err.(*lane.ServerError); ok {
		s.rewordUncaught((*wire.Error)(e))
	}
	if err == nil && s.rights.owner != outer.owner {
		err = s.resumeRole(outer.owner)
	}
	s.noteStrays()
	if err == nil && s.changes.keysAdded {
		err = s.checkKeys()
	}
	if err == nil {
		err = s.checkAwaited()
	}
	if err != nil {
		for _, b := range s.branches.All {
			b.Reports = false
			b.DoubtRole()
		}
		return s.fanout.EndOwn(ctx, s.missedByHandler(s.stmt.Withhold(given, err)))
	}
	return nil
}

// isReporting reports whether a shard has more to report.
func (s *Settler) isReporting() bool {
	return slices.ContainsFunc(s.branches.All, func(b *branch.Branch) bool { return b.Reports })
}

// settleReported brings the tables of keys and the entries up to date with what was reported.
func (s *Settler) settleReported(ctx context.Context, reported []globalindex.EntryChange, reword func(*wire.Error)) error {
	routes := s.client.Routes
	reported, err := s.compareGiven(ctx, reported)
	if err == nil {
		var events map[string]*keyEvents
		events, reported = s.sortKeyEvents(reported)
		err = s.settleKeys(ctx, events)
	}
	if err == nil {
		err = s.awaitPlaces(ctx, reported)
	}
	for i := 0; i < len(reported) && routes != s.client.Routes; i++ { // these shards have written, so they are in the new map
		reported[i].From, _ = s.client.Routes.Snap.ShardByName(routes.Snap.Shards[reported[i].From].Name)
	}
	if err == nil {
		err = s.writeEntries(ctx, reported, reword)
	}
	if err == nil {
		err = s.finishKeysFirst(ctx)
	}
	return err
}

// gatherMax is how many entries are gathered before they are written. If possible, all entries of a statement are written together:
// a shard may report the row that takes a value before the row that gives it up.
const gatherMax = 100_000

// awaitPlaces waits until no entry is about to move to another shard. If the transaction must keep its map, the statement
// runs again by the next one, or the client has to run the transaction again.
func (s *Settler) awaitPlaces(ctx context.Context, reported []globalindex.EntryChange) error {
	held := func(e globalindex.EntryChange) bool { return s.client.Routes.Snap.Held(e.Hash()) }
	for !s.client.IgnoresHold && slices.ContainsFunc(reported, held) {
		if again, err := s.locate.Retry(ctx, router.Held); !again {
			s.stmt.RetractAnswer() // the client gets an error, or the rows of the next attempt
			return err
		}
	}
	return nil
}
