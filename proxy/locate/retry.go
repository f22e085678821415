package locate

import (
	"context"
	"errors"
	"time"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/clients"
	"shardproxy/router"
	"shardproxy/topology"
)

// joinPatience is longer than package join keeps statements waiting. A shard that joins for longer was left behind by a command that died.
const joinPatience = topology.JoinTime + 2*time.Second

// Retry reports whether a statement that ended with err must be planned and run again. It waits for the next map if the statement's
// keys are held, or if a shard is fenced for a later map. Otherwise it returns the error for the client.
func (s *Locator) Retry(ctx context.Context, err error) (bool, error) {
	if err == nil { // the usual case: nothing is allocated
		return false, nil
	}
	var stale *attempt.StaleError
	var refused *router.Error
	switch {
	case errors.As(err, &stale):
	case err == attempt.ErrPlanAgain:
		return true, nil
	case err == branch.ErrJoining:
		return s.awaitJoin(ctx)
	case attempt.LooksUp(err):
		_, err := s.LookUp(ctx)
		return err == nil, err
	case errors.As(err, &refused) && refused == router.Held:
	default:
		return false, err
	}
	s.stmt.Entries = s.stmt.Entries.Again(s.stmt.Entries.Met) // what was looked up for the last attempt may be wrong by now
	if err := s.branches.Map.SettlePipeline(); err != nil {
		return false, err
	}
	if stale == nil {
		return s.awaitHold(ctx, err)
	}
	if stale.Relocated {
		return true, nil
	}
	if stale.Freed {
		s.stmt.History.Retries.Copies++
		return true, nil
	}
	if stale.Undone {
		s.stmt.History.Retries.Add(s.client.Routes.Snap.Epoch)
		return true, nil
	}
	if known := stale.Early && stale.Fence == 0; !known && s.branches.Map.MustStay() { // branch.Set.Claim has found that the session can use the next map
		return false, stale.ForClient(true)
	}
	if stale.Fence == 0 { // the next attempt asks the shard, or uses a newer map
		s.stmt.History.Retries.Add(s.client.Routes.Snap.Epoch)
		s.branches.Map.AdoptLatest() // a portal finds its shards again only if the session's map is another one
		return true, nil
	}
	reached := func(snap *topology.Snapshot) bool { return s.cluster.InForce.StampOf(snap) >= stale.Fence }
	most := clients.MapPatience
	if s.client.Routes.Snap.MayHandOver(topology.FirstShard) && stale.Shard == s.client.ShardName(topology.FirstShard) {
		most = joinPatience
	}
	if err := s.client.AwaitMap(ctx, most, reached, stale.Fence, false); err != nil {
		return false, err
	}
	if !reached(s.branches.Map.AdoptLatest()) {
		return false, stale
	}
	return true, nil
}

// awaitHold waits for the map that ends a hold. If that does not come in time, the statement runs on the old owner of its keys. If the keys
// have moved, the old owner's fence refuses it.
func (s *Locator) awaitHold(ctx context.Context, held error) (bool, error) {
	if s.branches.Map.MustStay() || s.branches.Map.LocksWhereHeld() {
		return false, held
	}
	epoch, most := s.client.Routes.Snap.Epoch, topology.HoldTime
	begun, _ := s.branches.Map.UnderWay()
	waitsForTable := s.stmt.Snap.Schema.Held != nil
	if waitsForTable && begun == nil {
		most = topology.TableHoldTime
	}
	next := func(snap *topology.Snapshot) bool { return snap.Epoch > epoch }
	if err := s.client.AwaitMap(ctx, most-s.cluster.InForce.Age(), next, 0, true); err != nil {
		return false, err
	}
	s.client.IgnoresHold = !next(s.branches.Map.AdoptLatest())
	if s.client.IgnoresHold && waitsForTable && begun != nil && s.cluster.InForce.Age() < topology.TableHoldTime {
		// The table may be waiting for this very transaction.
		s.client.IgnoresHold = false
		return false, held
	}
	return true, nil
}

// awaitJoin waits until no shard of the session's map is joining. A transaction may go on afterwards, as its map has the new
// shard.
func (s *Locator) awaitJoin(ctx context.Context) (bool, error) {
	over := func(*topology.Snapshot) bool {
		_, err := s.branches.Map.AllShardsForKeys()
		return err != branch.ErrJoining
	}
	if err := s.client.AwaitMap(ctx, joinPatience, over, 0, true); err != nil {
		return false, err
	}
	if !over(nil) {
		return false, branch.ErrJoining
	}
	return true, nil
}

// Unsettled reports whether key ranges move now, or did so within the last HoldTime.
func (s *Locator) Unsettled() bool {
	return len(s.client.Routes.Snap.Moving()) > 0 || s.client.Asked.Sub(*s.cluster.InForce.Adopted.Load()) < topology.HoldTime
}
