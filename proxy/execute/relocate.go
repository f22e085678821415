package execute

import (
	"context"
	"maps"
	"slices"
	"strconv"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// ErrMovingRights refuses an UPDATE of the shard key for a role that may not move the rows.
var ErrMovingRights = wire.Errorf(wire.CodeFeatureNotSupported, "a row would have to move to another shard with privileges that the role does not have").
	WithHint("Grant SELECT, INSERT and DELETE on the table, and on tables whose rows live with its rows.")

// rowsByShard holds the rows that each shard gets for one text.
type rowsByShard map[topology.ShardID]*rowbuf.Buffer

func (r rowsByShard) add(shard topology.ShardID, rows *rowbuf.Buffer) {
	if r[shard] == nil {
		r[shard] = &rowbuf.Buffer{}
	}
	for row := range rows.All() {
		r[shard].Append(row...)
	}
}

// relocate runs a router.Relocate: see docs/decisions/0016-writes-in-several-steps.md.
func (x *executor) relocate(ctx context.Context, op *router.Relocate, out *Sink) (string, error) {
	return x.transact(ctx, x.writeAll(), func() (string, error) {
		x.first = x.Shards[0]
		if err := x.describeWrite(ctx, out); err != nil {
			return "", err
		}
		undo, err := x.exceedPrivileges(ctx, ErrMovingRights)
		if err != nil {
			return "", err
		}
		defer undo()
		found, err := x.lockRows(ctx, op)
		if err != nil {
			return "", err
		}
		var moves []Move
		if err := x.locate(ctx, func() (err error) { moves, err = x.movesOf(op, found); return err }); err != nil {
			return "", err
		}
		rows, err := x.move(ctx, op, moves, out)
		if err != nil {
			return "", err
		}
		return "UPDATE " + strconv.FormatInt(rows, 10), x.shards.Answer(out, nil)
	})
}

// lockRows reads and locks the matching rows. It returns one fragment for each shard, whose Into has the rows.
func (x *executor) lockRows(ctx context.Context, op *router.Relocate) ([]Fragment, error) {
	keyDefault := ""
	if op.Default != "" {
		rows, err := x.askText(ctx, x.first, &router.Text{SQL: op.Default}, false)
		if err != nil {
			return nil, err
		}
		for _, row := range rows {
			keyDefault = row[0]
		}
	}
	described := *x.client()
	described.Types = x.params
	read, _, err := x.shards.Nest(ctx, Nested{Prepared: &backend.Statement{SQL: op.Read}, Bind: &described, Query: true})
	if err != nil {
		return nil, err
	}
	found, err := read.Fragments(x.shards.State())
	for i := 0; i < len(found) && err == nil; i++ {
		shard, text := found[i].Shard, op.Reading(found[i].SQL, keyDefault)
		found[i], err = x.fragment(shard, &text, nil, asText)
		if found[i].Into, found[i].Effect = (&rowbuf.Buffer{Bounds: &x.bounds}), Locks; err == nil {
			err = x.lockTable(ctx, shard)
		}
	}
	if err != nil {
		return nil, err
	}
	return found, x.shards.Collect(ctx, found)
}

// movesOf sorts the rows by their old and their new shard. router.LookUp says that entries are missing for some rows.
func (x *executor) movesOf(op *router.Relocate, found []Fragment) (moves []Move, unknown error) {
	snap, args := x.shards.State().Snap, x.routeArgs(nil)
	for _, f := range found {
		byOwner := rowsByShard{}
		for row := range f.Into.All() {
			to, refused := op.Owner(snap, row[1][4:], rowbuf.IsNull(row[1]), f.Shard, args)
			if refused == router.LookUp {
				unknown = refused
			} else if refused != nil {
				return nil, refused
			}
			if byOwner[to] == nil {
				byOwner[to] = &rowbuf.Buffer{}
			}
			byOwner[to].Append(row...)
		}
		for _, to := range slices.Sorted(maps.Keys(byOwner)) {
			moves = append(moves, Move{f.Shard, to, byOwner[to]})
		}
	}
	return moves, unknown
}

// move writes the rows, and counts them. It inserts the rows that change their shard, updates those that stay, and deletes those that have left. In this
// order a new row violates the same unique constraints as on a single server that happens to write the new row first.
func (x *executor) move(ctx context.Context, op *router.Relocate, moves []Move, out *Sink) (rows int64, err error) {
	leaves, cascades := slices.ContainsFunc(moves, func(m Move) bool { return m.From != m.To }), false
	if leaves {
		if cascades, err = x.shards.PrepareMove(ctx, op.Table, moves); err != nil {
			return 0, err
		}
	}
	inserts, updates, deletes := rowsByShard{}, rowsByShard{}, rowsByShard{}
	for _, m := range moves {
		if m.From == m.To || cascades {
			updates.add(m.From, m.Locations())
		} else {
			inserts.add(m.To, m.rows.Project(0, 1))
			deletes.add(m.From, m.Locations())
		}
	}
	if len(moves) == 0 && op.Table.Triggers { // triggers FOR EACH STATEMENT fire without a row, too
		updates[x.first] = &rowbuf.Buffer{}
	}
	inserted, err := x.writeRows(ctx, &op.Insert, inserts, 1, op.Table, out)
	if err != nil {
		return 0, err
	}
	updated, err := x.writeRows(ctx, &op.Update, updates, 2, nil, out)
	if err == nil && leaves {
		err = x.shards.Carry(ctx, op.Table, moves)
	}
	if err == nil {
		_, err = x.writeRows(ctx, &op.Delete, deletes, 2, nil, nil)
	}
	if err == nil && leaves {
		err = x.shards.FinishMove(ctx, moves)
	}
	return inserted + updated, err
}

// writeRows runs a text on the shards that have rows for it, and returns how many rows it has written. into is the table if the rows come from other
// shards. out is nil for a text without RETURNING.
func (x *executor) writeRows(ctx context.Context, text *router.Text, rows rowsByShard, columns int, into *topology.Table, out *Sink) (int64, error) {
	if len(rows) == 0 {
		return 0, nil
	}
	b, formats := Batch{Order: ErrorsFirst, Writes: true}, x.formats()
	if out == nil {
		out, formats = &Sink{}, asText
	}
	for _, shard := range slices.Sorted(maps.Keys(rows)) {
		f, err := x.fragment(shard, text, rows[shard].Arrays(columns), formats)
		if err != nil {
			return 0, err
		}
		if into != nil && len(x.shards.State().copiesOn(shard)) > 0 {
			f.Restore = doubtConflict(into.KeyColumn())
		}
		b.Fragments = append(b.Fragments, f)
	}
	tag, err := x.shards.Send(ctx, b, out)
	_, written, _ := wire.SplitTag(tag)
	return written, err
}

// doubtConflict is Fragment.Restore for a shard that may have copies of rows. A unique constraint may find such a copy:
// then the error asks the client to run the transaction again. A constraint with the shard key finds only rows that the shard owns, so its error stays.
func doubtConflict(key string) func(*wire.Error) {
	return func(e *wire.Error) {
		e.Position = 0
		if e.Code == wire.CodeUniqueViolation && !slices.Contains(e.KeyColumns(), key) {
			e.Code, e.Hint = wire.CodeSerializationFailure, "Key ranges have moved, and the other row may be a copy that is not removed yet. "+
				"Run the transaction again when the move has ended (shardctl finish)."
		}
	}
}
