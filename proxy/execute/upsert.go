package execute

import (
	"context"
	"strconv"

	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
)

// upsert runs a router.Upsert. Once each row has its shard, each shard gets all its rows in one statement: so PostgreSQL itself refuses to update a row twice.
func (x *executor) upsert(ctx context.Context, op router.Upsert, out *Sink) (string, error) {
	if !op.ByRow {
		if _, err := x.splitEarly(); err != nil {
			return "", err
		}
	}
	return x.shards.Transact(ctx, x.writeAll(), func() (_ string, err error) {
		state := x.shards.State()
		if x.Nested {
			state.Args.Keys = router.Keys{}
		}
		args := *state.Args // nested statements change them
		var placed []topology.ShardID
		if op.ByRow {
			args.Keys, args.LookUpCache = router.Keys{}, nil
			placed, err = x.placeValues(ctx, &args)
		} else {
			var fragments []Fragment
			if fragments, err = x.Fragments(state); err != nil {
				return "", err
			}
			if !state.Entries.Moves {
				if tag, taken, err := x.tryOwnShards(ctx, fragments, out); !taken {
					return tag, err
				}
			}
			placed, err = x.seek(ctx, fragments, out)
			state.Entries.Met = map[topology.KeyHash][]router.Entry{}
		}
		if err != nil {
			return "", err
		}
		*state.Args, state.Entries.Placed = args, placed
		defer func() { state.Entries.Placed = nil }()
		return x.sendWritten(ctx, nil, out, !op.ByRow) // a row that was sought may be gone by now
	})
}

// placeValues finds the shards of the rows by Conflicts.PlaceRows.
func (x *executor) placeValues(ctx context.Context, args *router.Args) ([]topology.ShardID, error) {
	pieces, refused := x.Template.Singly(args)
	if refused != nil {
		return nil, refused
	}
	return x.shards.PlaceRows(ctx, len(pieces), func(row int) (Fragment, error) {
		if pieces[row].Shard, refused = x.Template.RouteRow(x.shards.State().Snap, args, row); refused != nil {
			return Fragment{}, refused
		}
		alone, err := x.fragmentsOf(pieces[row : row+1])
		if err != nil {
			return Fragment{}, err
		}
		return alone[0], nil
	})
}

// tryOwnShards inserts each row on the shard of its key: usually the conflicting row is there, or does not exist.
func (x *executor) tryOwnShards(ctx context.Context, fragments []Fragment, out *Sink) (tag string, taken bool, err error) {
	describes := out.Describes
	var before *rowbuf.Buffer
	var counted rowbuf.Bounds
	if out.Rows != nil {
		before, counted = out.Rows.Clone(), *out.Rows.Bounds
	}
	tag, taken, err = x.shards.Try(ctx, func() (string, error) { return x.sendWritten(ctx, fragments, out, false) })
	if taken {
		if out.Describes = describes; before != nil {
			*out.Rows, *out.Rows.Bounds = *before, counted
		}
	}
	return tag, taken, err
}

// seek returns the shard for each new row, which is the shard of the row that it conflicts with.
// If ON CONFLICT sets the shard key, seek moves the conflicting row instead. fragments have the new rows on the shards of their own keys.
func (x *executor) seek(ctx context.Context, fragments []Fragment, out *Sink) ([]topology.ShardID, error) {
	seek, refused := x.Template.Seek(x.SQL)
	if refused != nil {
		return nil, refused
	}
	x.first = fragments[0].Shard
	if err := x.describeWrite(ctx, out); err != nil {
		return nil, err
	}
	holders, firsts, err := x.findHolders(ctx, &seek.Find)
	if err != nil {
		return nil, err
	}
	var placed []topology.ShardID
	for _, f := range fragments {
		for _, row := range f.Rows {
			placed = append(placed, make([]topology.ShardID, max(row+1-len(placed), 0))...)
			placed[row] = f.Shard
		}
	}
	return placed, x.shards.Settle(ctx, func() error {
		for row, own := range placed {
			holder, met := holders[row]
			if first, repeats := firsts[row]; repeats {
				placed[row] = placed[first]
				continue
			}
			if !met {
				continue
			}
			if placed[row], refused = x.Template.Meet(own, holder); refused != nil {
				return refused
			}
			if placed[row] == holder {
				continue
			}
			if _, err := x.runNested(ctx, &router.Subplan{Text: seek.Moves[row], Writes: true}, nil, asText, &Sink{}); err != nil {
				return err
			}
		}
		return nil
	})
}

// findHolders runs router.Seek.Find on all shards. Both results are indexed by the number of a new row:
// holders has the shard of the conflicting row, and firsts an earlier new row with the same values.
func (x *executor) findHolders(ctx context.Context, text *router.Text) (holders map[int]topology.ShardID, firsts map[int]int, err error) {
	find, err := x.fragment(0, text, nil, asText)
	if err != nil {
		return nil, nil, err
	}
	var fragments []Fragment
	for i, shard := range x.shards.State().Snap.Shards {
		if find.Shard, find.Into = topology.ShardID(i), rowbuf.Small(); shard.State != topology.ShardJoining {
			fragments = append(fragments, find)
		}
	}
	if err := x.shards.Collect(ctx, fragments); err != nil {
		return nil, nil, err
	}
	holders, firsts = map[int]topology.ShardID{}, map[int]int{}
	for _, f := range fragments {
		for _, found := range f.Into.Strings() {
			row, _ := strconv.Atoi(found[0]) // PostgreSQL has written them
			if first, _ := strconv.Atoi(found[1]); first != row {
				firsts[row] = first
			}
			if found[2] != "t" {
				continue
			}
			if _, twice := holders[row]; twice { // one is a copy, as key ranges move
				return nil, nil, router.Unmet()
			}
			holders[row] = f.Shard
		}
	}
	return holders, firsts, nil
}
