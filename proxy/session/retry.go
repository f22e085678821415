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
//	the shard of a unique value is not known,            the statement, once its entry is read   once, or twice      Planner.LookUp
//	nothing was sent
//	a key is held, a shard is joining, or a shard is     the statement, planned by the map      RefusalsMax by      Planner.Retry
//	ahead of our map; nothing was sent                   that follows                           one map
//	a fence refused a write that is all there is of      the same                               the same            Conversation.MayRepeat
//	its transaction
//	a copy of a row that moves has a unique value,       the statement                          CopiesMax           Answers.clearWay
//	and was removed; savepoints as for ON CONFLICT
//	a write by a unique value has met the copy of its    the statement, after a new look-up     RefusalsMax         Answers.metCopy
//	row, which has just got another shard key
//	a new row of ON CONFLICT has met such a copy         the same, or where the row is       CopiesMax           settler.passCopies
//	a new row of ON CONFLICT was on a wrong shard        the same, at last row by row           RefusalsMax         settler.placeRows
//	the same, by an id that no global index has          the same, from a savepoint             once                execute.upsert
//	in a transaction, a new row refers to a key that     the statement, from a savepoint; it    once                settler.trusting
//	its shard does not know yet                          then reports its keys
//	in a transaction, the parent of a new row is not on  the statement, from a savepoint, or    once                Planner.Recall
//	the shard that the proxy remembers                   all messages of the round
//	a replica                                            its messages, for the primary          once                rounds.retryOnPrimary
//	a write has changed a global index unexpectedly, as  all messages of the round; their     once                rounds.restart
//	by a function                                        writes now report their changes
//	a procedure commits, which it may not do in a        all messages of the round; their     once                rounds.restart
//	transaction of the proxy's: it was rolled back       writes then report nothing
//	rows change their shard, and the schema that says    all messages of the round, once the    RerunsMax           rounds.restart
//	which others go with them is outdated                schema has been read
//	the connection to a server was lost, or a prepared   all messages of the round              RerunsMax, or       rounds.restart
//	statement has another result by now                                                         RerunsMaxCulprit
const (
	RefusalsMax      = 4 // a statement that one map has refused so often will not succeed by it
	RerunsMax        = 5 // in one round: several servers can be lost one after the other
	RerunsMaxCulprit = 1 // a statement that crashes servers runs no more than twice

	joinPatience = topology.HoldTime + time.Second // longer than package join keeps statements waiting; a shard that joins for longer was left behind by a command that died
	CatchUpTime  = 5 * time.Second                 // longest wait for the map that a shard is fenced for
	catchUpAgain = 200 * time.Millisecond          // how often the source of maps is asked again meanwhile
)

// Retry reports whether a statement that ended with err must be planned and run again. It waits for the next map if the statement's
// keys are held, or if a shard is fenced for a later map. Otherwise it returns the error for the client.
func (s *Planner) Retry(ctx context.Context, err error) (bool, error) {
	if err == nil { // the usual case: nothing is allocated
		return false, nil
	}
	var stale *StaleError
	var refused *router.Error
	switch {
	case errors.As(err, &stale):
	case err == ErrJoining:
		return s.awaitJoin(ctx)
	case LooksUp(err):
		_, err := s.LookUp(ctx)
		return err == nil, err
	case errors.As(err, &refused) && refused == router.Held:
	default:
		return false, err
	}
	s.Stmt.Entries = s.Stmt.Entries.Again(s.Stmt.Entries.Met) // what was looked up for the last attempt may be wrong by now
	if err := s.settlePipeline(); err != nil {
		return false, err
	}
	if stale == nil {
		return s.awaitHold(ctx, err)
	}
	if stale.Freed {
		s.Stmt.Refusals.Copies++
		return true, nil
	}
	if stale.undone {
		s.Stmt.Refusals.add(s.Routes.Snap.Epoch)
		return true, nil
	}
	if known := stale.Early && stale.fence == 0; !known && s.mustKeepMap() { // claim has found that the session can use the next map
		return false, stale.ForClient(true)
	}
	if stale.fence == 0 { // the next attempt asks the shard, or uses a newer map
		s.Stmt.Refusals.add(s.Routes.Snap.Epoch)
		s.AdoptLatestMap() // a portal finds its shards again only if the session's map is another one
		return true, nil
	}
	reached := func(snap *topology.Snapshot) bool { return s.Cluster.InForce.StampOf(snap) >= stale.fence }
	if err := s.AwaitMap(ctx, CatchUpTime, reached, stale.fence); err != nil {
		return false, err
	}
	if !reached(s.AdoptLatestMap()) {
		return false, stale
	}
	return true, nil
}

// awaitHold waits for the map that ends a hold. If that does not come in time, the statement runs on the old owner of its keys. If the keys
// have moved, the old owner's fence refuses it.
func (s *Planner) awaitHold(ctx context.Context, held error) (bool, error) {
	if s.mustKeepMap() || s.locksWhereHeld() {
		return false, held
	}
	s.Cluster.Stats.Held.Add(1)
	epoch, most := s.Routes.Snap.Epoch, topology.HoldTime
	begun, _ := s.underWay()
	waitsForTable := s.Stmt.Snap.Schema.Held != nil
	if waitsForTable && begun == nil {
		most = topology.TableHoldTime
	}
	next := func(snap *topology.Snapshot) bool { return snap.Epoch > epoch }
	if err := s.AwaitMap(ctx, most-s.Cluster.InForce.Age(), next, 0); err != nil {
		return false, err
	}
	s.IgnoresHold = !next(s.AdoptLatestMap())
	if s.IgnoresHold && waitsForTable && begun != nil && s.Cluster.InForce.Age() < topology.TableHoldTime { // the table may be waiting for this very transaction
		s.IgnoresHold = false
		return false, held
	}
	return true, nil
}

// awaitJoin waits until no shard of the session's map is joining. A transaction may go on afterwards, as its map has the new
// shard.
func (s *Planner) awaitJoin(ctx context.Context) (bool, error) {
	s.Cluster.Stats.Held.Add(1)
	over := func(*topology.Snapshot) bool {
		_, err := s.AllShards()
		return err != ErrJoining
	}
	if err := s.AwaitMap(ctx, joinPatience, over, 0); err != nil {
		return false, err
	}
	if !over(nil) {
		return false, ErrJoining
	}
	return true, nil
}

// AwaitMap waits until the proxy's map satisfies will, at most for the time most. If epoch is not 0, it asks the source of maps for
// that epoch again and again. It returns an error only if the client cancels.
func (s *Planner) AwaitMap(ctx context.Context, most time.Duration, will func(*topology.Snapshot) bool, epoch topology.Epoch) error {
	canceled := s.presence.BeginWait()
	defer s.presence.EndWait()
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	remind := time.NewTicker(catchUpAgain)
	defer remind.Stop()
	for {
		published := s.Cluster.InForce.Published()
		if will(s.Cluster.Snapshot()) {
			return nil
		}
		select {
		case <-published:
		case <-remind.C:
			if epoch != 0 {
				s.Cluster.InForce.Heard(epoch)
			}
		case <-canceled:
			return backend.ErrCanceled
		case <-ctx.Done():
			return nil
		}
	}
}

// Unsettled reports whether key ranges move now, or did so within the last HoldTime.
func (s *Planner) Unsettled() bool {
	return len(s.Routes.Snap.Moving()) > 0 || s.Asked.Sub(*s.Cluster.InForce.Adopted.Load()) < topology.HoldTime
}
