package fence

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"shardproxy/internal/sqlstate"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// Install adds what the fence of a shard lacks, and mends what differs from st and the tables. It does so in one
// transaction, or changes nothing. What is right already is not touched.
//
// A fence whose epoch is above st.Epoch keeps its epoch and its ranges. A fence with the ranges of st keeps its
// epoch. A fence of an earlier epoch with other ranges is not changed, and the error is a *[BehindError].
//
// A table that the shard does not have is skipped. A table that is not in the list keeps its triggers, because it may
// have been created just now; [InstallAll] drops triggers that do not belong there. The role must own the tables, and
// the functions if there are some. To make the first fence it needs CREATE on the database.
//
// After ErrBusy, the caller should try again.
func Install(ctx context.Context, query inspect.Query, st State, tables []Table) error {
	if err := st.check(); err != nil {
		return err
	}
	return change(ctx, query, func(tx *transaction) error {
		_, _, err := tx.install(ctx, &st, tables, false)
		return err
	})
}

// install returns the epoch that the fence has afterwards, and whether it has changed anything. complete says that
// tables has all tables that need a fence.
func (tx *transaction) install(ctx context.Context, st *State, tables []Table, complete bool) (epoch topology.Epoch, changed bool, err error) {
	h, err := read(ctx, tx)
	if err != nil {
		return 0, false, err
	}
	if h.installed() && h.shard != st.Shard {
		return 0, false, &OtherShardError{Shard: st.Shard, Found: h.shard}
	}
	functionSQL, epoch, err := h.functionSQL(st)
	if err != nil {
		return 0, false, err
	}
	base := append(h.schemaSQL(), functionSQL...)
	if levels := h.levels; complete && levels.Adopting {
		levels.Adopting = false
		base = append(base, levels.StoreSQL())
	}
	if err := tx.run(ctx, base...); err != nil {
		if sqlstate.Of(err) == uniqueViolation { // in a system catalog: a proxy is creating the table of commits, or the schema, at this moment
			err = fmt.Errorf("%w: %w", ErrBusy, err)
		}
		return 0, false, err
	}
	gaps := append(h.gaps(tables), h.strays(tables, complete)...)
	var held []topology.TableName
	mend := make([]string, len(gaps))
	for i := range gaps {
		held, mend[i] = append(held, gaps[i].Table), gaps[i].mend
	}
	if len(functionSQL) > 0 && len(h.functions) > 0 { // see the end of prepareSet
		held = h.fenced(tables)
	}
	slices.SortFunc(held, topology.TableName.Compare)
	if err := tx.lock(ctx, slices.Compact(held)); err != nil {
		return 0, false, err
	}
	return epoch, len(base)+len(mend) > 0, tx.run(ctx, mend...)
}

// CommitsSQL creates the table that records the decisions of commits over several shards, if it is missing. The table
// is no part of the fence. But each shard must have it from the start, like the rest of the schema: a client that
// lists the tables of one shard may lock them on all shards.
const CommitsSQL = `CREATE SCHEMA IF NOT EXISTS shardproxy;
GRANT USAGE ON SCHEMA shardproxy TO PUBLIC;
CREATE TABLE IF NOT EXISTS shardproxy.commits (
	gid text PRIMARY KEY,
	at timestamptz NOT NULL DEFAULT pg_catalog.now(),
	aborted boolean NOT NULL DEFAULT false,
	participants text[] NOT NULL DEFAULT '{}'); -- the shards that were prepared
GRANT SELECT, INSERT ON shardproxy.commits TO PUBLIC`

// schemaSQL returns the SQL that creates the schema and its tables where they are missing, and grants PUBLIC its
// rights.
func (h *found) schemaSQL() (list []string) {
	if h.schema == missing {
		list = append(list, "CREATE SCHEMA IF NOT EXISTS "+Schema)
	}
	if h.schema != open {
		list = append(list, "GRANT USAGE ON SCHEMA "+Schema+" TO PUBLIC")
	}
	if h.table == missing {
		list = append(list,
			`CREATE TABLE shardproxy.fence ("only" boolean PRIMARY KEY DEFAULT true CHECK ("only"), epoch bigint NOT NULL, shard text NOT NULL)`)
	}
	if h.table != open {
		list = append(list, "GRANT SELECT ON shardproxy.fence TO PUBLIC")
	}
	if !h.commits {
		list = append(list, CommitsSQL)
	}
	return list
}

// functionSQL returns the SQL that changes the functions, and the row of shardproxy.fence, to st. If the fence is of
// a later map, the SQL keeps its epoch and ranges. functionSQL also returns the epoch that the fence has afterwards.
func (h *found) functionSQL(st *State) (list []string, epoch topology.Epoch, err error) {
	target := *st
	target.PlacesNull = st.PlacesNull || h.placesNull()
	owned, known := parseOwns(h.functions[ownsName].body)
	switch {
	case !h.installed():
	case h.epoch > st.Epoch && !known:
		return nil, 0,
			fmt.Errorf("function %s.%s is missing or was changed, and the map of epoch %d does not say what it was at epoch %d; try again with the later map",
				Schema, ownsName, st.Epoch, h.epoch)
	case h.epoch > st.Epoch:
		target.Epoch, target.Owned = h.epoch, owned
	case known:
		have := State{Epoch: h.epoch, Owned: owned}
		if b := have.behind(st); b != nil {
			return nil, h.epoch, b
		}
		if sameRanges(owned, st.Owned) {
			target.Epoch = h.epoch
		}
	}
	wanted := functions(&target)
	for i := range wanted {
		list = append(list, h.mendSQL(&wanted[i])...)
	}
	if !h.installed() || h.epoch != target.Epoch {
		list = append(list, rowSQL(&target))
	}
	return list, target.Epoch, nil
}

// mendSQL returns the SQL that creates or replaces one function and grants its rights, where that is needed.
func (h *found) mendSQL(f *function) (list []string) {
	have, there := h.functions[f.name]
	if !there || have.body != f.body || have.form != f.form {
		list = append(list, f.create())
	}
	if !there || !have.public {
		list = append(list, fmt.Sprintf("GRANT EXECUTE ON FUNCTION %s.%s(%s) TO PUBLIC", Schema, f.name, f.arguments))
	}
	return list
}

func rowSQL(st *State) string {
	return fmt.Sprintf(`INSERT INTO shardproxy.fence (epoch, shard)`+
		` VALUES (%d, %s) ON CONFLICT ("only") DO UPDATE SET epoch = excluded.epoch, shard = excluded.shard`,
		st.Epoch, topology.Literal(st.Shard))
}

// sameRanges compares the borders of ranges, not their Shard.
func sameRanges(a, b []topology.KeyRange) bool {
	return slices.EqualFunc(a, b, func(a, b topology.KeyRange) bool {
		return cmp.Or(cmp.Compare(a.Start, b.Start), cmp.Compare(a.End, b.End)) == 0
	})
}
