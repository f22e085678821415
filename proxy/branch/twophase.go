package branch

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"shardproxy/proxy/lane"
	"shardproxy/proxy/transaction"
	"shardproxy/topology"
	"shardproxy/wire"
)

// lastTurn is for branches that have written nothing but entries.
const lastTurn = 3

// turn orders the branches of a transaction by when they commit. The first one is not prepared: PostgreSQL cannot prepare a transaction that has used temporary
// tables, NOTIFY (which runs on the first shard) or some of the state that pins a backend. Entries come last.
func (b *Branch) turn() int {
	switch {
	case b.Temporary, b.decides:
		return 0
	case b.onlyEntries && b.Keeps == 0:
		return lastTurn
	case b.Shard == 0:
		return 1
	}
	return 2
}

// commitTwoPhase commits on all writers, or on none. The other backends commit behind them.
func (tx *Transaction) commitTwoPhase(ctx context.Context, writers []*Branch) error {
	if err := tx.set.observer.Preparing(); err != nil {
		_ = tx.Rollback()
		return err
	}
	var readers []*Branch
	var lockers []string
	for _, on := range tx.set.All {
		if on.Begun && !slices.Contains(writers, on) {
			if readers = append(readers, on); on.Wrote {
				lockers = append(lockers, tx.client.ShardName(on.Shard))
			}
		}
	}
	slices.SortStableFunc(writers, func(a, b *Branch) int { return a.turn() - b.turn() })
	first, others := writers[0], writers[1:]
	if err := tx.checkDeferred(writers); err != nil {
		_ = tx.Rollback()
		return err
	}
	if err := tx.cluster.Decisions.Install(ctx, &tx.client.Routes.Snap.Shards[first.Shard]); err != nil {
		_ = tx.Rollback()
		return err
	}
	commit := transaction.TwoPhase{
		Decider: tx.committing(first), Lockers: lockers,
		BeforePrepare: func() error { return tx.asLoginUser(others) }, Log: tx.cluster.Config.Log, Secret: tx.cluster.Schema.Secret(),
		Streamed: tx.cluster.Snapshot().Schema.Streamed, Epoch: tx.client.Routes.Snap.Epoch, Notifies: first.Shard == 0 && tx.set.held.notifies,
	}
	commit.Counted = commit.Secret != nil
	commit.Defines = tx.SchemaChanged
	if commit.Defines && first.Shard == topology.FirstShard && len(tx.set.Schema.Current().EventFunctions()) > 0 {
		commit.Notifies = true
	}
	tx.useAdvance(&commit, first, others)
	defer func() {
		if first.InUse {
			commit.Release()
		}
	}()
	for _, on := range others {
		if on.turn() == lastTurn {
			commit.Entries = append(commit.Entries, tx.committing(on))
		} else {
			commit.Rows = append(commit.Rows, tx.committing(on))
		}
	}
	defer tx.announceCrossing(&commit)()
	switch fate, err := commit.Decide(ctx); fate {
	case transaction.Aborted:
		if e, ok := err.(*lane.ServerError); ok && e.Code == wire.CodeFeatureNotSupported && e.Hint == "" && first.turn() == 0 {
			e.Hint = "Only one shard of a transaction can have notifications, temporary tables or cursors WITH HOLD. Use them in separate transactions."
		}
		_ = tx.Rollback()
		return err
	case transaction.Unknown:
		tx.closeUndecided(others, readers)
		tx.afterEnd(false)
		return err
	}
	if len(lockers) > 0 { // their locks last until all parts are visible
		commit.Finish()
	}
	for _, on := range readers {
		on.Start("COMMIT")
	}
	if len(lockers) == 0 {
		commit.Finish()
	}
	for _, on := range readers {
		_ = on.Receive()
	}
	tx.afterEnd(true)
	return nil
}

// FireDeferred is the SQL that fires deferred triggers before the end of the transaction.
const FireDeferred = "SET CONSTRAINTS ALL IMMEDIATE"

// checkDeferred runs the deferred constraints and triggers before any part is prepared. A check may wait for the lock of a client, and this client for a
// prepared part. Nobody would find this deadlock, as a prepared part belongs to no session.
func (tx *Transaction) checkDeferred(writers []*Branch) error {
	if !tx.Defers && !tx.set.Schema.Current().Postpones() {
		return nil
	}
	for _, b := range writers {
		if !b.onlyEntries { // checkEntries has checked the entries
			b.Start(FireDeferred)
		}
	}
	var failed error
	for _, b := range writers {
		failed = cmp.Or(failed, b.ReceiveNoticed(true))
	}
	return failed
}

// committingBranch is a branch as transaction.TwoPhase uses it.
type committingBranch struct {
	s  *Transaction
	on *Branch
}

func (tx *Transaction) committing(b *Branch) *committingBranch {
	return &committingBranch{s: tx, on: b}
}

func (c *committingBranch) Shard() string { return c.s.client.ShardName(c.on.Shard) }

func (c *committingBranch) Send(sql string) {
	c.on.Tag = ""
	c.on.Start(sql)
}

func (c *committingBranch) Receive() transaction.Answer {
	err := c.on.ReceiveNoticed(true) // PREPARE TRANSACTION fires deferred triggers
	var refusal *lane.ServerError
	errors.As(err, &refusal)
	_, lost := err.(*lane.LostError)
	return transaction.Answer{Tag: c.on.Tag, Err: err, Refusal: (*wire.Error)(refusal), Lost: lost}
}

func (c *committingBranch) Prepared() { c.on.Begun = false }

func (c *committingBranch) Commit(ctx context.Context, gid string) error {
	return c.s.commitBranch(ctx, c.on, "", gid)
}

func (c *committingBranch) LeaveOver(sql string) {
	c.s.round.Bar() // a second run would wait for the locks of the prepared transaction
	c.s.cluster.Recovery.LeaveOver(c.Shard(), sql, c.s.client.User.ServerUser)
}

// asLoginUser sets the role of the backends back to the login user before they prepare: only the role that has prepared
// a transaction may commit it. Deferred constraints are checked before, by the role that wrote.
func (tx *Transaction) asLoginUser(branches []*Branch) error {
	changed := tx.Has(func(e transaction.Logged) bool { return mayChangeRole(e.SQL) })
	for _, name := range []string{"role", "session_authorization"} {
		if v, ok := tx.params.Settings.Get(name); ok && v != "none" {
			changed = true
		}
	}
	if !changed {
		return nil
	}
	for _, sql := range []string{FireDeferred, "RESET SESSION AUTHORIZATION", "RESET ROLE"} {
		for _, b := range branches {
			b.Query(sql, lane.QueryHidden)
			if err := b.ReceiveNoticed(sql == FireDeferred); err != nil {
				return err
			}
		}
	}
	for _, b := range branches {
		b.Conn.Settings = nil // unknown: the next use sets them again
		b.joined = nil
	}
	return nil
}

// mayChangeRole reports whether a statement may set the role. It may say yes for others.
func mayChangeRole(sql string) bool {
	sql = strings.ToLower(sql)
	return strings.Contains(sql, "role") || strings.Contains(sql, "authorization")
}

// closeUndecided closes the backends of a transaction whose outcome is not known.
func (tx *Transaction) closeUndecided(groups ...[]*Branch) {
	for _, b := range slices.Concat(groups...) {
		if b.InUse {
			b.Conn.Broken = b.Conn.Broken || b.Conn.Status != 'I'
			tx.set.Drop(b)
		}
	}
}
