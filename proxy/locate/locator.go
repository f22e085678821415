package locate

import (
	"context"
	"slices"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/fanout"
	"shardproxy/proxy/parameters"
	"shardproxy/proxy/replicas"
	"shardproxy/proxy/sequence"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Locator finds the shards that have the rows of a statement.
type Locator struct {
	cluster  *cluster.Cluster
	client   *clients.Client
	stmt     *attempt.Statement
	params   *parameters.Parameters
	reads    *replicas.Reads
	branches *branch.Set
	tx       *branch.Transaction
	fanout   *fanout.Sender
	numbers  *sequence.Numbers

	constraints func() Constraints
	Locked      LockedRows
}

// Constraints is what look-ups need of the part that writes entries and keys.
type Constraints interface {
	// LacksParents reports whether rows of the transaction still wait for their parents.
	LacksParents() bool
	// ConfirmFound follows a look-up. It may forget entries that have no row.
	ConfirmFound(ctx context.Context, found []router.Entry) error
}

// New returns the Locator of a session.
func New(
	client *clients.Client, stmt *attempt.Statement, params *parameters.Parameters, reads *replicas.Reads, branches *branch.Set, sender *fanout.Sender,
	numbers *sequence.Numbers, constraints func() Constraints,
) *Locator {
	return &Locator{
		cluster: client.Cluster, client: client, stmt: stmt, params: params, reads: reads, branches: branches, tx: branches.Tx, fanout: sender,
		numbers: numbers, constraints: constraints,
	}
}

// PlanOnly plans a text by the map of the current statement, and asks no shard.
func (s *Locator) PlanOnly(sql string) (*router.Template, error) {
	return s.cluster.Router.Template(s.stmt.Snap, s.params.Env, sql, &s.stmt.Scratch)
}

// SetArgs sets the arguments of the current statement: all that differs between two executions of one template. The keys found so far stay.
func (s *Locator) SetArgs(sql string, literals []router.Literal, params router.ParamSource) {
	s.stmt.Args = router.Args{
		SQL: sql, Literals: literals, Params: params, Foreign: s.params.Foreign, IgnoresHold: s.client.IgnoresHold,
		Keys: s.stmt.Args.Keys, Entries: &s.stmt.Entries,
	}
	if !s.tx.Open {
		s.stmt.Args.LookUpCache = s.cluster.LookUpCache
	}
}

// ByPlan returns the shards to which a plan leads with some arguments. They are valid until the next call.
func (s *Locator) ByPlan(t *router.Template, args *router.Args) ([]topology.ShardID, error) {
	switch {
	case t.Kind == router.Keyed, t.Kind == router.Insert:
		var refused *router.Error
		if s.stmt.Shards, refused = t.Route(s.stmt.Snap, args, s.stmt.Shards[:0]); refused != nil {
			return nil, refused
		}
		return s.stmt.Shards, nil
	case t.Kind == router.Scatter:
		return s.branches.Map.EveryShard(), nil
	case t.Kind == router.All, t.Kind == router.AllBare:
		return s.branches.Map.AllShards()
	case t.Refusal.Reason != nil && (t.Kind == router.Reject || t.Kind == router.Syntax || t.Kind == router.Script):
		return nil, t.Refusal.Reason
	case t.Kind == router.Notify, t.Traits.First:
		return append(s.stmt.Shards[:0], topology.FirstShard), nil
	}
	return append(s.stmt.Shards[:0], s.branches.Home.AnyShard()), nil
}

// FitsOneShard reports whether a statement can be sent to its one shard as it is.
func (s *Locator) FitsOneShard(t *router.Template, shards []topology.ShardID) bool {
	return len(shards) == 1 && !s.Reserves(t, shards[0]) && t.FitsOneShard(s.stmt.Snap, &s.stmt.Entries, s.params.IsBound())
}

// Reserves reports whether a statement needs numbers that its shard has to be given.
func (s *Locator) Reserves(t *router.Template, shard topology.ShardID) bool {
	return len(t.Effects.Reservations) > 0 &&
		(shard != topology.FirstShard || slices.ContainsFunc(t.Effects.Reservations, func(l *router.Reservation) bool { return l.Key }))
}

// findNumbers finds the numbers that functions are to take as shard keys.
func (s *Locator) findNumbers(ctx context.Context) error {
	e, reserves := &s.stmt.Entries, s.stmt.Attempt.Reserves
	s.stmt.Attempt.Reserves = true // see constraints.Settler.RewordDenied
	defer func() { s.stmt.Attempt.Reserves = reserves }()
	for _, of := range e.Lacking {
		number, err := s.numbers.ReserveKey(ctx, &s.stmt.History.Reserved, s.stmt.Snap, of)
		if err != nil {
			return err
		}
		if e.Numbers == nil {
			e.Numbers = make(map[string]int64)
		}
		e.Numbers[of.Sequence] = number
	}
	e.Lacking = nil
	return nil
}

// CheckReached gives an error if a statement that uses temporary objects or single tables would run on another shard than the one that has them:
// the session is bound to that shard, a comment names it, or a function runs there.
func (s *Locator) CheckReached(t *router.Template, shards []topology.ShardID) error {
	if t.Traits.Single && len(shards) == 1 && shards[0] != topology.FirstShard {
		return wire.Errorf(wire.CodeFeatureNotSupported, "the rows of single tables are on shard %s, and the statement runs on %s",
			s.client.ShardName(topology.FirstShard), s.client.ShardName(shards[0])).
			WithHint("Do not choose a shard or key for this statement.")
	}
	if !t.Traits.Temporary || len(shards) != 1 {
		return nil
	}
	b := s.branches.Temporaries.Holder()
	if b == nil || shards[0] == b.Shard {
		return nil
	}
	err := wire.Errorf(wire.CodeFeatureNotSupported, "the temporary tables of this session are on shard %s, and the statement runs on %s",
		s.client.ShardName(b.Shard), s.client.ShardName(shards[0]))
	if t.Traits.First {
		return err.WithHint("Select the rows first, and call the function for them in a statement of its own.")
	}
	return err.WithHint("Let the proxy choose the shard: RESET shardproxy.shard, and write no comment that names one.")
}
