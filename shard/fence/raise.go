package fence

import (
	"context"
	"fmt"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// Raise makes the fence refuse maps older than epoch. It does not change which keys the shard owns. When it returns,
// no write to the given tables that was planned with such a map still runs. Other tables are not locked, because a
// write to them by an older map is still correct. Raise works in one transaction, or changes nothing. A fence of this
// epoch or a later one stays as it is.
//
// After ErrBusy, the caller should try again. Other errors are ErrNotInstalled for a shard without a fence, and
// *IncompleteError for tables that lack triggers.
func Raise(ctx context.Context, query inspect.Query, epoch topology.Epoch, tables []Table) error {
	return change(ctx, query, func(tx *transaction) error {
		h, err := read(ctx, tx)
		switch {
		case err != nil:
			return err
		case !h.installed():
			return ErrNotInstalled
		}
		if gaps := h.gaps(tables); len(gaps) > 0 {
			return &IncompleteError{Problems: problems(gaps)}
		}
		names := make([]topology.TableName, len(tables))
		for i := range tables {
			names[i] = tables[i].TableName
		}
		if h.epoch >= epoch { // the change to this epoch may not have waited for running writes: see CommitUnlocked
			return tx.lock(ctx, names)
		}
		owned, known := parseOwns(h.functions[ownsName].body)
		if !known {
			return fmt.Errorf("function %s.%s is missing or was changed; shardctl fence install mends it", Schema, ownsName)
		}
		st := State{Shard: h.shard, Epoch: epoch, Owned: owned, PlacesNull: h.placesNull()}
		statements := []string{rowSQL(&st)}
		wanted := functions(&st)
		for i := range wanted {
			statements = append(statements, h.mendSQL(&wanted[i])...)
		}
		if err := tx.run(ctx, statements...); err != nil {
			return err
		}
		return tx.lock(ctx, names)
	})
}
