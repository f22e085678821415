package branch

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// conflictSavepoint is the savepoint that each shard sets before it works for a statement that may be undone: see Savepointed.
const conflictSavepoint = "shardproxy_met"

// Savepointed runs f behind a savepoint on each shard that it uses. The shards return there if f has to run again, or if it is only a trial.
func (tx *Transaction) Savepointed(trial bool, f func() (string, error)) (string, error) {
	// The branches that still have to report changes from before the trial.
	telling := slices.DeleteFunc(slices.Clone(tx.set.All), func(b *Branch) bool { return !trial || !b.Reports })
	tx.stmt.Attempt.Savepoints++
	tag, err := f()
	tx.stmt.Attempt.Savepoints--
	for _, b := range slices.Clone(tx.set.All) {
		hasSavepoint := b.savepoints > tx.stmt.Attempt.Savepoints
		b.savepoints = min(b.savepoints, tx.stmt.Attempt.Savepoints)
		switch {
		case !hasSavepoint || err != nil && !attempt.IsUndone(err): // then the client's transaction has failed
			continue
		case err != nil || trial:
			tx.Early.undone = true
			_ = b.Drain()
			sql := "ROLLBACK TO SAVEPOINT " + conflictSavepoint + "; RELEASE SAVEPOINT " + conflictSavepoint
			if b.Reports = slices.Contains(telling, b); !b.Reports {
				sql += "; SET LOCAL shardproxy.telling = ''"
			}
			b.Query(sql, lane.QueryHidden) // a portal of the failed statement is in the way of lane.Lane.Execute
			b.ForgetEpoch()
		default:
			b.Execute("RELEASE SAVEPOINT " + conflictSavepoint)
			if !tx.stmt.Extended {
				b.Sync()
			}
		}
		if failed := b.Receive(); failed != nil {
			return "", failed
		}
	}
	return tag, err
}

// SetSavepoints has a branch set the savepoints that the current attempt asks for.
func (tx *Transaction) SetSavepoints(b *Branch) {
	for ; b.savepoints < tx.stmt.Attempt.Savepoints; b.savepoints++ {
		b.Execute("SAVEPOINT " + conflictSavepoint)
	}
}

// savepoint runs SAVEPOINT, RELEASE and ROLLBACK TO on every backend of the transaction.
func (tx *Transaction) savepoint(ctx context.Context, t *router.Template, sql string) error {
	verb := t.Utility.Tx.Verb
	if !tx.Open || tx.Implicit {
		name := map[router.TxVerb]string{router.Savepoint: "SAVEPOINT", router.Release: "RELEASE SAVEPOINT", router.RollbackTo: "ROLLBACK TO SAVEPOINT"}[verb]
		return wire.Errorf(wire.CodeNoActiveTransaction, "%s can only be used in transaction blocks", name)
	}
	if tx.Failed && verb != router.RollbackTo {
		return attempt.ErrAborted()
	}
	if tx.Doomed {
		return attempt.ErrAborted().WithHint("A shard of this transaction was lost: ROLLBACK, and try again.")
	}
	if verb != router.Savepoint && !tx.HasSavepoint(t.Utility.Tx.Name) {
		return wire.Errorf("3B001", "savepoint \"%s\" does not exist", t.Utility.Tx.Name)
	}
	if err := tx.RunOnAll(strings.Clone(sql)); err != nil {
		return err
	}
	tx.round.Bar()
	switch verb {
	case router.Savepoint:
		name := t.Utility.Tx.Name
		tx.Note(transaction.Logged{SQL: "SAVEPOINT " + topology.Identifier(name), Savepoint: name, Settings: tx.params.Settings})
		tx.out.Complete("SAVEPOINT")
	case router.Release:
		tx.Release(t.Utility.Tx.Name)
		tx.out.Complete("RELEASE")
	case router.RollbackTo:
		local := tx.Local
		savepoint := tx.RollbackTo(t.Utility.Tx.Name)
		for name, c := range tx.Cursors {
			if c.declared >= savepoint.Sequence {
				tx.ForgetCursor(name)
			}
		}
		tx.Early.rollBackTo(savepoint.Sequence)
		tx.set.observer.RolledBackTo(savepoint.Sequence)
		for _, b := range tx.set.All {
			b.Reports = false
			if b.stamped != b.Conn.Epoch { // the rollback may have undone SET LOCAL shardproxy.epoch
				b.ForgetEpoch()
			}
			switch {
			case !b.Begun:
			case b.joinedAt >= savepoint.Sequence: // it joined after the savepoint: its settings were made before its BEGIN, and stay
				b.Conn.Settings = b.joined
			default:
				b.Conn.Settings = tx.params.ForBackend(b.Conn, savepoint.Settings)
			}
		}
		if local != savepoint.Local || tx.params.Settings != savepoint.Settings {
			tx.params.Restore(savepoint.Settings)
		}
		tx.set.Temporaries.unsure = tx.set.Temporaries.unsure || tx.set.Temporaries.changed
		if tx.Own != nil {
			if err := tx.set.Schema.ReadChanged(ctx); err != nil {
				return err
			}
		}
		tx.out.Complete("ROLLBACK")
	}
	return nil
}
