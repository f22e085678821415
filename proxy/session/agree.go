package session

import (
	"context"
	"slices"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Above READ COMMITTED a transaction keeps one snapshot on each shard. These must agree: each crossing is in all of them, or in none.
//
//	the first statement, on one shard     nothing to do
//	the first statement, on several       takes a cut
//	a READ ONLY transaction               takes a cut on all shards at its first statement
//	a later statement, on a new shard     asks the shards whether a crossing lies between the snapshots: then 40001

// snapshots is what a transaction knows of its snapshots.
type snapshots struct {
	first  *router.Template // its first statement that takes a snapshot; nil: none yet
	began  time.Time        // when that statement arrived
	level  isolation        // from then on. It is readCommitted if the session does without cuts, or has imported its snapshots
	begun  bool             // some lanes have agreed
	joined bool             // the snapshots were taken at different moments
	frozen bool             // it is READ ONLY, and has a cut of all shards, which no later map changes
	kept   bool             // the shards take no new snapshot for a statement, whatever level says
	own    bool             // the proxy has begun the transaction for the steps of one statement: see InOneSnapshot
}

// wideAfterFailure is how many transactions take a cut of all shards, after one with the same first statement got 40001 for the lack of it.
const wideAfterFailure = 64

var missesCrossing = &backend.Statement{Name: backend.StatementPrefix + "misses_crossing", SQL: fence.MissesCrossing}

// mustAgree reports whether the current statement's shards need snapshots that agree. The first call with a snapshot fixes the transaction's level.
func (s *planner) mustAgree() bool {
	n := &s.tx.snapshots
	if !s.tx.Open || s.tx.Failed || !s.held.snapshot {
		return false
	}
	if n.first == nil {
		n.first, n.began, n.level = s.held.statement, s.asked, s.parameters.modes().isolation
		if n.kept = n.level > readCommitted; n.kept && (!s.parameters.takesCuts() || s.tx.Has(func(e transaction.Logged) bool { return e.Snapshots != nil })) {
			n.level = readCommitted
		}
	}
	return n.level > readCommitted
}

// firstShards returns the shards on which the transaction's first statement takes its snapshots.
// It ends the transaction on lanes that have begun it but have run no query, as their snapshots would be too old for a cut.
func (s *planner) firstShards(shards []topology.ShardID) ([]topology.ShardID, error) {
	n := &s.tx.snapshots
	if n.begun || slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.begun && (l.wrote || l.keeps != 0 || s.names.hasPortalOn(l.shard)) }) {
		return shards, nil
	}
	if readOnly := s.parameters.modes().readOnly; readOnly || n.first.Habits().Widens.Load() > 0 && n.first.Habits().Widens.Add(-1) >= 0 {
		if all := s.availableShards(); all != nil {
			shards, n.frozen = all, readOnly && !s.routes.Snap.AnyHeld()
		}
	}
	if len(shards) == 1 {
		return shards, nil
	}
	for _, l := range s.lanes {
		if l.sync(); l.begun {
			l.query("ROLLBACK", queryHidden)
		}
	}
	if err := s.answers.exchange(slices.Clone(s.lanes)); err != nil {
		return nil, err
	}
	for _, l := range slices.Clone(s.lanes) {
		if l.begun {
			s.control.leaveBlock(l) // and backends are taken in the order of the map, so that no two sessions wait for each other's
		}
	}
	return shards, nil
}

// availableShards returns all shards that own keys, or nil if the transaction cannot have a backend on each of them now.
func (s *planner) availableShards() (all []topology.ShardID) {
	for i, shard := range s.routes.Snap.Shards {
		if s.cluster.Pools.HeldBack(shard.Name) {
			return nil
		}
		if shard.State != topology.ShardJoining {
			all = append(all, topology.ShardID(i))
		}
	}
	return all
}

// agree gives the transaction snapshots on these shards that agree with each other, and with those that it has.
func (s *planner) agree(ctx context.Context, shards []topology.ShardID) error {
	if !s.mustAgree() {
		return nil
	}
	var fresh []*lane
	for _, shard := range shards {
		l, err := s.backends.acquire(ctx, shard)
		if err != nil {
			return err
		}
		if !l.agrees && !slices.Contains(fresh, l) {
			fresh = append(fresh, l)
		}
	}
	n := &s.tx.snapshots
	var err error
	switch {
	case len(fresh) == 0:
		return nil
	case !n.begun && len(fresh) == 1:
		err = s.backends.enter(fresh[0])
	case !n.begun && !slices.ContainsFunc(fresh, func(l *lane) bool { return l.begun || !l.synced }):
		err = s.beginAsCut(ctx, fresh)
	default:
		err = s.compareSnapshots(fresh)
	}
	if err != nil {
		n.frozen = false
		return err
	}
	for _, l := range fresh {
		l.agrees = true
	}
	if !n.begun { // the session may know OIDs of its home
		fresh[max(0, slices.IndexFunc(fresh, func(l *lane) bool { return l.shard == s.home.shard }))].anchors = true
	}
	n.begun = true
	return nil
}

// beginAsCut begins the transaction on lanes.
func (s *planner) beginAsCut(ctx context.Context, lanes []*lane) error {
	for _, l := range lanes {
		if err := s.backends.ready(l); err != nil {
			return err
		}
	}
	pin := func(i int) { // the question for the count takes the snapshot
		l := lanes[i]
		s.backends.noteJoined(l)
		prelude, _ := s.tx.Prelude(s.shardName(l.shard))
		if l.node != nil { // a replica is not asked for it
			prelude += ";SELECT WHERE false"
		}
		l.query(prelude, queryHidden)
	}
	undo := func(i int) {
		l := lanes[i]
		l.sync()
		l.query("ROLLBACK", queryHidden)
		l.begun = false
	}
	return s.backends.takeCut(ctx, lanes, snapshotting{pin: pin, undo: undo})
}

// compareSnapshots has fresh lanes take their snapshots. It returns 40001 if a crossing may be in the snapshot of one shard and not in that of another.
// A shard can only tell once the other snapshot has been taken.
func (s *planner) compareSnapshots(fresh []*lane) error {
	s.tx.snapshots.joined = true
	earlier := s.agreeing()
	if s.tx.snapshots.own && slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.node != nil }) {
		return errNoCutOnReplica
	}
	for _, l := range fresh {
		if err := s.backends.enter(l); err != nil {
			return err
		}
	}
	misses, err := s.missCrossings(fresh, s.groupsOf(earlier))
	if len(fresh) > 1 {
		earlier = append(earlier, fresh...)
	}
	if !misses && err == nil {
		misses, err = s.missCrossings(earlier, s.groupsOf(fresh))
	}
	if !misses || err != nil {
		return err
	}
	return s.noteMissed(2*len(fresh) > len(s.routes.Snap.Shards))
}

// confirmEntries returns 40001 if a look-up may have missed a row: a crossing may have deleted the row and its entry since the transaction took its snapshots.
// The row's shard is not known, so a crossing with any shard counts.
func (s *planner) confirmEntries() error {
	lanes := s.agreeing()
	if len(lanes) == 0 || len(lanes) == len(s.routes.Snap.Shards) { // the statement asks these shards anyway
		return nil
	}
	if misses, err := s.missCrossings(lanes, ^transaction.Groups(0)); !misses || err != nil {
		return err
	}
	return s.noteMissed(false)
}

var errMissedCrossing error = wire.Errorf(wire.CodeSerializationFailure,
	"could not serialize access: a transaction over several shards has committed since the snapshot was taken").
	WithHint("Run the transaction again.")

// noteMissed returns errMissedCrossing. The next transactions with the same first statement then take a cut of all shards, if the shards are few or wide is
// set. wide says that this transaction has needed most shards.
func (s *planner) noteMissed(wide bool) error {
	if n := &s.tx.snapshots; !n.own {
		s.cluster.Stats.Cuts[cluster.CutMissed].Add(1)
		if wide || len(s.routes.Snap.Shards) <= s.backends.quota.waveWidth() {
			n.first.Habits().Widens.Store(wideAfterFailure)
		}
	}
	return errMissedCrossing
}

// agreeing returns the lanes whose snapshots agree.
func (s *conversation) agreeing() []*lane {
	return slices.DeleteFunc(slices.Clone(s.lanes), func(l *lane) bool { return !l.agrees })
}

func (s *conversation) groupsOf(lanes []*lane) (groups transaction.Groups) {
	for _, l := range lanes {
		groups |= transaction.GroupOf(s.shardName(l.shard))
	}
	return groups
}

// missCrossings reports whether the snapshot of a lane may lack a crossing with a shard of some groups.
func (s *planner) missCrossings(lanes []*lane, groups transaction.Groups) (misses bool, err error) {
	for _, l := range lanes {
		synced := l.synced || !s.stmt.extended
		if s.answers.askBehind(l, missesCrossing, bindTexts(groups.Array()), executeHidden); synced {
			l.sync()
		}
	}
	if err := s.answers.exchange(lanes); err != nil {
		return false, err
	}
	for _, l := range lanes {
		misses = !slices.Equal(l.lastRow(), []string{"f"}) || misses
	}
	return misses, nil
}

// useTickets comes before the commit of a serializable transaction. On several shards it updates the ticket of each, in the order of the map. Any two such
// transactions then conflict on a shard that both use, so a cycle over shards shows on one of them, where PostgreSQL finds it. A transaction that has only
// read from a cut just reads the tickets.
func (s *control) useTickets() error {
	if s.tx.snapshots.level != serializable {
		return nil
	}
	lanes := slices.DeleteFunc(slices.Clone(s.lanes), func(l *lane) bool { return !l.begun || !l.read && !l.wrote })
	if len(lanes) < 2 {
		return nil
	}
	wrote := slices.ContainsFunc(lanes, func(l *lane) bool { return l.wrote })
	changed := slices.ContainsFunc(lanes, func(l *lane) bool { return l.changed })
	if s.parameters.modes().readOnly && !changed || !wrote && !s.tx.snapshots.joined {
		for _, l := range lanes {
			l.query(fence.ReadTicket, queryHidden)
		}
		return ticketError(s.answers.exchange(lanes))
	}
	slices.SortFunc(lanes, func(a, b *lane) int { return int(a.shard - b.shard) })
	for _, l := range lanes {
		l.query(fence.TakeTicket, queryHidden)
		l.wrote, l.changed, l.onlyEntries = true, true, l.onlyEntries && l.wrote
		if err := s.answers.receive(l); err != nil {
			return ticketError(err)
		}
	}
	return nil
}

// ticketError removes the names of our objects from a shard's error about its ticket.
func ticketError(err error) error {
	if e, ok := err.(*serverError); ok && e.Code == wire.CodeSerializationFailure {
		e.Message, e.Where = "could not serialize access due to read/write dependencies among transactions", ""
		e.Hint = "The transaction might succeed if retried."
	}
	return err
}
