package branch

import (
	"context"
	"slices"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/wire"
)

// Behind the first write of a transaction the proxy asks for its id. If the answer to COMMIT is lost, the proxy can then ask the shard
// whether the transaction is committed (docs/decisions/0012-a-lost-commit-is-looked-up.md).

// WantIdentity must be called before a statement in a transaction on b. If that is the first write, and may be the only one, the commit will need the
// identity. The result says that the caller should send AskIdentity behind the statement. Otherwise findWriters asks, which costs a round trip.
func (tx *Transaction) WantIdentity(b *Branch, t *router.Template) bool {
	if b.Node != nil || b.Wrote || !WritesRows(t) {
		return false
	}
	b.wantsIdentity, b.identifies = true, &t.Habits().Identifies
	// With a second writer, the record of the decision will tell.
	return TakesQuestion(t) && !slices.ContainsFunc(tx.set.All, func(other *Branch) bool { return other.Begun && other.Wrote }) && t.Habits().Identifies.Draw()
}

// noteIdentity notes for the first write of the transaction whether the commit needs the answer to its question.
func (b *inBlock) noteIdentity(needed bool) {
	if b.identifies != nil {
		b.identifies.Note(needed)
		b.identifies = nil
	}
}

// WritesRows reports whether a statement is a write that finds its shard by keys, or tries one.
func WritesRows(t *router.Template) bool {
	return t.Traits.Write && !t.Traits.Private && !t.Traits.Block && !t.State.Pin && (t.Kind == router.Keyed || t.Kind == router.Insert || t.Try() != nil)
}

// TakesQuestion reports whether the proxy may send a question right behind a statement. COPY would take the question for data, and a text that the router
// has not understood may be a COPY.
func TakesQuestion(t *router.Template) bool { return t.Utility.Copy == nil && len(t.Tables) > 0 }

// AskIdentity asks for the identity of the transaction on b. It leaves the transaction without an id if that has written nothing.
func (tx *Transaction) AskIdentity(b *Branch) {
	synced := b.Synced
	b.AskBehind(transaction.IdentityQuery, lane.BindNothing, lane.ExecuteIdentity)
	if synced {
		b.Sync()
	}
}

// lookUpEvery is the time between two questions for the outcome of a transaction.
const lookUpEvery = 50 * time.Millisecond

// lookUpCommit asks a shard for the outcome of a transaction after the answer to its COMMIT was lost. It returns nil if
// the transaction is committed. It asks for as long as a client may have to wait for a primary.
func (tx *Transaction) lookUpCommit(ctx context.Context, lost *lane.LostError, identity transaction.Identity, gid string) error {
	limits := tx.cluster.Live().Pools
	ctx, cancel := context.WithTimeout(ctx, max(limits.Wait, limits.Failover))
	defer cancel()
	ctx, end := tx.client.UntilCanceled(ctx)
	defer end()
	is, err := tx.cluster.Decisions.FateOf(ctx, tx.cluster.Snapshot(), lost.Shard, identity, gid)
	for is == transaction.Open && ctx.Err() == nil {
		if sleep.For(ctx, lookUpEvery) == nil {
			is, err = tx.cluster.Decisions.FateOf(ctx, tx.cluster.Snapshot(), lost.Shard, identity, gid)
		}
	}
	tx.client.Logger().Warn("the answer to COMMIT was lost", "shard", lost.Shard,
		"committed", is == transaction.Committed, "rolled back", is == transaction.Aborted, "error", err)
	switch is {
	case transaction.Committed:
		tx.cluster.WroteLate(lost.Shard)
		return nil
	case transaction.Aborted:
		tx.round.NoteUncommitted()
		return wire.Errorf(wire.CodeSerializationFailure, "%v", lost).
			WithHint("The connection broke before COMMIT took effect: the transaction was rolled back. Try again.")
	}
	return wire.Errorf(wire.CodeTransactionUnknown, "%v", lost).
		WithHint("The connection broke during COMMIT: whether the transaction took effect is not known.")
}
