package fence

import (
	"context"
	"time"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// Set changes the fence of a shard to st. When it returns, no write that was planned with an older map still runs,
// and none can begin. It works in one transaction, or changes nothing. It waits for writers of the tables, and makes
// new writers wait, for 0.3 s at most. Then it returns ErrBusy, and the caller should try again until a deadline.
//
// The epoch never falls: the error for that is *EpochError. At the same epoch the ranges may change, because a move
// narrows one shard and widens another at the epoch of the next map. If one of the tables lacks triggers, the error
// is *IncompleteError. Set locks all tables that have triggers, also those that are not in the list. For a shard
// without a fence, the error is ErrNotInstalled.
func Set(ctx context.Context, query inspect.Query, st State, tables []Table) error {
	p, err := Prepare(ctx, query, st, tables)
	if err != nil {
		return err
	}
	return p.Commit(ctx)
}

// Prepared is a change of the fence that only lacks the lock and the commit. It keeps a transaction open, so its
// connection must not be used for other writes before Commit or Undo. Other changes of the fence get ErrBusy
// meanwhile. If the server hears nothing for IdleMax, it ends the transaction, so that a lost caller blocks nobody.
type Prepared struct {
	tx     *transaction
	tables []topology.TableName // to lock
}

// IdleMax is how long a prepared change may wait for its Commit.
const IdleMax = 5 * time.Second

// Prepare does the part of Set that does not hold up writers.
func Prepare(ctx context.Context, query inspect.Query, st State, tables []Table) (*Prepared, error) {
	if err := st.check(); err != nil {
		return nil, err
	}
	p := &Prepared{tx: &transaction{query: query}}
	err := p.tx.run(ctx, beginChange...)
	if err == nil {
		p.tables, err = p.tx.prepareSet(ctx, &st, tables)
	}
	if err != nil {
		return nil, p.tx.giveUp(ctx, err)
	}
	return p, nil
}

// Commit locks the tables, waits for running writers as Set does, and commits. After an error, either the change was
// undone, or it was committed and the answer was lost.
func (p *Prepared) Commit(ctx context.Context) error {
	if err := p.tx.lockAndCommit(ctx, p.tables); err != nil {
		return p.tx.giveUp(ctx, err)
	}
	return nil
}

// CommitUnlocked commits without waiting for running writers. That is correct if the shard only gains ranges: all
// rows that these writers were planned to write belong to the shard before and after.
func (p *Prepared) CommitUnlocked(ctx context.Context) error {
	p.tables = nil
	return p.Commit(ctx)
}

// Undo rolls the change back.
func (p *Prepared) Undo(ctx context.Context) { p.tx.rollback(ctx) }

// prepareSet changes the functions and the row of the fence in the open transaction, and returns the tables to lock
// before the commit.
func (tx *transaction) prepareSet(ctx context.Context, st *State, tables []Table) ([]topology.TableName, error) {
	h, err := read(ctx, tx)
	switch {
	case err != nil:
		return nil, err
	case !h.installed():
		return nil, ErrNotInstalled
	case h.shard != st.Shard:
		return nil, &OtherShardError{Shard: st.Shard, Found: h.shard}
	case h.epoch > st.Epoch:
		return nil, &EpochError{Shard: st.Shard, Fence: h.epoch, Wanted: st.Epoch}
	}
	if gaps := h.gaps(tables); len(gaps) > 0 {
		return nil, &IncompleteError{Problems: problems(gaps)}
	}
	var statements []string
	target := *st
	target.PlacesNull = st.PlacesNull || h.placesNull()
	wanted := functions(&target)
	for i := range wanted {
		statements = append(statements, h.mendSQL(&wanted[i])...)
	}
	if h.epoch != st.Epoch {
		statements = append(statements, rowSQL(st))
	}
	// The bodies of the fence functions are replaced before the tables are locked: other sessions see the new bodies
	// only after the commit, so they may write until then. At the commit, no transaction that wrote under an old body
	// may be running. With 16,384 ranges, this order saves writers a wait of 60 ms.
	return h.fenced(tables), tx.run(ctx, statements...)
}
