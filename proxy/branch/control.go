package branch

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/router/sqltext"
	"shardproxy/wire"
)

// Run runs a transaction control statement.
func (tx *Transaction) Run(ctx context.Context, t *router.Template, sql string) error {
	switch t.Utility.Tx.Verb {
	case router.Begin:
		return tx.beginBlock(sql, t.Utility.Tx.Read)
	case router.Commit, router.Rollback:
		return tx.endBlock(ctx, t)
	default:
		return tx.savepoint(ctx, t, sql)
	}
}

// beginBlock runs BEGIN. No backend is sent anything yet, unless a pipeline has used one before: the others join when they
// are used. onlyReads says that the text has READ ONLY.
func (tx *Transaction) beginBlock(sql string, onlyReads bool) error {
	verb, _, _ := strings.Cut(strings.TrimLeft(sql, " \t\r\n"), " ")
	tag := "BEGIN"
	if strings.EqualFold(verb, "start") {
		tag = "START TRANSACTION"
	}
	if tx.Open && tx.Failed {
		return attempt.ErrAborted()
	}
	if tx.Open && !tx.Implicit {
		tx.client.SendNotice(wire.SeverityWarning, wire.CodeActiveTransaction, "there is already a transaction in progress")
		tx.out.Complete(tag)
		return nil
	}
	if tx.Open { // an implicit block becomes an explicit one
		if modes := modesOf(sql); modes != "" {
			set := "SET TRANSACTION " + modes
			if err := tx.RunOnAll(set); err != nil {
				return err
			}
			tx.Isolation = ""
			tx.Note(transaction.Logged{SQL: set, Settings: tx.params.Settings, Mode: true})
		}
		tx.Implicit = false
		tx.out.Complete(tag)
		return nil
	}
	if err := tx.openBlocks(); err != nil {
		return err
	}
	branches := len(tx.set.All)
	tx.begin(strings.TrimRight(strings.Clone(sql), "; \t\r\n"), tx.params.Settings)
	tx.OnlyReads = tx.beginsReading(sql, onlyReads)
	if branches == 0 {
		tx.out.Complete(tag)
		return nil
	}
	// Statements of the same pipeline that ran before BEGIN belong to the transaction, as in PostgreSQL.
	for _, b := range slices.Clone(tx.set.All) {
		if (b.Pinned || b.Node != nil) && b.Synced && !b.Begun {
			continue // it joins when it is used
		}
		if err := tx.set.Enter(b); err != nil {
			return err
		}
	}
	tx.out.Complete(tag)
	return nil
}

// modesOf gives the transaction modes in a BEGIN or START TRANSACTION, as they are written.
func modesOf(sql string) string {
	lx := sqltext.Lexer{SQL: sql, StdStrings: true}
	lx.Next()
	end := lx.Pos
	if lx.Next(); slices.Contains([]string{"work", "transaction"}, strings.ToLower(sql[lx.Start:lx.Pos])) {
		end = lx.Pos
	}
	return strings.Trim(sql[end:], "; \t\r\n")
}

// openBlocks opens a transaction block on every backend that has run something since its last Sync. Then that work can
// be committed, or rolled back, together with other shards.
func (tx *Transaction) openBlocks() error {
	for _, b := range tx.set.All {
		if b.Synced || b.Begun {
			continue
		}
		b.Execute("BEGIN")
		b.Begun, b.joined, b.stamped = true, b.Conn.Settings, b.Conn.Epoch
		if err := b.Receive(); err != nil {
			return err
		}
	}
	return nil
}

// BeginImplicit opens a transaction that the client has not asked for. What the client's pipeline has done so far
// becomes part of it.
func (tx *Transaction) BeginImplicit() error {
	if err := tx.openBlocks(); err != nil {
		return err
	}
	everywhere, planned := tx.Everywhere, tx.Planned // the statement that needs the transaction has set them already
	tx.begin("BEGIN", tx.params.Settings)
	tx.Implicit, tx.Everywhere, tx.Planned = true, everywhere, planned
	return nil
}

// OpenImplicit opens a transaction that the client has not asked for, while no backend has unsynced work. sql is its BEGIN.
func (tx *Transaction) OpenImplicit(sql string) {
	tx.begin(sql, tx.params.Settings)
	tx.Implicit = true
}

// KeepPipelineOpen must be called before the proxy sends a simple Query of its own: without a transaction block that
// would commit the work of the client's pipeline.
func (tx *Transaction) KeepPipelineOpen() error {
	if tx.Open || !tx.HasUnsynced() {
		return nil
	}
	return tx.BeginImplicit()
}

// EndImplicit commits the transaction if the client has not opened it, or rolls it back if it has failed.
func (tx *Transaction) EndImplicit(ctx context.Context) error {
	if !tx.Open || !tx.Implicit {
		return nil
	}
	if tx.Failed {
		return tx.Rollback()
	}
	return tx.Commit(ctx)
}

// endBlock runs COMMIT and ROLLBACK, also with AND CHAIN.
func (tx *Transaction) endBlock(ctx context.Context, t *router.Template) error {
	commit := t.Utility.Tx.Verb == router.Commit
	if commit && !t.Utility.Tx.Chain { // COMMIT also commits the work of a pipeline, even if a later statement of it fails
		if err := tx.KeepPipelineOpen(); err != nil {
			return err
		}
	}
	if t.Utility.Tx.Chain && (!tx.Open || tx.Implicit) {
		return wire.Errorf(wire.CodeNoActiveTransaction, "%s AND CHAIN can only be used in transaction blocks", verbName(commit))
	}
	if !tx.Open || (tx.Implicit && len(tx.set.All) == 0) {
		tx.client.SendNotice(wire.SeverityWarning, wire.CodeNoActiveTransaction, "there is no transaction in progress")
		if tx.HasUnsynced() && !commit {
			if err := tx.AbortUnsynced(); err != nil {
				return err
			}
		}
		tx.end()
		tx.set.observer.Ended()
		tx.out.Complete(verbName(commit))
		return nil
	}
	if tx.Implicit {
		tx.client.SendNotice(wire.SeverityWarning, wire.CodeNoActiveTransaction, "there is no transaction in progress")
	}
	done := commit && !tx.Failed
	modes := tx.Modes(done)
	var err error
	if done {
		err = tx.Commit(ctx)
	} else {
		err = tx.Rollback()
	}
	if err != nil {
		return err
	}
	if t.Utility.Tx.Chain {
		tx.begin("BEGIN", tx.params.Settings)
		tx.Chain(modes)
	}
	tx.out.Complete(verbName(done))
	return nil
}

func verbName(commit bool) string {
	if commit {
		return "COMMIT"
	}
	return "ROLLBACK"
}

// RunOnAll runs a statement on all backends of the transaction. The client gets none of the answers.
func (tx *Transaction) RunOnAll(sql string) error {
	for _, b := range tx.set.All {
		if b.Begun {
			if err := tx.set.Enter(b); err != nil {
				return err
			}
		}
	}
	for _, b := range tx.set.All {
		if b.Begun {
			b.Query(sql, lane.QueryHidden)
		}
	}
	var failed error
	for _, b := range slices.Clone(tx.set.All) {
		if err := b.ReceiveNoticed(sql == FireDeferred); err != nil && failed == nil {
			failed = err
		}
	}
	return failed
}

// HasUnsynced reports whether a backend outside of a transaction block has run something since its last Sync.
func (tx *Transaction) HasUnsynced() bool {
	return slices.ContainsFunc(tx.set.All, func(b *Branch) bool { return !b.Synced && !b.Begun })
}

// AbortUnsynced undoes what backends outside of a transaction block have run since their last Sync.
func (tx *Transaction) AbortUnsynced() error {
	defer tx.set.Temporaries.end(false)
	for _, b := range slices.Clone(tx.set.All) {
		if b.Synced || b.Begun {
			continue
		}
		if err := b.Receive(); err == nil && !b.Synced && !b.Failed {
			b.Execute("ROLLBACK")
		}
		b.Sync()
		if err := b.Receive(); err != nil {
			if _, ok := err.(*output.ClientError); ok {
				return err
			}
		}
	}
	return nil
}

// beginsReading reports whether the transaction of a BEGIN may read from replicas: it is READ ONLY, and not
// serializable.
func (tx *Transaction) beginsReading(sql string, onlyReads bool) bool {
	if !tx.client.Routes.Replicated {
		return false
	}
	sql = strings.ToLower(sql)
	usually, _ := tx.params.Settings.Get("default_transaction_read_only")
	return (onlyReads || usually == "on" && !strings.Contains(sql, "write")) && !strings.Contains(sql, "serializable")
}

// NoteReadOnly notes whether the transaction may read from replicas after SET TRANSACTION, or after SET LOCAL of the
// same parameters. Within a savepoint the answer is no, because a rollback could undo READ ONLY.
// With the snapshot of another transaction it is no, too: replicas do not have it.
func (tx *Transaction) NoteReadOnly(t *router.Template) {
	settled := tx.Has(func(e transaction.Logged) bool { return e.Savepoint != "" || e.Snapshots != nil })
	prelude := tx.Prelude("")
	tx.OnlyReads = tx.client.Routes.Replicated && tx.Open && !tx.Failed && t.Utility.Tx.Read && !settled &&
		!strings.Contains(strings.ToLower(prelude), "serializable")
}

// ReadsCommitted reports whether the open transaction is READ COMMITTED. It asks the backend, because settings of the
// server may decide that.
func (tx *Transaction) ReadsCommitted(b *Branch) bool {
	if tx.Isolation == "" {
		rows, err := b.Run("SHOW transaction_isolation")
		if err != nil || len(rows) != 1 {
			tx.Unreported = err
			return false
		}
		tx.Isolation = rows[0][0]
	}
	return tx.Isolation == "read committed"
}
