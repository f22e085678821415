package session

import (
	"context"
	"slices"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/wire"
)

// Before the first write of a transaction the proxy asks for its id. If the answer to COMMIT is lost, the proxy can then ask the shard
// whether the transaction is committed (docs/decisions/0012-a-lost-commit-is-looked-up.md).

// askIdentity asks for the identity of the transaction that has begun on l, before its first write there. The question takes a
// snapshot, just as the write does. Statements that take none, such as LOCK and LISTEN, must not run after one, so
// nothing is asked before them.
func (s *backends) askIdentity(l *lane, t *router.Template) {
	if l.node != nil || l.wrote || !t.Traits.Write || t.Traits.Block || t.State.Pin || t.Kind != router.Keyed && t.Kind != router.Insert {
		return
	}
	if slices.ContainsFunc(s.lanes, func(other *lane) bool { return other.begun && other.wrote }) { // two phases: the record of the decision will tell
		return
	}
	s.answers.sendParse(l, transaction.IdentityQuery, parseHidden)
	l.runOwn(transaction.IdentityQuery.Name, bindNothing, executeIdentity)
}

// lookUpEvery is the time between two questions for the outcome of a transaction.
const lookUpEvery = 50 * time.Millisecond

// lookUpCommit asks a shard for the outcome of a transaction after the answer to its COMMIT was lost. It returns nil if
// the transaction is committed. It asks for as long as a client may have to wait for a primary.
func (s *control) lookUpCommit(ctx context.Context, lost *laneError, tx transaction.Identity, gid string) error {
	limits := s.cluster.Live().Pools
	ctx, cancel := context.WithTimeout(ctx, max(limits.Wait, limits.Failover))
	defer cancel()
	ctx, end := s.presence.untilCanceled(ctx)
	defer end()
	is, err := s.cluster.Decisions.FateOf(ctx, s.cluster.Snapshot(), lost.shard, tx, gid)
	for is == transaction.Open && ctx.Err() == nil {
		if sleep.For(ctx, lookUpEvery) == nil {
			is, err = s.cluster.Decisions.FateOf(ctx, s.cluster.Snapshot(), lost.shard, tx, gid)
		}
	}
	s.logger().Warn("the answer to COMMIT was lost", "shard", lost.shard, "committed", is == transaction.Committed, "rolled back", is == transaction.Aborted, "error", err)
	switch is {
	case transaction.Committed:
		s.cluster.WroteLate(lost.shard)
		return nil
	case transaction.Aborted:
		s.rerun.undone = true
		return wire.Errorf(wire.CodeSerializationFailure, "%v", lost).
			WithHint("The connection broke before COMMIT took effect: the transaction was rolled back. Try again.")
	}
	return wire.Errorf(wire.CodeTransactionUnknown, "%v", lost).
		WithHint("The connection broke during COMMIT: whether the transaction took effect is not known.")
}
