package dispatch

import (
	"context"
	"slices"

	"shardproxy/router"
	"shardproxy/router/copydata"
	"shardproxy/wire"
)

// copied has the parts of COPY (query) TO STDOUT around the query.
type copied struct {
	stmt         *router.CopyStmt
	before, tail string // text in front of the query, and behind it
}

// copyQuery runs COPY (query) TO STDOUT, where the query may need several shards.
func (s *Copier) copyQuery(ctx context.Context, c *router.CopyStmt, sql string) error {
	text, around := InPlace(sql, c.Query), &copied{c, sql[:c.Query.Start], sql[c.Query.End:]}
	t, err := s.Planner.Template(ctx, text)
	if err != nil {
		return err
	}
	switch {
	case t.Kind == router.Reject && t.Refusal.Reason != nil:
		return t.Refusal.Reason
	case t.Traits.Write:
		return wire.Errorf(wire.CodeFeatureNotSupported, "COPY of a query that writes or locks on several shards is not supported").
			WithHint("Run the query by itself.")
	}
	shards, err := s.Planner.Destination(t, text)
	if err != nil {
		return err
	}
	switch shards = slices.Clone(shards); {
	case s.Planner.FitsOneShard(t, shards):
		return s.several.RunOn(ctx, shards[0], sql, false)
	case t.Finishes():
		if !copydata.SafeEncoding(s.Parameters.ClientEncoding()) {
			return wire.Errorf(wire.CodeFeatureNotSupported, "COPY of a query over several shards is not supported in encoding %s", s.Parameters.ClientEncoding()).
				WithHint("SET client_encoding = 'UTF8'.")
		}
		return s.finisher.Run(ctx, &Finishing{T: t, Shards: shards, SQL: text, copied: around})
	case !t.Routing.Combine:
		return t.Refusal.Reason
	}
	if err := s.CheckEpochs(shards); err != nil {
		return err
	}
	if err := s.Quota.BeginScatter(ctx, t, shards); err != nil {
		return err
	}
	parts, err := s.several.Fragments(t, shards, text, nil)
	if err != nil {
		return err
	}
	blanks := len(text) - (c.Query.End - c.Query.Start) // InPlace has put them in front of the query, one for each character there
	for i := range parts {
		parts[i].SQL = around.before + parts[i].SQL[blanks:] + around.tail
	}
	return s.copyOut(ctx, c, parts)
}
