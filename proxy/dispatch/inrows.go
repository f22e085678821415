package dispatch

import (
	"context"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// inSteps runs a write that consists of several statements of the proxy's own, in one transaction over the shards.
// steps runs them, and gives the command tag.
func (s *Writer) inSteps(ctx context.Context, w *Finishing, shards []topology.ShardID, steps func() (string, error)) error {
	return s.transact(ctx, w, shards, func() (string, error) {
		tag, err := steps()
		if w.nested { // the outer statement ends the work of the lanes
			return tag, err
		}
		w.lanes = slices.Clone(s.Lanes)
		if err != nil {
			return "", s.several.giveUp(ctx, w, err)
		}
		return tag, s.several.SyncLanes(w.lanes)
	})
}

// ownPart makes the part for a shard from SQL of the proxy's own. Its parameters are some of the client's, and then
// the arrays. formats are the result formats, as in Bind.
func (s *Finisher) ownPart(w *Finishing, shard topology.ShardID, n router.Numbered, arrays [][]byte, formats []byte) (Part, error) {
	client := &wire.Bind{}
	if w.Bound != nil {
		client = &w.Bound.Message
	}
	types := withArrays(s.typesOf(w, n.Params), len(arrays))
	bind, err := client.With(nil, n.Params, arrays, formats)
	if err != nil {
		return Part{}, AsProtocol(err)
	}
	return Part{
		Shard: shard, statement: &backend.Statement{SQL: n.SQL, Types: types}, bind: bind,
		Restore: noPosition,
	}, nil
}
