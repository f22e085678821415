package branch

import (
	"context"
	"slices"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/parameters"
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

// Snapshots is what a transaction knows of its snapshots.
type Snapshots struct {
	first  *router.Template     // its first statement that takes a snapshot; nil: none yet
	Began  time.Time            // when that statement arrived
	level  parameters.Isolation // from then on. It is parameters.ReadCommitted if the session does without cuts, or has imported its snapshots
	Begun  bool                 // some branches have agreed
	Joined bool                 // the snapshots were taken at different moments
	frozen bool                 // it is READ ONLY, and has a cut of all shards, which no later map changes
	Kept   bool                 // the shards take no new snapshot for a statement, whatever level says
	Own    bool                 // the proxy has begun the transaction for the steps of one statement: see Cuts.BeginOwnSnapshot

	checks map[string]JoinCheck
}

// JoinCheck begins to ask whether the snapshots of shards that have just joined may have rows which an earlier look-up has missed. missed waits for the answer.
type JoinCheck func(ctx context.Context, joined []topology.ShardID) (missed func() (bool, error))

// AddCheck adds the check of a look-up, or replaces the one with the same name.
func (n *Snapshots) AddCheck(name string, check JoinCheck) {
	if n.checks == nil {
		n.checks = make(map[string]JoinCheck)
	}
	n.checks[name] = check
}

// wideAfterFailure is how many transactions take a cut of all shards, after one with the same first statement got 40001 for the lack of it.
const wideAfterFailure = 64

var missesCrossing = &backend.Statement{Name: backend.StatementPrefix + "misses_crossing", SQL: fence.MissesCrossing}

// MustAgree reports whether the current statement's shards need snapshots that agree. The first call with a snapshot fixes the transaction's level.
func (s *Cuts) MustAgree() bool {
	n := &s.tx.Snapshots
	if !s.tx.Open || s.tx.Failed || !s.set.held.snapshot {
		return false
	}
	if n.first == nil {
		n.first, n.Began, n.level = s.set.held.statement, s.client.Asked, s.params.Modes().Isolation
		if n.Kept = n.level > parameters.ReadCommitted; n.Kept &&
			(!s.reads.TakesCuts() || s.tx.Has(func(e transaction.Logged) bool { return e.Snapshots != nil })) {
			n.level = parameters.ReadCommitted
		}
	}
	return n.level > parameters.ReadCommitted
}

// firstShards returns the shards on which the transaction's first statement takes its snapshots.
// It ends the transaction on branches that have begun it but have run no query, as their snapshots would be too old for a cut.
func (s *Cuts) firstShards(shards []topology.ShardID) ([]topology.ShardID, error) {
	n := &s.tx.Snapshots
	if n.Begun || slices.ContainsFunc(s.set.All, func(b *Branch) bool {
		return b.Begun && (b.Wrote || b.Keeps != 0 || s.set.observer.HasPortal(b.Shard))
	}) {
		return shards, nil
	}
	if readOnly := s.params.Modes().ReadOnly; readOnly || n.first.Habits().Widens.Load() > 0 && n.first.Habits().Widens.Add(-1) >= 0 {
		if all := s.AvailableShards(); all != nil {
			shards, n.frozen = all, readOnly && !s.client.Routes.Snap.AnyHeld()
		}
	}
	if len(shards) == 1 {
		return shards, nil
	}
	for _, b := range s.set.All {
		if b.Sync(); b.Begun {
			b.Query("ROLLBACK", lane.QueryHidden)
		}
	}
	if err := s.set.exchange(slices.Clone(s.set.All)); err != nil {
		return nil, err
	}
	for _, b := range slices.Clone(s.set.All) {
		if b.Begun {
			s.tx.leaveBlock(b) // and backends are taken in the order of the map, so that no two sessions wait for each other's
		}
	}
	return shards, nil
}

// AvailableShards returns all shards that own keys, or nil if the transaction cannot have a backend on each of them now.
func (s *Cuts) AvailableShards() (all []topology.ShardID) {
	for i, shard := range s.client.Routes.Snap.Shards {
		if s.cluster.Pools.HeldBack(shard.Name) {
			return nil
		}
		if shard.State != topology.ShardJoining {
			all = append(all, topology.ShardID(i))
		}
	}
	return all
}

// Agree gives the transaction snapshots on these shards that agree with each other, and with those that it has.
func (s *Cuts) Agree(ctx context.Context, shards []topology.ShardID) error {
	if !s.MustAgree() {
		return nil
	}
	var fresh []*Branch
	for _, shard := range shards {
		b, err := s.set.acquire(ctx, shard)
		if err != nil {
			return err
		}
		if !b.agrees && !slices.Contains(fresh, b) {
			fresh = append(fresh, b)
		}
	}
	n := &s.tx.Snapshots
	var err error
	switch {
	case len(fresh) == 0:
		return nil
	case !n.Begun && len(fresh) == 1:
		err = s.set.Enter(fresh[0])
	case !n.Begun && !slices.ContainsFunc(fresh, func(b *Branch) bool { return b.Begun || !b.Synced }):
		err = s.beginAsCut(ctx, fresh)
	default:
		err = s.compareSnapshots(ctx, fresh)
	}
	if err != nil {
		n.frozen = false
		return err
	}
	for _, b := range fresh {
		b.agrees = true
	}
	if !n.Begun { // the session may know OIDs of its home
		fresh[max(0, slices.IndexFunc(fresh, func(b *Branch) bool { return b.Shard == s.set.Home.State.Shard }))].anchors = true
	}
	n.Begun = true
	return nil
}

// beginAsCut begins the transaction on branches.
func (s *Cuts) beginAsCut(ctx context.Context, branches []*Branch) error {
	for _, b := range branches {
		if err := s.set.ready(b); err != nil {
			return err
		}
	}
	pin := func(i int) { // the question for the count takes the snapshot
		b := branches[i]
		s.set.NoteJoined(b)
		prelude := s.tx.Prelude(s.client.ShardName(b.Shard))
		if b.Node != nil { // a replica is not asked for it
			prelude += ";SELECT WHERE false"
		}
		b.Query(prelude, lane.QueryHidden)
	}
	undo := func(i int) {
		b := branches[i]
		b.Sync()
		b.Query("ROLLBACK", lane.QueryHidden)
		b.Begun = false
	}
	return s.Take(ctx, branches, Snapshotting{Pin: pin, Undo: undo})
}

// compareSnapshots has fresh branches take their snapshots. It returns 40001 if a crossing may be in the snapshot of one shard and not in that of another.
// A shard can only tell once the other snapshot has been taken.
func (s *Cuts) compareSnapshots(ctx context.Context, fresh []*Branch) error {
	s.tx.Snapshots.Joined = true
	earlier := s.agreeing()
	if s.tx.Snapshots.Own && slices.ContainsFunc(s.set.All, func(b *Branch) bool { return b.Node != nil }) {
		return ErrNoCutOnReplica
	}
	for _, b := range fresh {
		if err := s.set.Enter(b); err != nil {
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
	if !misses && err == nil {
		misses, err = s.missedByLookUps(ctx, fresh)
	}
	if !misses || err != nil {
		return err
	}
	return s.noteMissed(2*len(fresh) > len(s.client.Routes.Snap.Shards))
}

// MayJoinLater reports whether a later statement may add a shard whose snapshot must agree with those of the current one.
func (s *Cuts) MayJoinLater() bool {
	return s.tx.Open && !s.tx.Snapshots.Own && !s.tx.Snapshots.frozen && s.reads.TakesCuts() && s.params.Modes().Isolation > parameters.ReadCommitted
}

// missedByLookUps runs the transaction's JoinChecks.
func (s *Cuts) missedByLookUps(ctx context.Context, fresh []*Branch) (bool, error) {
	joined := make([]topology.ShardID, len(fresh))
	for i, b := range fresh {
		joined[i] = b.Shard
	}
	var answers []func() (bool, error)
	for _, check := range s.tx.Snapshots.checks {
		answers = append(answers, check(ctx, joined))
	}
	for _, answer := range answers {
		if missed, err := answer(); missed || err != nil {
			return missed, err
		}
	}
	return false, nil
}

// ConfirmEntries returns 40001 if a look-up may have missed a row: a crossing may have deleted the row and its entry since the transaction took its snapshots.
// The row's shard is not known, so a crossing with any shard counts.
func (s *Cuts) ConfirmEntries() error {
	branches := s.agreeing()
	if len(branches) == 0 || len(branches) == len(s.client.Routes.Snap.Shards) { // the statement asks these shards anyway
		return nil
	}
	if misses, err := s.missCrossings(branches, ^transaction.Groups(0)); !misses || err != nil {
		return err
	}
	return s.noteMissed(false)
}

// ErrMissedCrossing says that the snapshots of a transaction may disagree.
var ErrMissedCrossing error = wire.Errorf(wire.CodeSerializationFailure,
	"could not serialize access: a transaction over several shards has committed since the snapshot was taken").
	WithHint("Run the transaction again.")

// noteMissed returns ErrMissedCrossing. The next transactions with the same first statement then take a cut of all shards, if the shards are few or wide is
// set. wide says that this transaction has needed most shards.
func (s *Cuts) noteMissed(wide bool) error {
	if n := &s.tx.Snapshots; !n.Own {
		s.cluster.Stats.Cuts[cluster.CutMissed].Add(1)
		if wide || len(s.client.Routes.Snap.Shards) <= s.quota.WaveWidth() {
			n.first.Habits().Widens.Store(wideAfterFailure)
		}
	}
	return ErrMissedCrossing
}

// agreeing returns the branches whose snapshots agree.
func (s *Cuts) agreeing() []*Branch {
	return slices.DeleteFunc(slices.Clone(s.set.All), func(b *Branch) bool { return !b.agrees })
}

func (s *Cuts) groupsOf(branches []*Branch) (groups transaction.Groups) {
	for _, b := range branches {
		groups |= transaction.GroupOf(s.client.ShardName(b.Shard))
	}
	return groups
}

// missCrossings reports whether the snapshot of a branch may lack a crossing with a shard of some groups.
func (s *Cuts) missCrossings(branches []*Branch, groups transaction.Groups) (misses bool, err error) {
	for _, b := range branches {
		synced := b.Synced || !s.stmt.Extended
		if b.AskBehind(missesCrossing, lane.BindTexts(groups.Array()), lane.ExecuteHidden); synced {
			b.Sync()
		}
	}
	if err := s.set.exchange(branches); err != nil {
		return false, err
	}
	for _, b := range branches {
		misses = !slices.Equal(b.LastRow(), []string{"f"}) || misses
	}
	return misses, nil
}

// SnapshotShards returns the shards on which the transaction reads by a snapshot from before the current statement. Entries on other shards may be newer than
// that snapshot, so a look-up may not lead to a row that the transaction has seen.
func (s *Cuts) SnapshotShards() (shards []topology.ShardID) {
	if len(s.set.All) == 0 || s.params.Modes().Isolation == parameters.ReadCommitted {
		return nil
	}
	for _, b := range s.set.All {
		if (b.Begun || !b.Synced) && s.stmt.Snap.Shards[b.Shard].State != topology.ShardJoining {
			shards = append(shards, b.Shard)
		}
	}
	return shards
}

// BeginOwnSnapshot opens a block for the steps of one read, with a cut of some shards.
func (s *Cuts) BeginOwnSnapshot(ctx context.Context, shards []topology.ShardID) error {
	for _, b := range s.set.All { // they have only described the statement
		b.Sync()
	}
	s.tx.begin("BEGIN ISOLATION LEVEL REPEATABLE READ", s.params.Settings)
	s.tx.Implicit, s.tx.Isolation, s.tx.Snapshots.Own = true, "repeatable read", true
	return s.Agree(ctx, slices.Sorted(slices.Values(shards)))
}

// EndOwnSnapshot ends the block of BeginOwnSnapshot. The client's portals stay, and the session does not wait for the answers.
func (s *Cuts) EndOwnSnapshot() {
	for _, b := range s.set.All {
		if b.Begun {
			b.Query("COMMIT", lane.QueryHidden)
			b.leave()
		}
	}
	s.tx.end()
}
