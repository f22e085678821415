package branch

import (
	"context"
	"slices"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
)

// A branch that only locks parents takes no part in the commit: it ends after the children are visible. But a cut must not have a child without its parent.
// So if a parent is newer than the last crossing of the two shards, both count the transaction (docs/decisions/0072-counterparts-go-first.md):
//
//	the parent's shard    pass the gate, count ───────────────────► COMMIT
//	the child's shard                           count, COMMIT

// parentLocks is what a branch knows of the parents that it has locked for rows of other shards.
type parentLocks struct {
	only     bool           // the branch has done nothing else
	unproven bool           // the children's shards have got keys later, and the locks may have been lost by then
	since    cluster.Moment // all parents of NoteParent were committed by then; 0: there are none
}

// OnlyLocksParents reports whether the transaction has written nothing on the branch, apart from locks of parents.
func (b *Branch) OnlyLocksParents() bool {
	return (b.parents.only || !b.Wrote) && b.identity.XID == "" && !b.Changed
}

// LocksParents is Writes for a call that locks parents. The caller sets Changed unless committed counterparts lead to the new children.
// The locks must last until the children's shards have the keys. Unless keysFirst says that they have them already, the question of findWriters proves that.
func (b *Branch) LocksParents(keysFirst bool) {
	only := b.OnlyLocksParents()
	b.Writes(router.Keys{})
	b.parents.only, b.parents.unproven = only, b.parents.unproven || !keysFirst
}

// NoteParent notes the age of a parent that a branch has just locked, and whose counterpart goes first.
func (tx *Transaction) NoteParent(b *Branch, p *globalindex.LockedParent) {
	b.parents.since = max(b.parents.since, tx.agesOn(b).EndedBy(p.History, p.Since, p.Oldest, tx.cluster.MomentOf(time.Now())))
	b.Changed = b.Changed || p.Since >= p.Locker // a snapshot without this parent could not tell that from the count of the older transaction
}

func (tx *Transaction) agesOn(b *Branch) *cluster.ParentAges {
	return &tx.reads.WrittenOn(b.Shard).ParentAges
}

func (tx *Transaction) groupOf(b *Branch) transaction.Groups {
	return transaction.GroupOf(tx.client.ShardName(b.Shard))
}

// withNewParents returns the other branches whose parents a cut could lack, although it has the rows of writers.
func (tx *Transaction) withNewParents(writers []*Branch) (list []*Branch) {
	for _, b := range tx.set.All {
		uncounted := func(w *Branch) bool {
			return !w.onlyEntries && (!tx.agesOn(b).HasCounted(tx.groupOf(w), b.parents.since) || !tx.agesOn(w).HasCounted(^transaction.Groups(0), b.parents.since))
		}
		if b.Begun && b.parents.since != 0 && !slices.Contains(writers, b) && slices.ContainsFunc(writers, uncounted) {
			list = append(list, b)
		}
	}
	return list
}

// commitBehind commits the only writer, as a crossing with the branches of withNewParents.
func (tx *Transaction) commitBehind(ctx context.Context, writer *Branch, parents []*Branch) (err error) {
	if len(parents) == 0 {
		return tx.commitBranch(ctx, writer, "", "")
	}
	if err := tx.checkDeferred([]*Branch{writer}); err != nil { // readers wait for a transaction that is counted
		return err
	}
	for _, b := range append([]*Branch{writer}, parents...) {
		end := tx.reads.WrittenOn(b.Shard).EndedCrossings.Begin()
		defer func() { end(err == nil) }()
	}
	// The writer names its own group, too: an older snapshot of its shard lacks only the child.
	count, gate := fence.CountCrossing(tx.groupOf(writer).First()), fence.PassCommitGate+", "
	for _, b := range parents {
		b.Query("SELECT "+gate+count, lane.QueryHidden)
		if err := b.Receive(); err != nil {
			return err
		}
		gate = "" // from now on, a reader may be waiting for this transaction
	}
	return tx.commitBranch(ctx, writer, "SELECT "+count+"; ", "")
}

// noteCounted follows the COMMIT of a branch that commitBehind has counted after a moment. Until then, an older snapshot cannot tell that it lacks the count.
func (tx *Transaction) noteCounted(b, writer *Branch, after cluster.Moment) {
	tx.agesOn(b).NoteCounted(tx.groupOf(writer), after)
	tx.agesOn(writer).NoteCounted(tx.groupOf(writer), after)
}
