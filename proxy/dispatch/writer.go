package dispatch

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
)

// Writer runs statements that go to more than one shard. Many writes take several steps, because their rows are read on
// other shards than those that store them.
type Writer struct {
	*session.Core
	several   *Several
	sequences *Sequences
	finisher  *Finisher
}

// Run runs a statement on more than one shard. A write is one transaction over all of them. bind is the client's Bind
// message, nil in the simple protocol.
func (s *Writer) Run(ctx context.Context, t *router.Template, shards []topology.ShardID, sql string, bind *session.BoundPortal) error {
	if len(shards) == 1 && (s.Stmt.Recalled || s.Borrows(t, shards[0]) || s.Stmt.Tells && s.Planner.FitsOneShard(t, shards)) {
		p := Part{Shard: shards[0], SQL: sql}
		if bind != nil {
			p.statement, p.bind, p.heads = bind.Statement, bind.Message.Rest, bind.Heads
		}
		if s.Stmt.Recalled {
			return s.several.RunRecalled(ctx, t, p)
		}
		return s.several.Telling(ctx, t, p)
	}
	if t.Utility.Explain.Timed > 0 {
		return s.explainTimed(ctx, t, slices.Clone(shards), sql, bind)
	}
	if t.Utility.Explain.Plans != 0 {
		return s.several.explainShards(ctx, t, shards, sql, bind)
	}
	s.Stmt.Tables, s.Stmt.Alike = t.Tables, len(t.Routing.Reads) > 0
	s.Stmt.Cascades = t.Kind == router.All && t.Traits.Write && !session.DefinesTables(t)
	keys := s.Stmt.Args.Keys
	if t.Traits.Write && !t.PlacesByRow(&s.Stmt.Entries) && !t.Seeks() { // the steps of the write may concern other keys than those in the client's text
		s.Stmt.Args.Keys = router.Keys{}
	}
	if run := s.methodOf(t, len(shards)); run != nil {
		return run(ctx, &Finishing{T: t, Shards: slices.Clone(shards), SQL: strings.Clone(sql), Bound: bind})
	}
	s.Stmt.Args.Keys = keys
	return s.several.RunParts(ctx, t, shards, func() ([]Part, error) { return s.several.Fragments(t, shards, sql, bind) })
}

// methodOf returns the method that runs a statement on this many shards, or nil if each shard runs its part of the text. It is the only
// dispatcher for statements that read or write rows: those of the client (Run), and those nested in a WITH or a trigger (RunNested).
func (s *Writer) methodOf(t *router.Template, shards int) func(context.Context, *Finishing) error {
	switch {
	case t.Staged():
		return s.runStages
	case t.Finishes():
		return s.finish
	case t.GathersFirst():
		return s.gatherFirst
	case t.MovesRows(shards):
		return s.rekey
	case t.Replays():
		return s.replay
	case t.Feeds():
		return s.runFeed
	case t.PlacesByRow(&s.Stmt.Entries):
		return s.insertByRow
	case t.Seeks():
		return s.insertSeeking
	}
	return nil
}

// HasSteps reports whether a statement needs more than each of this many shards running its part of the text.
func (s *Writer) HasSteps(t *router.Template, shards int) bool { return s.methodOf(t, shards) != nil }

// transact runs the steps of a write, which return the command tag. The client's own statement claims the shards in claim, runs atomically, and is
// completed. A nested statement is part of such a statement, and only leaves its tag in w.
func (s *Writer) transact(ctx context.Context, w *Finishing, claim []topology.ShardID, steps func() (string, error)) (err error) {
	if w.nested {
		w.tag, err = steps()
		return err
	}
	s.Stmt.Unanswered = s.Client.Given()
	if claim != nil {
		if err := s.several.claimAll(ctx, w.T, claim, true); err != nil {
			return err
		}
	}
	tag, err := s.several.atomically(ctx, steps)
	if err == nil {
		s.Complete(tag)
	}
	return err
}

// finish runs a query with a last step. A nested query gives its rows like the RETURNING of a write.
func (s *Writer) finish(ctx context.Context, w *Finishing) error {
	if !w.nested {
		return s.finisher.Run(ctx, w)
	}
	rows, fields, err := s.finisher.selectRows(ctx, &router.Query{Template: w.T, SQL: w.SQL}, w.Bound, w.Shards)
	if err == nil {
		s.returnRows(rows, len(fields))
		w.tag = "SELECT " + strconv.Itoa(rows.Rows)
	}
	return err
}

// gatherFirst runs an UPDATE or DELETE that reads rows of other shards than those whose rows it changes. The proxy
// collects the rows to read, and each shard runs the statement over all of them.
func (s *Writer) gatherFirst(ctx context.Context, w *Finishing) error {
	w.over, w.told = s.writeOver, w.nested
	return s.transact(ctx, w, nil, func() (string, error) { // the finisher claims the shards of its inputs
		err := s.finisher.Run(ctx, w)
		return w.tag, err
	})
}
