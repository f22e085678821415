package dispatch

import (
	"context"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/wire"
)

// spreadOver runs a SELECT by router.Finish.Spread: the rows of its temporary tables have been collected, and the shards of its other tables get them
// with the statement. The client has been sent the RowDescription.
func (s *Finisher) spreadOver(ctx context.Context, w *Finishing) error {
	_, formats := w.client()
	st, rest, err := s.overRows(w, w.f.Final(w.columns), formats)
	if err != nil {
		return err
	}
	bound := &session.BoundPortal{Statement: &backend.Statement{SQL: st.SQL, Types: st.Types}}
	if bound.Message, err = wire.ParseBind(append([]byte{0, 0}, rest...)); err != nil {
		return AsProtocol(err)
	}
	bound.Message.Types = st.Types
	q, shards, err := s.planOwn(ctx, st.SQL, &bound.Message)
	if err != nil {
		return err
	}
	own := &Finishing{T: q.Template, Shards: slices.Clone(shards), SQL: q.SQL, Bound: bound, Portal: w.Portal, into: w.into, told: true, bounds: w.bounds}
	switch {
	case len(shards) > 1 && q.Template.Finishes():
		err = s.Run(ctx, own)
		w.Merging, w.First = own.Merging, own.First
	case own.into != nil:
		err = s.pullResult(ctx, own, q)
	default:
		err = s.passRows(ctx, own, q)
		w.Merging = &session.Merging{} // without fronts: a further Execute gives no rows
	}
	w.lanes = slices.Clone(s.Lanes)
	return err
}

// passRows gives the client the rows of one shard after those of another.
func (s *Finisher) passRows(ctx context.Context, w *Finishing, q *router.Query) error {
	if err := s.several.claimAll(ctx, w.T, w.Shards, s.Tx.Open); err != nil {
		return err
	}
	parts, err := s.several.Fragments(w.T, w.Shards, q.SQL, w.Bound)
	if err != nil {
		return err
	}
	for i := range parts {
		parts[i].Restore = noPosition
	}
	tag, err := s.several.readInTurns(ctx, parts)
	if err == nil {
		s.Complete(tag)
	}
	return err
}
