package dispatch

import (
	"context"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
)

// compute makes or refreshes a materialized view over sharded tables (router.Computed), in one transaction over all shards.
func (s *Writer) compute(ctx context.Context, t *router.Template, shards []topology.ShardID, sql string, bound *session.BoundPortal) error {
	w := &Finishing{T: t, SQL: sql, Bound: bound}
	return s.inSteps(ctx, w, shards, func() (tag string, err error) {
		for i, step := range t.Computed {
			s.Stmt.Computes = i < len(t.Computed)-1
			bound, err := s.withParams(w, step.SQL)
			if err != nil {
				return "", err
			}
			if !step.Shards {
				if _, err := s.writeOwn(ctx, bound); err != nil {
					return "", err
				}
				continue
			}
			parts, err := s.several.parts(t, shards, step.SQL, bound)
			if err != nil {
				return "", err
			}
			if !t.Schema {
				tag, err = s.several.onAll(ctx, parts, nil)
			} else if tag, err = s.several.define(ctx, parts); err == nil {
				s.Stmt.Snap = s.Planner.AdoptLatestMap()
			}
			if err != nil {
				return "", err
			}
		}
		return tag, nil
	})
}
