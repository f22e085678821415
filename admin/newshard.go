package admin

import (
	"context"
	"errors"

	"shardproxy/admin/form"
	"shardproxy/operate/join"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
	"shardproxy/wire"
)

// Joiner makes a database a shard of the cluster, and removes the first one: see join.Joiner. Its refusals are *join.Refusal.
type Joiner interface {
	Add(ctx context.Context, shard topology.Shard, who catalog.Actor, note func(string)) (*topology.Snapshot, error)
	RemoveFirst(ctx context.Context, name string, who catalog.Actor, note func(string)) (*topology.Snapshot, error)
}

// readAddShard reads ADD SHARD. The command has no time limit, because copying the reference tables may take long.
// The client can cancel it.
func readAddShard(a *arguments) (reply, *wire.Error) {
	typed := take[form.AddShard](a)
	c := topology.AddShard{Shard: topology.Shard{Name: typed.Shard}}
	role := topology.Primary
	for _, n := range typed.Nodes {
		c.Shard.Nodes = append(c.Shard.Nodes, as(role, n))
		role = topology.Replica
	}
	return func(ctx context.Context, s *session) ([][]any, *wire.Error) {
		if s.console.cfg.Joiner == nil {
			return nil, errFixedTopology()
		}
		return s.changeShards(ctx, c, "added", func(ctx context.Context) (*topology.Snapshot, error) {
			return s.console.cfg.Joiner.Add(ctx, c.Shard, s.actor(), s.notify)
		})
	}, a.done()
}

// changeShards runs work of the Joiner that ends in a change of the map. done completes the error text "the shard was not …".
func (s *session) changeShards(
	ctx context.Context, c topology.Change, done string, work func(context.Context) (*topology.Snapshot, error),
) ([][]any, *wire.Error) {
	before := s.console.src.Snapshot()
	var snap *topology.Snapshot
	err := s.patiently(ctx, func(ctx context.Context) (err error) {
		snap, err = work(ctx)
		return err
	})
	var refused *join.Refusal
	switch {
	case err == nil:
		s.log("topology changed", "change", c.String(), snap.Epoch, nil)
		return [][]any{{int64(snap.Epoch), c.String()}}, nil
	case errors.As(err, &refused):
		return nil, wire.Errorf(refused.Code, "%s", refused.Message).WithHint("%s", refused.Hint)
	case errors.Is(err, errCanceled), errors.Is(err, errClientGone):
		return nil, wire.Errorf(wire.CodeQueryCanceled, "the shard was not %s: %v", done, err).
			WithHint("Repeat the command: it goes on from what there is.")
	}
	return nil, changeError(before, c, err)
}
