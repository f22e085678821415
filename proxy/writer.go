package proxy

import (
	"context"
	"slices"
	"strings"

	"shardproxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// writer runs statements that go to more than one shard. Many writes take several steps, because their rows are read on
// other shards than those that store them.
type writer struct {
	*core
	several   *several
	sequences *sequences
	finisher  *finisher
}

// run runs a statement on more than one shard. A write is one transaction over all of them. bind is the client's Bind
// message, nil in the simple protocol.
func (s *writer) run(ctx context.Context, t *router.Template, shards []topology.ShardID, sql string, bind *boundPortal) error {
	if len(shards) == 1 && (s.borrows(t, shards[0]) || s.stmt.tells && s.planner.fitsOneShard(t, shards)) {
		p := part{shard: shards[0], sql: sql}
		if bind != nil {
			p.statement, p.bind, p.heads = bind.statement, bind.message.Rest, bind.heads
		}
		return s.several.telling(ctx, t, p)
	}
	if t.Roles {
		var err error
		if shards, err = s.planner.servers(ctx, shards); err != nil {
			return err
		}
	}
	if t.Plans != 0 {
		return s.several.explainShards(ctx, t, shards, sql, bind)
	}
	keys := s.stmt.args.Keys
	if t.Write { // the steps of the write may concern other keys than those in the client's text
		s.stmt.args.Keys = router.Keys{}
	}
	if t.Places != nil {
		return s.changePlace(ctx, t, slices.Clone(shards), strings.Clone(sql), bind)
	}
	if t.Staged() {
		return s.runStages(ctx, t, slices.Clone(shards), strings.Clone(sql), bind)
	}
	if t.Finishes() {
		return s.finisher.run(ctx, &finishing{t: t, shards: slices.Clone(shards), sql: strings.Clone(sql), bound: bind})
	}
	if t.GathersFirst() {
		return s.gatherFirst(ctx, t, shards, sql, bind)
	}
	if t.MovesRows(len(shards)) {
		return s.rekey(ctx, t, slices.Clone(shards), strings.Clone(sql), bind)
	}
	if t.Replays() {
		return s.replay(ctx, t, slices.Clone(shards), strings.Clone(sql), bind)
	}
	if t.Extends != nil {
		return s.addColumns(ctx, t, slices.Clone(shards), strings.Clone(sql), bind)
	}
	if t.Computed != nil {
		return s.compute(ctx, t, slices.Clone(shards), strings.Clone(sql), bind)
	}
	if t.Filling != nil {
		return s.createFilled(ctx, t, slices.Clone(shards), strings.Clone(sql), bind)
	}
	if t.Feeds() {
		return s.runFeed(ctx, t, strings.Clone(sql), bind)
	}
	if t.Leaves != nil && s.tx.own == nil {
		if err := s.holdLeaving(ctx, t.Leaves, shards); err != nil {
			return err
		}
	}
	s.stmt.args.Keys = keys
	return s.several.runParts(ctx, t, shards, func() ([]part, error) { return s.several.parts(t, shards, sql, bind) })
}

// inSteps runs a write that consists of several statements of the proxy's own, in one transaction over the shards.
// steps runs them, and gives the command tag.
func (s *writer) inSteps(ctx context.Context, w *finishing, shards []topology.ShardID, steps func() (string, error)) error {
	s.stmt.unanswered = s.client.Given()
	if err := s.several.claimAll(ctx, w.t, shards, true); err != nil {
		return err
	}
	tag, err := s.several.atomically(ctx, func() (string, error) {
		tag, err := steps()
		w.lanes = slices.Clone(s.lanes)
		if err != nil {
			return "", s.several.giveUp(ctx, w, err)
		}
		return tag, s.several.syncLanes(w.lanes)
	})
	if err != nil {
		return err
	}
	s.complete(tag)
	return nil
}

// gatherFirst runs an UPDATE or DELETE that reads rows of other shards than those whose rows it changes. The proxy
// collects the rows to read, and each shard runs the statement over all of them.
func (s *writer) gatherFirst(ctx context.Context, t *router.Template, shards []topology.ShardID, sql string, bind *boundPortal) error {
	s.stmt.unanswered = s.client.Given()
	tag, err := s.several.atomically(ctx, func() (string, error) {
		w := &finishing{t: t, shards: slices.Clone(shards), sql: strings.Clone(sql), bound: bind, over: s.writeOver}
		err := s.finisher.run(ctx, w)
		return w.tag, err
	})
	if err != nil {
		return err
	}
	s.complete(tag)
	return nil
}

// writeOver runs the statement of gatherFirst over the collected rows, on the shards of the table that it changes.
func (s *writer) writeOver(ctx context.Context, w *finishing) error {
	_, formats := w.client()
	st, rest, err := s.finisher.overRows(w, w.f.Final(w.columns), formats)
	if err != nil {
		return err
	}
	message, err := wire.ParseBind(append([]byte{0, 0}, rest...))
	if err != nil {
		return asProtocol(err)
	}
	message.Types = st.Types
	w.tag, err = s.writeOwn(ctx, &boundPortal{message: message, statement: &backend.Statement{SQL: st.SQL, Types: st.Types}})
	w.lanes = slices.Clone(s.lanes)
	return err
}

// writeOwn runs a write that the proxy has made from the client's statement, within its transaction, and gives the
// command tag.
func (s *writer) writeOwn(ctx context.Context, bound *boundPortal) (string, error) {
	q, shards, err := s.finisher.planOwn(ctx, bound.statement.SQL, &bound.message)
	if err != nil {
		return "", err
	}
	switch t := q.Template; {
	case t.MovesRows(len(shards)):
		r, refused := t.Rekey(q.SQL)
		if refused != nil {
			return "", refused
		}
		return s.moveRows(ctx, &finishing{t: t, sql: q.SQL, bound: bound}, r, shards[0])
	case t.Replays():
		r, refused := t.Replay(q.SQL)
		if refused != nil {
			return "", refused
		}
		return s.replaySteps(ctx, &finishing{t: t, sql: q.SQL, bound: bound}, r, shards)
	case t.Staged() && len(shards) > 1:
		stages, refused := s.cluster.router.Stages(s.stmt.snap, s.parameters.env, t, q.SQL)
		if refused != nil {
			return "", refused
		}
		return s.runEach(ctx, &staging{finishing: finishing{t: t, sql: q.SQL, bound: bound}, stages: stages.List}, shards[0])
	case t.Feeds() && (len(shards) > 1 || t.Kind != router.Keyed):
		w, from, err := s.feedingOf(ctx, t, q.SQL, bound)
		if err != nil {
			return "", err
		}
		return s.feed(ctx, w, from)
	}
	s.planner.setArgs(q.SQL, q.Literals, &bound.message)
	parts, err := s.several.parts(q.Template, shards, q.SQL, bound)
	if err != nil {
		return "", err
	}
	for i := range parts {
		parts[i].restore = noPosition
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
