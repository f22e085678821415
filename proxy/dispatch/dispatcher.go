package dispatch

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/constraints"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/fanout"
	"shardproxy/proxy/locate"
	"shardproxy/proxy/output"
	"shardproxy/proxy/parameters"
	"shardproxy/proxy/quota"
	"shardproxy/proxy/replicas"
	"shardproxy/proxy/sequence"
	"shardproxy/proxy/settings"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Dispatcher runs planned statements on one shard or on several.
type Dispatcher struct {
	cluster     *cluster.Cluster
	out         *output.Output
	client      *clients.Client
	round       *attempt.Round
	stmt        *attempt.Statement
	params      *parameters.Parameters
	quota       *quota.Quota
	reads       *replicas.Reads
	branches    *branch.Set
	tx          *branch.Transaction
	fanout      *fanout.Sender
	settings    *settings.Keeper
	numbers     *sequence.Numbers
	locate      *locate.Locator
	constraints *constraints.Settler

	session Session
}

// New returns the Dispatcher of a session.
func New(
	client *clients.Client, round *attempt.Round, stmt *attempt.Statement, params *parameters.Parameters, limits *quota.Quota, reads *replicas.Reads,
	branches *branch.Set, sender *fanout.Sender, keeper *settings.Keeper, numbers *sequence.Numbers, locator *locate.Locator, settler *constraints.Settler,
	session Session,
) *Dispatcher {
	return &Dispatcher{
		cluster: client.Cluster, out: &client.Out, client: client, round: round, stmt: stmt, params: params, quota: limits, reads: reads, branches: branches,
		tx: branches.Tx, fanout: sender, settings: keeper, numbers: numbers, locate: locator, constraints: settler, session: session,
	}
}

// Session has what a plan needs from the path of statements.
type Session interface {
	// Draw returns numbers of sequences and defaults, as text.
	Draw(context.Context, *router.Drawing) ([]string, error)
	// Explain returns the lines of EXPLAIN (SHARDPROXY).
	Explain(sql string) ([]string, error)
}

// Bound is a prepared statement with its parameters.
type Bound struct {
	Message   wire.Bind // a copy: it does not use the client's buffer
	Statement *backend.Statement
}

// Portal is a portal of the client that an operator may leave open.
type Portal interface {
	// StayOn says that the portal now exists on a shard. head is the RowDescription for the client.
	StayOn(shard topology.ShardID, head []byte)
	// StayMerging says that a merge gives its further rows.
	StayMerging(*fanout.Merging)
}

// Routed is a statement with its shards.
type Routed struct {
	Template *router.Template
	SQL      string
	Shards   []topology.ShardID
	Bound    *Bound // nil in the simple protocol
	Portal   Portal // for execute.Sink.Portal
}

// Run runs a statement of the client by the operators of its plan, and completes its answer.
func (s *Dispatcher) Run(ctx context.Context, r Routed, out *execute.Sink) error {
	st := s.statementOf(r.Template, r.Shards, r.SQL, r.Bound)
	st.portal = r.Portal
	return st.run(ctx, out)
}

// RunOnRemembered is Run for a statement whose one shard may be the wrong one.
func (s *Dispatcher) RunOnRemembered(ctx context.Context, r Routed) error {
	f := s.statementOf(r.Template, r.Shards, r.SQL, r.Bound).AsWritten(r.Shards[0])
	f.Heads, f.Effect, f.Template = !s.stmt.Extended, effectOf(r.Template), r.Template
	return s.constraints.RunRecalled(ctx, r.Template, f)
}

// ExecutorFor returns the shards for the steps of a schema change, which has opened the transaction.
func (s *Dispatcher) ExecutorFor(t *router.Template) execute.Shards {
	st := s.statementOf(t, nil, "", nil)
	st.inWrite, st.numbered = true, true
	return st
}

// Fragments returns what each shard is sent for DDL or COPY. bound is nil in the simple protocol.
func (s *Dispatcher) Fragments(t *router.Template, shards []topology.ShardID, sql string, bound *Bound) ([]execute.Fragment, error) {
	return s.statementOf(t, shards, sql, bound).Statement.Fragments(s.State())
}

func (s *Dispatcher) statementOf(t *router.Template, shards []topology.ShardID, sql string, bound *Bound) *statement {
	st := &statement{Dispatcher: s, cancels: s.client.CancelCount(), Statement: &execute.Statement{Template: t, SQL: sql, Shards: slices.Clone(shards)}}
	if bound != nil {
		st.Prepared, st.Bind = bound.Statement, &bound.Message
	}
	return st
}

// run plans and runs a statement of the client, and completes its answer.
func (s *statement) run(ctx context.Context, out *execute.Sink) error {
	t := s.Template
	switch {
	case len(s.Shards) == 1 && out.Copy == nil && (s.locate.Reserves(t, s.Shards[0]) || s.needsBlockOnOne()):
		if err := s.branches.Clock.ShareWith(ctx, t, s.Shards[0]); err != nil { // other portals may have been bound since this one
			return err
		}
		f := s.AsWritten(s.Shards[0])
		f.Heads, f.Effect = out.Describes, effectOf(t)
		return s.RunReporting(ctx, t, f)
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
	return s.fanout.Complete(execute.Run(ctx, s, s.Statement, out))
}

// needsBlockOnOne reports whether a statement runs on its one shard as it is, but with the proxy's work around it: see RunReporting.
func (s *statement) needsBlockOnOne() bool {
	t := s.Template
	boundByProxy := s.Bind != nil && !s.stmt.Extended && (t.Traits.Write || len(t.Effects.Numbers) > 0)
	return (s.constraints.IsListening() || boundByProxy || s.locate.WatchesOne(t, false)) && s.locate.FitsOneShard(t, s.Shards)
}

// begin tells the session of a statement over several shards.
func (s *statement) begin(asWritten bool) {
	t := s.Template
	s.stmt.BeginAnswer()
	s.stmt.Tables = t.Tables
	s.constraints.ExpectOnCopies(len(t.Routing.Reads) > 0 || t.Kind == router.All && asWritten, t.Kind == router.All && t.Traits.Write)
}

// effectOf returns execute.Writes for a statement that PostgreSQL runs to its end before the first row.
func effectOf(t *router.Template) execute.Effect {
	if len(t.Written) > 0 && !t.IsQuery() {
		return execute.Writes
	}
	return execute.Reads
}
