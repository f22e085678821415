package dispatch

import (
	"cmp"
	"context"
	"encoding/hex"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/rowbuf"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/router/shardkey"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// What the function of a trigger does for rows of other shards, it gives the proxy as deferred statements: see router/deferredstatement.go. They run behind the statement that has
// fired the trigger, in the order in which they were reported, and before the client hears of success.

// deferredDepthMax is how many deferred statements may lead to each other. PostgreSQL stops such a circle where its stack is full.
const deferredDepthMax = 1000

// takeDeferred takes the deferred statements, and what new rows have met, out of what a lane has reported: list[from:].
func (s *settler) takeDeferred(list []globalindex.EntryChange, from int, l *session.Lane) []globalindex.EntryChange {
	var deferred []session.DeferredStatement
	rest := list[:from]
	for _, e := range list[from:] {
		e.From = l.Shard
		level, ours := strings.CutPrefix(e.Entries, topology.DeferredPrefix)
		deferredStatement := session.DeferredStatement{Reported: e.Entry, Depth: s.Stmt.Depth, Owner: s.Stmt.Owner, OfStatement: level != "ROW"}
		if ours {
			reported := e.Entry
			if s.Parameters.Foreign {
				reported, _ = hex.AppendDecode(nil, reported) // globalindex.ReadReport has encoded it
			}
			if role, names := router.DeferredRole(reported); names {
				l.ReportedRole = role
				continue
			}
			deferredStatement.Owner, l.ReportedRole = cmp.Or(l.ReportedRole, deferredStatement.Owner), ""
			deferred = append(deferred, deferredStatement)
		} else if !s.Stmt.Met.Take(l.Shard, &e) {
			rest = append(rest, e)
		}
	}
	s.Stmt.AddDeferred(l, deferred)
	return rest
}

// runDeferred runs one deferred statement, within the statement's transaction. What it changes is settled before the next one.
func (s *settler) runDeferred(ctx context.Context, e session.DeferredStatement) error {
	if e.Depth > deferredDepthMax {
		return wire.Errorf(wire.CodeStatementTooComplex, "stack depth limit exceeded").WithHint("Triggers fire each other without end.")
	}
	if err := s.actFor(e.Owner); err != nil {
		return err
	}
	s.Stmt.Once, s.Stmt.Entries, s.Stmt.Depth = nil, router.Entries{}, e.Depth+1
	s.Stmt.Reports = true
	reserved, reserves := s.Stmt.Reserved, s.Stmt.Reserves
	s.Stmt.Reserved = nil
	defer func() { s.Stmt.Reports, s.Stmt.Reserved, s.Stmt.Reserves = false, reserved, reserves }()
	return s.deferredStatement(ctx, e.Reported)
}

// actFor prepares for deferred statements that PostgreSQL would run as owner; "" is the session's role. The backends take that role if the session's user may. Otherwise
// the deferred statements run with the session's role, as far as that gives the same result.
func (s *settler) actFor(owner string) (err error) {
	if owner == s.Stmt.Owner {
		return nil
	}
	s.Stmt.Owner, s.Stmt.Assumed, s.Stmt.Denied = owner, false, nil
	if owner != "" {
		if s.Stmt.Assumed, err = s.Backends.MayAssume(owner); !s.Stmt.Assumed {
			s.Stmt.Denied = errNotOwner(owner, "the client lacks a privilege for that work")
		}
	}
	return err
}

// resumeRole is actFor at the end of deferred statements. The backends get the role at once, as COMMIT may be their next statement.
func (s *settler) resumeRole(owner string) error {
	if err := s.actFor(owner); err != nil {
		return err
	}
	var changed []*session.Lane
	for _, l := range s.Lanes {
		synced := l.Synced
		if !s.Backends.AssumeRole(l) {
			continue
		}
		if changed = append(changed, l); synced {
			l.Sync()
		}
	}
	s.Answers.PushAll(changed)
	for _, l := range changed {
		if err := s.Answers.Receive(l); err != nil {
			return err
		}
	}
	return nil
}

func errNotOwner(owner, why string) *wire.Error {
	return wire.Errorf(wire.CodeFeatureNotSupported, "a trigger has work for other shards as role \"%s\" (SECURITY DEFINER), which the client cannot take: %s", owner, why).
		WithHint("Give the tables that the trigger writes the shard key of its row. Or let the function belong to a role of which the client's user is a member; NOINHERIT is enough.")
}

// runDeferredText runs the statement of a deferred statement.
func (s *Several) runDeferredText(ctx context.Context, reported []byte) error {
	if s.Parameters.Foreign {
		text, err := hex.AppendDecode(nil, reported)
		if err != nil {
			return err
		}
		if reported = text; !shardkey.IsASCII(reported) {
			return wire.Errorf(wire.CodeFeatureNotSupported, "a trigger has given a text to other shards that the client's encoding may not have").
				WithHint("SET client_encoding = 'UTF8'")
		}
	}
	sql := router.DeferredText(reported)
	if sql == "" {
		return wire.Errorf("22004", "query string argument of EXECUTE is null")
	}
	t, err := s.Cluster.Router.Template(s.Stmt.Snap, s.Parameters.Env, sql, new(router.Scratch))
	if err == nil && len(t.Refusal.Triggers) > 0 {
		if err = s.Planner.ChangeFunctions(ctx, t.Refusal.Triggers); err == nil && s.Tx.Own == nil {
			s.Stmt.Snap = s.Stmt.Snap.WithSchema(s.Cluster.Snapshot().Schema)
		}
	}
	switch {
	case err != nil:
		return err
	case s.Stmt.Owner != "" && !s.Stmt.Assumed && router.DependsOnRole(s.CurrentSchema(), s.Parameters.Env, sql):
		return errNotOwner(s.Stmt.Owner, "that work may depend on the role")
	case t.Traits.Schema || t.Kind == router.AllBare || t.Kind >= router.Copy && t.Kind != router.Notify:
		return wire.Errorf(wire.CodeFeatureNotSupported, "a trigger can run only SELECT, INSERT, UPDATE, DELETE, MERGE and NOTIFY on other shards")
	}
	s.BeginStatement(t)
	if t.Refusal.Draws != nil {
		if sql, _, err = s.sequences.Fill(ctx, t.Refusal.Draws, sql); err != nil {
			return err
		}
	}
	earlier := slices.DeleteFunc(slices.Clone(s.Stmt.Gives), func(d topology.Drawn) bool { return slices.Contains(t.Effects.Gives, d) })
	s.Stmt.Tables, s.Stmt.Gives = t.Tables, slices.Concat(t.Effects.Gives, earlier)
	q, err := execute.NewNested(&backend.Statement{SQL: sql}, new(wire.Bind), nil, nil, session.PlainResult)
	if err != nil {
		return err
	}
	bounds := s.Quota.CollectBounds()
	if _, err = s.RunNested(ctx, q, &execute.Sink{Rows: &rowbuf.Buffer{Gives: "rows of a trigger's statement", Bounds: &bounds}}); err != nil {
		return err
	}
	return s.EndOwn(ctx, nil)
}
