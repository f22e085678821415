package execute

import (
	"context"

	"shardproxy/router"
	"shardproxy/wire"
)

// A row may change its shard between its look-up and the scan or subplan that reads it. That part of the statement then runs again
// (docs/decisions/0062-a-statement-follows-rows-that-change-their-shard.md).

// ErrRelocated is the error of a statement that may have missed a row, and cannot run again.
var ErrRelocated error = wire.Errorf(wire.CodeSerializationFailure, "could not serialize access: a concurrent update has moved rows to another shard").
	WithHint("Run the transaction again.")

// RelocationStates has the last answers of shards to the question for relocations, by tables and shard.
type RelocationStates map[string]string

// recordTrail records in trail the shards that entries of global indexes point to, until stop is called.
func (x *executor) recordTrail(trail *router.Trail) (stop func()) {
	entries := x.shards.State().Entries
	outer := entries.Trail
	*trail, entries.Trail = router.Trail{}, trail
	return func() { entries.Trail = outer }
}

// scanFollowing calls scan until no scan can have missed a row.
func (g *gathering) scanFollowing(ctx context.Context, scan func() error) error {
	for {
		if g.missed {
			if err := g.locateScansAgain(ctx); err != nil {
				return err
			}
		}
		err := scan()
		var doubted []router.Trail
		for i := 0; i < len(g.trails) && err == nil; i++ {
			if g.trails[i].MayLack(g.sources[i].Rows) {
				doubted = append(doubted, g.trails[i])
			}
		}
		if doubted == nil {
			return err
		}
		if g.missed, err = g.shards.MissedRows(ctx, doubted, false, &g.states); !g.missed || err != nil {
			return err
		}
	}
}

// locateScansAgain finds the shards of the scans by new look-ups. The statement cannot be planned anew by now.
func (g *gathering) locateScansAgain(ctx context.Context) error {
	entries := g.shards.State().Entries
	entries.Known = nil
	err := g.locate(ctx, g.locateScans)
	if entries.Unclear && len(entries.Joined) > 0 { // a scan can run on one shard only
		entries.Take()
		entries.Joined, entries.Everywhere = nil, false
		err = g.locateScans()
	}
	if err == error(router.LookUp) {
		return ErrRelocated
	}
	return err
}
