package session

import (
	"slices"

	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/topology"
)

// home is where a session runs the statements that any shard can answer, such as reads of reference tables.
type home struct {
	shard        topology.ShardID
	transactions uint8              // counts the transactions that have begun on shard: see moveHome
	stays        bool               // the session may know OIDs of that shard, such as those of types
	user         topology.ShardID   // 1 + the shard to which settings have last led a statement
	left         transaction.Groups // the homes before this one, until settleAtHome
}

// anyShard returns the shard for a statement that every shard can answer: one on which the session has a backend already, or else
// the session's home.
func (s *backends) anyShard() topology.ShardID {
	if s.parameters.bound != unbound {
		return s.parameters.bound
	}
	if l := s.holder(); l != nil {
		return l.shard
	}
	if i := slices.IndexFunc(s.lanes, func(l *lane) bool { return l.decides }); i >= 0 { // no other backend may get a temporary table
		return s.lanes[i].shard
	}
	// The snapshots of shards differ in their copies of a reference table. A stream of changes continues that of the first shard.
	if s.tx.Has(func(e transaction.Logged) bool { return e.Snapshots != nil }) {
		return 0
	}
	if len(s.lanes) > 0 { // one whose snapshot the transaction uses already
		return s.lanes[max(0, slices.IndexFunc(s.lanes, func(l *lane) bool { return l.anchors }))].shard
	}
	if n := len(s.routes.Snap.Shards); int(s.home.shard) >= n {
		s.home.shard %= topology.ShardID(n)
	}
	if !s.home.stays && s.routes.Snap.MayHandOver(s.home.shard) && len(s.routes.Snap.Shards) > 1 {
		s.home.shard, s.home.left = firstShard+1, s.home.left|transaction.GroupOf(s.shardName(firstShard))
	}
	return s.nextUsable(s.home.shard)
}

// firstOf returns the first of the shards that a statement runs on, which describes the statement. With temporary tables only the backend that has them
// can do that, and with single tables the first shard.
func (s *backends) firstOf(t *router.Template, shards []topology.ShardID) topology.ShardID {
	if t.Traits.Temporary || t.Traits.Single {
		return s.anyShardFor(t)
	}
	return shards[0]
}

// anyShardFor is anyShard for a shard that is to describe a statement. Some single tables exist on the first shard only.
func (s *backends) anyShardFor(t *router.Template) topology.ShardID {
	if t.Traits.Single && !t.Traits.Temporary && s.parameters.bound == unbound {
		return firstShard
	}
	return s.anyShard()
}

// nextUsable returns shard, or the next one if an operator has paused shard or its primary is away. It is for statements that any shard can
// answer.
func (s *backends) nextUsable(shard topology.ShardID) topology.ShardID {
	shards := s.routes.Snap.Shards
	n := topology.ShardID(len(shards))
	for shards[shard].State == topology.ShardJoining { // this ends: shards that own keys are not joining
		shard = (shard + 1) % n
	}
	if !s.cluster.Pools.HeldBack(s.shardName(shard)) || s.cluster.Pools.Paused("") {
		return shard
	}
	for i := range n {
		if other := (shard + i) % n; !s.cluster.Pools.HeldBack(s.shardName(other)) && shards[other].State != topology.ShardJoining {
			return other
		}
	}
	return shard
}

// homeTransactions is how many transactions begin on a session's home with a reference table, before the next shard takes over.
const homeTransactions = 8

// moveHome is called for a statement that any shard can answer. A transaction that begins with a reference table reads all such tables on one shard,
// and a pool of a few connections would keep as few shards busy. So the home moves on.
func (s *backends) moveHome(t *router.Template) {
	s.home.stays = s.home.stays || t.Traits.OIDs
	if s.home.stays || !s.tx.Open || len(s.lanes) > 0 || len(t.Tables) == 0 {
		return
	}
	// A replica of another shard may lack what the session has seen.
	if s.routes.Replicated && (s.tx.onlyReads || s.replicas.readMode().From == topology.ReadSession) {
		return
	}
	if s.home.transactions++; s.home.transactions > homeTransactions {
		was := s.anyShard()
		s.home = home{shard: s.nextUsable((was + 1) % topology.ShardID(len(s.routes.Snap.Shards))), left: s.home.left | transaction.GroupOf(s.shardName(was))}
	}
}

// settleAtHome has the first lane on a new home wait for the prepared parts of transactions that the session may have seen committed on the old one.
// The wait comes before BEGIN, which may take a snapshot.
func (s *backends) settleAtHome(l *lane) error {
	if s.home.left == 0 || l.shard != s.home.shard || l.begun || !l.synced || l.node != nil {
		return nil
	}
	err := s.waitForParts(l, s.home.left)
	if err == nil {
		s.home.left = 0
	}
	return err
}
