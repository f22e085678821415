package session

import (
	"context"
	"errors"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
)

// After some errors the proxy runs again what a client has sent, and the client does not notice. It does so only if nothing has taken effect and no byte of an
// answer has been sent:
//
//	what failed                                          what runs again                        how often           where
//	the shard of a unique value is not known,            the statement, once its entry is read  once, or twice      planner.lookUp
//	nothing was sent
//	a placement was taken back: see revokeChoice         the statement, with a new plan         once a table        runner.route
//	a key is held, a shard is joining, or a shard is     the statement, planned by the map      RefusalsMax by      planner.retry
//	ahead of our map; nothing was sent                   that follows                           one map
//	a fence refused the only statement of a              the same                               the same            conversation.mayRepeat
//	transaction
//	a copy of a row that moves has a unique value,       the statement                          copiesMax           answers.clearWay
//	and was removed; savepoints as for ON CONFLICT
//	a write by a unique value has met the copy of its    the statement, after a new look-up     RefusalsMax         answers.metCopy
//	row, which has just got another shard key
//	a new row of ON CONFLICT has met such a copy         the same, or where the row is          copiesMax           settler.passCopies
//	a new row of ON CONFLICT was on a wrong shard        the same, at last row by row           RefusalsMax         settler.PlaceRows
//	the same, by an id that no global index has          the same, from a savepoint             once                execute/upsert.go
//	in a transaction, the parent of a new row is not on  the statement, from a savepoint, or    once                planner.recall
//	the shard that the proxy remembers                   all messages of the round
//	rows may have changed their shard meanwhile          the statement, if it has changed       followsMax          followrows.go
//	                                                     nothing or can be undone
//	a replica                                            its messages, for the primary          once                rounds.retryOnPrimary
//	a write has changed a global index unexpectedly, as  all messages of the round; their       once                rounds.restart
//	by a function                                        writes now report their changes
//	rows change their shard, and the schema that says    all messages of the round, once the    rerunsMax           rounds.restart
//	which others go with them is outdated                schema has been read
//	the connection to a server was lost, or a prepared   all messages of the round              rerunsMax, or       rounds.restart
//	statement has another result by now                                                         rerunsMaxCulprit
const (
	RefusalsMax      = 4 // a statement that one map has refused so often will not succeed by it
	rerunsMax        = 5 // in one round: several servers can be lost one after the other
	rerunsMaxCulprit = 1 // a statement that crashes servers runs no more than twice

	// joinPatience is longer than package join keeps statements waiting. A shard that joins for longer was left behind by a command that died.
	joinPatience = topology.JoinTime + 2*time.Second
	catchUpTime  = 5 * time.Second        // longest wait for the map that a shard is fenced for
	catchUpAgain = 200 * time.Millisecond // how often the source of maps is asked again meanwhile
)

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
	case err == errPlanAgain:
		return true, nil
	case err == errJoining:
		return s.awaitJoin(ctx)
	case looksUp(err):
		_, err := s.lookUp(ctx)
		return err == nil, err
	case errors.As(err, &refused) && refused == router.Held:
	default:
		return false, err
	}
	s.stmt.entries = s.stmt.entries.Again(s.stmt.entries.Met) // what was looked up for the last attempt may be wrong by now
	if err := s.settlePipeline(); err != nil {
		return false, err
	}
	if stale == nil {
		return s.awaitHold(ctx, err)
	}
	if stale.relocated {
		return true, nil
	}
	if stale.freed {
		s.stmt.history.refusals.copies++
		return true, nil
	}
	if stale.undone {
		s.stmt.history.refusals.add(s.routes.Snap.Epoch)
		return true, nil
	}
	if known := stale.early && stale.fence == 0; !known && s.mustKeepMap() { // claim has found that the session can use the next map
		return false, stale.forClient(true)
	}
	if stale.fence == 0 { // the next attempt asks the shard, or uses a newer map
		s.stmt.history.refusals.add(s.routes.Snap.Epoch)
		s.adoptLatestMap() // a portal finds its shards again only if the session's map is another one
		return true, nil
	}
	reached := func(snap *topology.Snapshot) bool { return s.cluster.InForce.StampOf(snap) >= stale.fence }
	most := catchUpTime
	if s.routes.Snap.MayHandOver(firstShard) && stale.shard == s.shardName(firstShard) {
		most = joinPatience
	}
	if err := s.awaitMap(ctx, most, reached, stale.fence, false); err != nil {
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
	epoch, most := s.routes.Snap.Epoch, topology.HoldTime
	begun, _ := s.underWay()
	waitsForTable := s.stmt.snap.Schema.Held != nil
	if waitsForTable && begun == nil {
		most = topology.TableHoldTime
	}
	next := func(snap *topology.Snapshot) bool { return snap.Epoch > epoch }
	if err := s.awaitMap(ctx, most-s.cluster.InForce.Age(), next, 0, true); err != nil {
		return false, err
	}
	s.ignoresHold = !next(s.adoptLatestMap())
	if s.ignoresHold && waitsForTable && begun != nil && s.cluster.InForce.Age() < topology.TableHoldTime {
		// The table may be waiting for this very transaction.
		s.ignoresHold = false
		return false, held
	}
	return true, nil
}

// awaitJoin waits until no shard of the session's map is joining. A transaction may go on afterwards, as its map has the new
// shard.
func (s *planner) awaitJoin(ctx context.Context) (bool, error) {
	over := func(*topology.Snapshot) bool {
		_, err := s.allShards()
		return err != errJoining
	}
	if err := s.awaitMap(ctx, joinPatience, over, 0, true); err != nil {
		return false, err
	}
	if !over(nil) {
		return false, errJoining
	}
	return true, nil
}

// awaitMap waits until the proxy's map satisfies will, at most for the time most. If epoch is not 0, it asks the source of maps for
// that epoch again and again. held counts the wait in Stats.Held. It returns an error only if the client cancels.
func (s *planner) awaitMap(ctx context.Context, most time.Duration, will func(*topology.Snapshot) bool, epoch topology.Epoch, held bool) error {
	canceled := s.presence.beginWait()
	defer s.presence.endWait()
	if held {
		s.cluster.Stats.Held.Add(1)
	}
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	remind := time.NewTicker(catchUpAgain)
	defer remind.Stop()
	for {
		published := s.cluster.InForce.Published()
		if will(s.cluster.Snapshot()) {
			return nil
		}
		select {
		case <-published:
		case <-remind.C:
			if epoch != 0 {
				s.cluster.InForce.Heard(epoch)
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
	return len(s.routes.Snap.Moving()) > 0 || s.asked.Sub(*s.cluster.InForce.Adopted.Load()) < topology.HoldTime
}
