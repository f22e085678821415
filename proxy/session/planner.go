package session

import (
	"context"
	"slices"
	"strings"

	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Planner plans statements by the newest map, finds their shards, and decides whether a statement must be planned again.
type Planner struct {
	*Conversation
	names      *Names
	presence   *Presence
	parameters *Parameters
	inUse      *InUse
	answers    *Answers
	backends   *Backends
	control    *Control
	temporary  *Temporary
	residue    *Residue
	KeyNumber  func(context.Context, *router.Reservation) (int64, error) // Sequences.keyNumber: the only way back up

	Scratch router.Scratch
	Spans   []router.Span
}

const Unbound topology.ShardID = -1

// Template plans a statement with the newest snapshot.
func (s *Planner) Template(ctx context.Context, sql string) (*router.Template, error) {
	s.Stmt.Snap = s.AdoptLatestMap()
	if err := s.temporary.refresh(); err != nil {
		return nil, err
	}
	t, err := s.Cluster.Router.Template(s.Stmt.Snap, s.parameters.Env, sql, &s.Scratch)
	if err == nil {
		var asked bool
		if asked, err = s.residue.Follow(t); asked && err == nil {
			return s.Template(ctx, sql)
		}
		s.residue.Expect(t)
	}
	if err == nil && t.State.CallsSetConfig() {
		err = ownSettings(t.State.SetConfig)
	}
	if err == nil && (t.Kind != router.Tx || t.Utility.Tx.Verb != router.Rollback) {
		err = s.Tx.takeUntold()
	}
	switch {
	case err != nil, s.parameters.Bound != Unbound, s.Tx.Failed:
		return t, err
	case len(t.Refusal.Unknown) > 0:
		return s.planUnknown(ctx, t, sql)
	case len(t.Refusal.Triggers) > 0:
		return s.changeTriggers(ctx, t, sql)
	}
	return t, nil
}

// SetArgs sets the arguments of the current statement: all that differs between two executions of one template. The keys found so far stay.
func (s *Planner) SetArgs(sql string, literals []router.Literal, params router.ParamSource) {
	s.Stmt.Args = router.Args{SQL: sql, Literals: literals, Params: params, Foreign: s.parameters.Foreign, IgnoresHold: s.IgnoresHold, Keys: s.Stmt.Args.Keys, Entries: &s.Stmt.Entries}
	if !s.Tx.Open {
		s.Stmt.Args.LookUpCache = s.Cluster.LookUpCache
	}
}

// Route sets stmt.shards by the keys in the statement's literals or parameters.
func (s *Planner) Route(t *router.Template, sql string, params router.ParamSource) error {
	s.SetArgs(sql, s.Scratch.Literals, params)
	var err *router.Error
	s.Stmt.Shards, err = t.Route(s.Stmt.Snap, &s.Stmt.Args, s.Stmt.Shards[:0])
	if err != nil {
		return err
	}
	return nil
}

// Destination returns the shards that a statement runs on.
func (s *Planner) Destination(t *router.Template, sql string) ([]topology.ShardID, error) {
	s.Stmt.Args.Keys.Reset()
	if err := s.HeldTables(t); err != nil {
		return nil, err
	}
	if t.Kind == router.Cursor {
		if shard, open := s.names.ShardOfCursor(t.Utility.Name); open && (s.Tx.Open || s.Tx.held[t.Utility.Name]) { // a cursor stays on its shard, even if its key has moved
			if t.Traits.Write && s.Tx.heads[t.Utility.Name] != nil {
				return nil, wire.Errorf(wire.CodeFeatureNotSupported, "cursor \"%s\" has rows of several shards, which cannot be written through it", t.Utility.Name).
					WithHint("Write them by their key.")
			}
			return append(s.Stmt.Shards[:0], shard), nil
		}
	}
	if s.parameters.Bound != Unbound {
		return append(s.Stmt.Shards[:0], s.parameters.Bound), s.parameters.heldBound()
	}
	if t.Traits.Block && !s.Tx.Open {
		return append(s.Stmt.Shards[:0], s.backends.AnyShard()), nil // outside of a transaction the statement is an error, which any shard words as PostgreSQL does
	}
	if _, open := s.Tx.Cursors[t.State.Cursor]; open && t.State.Cursor != "" {
		return nil, wire.Errorf(wire.CodeDuplicateCursor, "cursor \"%s\" already exists", t.State.Cursor)
	}
	switch t.Kind {
	case router.Keyed, router.Insert:
		if err := s.Route(t, sql, nil); err != nil {
			return nil, err
		}
		return s.Stmt.Shards, nil
	case router.Scatter:
		return s.EveryShard(), s.HeldKeys()
	case router.All, router.AllBare:
		sharded := func(table *topology.Table) bool { return table.Kind.ByKey() } // a reference table has no keys
		if t.Traits.Schema || t.Kind == router.AllBare || slices.ContainsFunc(t.Tables, sharded) {
			if err := s.HeldKeys(); err != nil {
				return nil, err
			}
		}
		shards, err := s.AllShards()
		if err == nil && t.DDL != nil && t.DDL.Database != "" {
			err = s.checkDatabase(t, shards)
		}
		return shards, err
	case router.Cursor:
		if shard, ok := s.names.ShardOfCursor(t.Utility.Name); ok {
			return append(s.Stmt.Shards[:0], shard), nil
		}
	case router.Notify:
		return append(s.Stmt.Shards[:0], 0), nil
	case router.Any:
		if t.Traits.First {
			return append(s.Stmt.Shards[:0], 0), nil
		}
	}
	return append(s.Stmt.Shards[:0], s.backends.AnyShard()), nil
}

// EveryShard returns all shards that may own keys: those that are not joining.
func (s *Planner) EveryShard() []topology.ShardID {
	s.Stmt.Shards = s.Stmt.Shards[:0]
	for i := range s.Stmt.Snap.Shards {
		if s.Stmt.Snap.Shards[i].State != topology.ShardJoining {
			s.Stmt.Shards = append(s.Stmt.Shards, topology.ShardID(i))
		}
	}
	return s.Stmt.Shards
}

// FitsOneShard reports whether a statement can be sent to its one shard as it is.
func (s *Planner) FitsOneShard(t *router.Template, shards []topology.ShardID) bool {
	return len(shards) == 1 && !s.Reserves(t, shards[0]) && t.FitsOneShard(s.Stmt.Snap, &s.Stmt.Entries, s.parameters.Bound != Unbound)
}

// Claim takes backends on these shards. If the map has changed while the session waited for a backend, claim returns a StaleError:
// nothing of the statement was sent, and it must be planned again.
func (s *Planner) Claim(ctx context.Context, shards ...topology.ShardID) error {
	if s.Reads.Now.From == topology.ReadExact {
		if err := s.backends.CatchUp(ctx, shards); err != nil {
			return err
		}
	}
	for _, shard := range shards {
		if _, err := s.backends.acquire(ctx, shard); err != nil {
			return err
		}
	}
	ours, latest := s.Routes.Snap.Epoch, s.Cluster.Snapshot()
	if latest.Epoch != ours && s.Tx.Planned { // a shard may be joining: until the statement has its locks on the first shard, the join does not wait for it
		if err := s.settlePipeline(); err != nil {
			return err
		}
	}
	if latest.Epoch != ours && s.canFollow(latest) {
		return &StaleError{shard: s.ShardName(shards[0]), ours: ours, Early: true}
	}
	return s.Tx.takeUntold()
}

// ClaimLane claims one shard and returns its lane, ready for the statement. claim takes the backend, and lane finds it.
func (s *Planner) ClaimLane(ctx context.Context, shard topology.ShardID) (*Lane, error) {
	if err := s.Claim(ctx, shard); err != nil {
		return nil, err
	}
	return s.backends.Lane(ctx, shard)
}

// DefinesTables reports whether a statement may change the schema of all shards.
func DefinesTables(t *router.Template) bool { return t.Traits.Schema && t.Kind == router.All }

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

// Servers gives the shards on which a statement runs about roles, which the databases of a server share: one shard of each server.
func (s *Planner) Servers(ctx context.Context, shards []topology.ShardID) ([]topology.ShardID, error) {
	seen, first := make(map[string]bool, len(shards)), make([]topology.ShardID, 0, len(shards))
	for _, shard := range shards {
		l, err := s.ClaimLane(ctx, shard)
		if err != nil {
			return nil, err
		}
		server, err := s.answers.Run(l, serverOf)
		if err != nil {
			return nil, err
		}
		if name := server[0][0]; !seen[name] {
			seen[name], first = true, append(first, shard)
		}
	}
	if s.Tx.Open && len(first) < len(shards) { // another shard of the server could not see the role before the transaction is committed
		return nil, wire.Errorf(wire.CodeActiveTransaction, "roles cannot be changed inside a transaction block, as several shards are on one server").
			WithHint("Run the statement by itself.")
	}
	return first, nil
}
