package dispatch

import (
	"context"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/wire"
)

// RunNested runs a nested statement: one that the proxy has made from the client's statement, or for a trigger. It runs within the
// client's transaction, by the same method as if the client had sent it. The result is its command tag.
func (s *Writer) RunNested(ctx context.Context, bound *session.BoundPortal) (string, error) {
	q, shards, err := s.finisher.planOwn(ctx, bound.Statement.SQL, &bound.Message)
	if err != nil {
		return "", err
	}
	t := q.Template
	if err := s.Temporary.Reached(t, shards); err != nil {
		return "", err
	}
	s.Planner.SetArgs(q.SQL, q.Literals, &bound.Message)
	w := &Finishing{T: t, Shards: shards, SQL: q.SQL, Bound: bound, nested: true}
	run := s.methodOf(t, len(shards))
	if run == nil || s.Planner.FitsOneShard(t, shards) {
		run = s.writeNestedParts
	} else {
		s.Stmt.Args.Keys = router.Keys{}
	}
	if t.Kind == router.All && t.Traits.Write {
		if err := s.several.expectCascades(ctx, shards); err != nil {
			return "", err
		}
	}
	return s.several.sparingCopies(func() (string, error) {
		err := run(ctx, w)
		return w.tag, err
	})
}

// writeNestedParts has each shard run its part of a nested statement.
func (s *Writer) writeNestedParts(ctx context.Context, w *Finishing) error {
	parts, err := s.partsOf(w)
	if err != nil {
		return err
	}
	switch {
	case w.T.Kind == router.All:
		w.tag, err = s.several.onAllAlike(ctx, w.T, parts)
	case len(w.T.Effects.Lends) > 0:
		w.tag, err = s.several.lending(ctx, w.T, parts)
	default:
		w.tag, err = s.several.writeParts(ctx, w.T, parts)
	}
	return err
}

// partsOf returns what each shard is sent for a statement. The errors of a nested statement lose their position, as the client does not have its text.
func (s *Writer) partsOf(w *Finishing) ([]Part, error) {
	parts, err := s.several.Fragments(w.T, w.Shards, w.SQL, w.Bound)
	if w.nested {
		for i := range parts {
			parts[i].Restore = noPosition
		}
	}
	return parts, err
}

// writeOver runs the statement of gatherFirst over the collected rows, on the shards of the table that it changes.
func (s *Writer) writeOver(ctx context.Context, w *Finishing) error {
	_, formats := w.client()
	st, rest, err := s.finisher.overRows(w, w.f.Final(w.columns), formats)
	if err != nil {
		return err
	}
	message, err := wire.ParseBind(append([]byte{0, 0}, rest...))
	if err != nil {
		return AsProtocol(err)
	}
	message.Types = st.Types
	w.tag, err = s.RunNested(ctx, &session.BoundPortal{Message: message, Statement: &backend.Statement{SQL: st.SQL, Types: st.Types}})
	w.lanes = slices.Clone(s.Lanes)
	return err
}
