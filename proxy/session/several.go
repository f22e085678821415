package session

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/execute"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// several runs statements on one shard or on several.
type several struct {
	settler
	merges int // how many statements were merged: each one's portals get a new name
}

func (s *several) statementOf(t *router.Template, shards []topology.ShardID, sql string, bound *boundPortal) *statement {
	st := &statement{several: s, cancels: s.presence.cancels.Load(), Statement: &execute.Statement{Template: t, SQL: sql, Shards: slices.Clone(shards)}}
	if bound != nil {
		st.Prepared, st.Bind = bound.statement, &bound.message
	}
	return st
}

// run plans and runs a statement of the client, and completes its answer.
func (s *statement) run(ctx context.Context, out *execute.Sink) error {
	t := s.Template
	switch {
	case len(s.Shards) == 1 && out.Copy == nil && (s.reserves(t, s.Shards[0]) || s.needsBlockOnOne()):
		if err := s.backends.timeOn(ctx, t, s.Shards[0]); err != nil { // other portals may have been bound since this one
			return err
		}
		f := s.AsWritten(s.Shards[0])
		f.Heads = out.Describes
		return s.reporting(ctx, t, f)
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

// needsBlockOnOne reports whether a statement runs on its one shard as it is, but with the proxy's work around it: see reporting.
func (s *statement) needsBlockOnOne() bool {
	t := s.Template
	boundByProxy := s.Bind != nil && !s.stmt.extended && (t.Traits.Write || len(t.Effects.Numbers) > 0)
	return (s.stmt.changes.reports || boundByProxy || s.planner.watchesOne(t, false)) && s.planner.fitsOneShard(t, s.Shards)
}

// begin tells the session of a statement over several shards.
func (s *statement) begin(asWritten bool) {
	t := s.Template
	s.beginAnswer()
	s.stmt.tables = t.Tables
	s.stmt.changes.onEachCopy, s.stmt.changes.cascades = len(t.Routing.Reads) > 0 || t.Kind == router.All && asWritten, t.Kind == router.All && t.Traits.Write
}

// complete ends the answer to a statement, unless it has failed or has no tag.
func (s *sender) complete(tag string, err error) error {
	if err == nil && tag != "" {
		s.sendTag(tag)
	}
	return err
}

// runNested plans and runs a statement within the client's write, by the same operators as if the client had sent it. The result is its command tag.
func (s *several) runNested(ctx context.Context, q execute.Nested, out *execute.Sink) (string, error) {
	for {
		st, err := s.nest(ctx, q)
		if err != nil {
			return "", err
		}
		st.inWrite, st.checked = true, true
		tag, err := execute.Run(ctx, st, st.Statement, out)
		if err != nil {
			return "", err
		}
		if again, err := st.ranInVain(ctx, tag); !again {
			return tag, err
		}
	}
}

// fragments returns what each shard is sent for DDL or COPY. bound is nil in the simple protocol.
func (s *several) fragments(t *router.Template, shards []topology.ShardID, sql string, bound *boundPortal) ([]execute.Fragment, error) {
	return s.statementOf(t, shards, sql, bound).Statement.Fragments(s.State())
}

// errUnbound is the error for a statement that needs a session bound to one shard.
func errUnbound(t *router.Template) *wire.Error {
	return wire.Errorf(wire.CodeFeatureNotSupported, "%s", t.Refusal.Unbound).
		WithHint("Bind the session to one shard first: SET shardproxy.key = '…' or SET shardproxy.shard = '…'.")
}
