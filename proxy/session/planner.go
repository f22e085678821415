package session

import (
	"context"
	"slices"
	"strings"

	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// planner plans statements by the newest map, finds their shards, and decides whether a statement must be planned again.
type planner struct {
	*conversation
	names        *names
	presence     *presence
	parameters   *parameters
	inUse        *inUse
	answers      *answers
	backends     *backends
	control      *control
	temporary    *temporary
	residue      *residue
	revokeChoice func(context.Context, *router.Template, string, error) (bool, error) // runner.revokeChoice, a call to a higher layer: see core

	spans []router.Span
}

const unbound topology.ShardID = -1

// template plans a statement with the newest snapshot.
func (s *planner) template(ctx context.Context, sql string) (*router.Template, error) {
	s.stmt.snap = s.adoptLatestMap()
	if err := s.temporary.refresh(); err != nil {
		return nil, err
	}
	t, err := s.planOnly(sql)
	if err == nil {
		var asked bool
		if asked, err = s.residue.follow(t); asked && err == nil {
			return s.template(ctx, sql)
		}
		s.residue.expect(t)
	}
	if err == nil && t.State.CallsSetConfig() {
		err = ownSettings(t.State.SetConfig)
	}
	if err == nil && (t.Kind != router.Tx || t.Utility.Tx.Verb != router.Rollback) {
		err = s.tx.takeUnreported()
	}
	switch {
	case err != nil, s.parameters.bound != unbound, s.tx.Failed:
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

// planOnly plans a text by the map of the current statement, and asks no shard.
func (s *planner) planOnly(sql string) (*router.Template, error) {
	return s.cluster.Router.Template(s.stmt.snap, s.parameters.env, sql, &s.stmt.scratch)
}

// setArgs sets the arguments of the current statement: all that differs between two executions of one template. The keys found so far stay.
func (s *planner) setArgs(sql string, literals []router.Literal, params router.ParamSource) {
	s.stmt.args = router.Args{
		SQL: sql, Literals: literals, Params: params, Foreign: s.parameters.foreign, IgnoresHold: s.ignoresHold,
		Keys: s.stmt.args.Keys, Entries: &s.stmt.entries,
	}
	if !s.tx.Open {
		s.stmt.args.LookUpCache = s.cluster.LookUpCache
	}
}

// byKeys returns the shards of the keys in the statement's arguments: see setArgs.
func (s *planner) byKeys(t *router.Template) ([]topology.ShardID, error) {
	var err *router.Error
	if s.stmt.shards, err = t.Route(s.stmt.snap, &s.stmt.args, s.stmt.shards[:0]); err != nil {
		return nil, err
	}
	return s.stmt.shards, nil
}

// destination returns the shards that a statement runs on.
func (s *planner) destination(r *request) ([]topology.ShardID, error) {
	t := r.template
	s.stmt.args.Keys.Reset()
	s.setArgs(r.sql, r.literals, r.params)
	if shard, open := s.tx.cursors[t.State.Cursor]; open && t.State.Cursor != "" && r.prepared != nil {
		return append(s.stmt.shards[:0], shard), nil // the cursor exists: its shard gives that error at Execute
	}
	if err := s.heldTables(t); err != nil {
		return nil, err
	}
	if t.Kind == router.Cursor {
		// A cursor stays on its shard, even if its key has moved.
		if shard, open := s.names.shardOfCursor(t.Utility.Name); open && (s.tx.Open || s.tx.held[t.Utility.Name]) {
			if t.Traits.Write && s.tx.heads[t.Utility.Name] != nil {
				return nil, wire.Errorf(wire.CodeFeatureNotSupported,
					"cursor \"%s\" has rows of several shards, which cannot be written through it", t.Utility.Name).
					WithHint("Write them by their key.")
			}
			return append(s.stmt.shards[:0], shard), nil
		}
	}
	if s.parameters.bound != unbound {
		return append(s.stmt.shards[:0], s.parameters.bound), s.parameters.heldBound(t)
	}
	if t.Traits.Block && !s.tx.Open && (r.prepared == nil || t.Kind != router.Keyed) {
		// Outside of a transaction the statement is an error, which any shard words as PostgreSQL does.
		return append(s.stmt.shards[:0], s.backends.anyShard()), nil
	}
	if _, open := s.tx.cursors[t.State.Cursor]; open && t.State.Cursor != "" {
		return nil, wire.Errorf(wire.CodeDuplicateCursor, "cursor \"%s\" already exists", t.State.Cursor)
	}
	switch t.Kind {
	case router.Keyed, router.Insert:
		if shards, err := s.byKeys(t); err == nil || !r.lacksParameter() { // else any shard gives PostgreSQL's error
			return shards, err
		}
	case router.Scatter:
		return s.everyShard(), s.heldKeys()
	case router.All, router.AllBare:
		sharded := func(table *topology.Table) bool { return table.Kind.ByKey() } // a reference table has no keys
		if t.Traits.Schema || t.Kind == router.AllBare || slices.ContainsFunc(t.Tables, sharded) {
			if err := s.heldKeys(); err != nil {
				return nil, err
			}
		}
		shards, err := s.allShards()
		if err == nil && t.DDL != nil && t.DDL.Database != "" {
			err = s.checkDatabase(t, shards)
		}
		return shards, err
	case router.Cursor:
		if shard, ok := s.names.shardOfCursor(t.Utility.Name); ok {
			return append(s.stmt.shards[:0], shard), nil
		}
	case router.Script: // for callers that cannot run the routine
		return nil, t.Refusal.Reason
	case router.Notify:
		return append(s.stmt.shards[:0], 0), nil
	case router.Any:
		if t.Traits.First {
			return append(s.stmt.shards[:0], 0), nil
		}
		if t.State.AltersTemporary {
			return append(s.stmt.shards[:0], s.backends.temporaryShard()), nil
		}
		s.backends.moveHome(t)
	}
	return append(s.stmt.shards[:0], s.backends.anyShard()), nil
}

// everyShard returns all shards that may own keys: those that are not joining.
func (s *planner) everyShard() []topology.ShardID {
	s.stmt.shards = s.stmt.shards[:0]
	for i := range s.stmt.snap.Shards {
		if s.stmt.snap.Shards[i].State != topology.ShardJoining {
			s.stmt.shards = append(s.stmt.shards, topology.ShardID(i))
		}
	}
	return s.stmt.shards
}

// fitsOneShard reports whether a statement can be sent to its one shard as it is.
func (s *planner) fitsOneShard(t *router.Template, shards []topology.ShardID) bool {
	return len(shards) == 1 && !s.reserves(t, shards[0]) && t.FitsOneShard(s.stmt.snap, &s.stmt.entries, s.parameters.bound != unbound)
}

// claim takes backends on these shards. If the map has changed while the session waited for a backend, claim returns a staleError:
// nothing of the statement was sent, and it must be planned again.
func (s *planner) claim(ctx context.Context, shards ...topology.ShardID) error {
	if s.reads.now.From == topology.ReadExact {
		if err := s.backends.catchUp(ctx, shards); err != nil {
			return err
		}
	}
	taken := shards
	if s.mustAgree() {
		var err error
		if taken, err = s.firstShards(shards); err != nil {
			return err
		}
	}
	if len(taken) > 1 {
		if err := s.backends.acquireAll(ctx, taken); err != nil {
			return err
		}
	}
	for _, shard := range taken {
		l, err := s.backends.acquire(ctx, shard)
		if err != nil {
			return err
		}
		l.claimed = l.claimed || len(taken) == len(shards) || slices.Contains(shards, shard)
	}
	ours, latest := s.routes.Snap.Epoch, s.cluster.Snapshot()
	if latest.Epoch != ours && s.tx.planned { // a shard may be joining: until the statement has its locks on the first shard, the join does not wait for it
		if err := s.settlePipeline(); err != nil {
			return err
		}
	}
	if latest.Epoch != ours && s.canFollow(latest) {
		return &staleError{shard: s.shardName(shards[0]), ours: ours, early: true}
	}
	if err := s.tx.takeUnreported(); err != nil {
		return err
	}
	if err := s.agree(ctx, taken); err != nil || len(shards) != 1 {
		return err
	}
	return s.backends.timeOn(ctx, s.held.statement, shards[0])
}

// claimLane claims one shard and returns its lane, ready for the statement. claim takes the backend, and lane finds it.
func (s *planner) claimLane(ctx context.Context, shard topology.ShardID) (*lane, error) {
	if err := s.claim(ctx, shard); err != nil {
		return nil, err
	}
	return s.backends.lane(ctx, shard)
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

// servers gives the shards on which a statement runs about roles, which the databases of a server share: one shard of each server.
func (s *planner) servers(ctx context.Context, shards []topology.ShardID) ([]topology.ShardID, error) {
	seen, first := make(map[string]bool, len(shards)), make([]topology.ShardID, 0, len(shards))
	for _, shard := range shards {
		l, err := s.claimLane(ctx, shard)
		if err != nil {
			return nil, err
		}
		server, err := s.answers.run(l, serverOf)
		if err != nil {
			return nil, err
		}
		if name := server[0][0]; !seen[name] {
			seen[name], first = true, append(first, shard)
		} else if !l.begun && l.synced && !l.pinned {
			s.inUse.drop(l)
		}
	}
	if s.tx.Open && len(first) < len(shards) { // another shard of the server could not see the role before the transaction is committed
		return nil, wire.Errorf(wire.CodeActiveTransaction, "roles cannot be changed inside a transaction block, as several shards are on one server").
			WithHint("Run the statement by itself.")
	}
	return first, nil
}
