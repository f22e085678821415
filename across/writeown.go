package across

import (
	"context"
	"slices"

	"shardproxy/backend"
	"shardproxy/router"
	"shardproxy/session"
	"shardproxy/wire"
)

// writeOwn runs a write that the proxy has made from the client's statement, within its transaction, and gives the
// command tag.
func (s *Writer) writeOwn(ctx context.Context, bound *session.BoundPortal) (string, error) {
	q, shards, err := s.finisher.planOwn(ctx, bound.Statement.SQL, &bound.Message)
	if err != nil {
		return "", err
	}
	switch t := q.Template; {
	case t.MovesRows(len(shards)):
		r, refused := t.Rekey(q.SQL)
		if refused != nil {
			return "", refused
		}
		return s.moveRows(ctx, &Finishing{T: t, SQL: q.SQL, Bound: bound}, r, shards[0])
	case t.Replays():
		r, refused := t.Replay(q.SQL)
		if refused != nil {
			return "", refused
		}
		return s.replaySteps(ctx, &Finishing{T: t, SQL: q.SQL, Bound: bound}, r, shards)
	case t.Staged() && len(shards) > 1:
		stages, refused := s.Cluster.Router.Stages(s.Stmt.Snap, s.Parameters.Env, t, q.SQL)
		if refused != nil {
			return "", refused
		}
		return s.runEach(ctx, &staging{Finishing: Finishing{T: t, SQL: q.SQL, Bound: bound}, stages: stages.List}, shards[0])
	case t.Feeds() && (len(shards) > 1 || t.Kind != router.Keyed):
		w, from, err := s.feedingOf(ctx, t, q.SQL, bound)
		if err != nil {
			return "", err
		}
		return s.feed(ctx, w, from)
	}
	s.Planner.SetArgs(q.SQL, q.Literals, &bound.Message)
	if q.Template.PlacesByRow(&s.Stmt.Entries) {
		if err := s.placeValues(ctx, q.Template, bound); err != nil {
			return "", err
		}
	}
	parts, err := s.several.parts(q.Template, shards, q.SQL, bound)
	s.Stmt.Entries.Placed = nil
	if err != nil {
		return "", err
	}
	for i := range parts {
		parts[i].Restore = noPosition
	}
	if q.Template.Kind == router.All {
		return s.several.onAll(ctx, parts, nil)
	}
	switch t := q.Template; {
	case len(t.Lends) > 0:
		return s.several.lending(ctx, t, parts)
	case t.LocksInTurn(), t.Kind == router.Insert && t.InTurn():
		return s.several.inTurn(ctx, parts, false)
	case t.Kind == router.Insert && t.Returns:
		return s.several.interleaved(ctx, parts)
	}
	return s.several.scatter(ctx, parts, true, false)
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
	w.tag, err = s.writeOwn(ctx, &session.BoundPortal{Message: message, Statement: &backend.Statement{SQL: st.SQL, Types: st.Types}})
	w.lanes = slices.Clone(s.Lanes)
	return err
}
