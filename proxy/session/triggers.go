package session

import (
	"context"
	"encoding/hex"
	"slices"
	"strings"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/router"
	"shardproxy/router/shardkey"
	"shardproxy/wire"
)

// runDeferredText runs the SQL of a deferred statement.
func (s *runner) runDeferredText(ctx context.Context, reported []byte) error {
	if s.params.Foreign {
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
	t, err := s.cluster.Router.Template(s.stmt.Snap, s.params.Env, sql, new(router.Scratch))
	if err == nil && len(t.Refusal.Triggers) > 0 {
		if err = s.changeFunctions(ctx, t.Refusal.Triggers); err == nil && s.tx.Own == nil {
			s.stmt.Snap = s.stmt.Snap.WithSchema(s.cluster.Snapshot().Schema)
		}
	}
	if err == nil {
		err = s.constraints.CheckOwner(sql)
	}
	switch {
	case err != nil:
		return err
	case t.Kind == router.Script:
		return t.Refusal.Reason
	case t.Traits.Schema || t.Kind == router.AllBare || t.Kind >= router.Copy && t.Kind != router.Notify:
		return wire.Errorf(wire.CodeFeatureNotSupported, "a trigger can run only SELECT, INSERT, UPDATE, DELETE, MERGE and NOTIFY on other shards")
	}
	clear(s.stmt.Entries.Settings) // the statement may have another role, and so other policies
	s.cluster.Stats.Writes.Add(t.Written)
	if t.Refusal.Draws != nil {
		if sql, _, err = s.sequences.fill(ctx, t.Refusal.Draws, sql); err != nil {
			return err
		}
	}
	defer func(outer router.Args) { s.stmt.Args = outer }(s.stmt.Args)
	s.stmt.Args = router.Args{}
	for {
		var scratch router.Scratch
		if t, err = s.cluster.Router.Template(s.stmt.Snap, s.params.Env, sql, &scratch); err == nil {
			err = s.run(ctx, &request{template: t, sql: sql, literals: scratch.Literals, params: new(wire.Bind), deferred: true})
		}
		if err != attempt.ErrPlanAgain {
			return err
		}
	}
}

// changeTriggers has all shards change the functions of triggers that a statement fires, and plans the statement again.
func (s *runner) changeTriggers(ctx context.Context, t *router.Template, sql string) (*router.Template, error) {
	sql = strings.Clone(sql)
	for range 3 { // somebody may replace them meanwhile
		if err := s.changeFunctions(ctx, t.Refusal.Triggers); err != nil {
			return nil, err
		}
		s.stmt.Snap = s.branches.Map.AdoptLatest()
		var err error
		if t, err = s.locate.PlanOnly(sql); err != nil || len(t.Refusal.Triggers) == 0 {
			return t, err
		}
	}
	return nil, wire.Errorf(wire.CodeObjectNotInPrerequisite, "the function of a trigger changes all the time").WithHint("Run the statement again.")
}

// changeFunctions runs blocks of router.Refusal.Triggers on all shards.
func (s *runner) changeFunctions(ctx context.Context, blocks []string) error {
	if s.tx.Own != nil { // others do not see these functions yet
		return s.branches.Schema.ChangeOwn(ctx, blocks)
	}
	snap := s.cluster.Snapshot()
	for i := range slices.Backward(snap.Shards) { // the first shard last, because the proxy reads the schema there
		err := s.cluster.Service.On(ctx, &snap.Shards[i], func(c *backend.Conn) error {
			_, err := c.Rows(ctx, "SELECT pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('shardproxy errands', 0));"+branch.DoAll(blocks))
			return err
		})
		if err != nil {
			return wire.Errorf(wire.CodeObjectNotInPrerequisite, "a trigger needs other shards, and its function cannot be changed for that: %v", err).
				WithHint("cluster.service_user must own the function, be a member of the role that owns it, or be a superuser.")
		}
	}
	return s.cluster.Schema.Reload(ctx)
}
