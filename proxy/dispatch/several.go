package dispatch

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/rowbuf"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Several runs statements on one shard or on several.
type Several struct {
	settler
	merges int // how many statements were merged: each one's portals get a new name
}

// Run runs a statement that needs more than passing the client's messages to one shard. bound is nil in the simple protocol.
func (s *Several) Run(ctx context.Context, t *router.Template, shards []topology.ShardID, sql string, bound *session.BoundPortal) error {
	return s.statementOf(t, shards, sql, bound).run(ctx, &execute.Sink{Describes: !s.Extended && t.State.Cursor == ""})
}

// RunPortal is Run for a portal, which may stay open. Then at says where it is.
func (s *Several) RunPortal(ctx context.Context, at *session.Portal, portal execute.Portal) error {
	st := s.statementOf(at.Prep.Template, at.Bound.Shards, at.Prep.SQL, at.Bound)
	st.portal = at
	return st.run(ctx, &execute.Sink{Portal: &portal})
}

func (s *Several) statementOf(t *router.Template, shards []topology.ShardID, sql string, bound *session.BoundPortal) *statement {
	st := &statement{Several: s, Statement: &execute.Statement{Template: t, SQL: sql, Shards: slices.Clone(shards)}}
	if bound != nil {
		st.Prepared, st.Bind = bound.Statement, &bound.Message
	}
	return st
}

// run plans and runs a statement of the client, and completes its answer.
func (s *statement) run(ctx context.Context, out *execute.Sink) error {
	t := s.Template
	switch {
	case len(s.Shards) == 1 && out.Copy == nil && (s.Stmt.Recalled || s.Reserves(t, s.Shards[0]) || s.Stmt.Reports && s.Planner.FitsOneShard(t, s.Shards)):
		f := s.AsWritten(s.Shards[0])
		if f.Heads = out.Describes; s.Stmt.Recalled {
			return s.RunRecalled(ctx, t, f)
		}
		return s.Reporting(ctx, t, f)
	case t.Utility.Explain.Timed > 0:
		return s.explainTimed(ctx)
	case t.Utility.Explain.Plans != 0:
		return s.explainShards(ctx)
	}
	if err := s.plan(s.Statement, router.Use{Pieces: out.Portal != nil && out.Portal.Limit != 0, Copied: out.Copy != nil}); err != nil {
		return err
	}
	asWritten := s.Plan == router.Run{}
	if !asWritten {
		s.SQL = strings.Clone(s.SQL) // it may be a part of the client's buffer
	}
	s.begin(asWritten)
	return s.complete(execute.Run(ctx, s, s.Statement, out))
}

// begin tells the session of a statement over several shards.
func (s *statement) begin(asWritten bool) {
	t := s.Template
	s.Stmt.Unanswered, s.Stmt.Tables = s.Client.Given(), t.Tables
	s.Stmt.Alike, s.Stmt.Cascades = len(t.Routing.Reads) > 0 || t.Kind == router.All && asWritten, t.Kind == router.All && t.Traits.Write
}

// complete ends the answer to a statement, unless it has failed or has no tag.
func (s *sender) complete(tag string, err error) error {
	if err == nil && tag != "" {
		s.Complete(tag)
	}
	return err
}

// RunFragments is Run for a statement whose plan is router.Run, with fragments of the caller's.
func (s *Several) RunFragments(ctx context.Context, t *router.Template, fragments []execute.Fragment) error {
	st, b := s.statementOf(t, shardsOf(fragments), "", nil), execute.BatchOf(t, fragments)
	st.begin(true)
	return s.complete(st.Transact(ctx, execute.Needs{Template: t, Shards: st.Shards, Writes: b.Writes}, func() (string, error) {
		return st.Send(ctx, b, &execute.Sink{})
	}))
}

// RunNested plans and runs a statement within the client's write, by the same operators as if the client had sent it. The result is its command tag.
func (s *Several) RunNested(ctx context.Context, q execute.Nested, out *execute.Sink) (string, error) {
	st, err := s.nest(ctx, q)
	if err != nil {
		return "", err
	}
	st.inWrite = true
	return execute.Run(ctx, st, st.Statement, out)
}

// Within returns the shards of the client's write, for fragments of the proxy's own.
func (s *Several) Within(t *router.Template) execute.Shards {
	st := s.statementOf(t, nil, "", nil)
	st.inWrite, st.numbered = true, true
	return st
}

// Pull runs a query of the proxy's own within the client's write, and adds its rows to rows.
func (s *Several) Pull(ctx context.Context, t *router.Template, shard topology.ShardID, query string, rows *rowbuf.Buffer) error {
	f := execute.Fragment{Shard: shard, Prepared: &backend.Statement{SQL: query}, Bind: session.BindNothing, Restore: execute.NoPosition, Into: rows}
	return s.Within(t).Collect(ctx, []execute.Fragment{f})
}

// Fragments returns what each shard is sent for DDL or COPY. bound is nil in the simple protocol.
func (s *Several) Fragments(t *router.Template, shards []topology.ShardID, sql string, bound *session.BoundPortal) ([]execute.Fragment, error) {
	fragments, err := s.statementOf(t, shards, sql, bound).Statement.Fragments(s.State())
	for i := 0; i < len(fragments) && t.DDL != nil && t.DDL.Instead != ""; i++ {
		fragments[i].Restore = func(e *wire.Error) { s.restoreKeys(e, t.DDL.Dropped) }
	}
	return fragments, err
}

// RunAtomically claims the shards of a statement, and calls run in the open transaction or else in a new one. run returns the command tag for the client.
func (s *Several) RunAtomically(ctx context.Context, t *router.Template, shards []topology.ShardID, run func() (string, error)) error {
	s.Stmt.Unanswered = s.Client.Given()
	if err := s.claimAll(ctx, t, shards, true); err != nil {
		return err
	}
	return s.complete(s.atomically(ctx, run))
}

// RunSteps is RunAtomically for steps that send statements of the proxy's own. It ends the work of all lanes behind them.
func (s *Several) RunSteps(ctx context.Context, t *router.Template, shards []topology.ShardID, steps func() (string, error)) error {
	return s.RunAtomically(ctx, t, shards, func() (string, error) {
		tag, err := steps()
		if err != nil {
			return "", s.giveUp(ctx, err, false)
		}
		return tag, s.SyncLanes()
	})
}

// ErrUnbound is the error for a statement that needs a session bound to one shard.
func ErrUnbound(t *router.Template) *wire.Error {
	return wire.Errorf(wire.CodeFeatureNotSupported, "%s", t.Refusal.Unbound).
		WithHint("Bind the session to one shard first: SET shardproxy.key = '…' or SET shardproxy.shard = '…'.")
}
