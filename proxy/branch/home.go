package branch

import (
	"slices"

	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/topology"
)

// Home chooses the shard for work that any shard can do.
type Home struct {
	*parts
	State HomeState
}

// HomeState is where a session runs the statements that any shard can answer, such as reads of reference tables.
type HomeState struct {
	Shard        topology.ShardID
	transactions uint8              // counts the transactions that have begun on Shard: see Move
	stays        bool               // the session may know OIDs of that shard, such as those of types
	User         topology.ShardID   // 1 + the shard to which settings have last led a statement
	left         transaction.Groups // the homes before this one, until settleAtHome
}

// AnyShard returns the shard for a statement that every shard can answer: one on which the session has a backend already, or else
// the session's home.
func (s *Home) AnyShard() topology.ShardID {
	if s.params.IsBound() {
		return s.params.Bound
	}
	if b := s.set.Temporaries.Holder(); b != nil {
		return b.Shard
	}
	if i := slices.IndexFunc(s.set.All, func(b *Branch) bool { return b.decides }); i >= 0 { // no other backend may get a temporary table
		return s.set.All[i].Shard
	}
	// The snapshots of shards differ in their copies of a reference table. A stream of changes continues that of the first shard.
	if s.tx.Has(func(e transaction.Logged) bool { return e.Snapshots != nil }) {
		return 0
	}
	if len(s.set.All) > 0 { // one whose snapshot the transaction uses already
		return s.set.All[max(0, slices.IndexFunc(s.set.All, func(b *Branch) bool { return b.anchors }))].Shard
	}
	if n := len(s.client.Routes.Snap.Shards); int(s.State.Shard) >= n {
		s.State.Shard %= topology.ShardID(n)
	}
	if !s.State.stays && s.client.Routes.Snap.MayHandOver(s.State.Shard) && len(s.client.Routes.Snap.Shards) > 1 {
		s.State.Shard, s.State.left = topology.FirstShard+1, s.State.left|transaction.GroupOf(s.client.ShardName(topology.FirstShard))
	}
	return s.NextUsable(s.State.Shard)
}

// FirstOf returns the first of the shards that a statement runs on, which describes the statement. With temporary tables only the backend that has them
// can do that, and with single tables the first shard.
func (s *Home) FirstOf(t *router.Template, shards []topology.ShardID) topology.ShardID {
	if t.Traits.Temporary || t.Traits.Single {
		return s.AnyShardFor(t)
	}
	return shards[0]
}

// AnyShardFor is AnyShard for a shard that is to describe a statement. Some single tables exist on the first shard only.
func (s *Home) AnyShardFor(t *router.Template) topology.ShardID {
	if t.Traits.Single && !t.Traits.Temporary && !s.params.IsBound() {
		return topology.FirstShard
	}
	return s.AnyShard()
}

// NextUsable returns shard, or the next one if an operator has paused shard or its primary is away. It is for statements that any shard can
// answer.
func (s *Home) NextUsable(shard topology.ShardID) topology.ShardID {
	shards := s.client.Routes.Snap.Shards
	n := topology.ShardID(len(shards))
	for shards[shard].State == topology.ShardJoining { // this ends: shards that own keys are not joining
		shard = (shard + 1) % n
	}
	if !s.cluster.Pools.HeldBack(s.client.ShardName(shard)) || s.cluster.Pools.Paused("") {
		return shard
	}
	for i := range n {
		if other := (shard + i) % n; !s.cluster.Pools.HeldBack(s.client.ShardName(other)) && shards[other].State != topology.ShardJoining {
			return other
		}
	}
	return shard
}

// homeTransactions is how many transactions begin on a session's home with a reference table, before the next shard takes over.
const homeTransactions = 8

// Move is called for a statement that any shard can answer. A transaction that begins with a reference table reads all such tables on one shard,
// and a pool of a few connections would keep as few shards busy. So the home moves on.
func (s *Home) Move(t *router.Template) {
	s.State.stays = s.State.stays || t.Traits.OIDs
	if s.State.stays || !s.tx.Open || len(s.set.All) > 0 || len(t.Tables) == 0 {
		return
	}
	// A replica of another shard may lack what the session has seen.
	if s.client.Routes.Replicated && (s.tx.OnlyReads || s.reads.ReadMode().From == topology.ReadSession) {
		return
	}
	if s.State.transactions++; s.State.transactions > homeTransactions {
		was := s.AnyShard()
		s.State = HomeState{
			Shard: s.NextUsable((was + 1) % topology.ShardID(len(s.client.Routes.Snap.Shards))),
			left:  s.State.left | transaction.GroupOf(s.client.ShardName(was)),
		}
	}
}

// settleAtHome has the first branch on a new home wait for the prepared parts of transactions that the session may have seen committed on the old one.
// The wait comes before BEGIN, which may take a snapshot.
func (s *Home) settleAtHome(b *Branch) error {
	if s.State.left == 0 || b.Shard != s.State.Shard || b.Begun || !b.Synced || b.Node != nil {
		return nil
	}
	err := s.set.waitForParts(b, s.State.left)
	if err == nil {
		s.State.left = 0
	}
	return err
}

// Choose spreads the homes of new sessions over the shards.
func (s *Home) Choose() {
	s.State.Shard = topology.ShardID(s.client.ID % uint64(len(s.client.Routes.Snap.Shards)))
}

// Stay is for a session that may learn OIDs of its home.
func (s *Home) Stay() { s.State.stays = true }

// OnlyShard returns the shard on which the open transaction has run its statements, if that is one shard.
func (s *Home) OnlyShard() (shard topology.ShardID, ok bool) {
	for _, b := range s.set.All {
		if b.Begun && b.claimed {
			if ok {
				return 0, false
			}
			shard, ok = b.Shard, s.stmt.Snap.Shards[b.Shard].State != topology.ShardJoining
		}
	}
	return shard, ok
}

// TemporaryShard returns the shard for a statement that may create the session's first temporary object. A transaction can have only one shard that
// PostgreSQL refuses to prepare, and NOTIFY runs on the first shard. So that shard is preferred. Sessions keep these backends, so an application without
// notifications leaves half of the pool to others.
func (s *Home) TemporaryShard() topology.ShardID {
	switch {
	case slices.ContainsFunc(s.set.All, func(b *Branch) bool { return b.Temporary || b.decides }):
	case s.set.On(topology.FirstShard) != nil:
		return topology.FirstShard
	case s.NextUsable(topology.FirstShard) != topology.FirstShard:
	case s.cluster.Notified.Load(), 2*s.client.RouteTo(topology.FirstShard).Pool.Stats().Used < s.cluster.Live().Pools.Max &&
		!s.client.Routes.Snap.MayHandOver(topology.FirstShard):
		return topology.FirstShard
	}
	return s.AnyShard()
}

// DeciderShard returns the one shard on which the transaction may do what PostgreSQL cannot prepare.
func (s *Home) DeciderShard() topology.ShardID {
	if i := slices.IndexFunc(s.set.All, func(b *Branch) bool { return b.Temporary || b.decides }); i >= 0 {
		return s.set.All[i].Shard
	}
	return topology.FirstShard // NOTIFY runs there
}
