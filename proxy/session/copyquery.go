package session

import (
	"context"
	"slices"

	"shardproxy/router"
)

// copyCommand is the COPY (query) TO STDOUT around a request.
type copyCommand struct {
	template *router.Template
	sql      string
}

// runCopyQuery routes and executes the query of a COPY.
func (s *runner) runCopyQuery(ctx context.Context, whole *router.Template, sql string) error {
	text := whole.Utility.Copy.Query.InPlace(sql)
	t, err := s.template(ctx, text)
	if err != nil {
		return err
	}
	if t.Kind == router.Reject && t.Refusal.Reason != nil {
		return t.Refusal.Reason
	}
	r := s.textRequest(t, text)
	r.copy = &copyCommand{whole, sql}
	var to route
	err = s.locate.LookedUp(ctx, func() (err error) {
		to, err = s.route(ctx, &r)
		return err
	})
	if err != nil {
		return err
	}
	to.shards, s.stmt.Tables = slices.Clone(to.shards), whole.Tables
	s.constraints.ExpectConflicts(t)
	return s.execute(ctx, &r, to)
}
