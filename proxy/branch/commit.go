package branch

import (
	"cmp"
	"context"
	"slices"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/proxy/transaction"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// Commit commits on every backend: in one phase if at most one has written, else in two. After an error nothing is
// committed, unless the error says that the outcome is not known.
func (tx *Transaction) Commit(ctx context.Context) error {
	err := tx.TableHold.Holds()
	if err == nil {
		err = tx.checkEntries()
	}
	if err == nil {
		err = tx.useTickets()
	}
	if err == nil {
		err = tx.set.Schema.countDefinition(ctx)
	}
	switch {
	case err != nil:
		_ = tx.Rollback()
		return err
	case tx.Replays():
		return tx.set.Schema.commitWithSkipped(ctx)
	}
	return tx.commitBranches(ctx)
}

// commitBranches is the part of Commit behind its checks.
func (tx *Transaction) commitBranches(ctx context.Context) error {
	writers, err := tx.findWriters()
	if err != nil {
		_ = tx.Rollback()
		return err
	}
	parents := tx.withNewParents(writers)
	if len(writers) > 1 {
		return tx.commitTwoPhase(ctx, append(writers, parents...))
	}
	var writer *Branch
	var began cluster.Moment
	if parents != nil {
		began = tx.cluster.MomentOf(time.Now())
	}
	if len(writers) == 1 { // it commits first: the locks on the other shards last until its rows are visible
		writer = writers[0]
		if err := tx.commitBehind(ctx, writer, parents); err != nil {
			_ = tx.Rollback()
			return err
		}
	}
	for _, b := range slices.Clone(tx.set.All) {
		if b.Begun && b != writer {
			b.Query("COMMIT", lane.QueryHidden)
		}
	}
	tx.set.PushAll(tx.set.All)
	var failed error
	for _, b := range slices.Clone(tx.set.All) {
		worked := b.worked
		if err := b.Receive(); err != nil && failed == nil && worked {
			failed = err
		} else if err == nil && slices.Contains(parents, b) {
			tx.noteCounted(b, writer, began)
		}
	}
	if writer != nil {
		failed = nil // the only writer has committed, so COMMIT has succeeded
	}
	tx.afterEnd(true)
	return failed
}

// commitBranch commits on one backend. It is an error if the shard has rolled the transaction back instead. If the answer
// is lost, the shard is asked for the outcome. gid names the transaction's decision record, "" if it has none. before is SQL that leaves with COMMIT.
func (tx *Transaction) commitBranch(ctx context.Context, b *Branch, before, gid string) error {
	if err := b.Receive(); err != nil {
		return err
	}
	identity := b.identity
	b.Tag = ""
	b.Query(before+"COMMIT", lane.QueryHidden)
	err := b.ReceiveNoticed(true)
	if lost, ok := err.(*lane.LostError); ok {
		return tx.lookUpCommit(ctx, lost, identity, gid) // before the round ends, as its end counts as the time of the write
	}
	if err == nil && b.Tag != "COMMIT" {
		err = transaction.ErrRolledBack(tx.client.ShardName(b.Shard))
	}
	if err == nil {
		b.Begun = false
		tx.set.noteSeen(b)
	}
	return err
}

// Rollback rolls back on every backend. If that fails the backend is closed, and then PostgreSQL rolls back.
func (tx *Transaction) Rollback() error {
	for _, b := range slices.Clone(tx.set.All) {
		if b.Failed {
			b.Sync()
		}
		if err := b.Receive(); err != nil {
			if _, ok := err.(*output.ClientError); ok {
				return err
			}
		}
	}
	for _, b := range tx.set.All {
		if b.Begun || b.Conn.Status != 'I' {
			b.Query("ROLLBACK", lane.QueryHidden)
		}
	}
	for _, b := range slices.Clone(tx.set.All) {
		if err := b.Receive(); err != nil && b.InUse {
			b.Conn.Broken = true
			tx.set.Drop(b)
		}
	}
	tx.afterEnd(false)
	return nil
}

// rollbackElsewhere is for a transaction that has failed on one shard: it rolls back on the others, which do not know
// of the error. They would keep their locks until the client sends ROLLBACK, while a single PostgreSQL releases them at
// once. Their backends leave the transaction. If there is a savepoint nothing is rolled back, as the client may return
// to it and go on.
func (tx *Transaction) rollbackElsewhere() {
	if !tx.Lost() {
		return
	}
	if !slices.ContainsFunc(tx.set.All, func(b *Branch) bool { return b.Begun && b.Conn.Status == 'T' }) {
		return
	}
	_ = tx.out.Flush() // the client gets the error now, even if a shard does not answer
	for _, b := range tx.set.All {
		b.Sync()
	}
	_ = tx.set.ReceiveAll() // a shard whose connection is lost rolls back by itself
	for _, b := range tx.set.All {
		if b.Begun && b.Conn.Status == 'T' {
			b.Start("ROLLBACK")
		}
	}
	for _, b := range slices.Clone(tx.set.All) {
		if b.Pending() && b.Receive() == nil {
			tx.leaveBlock(b)
		}
	}
}

// leaveBlock takes a backend out of the transaction after it has rolled back.
func (tx *Transaction) leaveBlock(b *Branch) {
	if b.joined != nil {
		b.Conn.Settings = b.joined
	}
	b.leave()
	if !b.Pinned && !b.RanCode { // a rollback does not free an advisory lock of the session
		tx.set.Drop(b)
	}
}

// afterEnd updates the session and its backends after the end of a transaction. A rollback has restored earlier
// settings, and closed cursors.
func (tx *Transaction) afterEnd(committed bool) {
	if committed || tx.round.Open {
		tx.round.Bar()
	}
	tx.endEarly(committed)
	before := tx.Before
	for _, b := range tx.set.All {
		if b.Begun && !committed && b.joined != nil {
			b.Conn.Settings = b.joined
		}
		tx.set.noteSeen(b)
		b.Unread = b.RanCode
		b.leave()
	}
	for name, c := range tx.Cursors {
		if c.declared >= 0 && !committed {
			tx.ForgetCursor(name)
		} else {
			c.declared = -1
			tx.Cursors[name] = c
		}
	}
	local := tx.Local
	tx.Local = nil
	switch {
	case !committed && before != nil && before != tx.params.Settings:
		tx.params.Restore(before)
	case local != nil:
		tx.params.Apply(tx.params.Settings)
	}
	if !committed {
		tx.Own, tx.Changes = nil, nil
		tx.SchemaChanged = false
	} else if tx.Placed != nil {
		tx.TableHold.Placed = append(tx.TableHold.Placed, tx.Placed...)
	}
	tx.Placed, tx.set.Clock.ofTransaction, tx.set.Clock.ofStatement = nil, transactionTime{}, statementTime{}
	tx.end()
	tx.set.Temporaries.end(committed)
	tx.set.observer.Ended()
}

// checkEntries checks the entries of DEFERRABLE constraints before the transaction commits.
// It waits here for other transactions that write the same values, as a deadlock with a prepared transaction is not detected.
func (tx *Transaction) checkEntries() error {
	for _, b := range tx.set.All {
		if len(b.late) > 0 {
			b.Start(globalindex.Defer(b.late, false))
		}
	}
	for _, b := range slices.Clone(tx.set.All) {
		if len(b.late) > 0 {
			if err := b.Receive(); err != nil {
				return err
			}
		}
	}
	return nil
}

// mustTakePart reports whether the commit on a branch is known to have an effect. A notification has no transaction id before that.
func (tx *Transaction) mustTakePart(b *Branch) bool {
	return b.Changed || b.identity.XID != "" && !b.parents.only || b.Temporary || b.Shard == topology.FirstShard && tx.set.held.notifies
}

// findWriters returns the branches that must commit atomically. If the answers to the client's statements have not shown which these are, it asks the shards.
func (tx *Transaction) findWriters() ([]*Branch, error) {
	var writers, asked []*Branch
	known := 0
	for _, b := range slices.Clone(tx.set.All) {
		if !b.Begun || !b.Wrote || b.parents.only && !b.parents.unproven && !tx.mustTakePart(b) {
			continue
		}
		if err := b.Receive(); err != nil {
			return nil, err
		}
		b.noteIdentity(true)
		if writers = append(writers, b); tx.mustTakePart(b) {
			known++
		}
	}
	for _, b := range writers {
		if b.Probed || b.identity.XID != "" || len(writers) == 1 && !b.wantsIdentity || known > 1 && tx.mustTakePart(b) {
			continue
		}
		tx.AskIdentity(b)
		b.Sync()
		asked = append(asked, b)
	}
	tx.set.PushAll(asked)
	var failed error
	for _, b := range asked {
		failed = cmp.Or(failed, b.Receive())
	}
	return slices.DeleteFunc(writers, func(b *Branch) bool { return b.Probed && !tx.mustTakePart(b) }), failed
}
