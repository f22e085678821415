package branch

import (
	"slices"

	"shardproxy/proxy/transaction"
)

// announceCrossing tells the proxy's readers of a commit that the shards will count, so that their cuts expect it. end must follow the commit.
// A schema change is not announced: the failed cut has readers look at the journal, and describe their statements again.
func (tx *Transaction) announceCrossing(commit *transaction.TwoPhase) (end func()) {
	if !commit.Counted || len(commit.Rows) == 0 || commit.Defines || tx.Replays() {
		return func() {}
	}
	var branches []*Branch
	var ends []func(committed bool)
	for _, l := range append([]transaction.Lane{commit.Decider}, commit.Rows...) {
		b := l.(*committingBranch).on
		b.Tag = ""
		branches, ends = append(branches, b), append(ends, tx.reads.WrittenOn(b.Shard).EndedCrossings.Begin())
	}
	return func() {
		committed := commit.Counted && !slices.ContainsFunc(branches[1:], func(b *Branch) bool { return b.Tag != "COMMIT PREPARED" })
		for _, end := range ends {
			end(committed)
		}
	}
}
