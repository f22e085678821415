package proxy

import (
	"context"
	"errors"
	"strings"
	"time"

	"shardproxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
)

// After some errors the proxy runs again what a client has sent, and the client does not notice. It does so only if nothing has taken effect and no byte of an
// answer has been sent:
//
//	what failed                                          what runs again                        how often           where
//	the shard of a unique value is not known,            the statement, once its entry is read   once, or twice      planner.lookUp
//	nothing was sent
//	a key is held, a shard is joining, or a shard is     the statement, planned by the map      refusalsMax by      planner.retry
//	ahead of our map; nothing was sent                   that follows                           one map
//	a fence refused a write that is all there is of      the same                               the same            conversation.mayRepeat
//	its transaction
//	a copy of a row that moves has a unique value,       the statement                          copiesMax           answers.clearWay
//	and was removed; savepoints as for ON CONFLICT
//	a new row of ON CONFLICT has met such a copy         the same, or where the row is       copiesMax           settler.passCopies
//	a replica                                            its messages, for the primary          once                rounds.retryOnPrimary
//	a write has changed a global index unexpectedly, as  all messages of the round; their     once                rounds.restart
//	by a function                                        writes now tell their changes
//	a procedure commits, which it may not do in a        all messages of the round; their     once                rounds.restart
//	transaction of the proxy's: it was rolled back       writes then tell nothing
//	the connection to a server was lost, or a prepared   all messages of the round              rerunsMax, or       rounds.restart
//	statement has another result by now                                                         rerunsMaxCulprit
const (
	refusalsMax      = 4 // a statement that one map has refused so often will not succeed by it
	rerunsMax        = 5 // in one round: several servers can be lost one after the other
	rerunsMaxCulprit = 1 // a statement that crashes servers runs no more than twice

	joinPatience = topology.HoldTime + time.Second // longer than package join keeps statements waiting; a shard that joins for longer was left behind by a command that died
	catchUpTime  = 5 * time.Second                 // longest wait for the map that a shard is fenced for
	catchUpAgain = 200 * time.Millisecond          // how often the source of maps is asked again meanwhile
)

// refusals counts how often a statement had to run again by one map. A new map sets the count back: while maps follow each other quickly, each
// may be outdated before the statement has backends on all its shards.
type refusals struct {
	by    topology.Epoch // the map
	times int

	copies int  // that were in the way of the statement: see answers.clearWay
	noCopy bool // and the last time there was none

	taken   []int64 // places of values that rows of other shards have, though the statement has met copies of these rows: see settler.passCopies
	doubted bool    // it has run again as it may have met something that was just being written
}

func (r *refusals) add(by topology.Epoch) {
	if r.by != by {
		r.by, r.times = by, 0
	}
	r.times++
}

func (r *refusals) tooMany(by topology.Epoch) bool { return r.by == by && r.times >= refusalsMax }

// mayRepeat reports whether the current statement, which failed with err, can run again without the client's noticing.
func (s *conversation) mayRepeat(err error) bool {
	if _, replica := err.(*replicaError); replica {
		return s.client.BytesWritten <= s.reads.from // see rounds.retryOnPrimary
	}
	_, stale := err.(*staleError)
	refused, _ := err.(*router.Error)
	return (stale || refused == router.Held) && (s.stmt.sole || isUndone(err)) && !s.stmt.refusals.tooMany(s.routes.snap.Epoch) && s.client.Given() == s.stmt.unanswered
}

// mayCommit reports whether a statement, CALL or DO, runs code that may commit before it fails. Then the statement must
// not be run again.
func mayCommit(sql string) bool {
	sql = strings.TrimLeft(sql, " \t\r\n\f\v")
	for _, comment := range [][2]string{{"--", "\n"}, {"/*", "*/"}} {
		if strings.HasPrefix(sql, comment[0]) {
			_, rest, _ := strings.Cut(sql, comment[1])
			return comment[0] == "/*" && strings.Contains(rest, "*/") || mayCommit(rest) // a comment may contain another one: then say yes
		}
	}
	if i := strings.IndexFunc(sql, func(r rune) bool { return r < 'A' || r > 'z' }); i >= 0 {
		sql = sql[:i]
	}
	return strings.EqualFold(sql, "CALL") || strings.EqualFold(sql, "DO")
}

// retry reports whether a statement that ended with err must be planned and run again. It waits for the next map if the statement's
// keys are held, or if a shard is fenced for a later map. Otherwise it returns the error for the client.
func (s *planner) retry(ctx context.Context, err error) (bool, error) {
	if err == nil { // the usual case: nothing is allocated
		return false, nil
	}
	var stale *staleError
	var refused *router.Error
	switch {
	case errors.As(err, &stale):
	case err == errJoining:
		return s.awaitJoin(ctx)
	case looksUp(err):
		err := s.lookUp(ctx)
		return err == nil, err
	case errors.As(err, &refused) && refused == router.Held:
	default:
		return false, err
	}
	s.stmt.entries = router.Entries{Met: s.stmt.entries.Met} // what was looked up for the last attempt may be wrong by now
	if err := s.settlePipeline(); err != nil {
		return false, err
	}
	if stale == nil {
		return s.awaitHold(ctx, err)
	}
	if stale.freed {
		s.stmt.refusals.copies++
		return true, nil
	}
	if stale.undone {
		s.stmt.refusals.add(s.routes.snap.Epoch)
		return true, nil
	}
	if known := stale.early && stale.fence == 0; !known && s.mustKeepMap() { // claim has found that the session can use the next map
		return false, stale.forClient(true)
	}
	if stale.fence == 0 { // the next attempt asks the shard, or uses a newer map
		s.stmt.refusals.add(s.routes.snap.Epoch)
		s.adoptLatestMap() // a portal finds its shards again only if the session's map is another one
		return true, nil
	}
	reached := func(snap *topology.Snapshot) bool { return s.cluster.inForce.stampOf(snap) >= stale.fence }
	if err := s.awaitMap(ctx, catchUpTime, reached, stale.fence); err != nil {
		return false, err
	}
	if !reached(s.adoptLatestMap()) {
		return false, stale
	}
	return true, nil
}

// awaitHold waits for the map that ends a hold. If that does not come in time, the statement runs on the old owner of its keys. If the keys
// have moved, the old owner's fence refuses it.
func (s *planner) awaitHold(ctx context.Context, held error) (bool, error) {
	if s.mustKeepMap() || s.locksWhereHeld() {
		return false, held
	}
	s.cluster.stats.held.Add(1)
	epoch, most := s.routes.snap.Epoch, topology.HoldTime
	begun, _ := s.underWay()
	waitsForTable := s.stmt.snap.Schema.Held != nil
	if waitsForTable && begun == nil {
		most = topology.TableHoldTime
	}
	next := func(snap *topology.Snapshot) bool { return snap.Epoch > epoch }
	if err := s.awaitMap(ctx, most-s.cluster.inForce.age(), next, 0); err != nil {
		return false, err
	}
	s.ignoresHold = !next(s.adoptLatestMap())
	if s.ignoresHold && waitsForTable && begun != nil && s.cluster.inForce.age() < topology.TableHoldTime { // the table may be waiting for this very transaction
		s.ignoresHold = false
		return false, held
	}
	return true, nil
}

// awaitJoin waits until no shard of the session's map is joining. A transaction may go on afterwards, as its map has the new
// shard.
func (s *planner) awaitJoin(ctx context.Context) (bool, error) {
	s.cluster.stats.held.Add(1)
	over := func(*topology.Snapshot) bool {
		_, err := s.allShards()
		return err != errJoining
	}
	if err := s.awaitMap(ctx, joinPatience, over, 0); err != nil {
		return false, err
	}
	if !over(nil) {
		return false, errJoining
	}
	return true, nil
}

// awaitMap waits until the proxy's map satisfies will, at most for the time most. If epoch is not 0, it asks the source of maps for
// that epoch again and again. It returns an error only if the client cancels.
func (s *planner) awaitMap(ctx context.Context, most time.Duration, will func(*topology.Snapshot) bool, epoch topology.Epoch) error {
	canceled := s.presence.beginWait()
	defer s.presence.endWait()
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	remind := time.NewTicker(catchUpAgain)
	defer remind.Stop()
	for {
		published := s.cluster.inForce.published()
		if will(s.cluster.Snapshot()) {
			return nil
		}
		select {
		case <-published:
		case <-remind.C:
			if epoch != 0 {
				s.cluster.inForce.heard(epoch)
			}
		case <-canceled:
			return backend.ErrCanceled
		case <-ctx.Done():
			return nil
		}
	}
}

// unsettled reports whether key ranges move now, or did so within the last HoldTime.
func (s *planner) unsettled() bool {
	return len(s.routes.snap.Moving()) > 0 || s.asked.Sub(*s.cluster.inForce.adopted.Load()) < topology.HoldTime
}

// runAgain runs the only statement of a pipeline again by the next map. err is the refusal of a fence.
func (s *pipeline) runAgain(ctx context.Context, err error) error {
	s.rounds.repeat.runs = true
	defer func() { s.rounds.repeat.runs = false }()
	for {
		again, left := s.planner.retry(ctx, err)
		if !again {
			return left
		}
		if err = s.bind(ctx, s.rounds.repeat.bind); err == nil {
			if err = s.execute(ctx, s.rounds.repeat.execute[:]); err == nil {
				err = s.syncAll()
			}
		}
	}
}
