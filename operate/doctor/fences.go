package doctor

import (
	"context"
	"errors"

	"shardproxy/internal/progress"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// lookAtFences checks the fences of all shards that answer.
func (x *examination) lookAtFences(ctx context.Context, shards []shardVisit) {
	done := progress.Count(ctx, "checking fences", len(shards))
	onShard := func(ctx context.Context, shard topology.ShardID, f func(query inspect.Query) error) error {
		err := errSilent
		if shards[shard].answers() {
			err = x.OnNode(ctx, shards[shard].primary.node, f)
		}
		if !errors.Is(err, fence.ErrBusy) { // a busy shard is asked again
			done()
		}
		return err
	}
	x.judgeFences(fence.CheckAll(ctx, x.snap, onShard))
}

// errSilent is the error for a shard whose silence is a finding already.
var errSilent = errors.New("the shard does not answer")

func (x *examination) judgeFences(results []fence.Result) {
	fenced, bare := 0, 0
	for i := range results {
		switch {
		case results[i].Err != nil:
		case results[i].Epoch == 0:
			bare++
		default:
			fenced++
		}
	}
	if fenced == 0 && bare > 0 {
		x.notes.add(checkFences, Warning, "", "no shard has a fence: a proxy that hears of no changes can write where others do not look",
			"shardctl upgrade makes them.")
		return
	}
	for i := range results {
		r := &results[i]
		if r.Err != nil && !errors.Is(r.Err, errSilent) {
			x.notes.add(checkFences, Warning, r.Shard, "the fence could not be looked at: "+r.Err.Error(),
				"Repeat this; look at the rights of the service user.")
		}
		status := Error
		if r.Epoch > x.snap.Epoch {
			status = Warning // a move may be under way
		}
		for _, p := range r.Problems {
			if t := x.snap.Schema.Tables[p.Table]; t != nil && t.Problem != "" {
				continue // checkTables tells of this table
			}
			x.notes.add(checkFences, status, r.Shard, p.String(), p.Hint)
		}
	}
	x.notes.ok(checkFences, "%s as the map wants it", agree(fenced, "fence", "is", "are"))
}
