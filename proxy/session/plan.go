package session

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// template plans a statement with the newest snapshot.
func (s *runner) template(ctx context.Context, sql string) (*router.Template, error) {
	s.stmt.Snap = s.branches.Map.AdoptLatest()
	if err := s.branches.Temporaries.Refresh(); err != nil {
		return nil, err
	}
	t, err := s.locate.PlanOnly(sql)
	if err == nil {
		var asked bool
		if asked, err = s.settings.Follow(t); asked && err == nil {
			return s.template(ctx, sql)
		}
		s.settings.Expect(t)
	}
	if err == nil && t.State.CallsSetConfig() {
		err = ownSettings(t.State.SetConfig)
	}
	if err == nil && (t.Kind != router.Tx || t.Utility.Tx.Verb != router.Rollback) {
		err = s.tx.TakeUnreported()
	}
	switch {
	case err != nil, s.params.IsBound(), s.tx.Failed:
		return t, err
	case len(t.Refusal.Unknown) > 0:
		return s.planUnknown(ctx, t, sql)
	case t.Refused():
		if revoked, err := s.revokeChoice(ctx, t, sql, t.Refusal.Reason); !revoked {
			return t, err
		}
		return s.template(ctx, sql)
	case len(t.Refusal.Triggers) > 0:
		return s.changeTriggers(ctx, t, sql)
	}
	return t, nil
}

// destination returns the shards that a statement runs on.
func (s *runner) destination(r *request) ([]topology.ShardID, error) {
	t := r.template
	s.stmt.Args.Keys.Reset()
	s.locate.SetArgs(r.sql, r.literals, r.params)
	if r.deferred { // the firing statement has waited for holds, and SET shardproxy.shard does not apply to a trigger's rows
		return s.locate.ByPlan(t, &s.stmt.Args)
	}
	if c, open := s.tx.Cursors[t.State.Cursor]; open && t.State.Cursor != "" && r.prepared != nil {
		return append(s.stmt.Shards[:0], c.Shard), nil // the cursor exists: its shard gives that error at Execute
	}
	if err := s.locate.HeldTables(t); err != nil {
		return nil, err
	}
	if t.Kind == router.Cursor {
		// A cursor stays on its shard, even if its key has moved.
		if shard, open := s.names.shardOfCursor(t.Utility.Name); open && (s.tx.Open || s.tx.Cursors[t.Utility.Name].Held) {
			if t.Traits.Write && s.tx.Cursors[t.Utility.Name].Head != nil {
				return nil, wire.Errorf(wire.CodeFeatureNotSupported,
					"cursor \"%s\" has rows of several shards, which cannot be written through it", t.Utility.Name).
					WithHint("Write them by their key.")
			}
			return append(s.stmt.Shards[:0], shard), nil
		}
	}
	if s.params.IsBound() {
		return append(s.stmt.Shards[:0], s.params.Bound), s.locate.HeldBound(t)
	}
	if t.Traits.Block && !s.tx.Open && (r.prepared == nil || t.Kind != router.Keyed) {
		// Outside of a transaction the statement is an error, which any shard words as PostgreSQL does.
		return append(s.stmt.Shards[:0], s.branches.Home.AnyShard()), nil
	}
	if _, open := s.tx.Cursors[t.State.Cursor]; open && t.State.Cursor != "" {
		return nil, wire.Errorf(wire.CodeDuplicateCursor, "cursor \"%s\" already exists", t.State.Cursor)
	}
	switch {
	case needsAllKeys(t) && s.locate.HeldKeys() != nil:
		return nil, router.Held
	case t.Kind == router.Cursor:
		if shard, ok := s.names.shardOfCursor(t.Utility.Name); ok {
			return append(s.stmt.Shards[:0], shard), nil
		}
	case t.Kind == router.Syntax: // within COPY, which gets PostgreSQL's own error
		return append(s.stmt.Shards[:0], s.branches.Home.AnyShard()), nil
	case t.Kind != router.Any, t.Traits.First:
	case t.State.AltersTemporary:
		return append(s.stmt.Shards[:0], s.branches.Home.TemporaryShard()), nil
	default:
		s.branches.Home.Move(t)
	}
	shards, err := s.locate.ByPlan(t, &s.stmt.Args)
	switch {
	case err != nil && (t.Kind == router.Keyed || t.Kind == router.Insert) && r.lacksParameter(): // any shard gives PostgreSQL's error
		return append(s.stmt.Shards[:0], s.branches.Home.AnyShard()), nil
	case err == nil && t.DDL != nil && t.DDL.Database != "":
		err = s.checkDatabase(t, shards)
	}
	return shards, err
}

// needsAllKeys reports whether a statement may use the rows of any shard key. A reference table has no keys.
func needsAllKeys(t *router.Template) bool {
	sharded := func(table *topology.Table) bool { return table.Kind.ByKey() }
	return t.Kind == router.Scatter || t.Kind == router.AllBare || t.Kind == router.All && (t.Traits.Schema || slices.ContainsFunc(t.Tables, sharded))
}

// ownSettings returns an error if set_config would change a setting of the proxy on a shard. Only the proxy itself sets those.
func ownSettings(calls []router.SetStmt) error {
	for _, set := range calls {
		if strings.HasPrefix(strings.ToLower(set.Name), "shardproxy.") {
			return wire.Errorf(wire.CodeInsufficientPrivilege, "permission denied to set parameter \"%s\"", set.Name).
				WithHint("Use SET.")
		}
	}
	return nil
}

// introspect plans a statement that reads the system catalogs. It also gives the text for the shards, which reads their views instead.
func (s *runner) introspect(ctx context.Context, t *router.Template, sql string) (*router.Template, string, error) {
	s.branches.Home.Stay()
	text, inserted := t.Refusal.Looks.Fill(sql)
	s.stmt.Filled = lane.FilledText{SQL: strings.Clone(sql), Shape: t.Shape, Inserted: inserted}
	t, err := s.template(ctx, text)
	return t, text, err
}
