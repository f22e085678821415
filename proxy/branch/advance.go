package branch

import (
	"shardproxy/proxy/transaction"
	"shardproxy/shard/globalindex"
)

// TakeReport returns the answer to lane.ExecuteReport, and notes the identity of the transaction.
func (tx *Transaction) TakeReport(b *Branch) (globalindex.Report, error) {
	r, err := globalindex.ParseReport(b.report, tx.params.Foreign)
	if b.report = nil; err != nil {
		return r, err
	}
	b.Reports = r.More
	if r.XID != "" {
		b.identity = transaction.Identity{XID: r.XID, History: r.History}
		b.noteIdentity(false)
	}
	return r, nil
}

// BeforeEntries returns the conditions that a branch evaluates before it changes entries. others are the groups of the transaction's other shards.
func (tx *Transaction) BeforeEntries(b *Branch, others transaction.Groups, removes bool) []string {
	var before []string
	// The last writer of a row may be committed there, while its entry is only prepared: DELETE would miss that entry. INSERT waits in the unique index.
	if awaited := others | tx.set.held.on; removes && awaited != 0 {
		before = append(before, transaction.AwaitPartsCondition(awaited))
	}
	if hold := tx.holdAhead(b, others); hold != "" {
		before = append(before, hold)
	}
	return before
}

// gidFor returns the name of the transaction's commit in two phases, if a shard decides it. The name changes with that shard.
func (tx *Transaction) gidFor(decider *Branch) string {
	if name := tx.client.ShardName(decider.Shard); tx.gid == "" || tx.decider != name {
		tx.gid, tx.decider = transaction.NewGID(tx.cluster.Config.Cluster, name), name
	}
	return tx.gid
}

// useAdvance names a commit, and notes what statements for entries have done for it ahead.
func (tx *Transaction) useAdvance(commit *transaction.TwoPhase, first *Branch, others []*Branch) {
	commit.GID, commit.Held = tx.gidFor(first), make(map[string]transaction.Groups)
	for _, b := range others {
		if b.heldFor == commit.GID {
			commit.Held[tx.client.ShardName(b.Shard)] = b.held
		}
	}
}

// holdAhead returns the condition by which a branch takes the locks of its prepared part now, and not by a statement of the commit. It is "" if the branch has
// them, is likely to decide, or could lose them by a return to a savepoint.
func (tx *Transaction) holdAhead(b *Branch, others transaction.Groups) string {
	var decider *Branch
	for _, other := range tx.set.All {
		if other.Begun && other.Wrote && (decider == nil || other.turn() < decider.turn()) {
			decider = other
		}
	}
	if decider == b || tx.stmt.Attempt.Savepoints > 0 || tx.Has(func(e transaction.Logged) bool { return e.Savepoint != "" }) {
		return ""
	}
	if gid := tx.gidFor(decider); b.heldFor != gid {
		b.heldFor, b.held = gid, 0
	}
	lacking := others &^ b.held
	if b.held |= lacking; lacking == 0 {
		return ""
	}
	return transaction.HoldPartCondition(b.heldFor, tx.client.ShardName(b.Shard), lacking)
}
