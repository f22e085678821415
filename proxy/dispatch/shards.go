package dispatch

import (
	"context"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/fanout"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// statement implements execute.Shards on the branches of a session, for one statement.
type statement struct {
	*Dispatcher
	*execute.Statement

	literals []router.Literal // of a nested statement

	inWrite bool // an outer statement has taken the shards and opened the transaction
	limited bool // with inWrite: the user's limits hold for it, as they were not checked for the outer one
	query   bool // see execute.Nested
	writes  bool
	reuses  bool // it relies on the description that an earlier execution has kept, and has not locked its tables yet
	checked bool // a nested statement whose caller asks for relocations afterwards

	cancels  uint32             // clients.Client.CancelCount when it began
	admitted []topology.ShardID // the shards for which the user's limits were checked
	final    *branch.Branch     // see execute.Needs
	numbered bool               // BeforeNumbers was called
	collects time.Time          // when it began to collect rows
	timeout  time.Duration      // statement_timeout, once it has tables of collected rows; 0: none
	merging  *fanout.Merging    // set if the proxy merges the rows
	moving   moving

	portal Portal // the client's, which an operator may leave open; or nil
}

// State implements execute.Shards.
func (s *Dispatcher) State() execute.State {
	return execute.State{
		Snap: s.stmt.Snap, Latest: s.cluster.Snapshot(), Args: &s.stmt.Args, Entries: &s.stmt.Entries,
		ForeignEncoding: s.params.Foreign, IgnoresHold: s.client.IgnoresHold, IgnoresEntries: s.params.Env.Asks,
		InTransaction: s.tx.Open, OnReplicas: s.reads.OnReplicas(), BindsCuts: s.branches.Cuts.BindsEach(),
		Memory: s.cluster.Live().FinishMemory, ShardsAtOnce: s.branches.ReadsAtOnce(), Bounds: s.quota.CollectBounds(),
		Turn: uint(s.branches.Home.State.Shard) + uint(s.client.Round()),
	}
}

// AnyShard implements execute.Shards.
func (s *statement) AnyShard() topology.ShardID { return s.branches.Home.AnyShard() }

// LookUp implements execute.Shards.
func (s *statement) LookUp(ctx context.Context) (bool, error) { return s.locate.LookUp(ctx) }

// ISODates implements execute.Shards.
func (s *statement) ISODates() bool { return s.settings.HasISODates() }

// Deny implements execute.Shards.
func (s *statement) Deny(refusal *wire.Error) func() { return s.constraints.Deny(refusal) }

// Expects implements execute.Shards.
func (s *statement) Expects(answer []byte) bool {
	s.reuses = s.Prepared == nil || s.Template.State.Cursor != "" || s.matchesDescription(s.Prepared, answer)
	return s.reuses
}

// Describe implements execute.Shards.
func (s *statement) Describe(ctx context.Context, shard topology.ShardID, text *backend.Statement, clients bool) (params, answer []byte, err error) {
	b, err := s.finalBranch(ctx, shard)
	if err != nil {
		return nil, nil, err
	}
	reply := lane.ParseProbe
	if clients {
		reply = lane.ParseHidden
	}
	if clients && s.Nested {
		b.Restore = execute.NoPosition
	}
	b.AskDescription(text, reply)
	err = b.Receive()
	b.Restore = nil
	return b.Params, b.Described, err
}

// Columns implements execute.Shards.
func (s *statement) Columns(ctx context.Context, shard topology.ShardID, fields []wire.Field) ([]router.Column, []int, error) {
	b, err := s.finalBranch(ctx, shard)
	if err != nil {
		return nil, nil, err
	}
	return s.fanout.TypedColumns(b, fields)
}

// BeforeCopies implements execute.Shards.
func (s *statement) BeforeCopies(ctx context.Context) error {
	return s.branches.Schema.RefreshJournal(ctx)
}

// Try implements execute.Conflicts.
func (s *statement) Try(ctx context.Context, write func() (string, error)) (tag string, taken bool, err error) {
	return s.constraints.TryUpsert(ctx, s.Nested, write)
}

// Settle implements execute.Conflicts.
func (s *statement) Settle(ctx context.Context, write func() error) error {
	return s.constraints.SettleWrite(ctx, write)
}

// PlaceRows implements execute.Conflicts.
func (s *statement) PlaceRows(ctx context.Context, rows int, alone func(row int) (execute.Fragment, error)) ([]topology.ShardID, error) {
	return s.constraints.PlaceRows(ctx, rows, alone)
}

// plan sets the plan of a statement.
func (s *Dispatcher) plan(st *execute.Statement, use router.Use) error {
	use.Shards, use.Entries = len(st.Shards), &s.stmt.Entries
	op, refused := s.cluster.Router.Plan(s.stmt.Snap, s.params.Env, st.Template, st.SQL, use)
	if st.Plan = op; refused != nil {
		return refused
	}
	return nil
}

// use returns the branch for a text of the proxy's own.
func (s *statement) use(ctx context.Context, shard topology.ShardID) (*branch.Branch, error) {
	b, err := s.branches.Use(ctx, shard)
	if err == nil && shard == topology.FirstShard && !s.numbered {
		s.numbered = true
		s.BeforeNumbers(b, s.Template)
	}
	return b, err
}

func (s *statement) takeFinal(ctx context.Context, needs execute.Needs) (err error) {
	if needs.Final != nil {
		s.final, err = s.use(ctx, *needs.Final)
	}
	return err
}

// finalBranch returns the branch for a text that reads no rows of sharded tables.
func (s *statement) finalBranch(ctx context.Context, shard topology.ShardID) (*branch.Branch, error) {
	if b := s.final; b != nil && b.Shard == shard && b.InUse {
		return b, nil
	}
	return s.use(ctx, shard)
}

// matchesDescription reports whether columns are the columns that were described to clients for a statement.
// columns is a RowDescription or NoData message of any shard.
func (s *Dispatcher) matchesDescription(st *backend.Statement, columns []byte) bool {
	was := st.Description()
	return was == nil ||
		s.cluster.OwnTypes.SameDescription(s.client.Routes.Snap, was, &backend.Description{Shard: was.Shard, Params: was.Params, Columns: columns})
}
