package copier

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/constraints"
	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/fanout"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/locate"
	"shardproxy/proxy/output"
	"shardproxy/proxy/parameters"
	"shardproxy/proxy/quota"
	"shardproxy/proxy/replicas"
	"shardproxy/proxy/sequence"
	"shardproxy/router"
	"shardproxy/router/copydata"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Copier runs COPY.
type Copier struct {
	cluster     *cluster.Cluster
	out         *output.Output
	client      *clients.Client
	stmt        *attempt.Statement
	params      *parameters.Parameters
	quota       *quota.Quota
	reads       *replicas.Reads
	branches    *branch.Set
	tx          *branch.Transaction
	fanout      *fanout.Sender
	numbers     *sequence.Numbers
	locate      *locate.Locator
	constraints *constraints.Settler
	dispatch    *dispatch.Dispatcher

	drawValues func(context.Context, *router.Drawing) ([]string, error) // see dispatch.Session
}

// New returns the Copier of a session.
func New(
	client *clients.Client, stmt *attempt.Statement, params *parameters.Parameters, limits *quota.Quota, reads *replicas.Reads, branches *branch.Set,
	sender *fanout.Sender, numbers *sequence.Numbers, locator *locate.Locator, settler *constraints.Settler, dispatcher *dispatch.Dispatcher,
	drawValues func(context.Context, *router.Drawing) ([]string, error),
) *Copier {
	return &Copier{
		cluster: client.Cluster, out: &client.Out, client: client, stmt: stmt, params: params, quota: limits, reads: reads, branches: branches,
		tx: branches.Tx, fanout: sender, numbers: numbers, locate: locator, constraints: settler, dispatch: dispatcher, drawValues: drawValues,
	}
}

// Run runs COPY of a table. Data of a sharded table comes from, or goes to, all its shards.
func (s *Copier) Run(ctx context.Context, t *router.Template, sql string) error {
	c := t.Utility.Copy
	s.stmt.Tables = t.Tables
	s.stmt.Args.Keys.Reset()
	if err := s.locate.HeldTables(t); err != nil {
		return err
	}
	switch {
	case s.params.IsBound():
		if err := s.locate.CheckReached(t, []topology.ShardID{s.params.Bound}); err != nil {
			return err
		}
		if err := s.locate.HeldBound(t); err != nil {
			return err
		}
		return s.dispatch.RunPlanOn(ctx, s.params.Bound, t, sql)
	case c.Table != nil && c.Table.Kind == topology.Temporary && len(c.Draws) == 0:
		s.numbers.Follow(t)
		return s.dispatch.RunPlanOn(ctx, s.branches.Home.AnyShard(), t, sql)
	case !c.From && t.Traits.Single:
		return s.fanout.RunOn(ctx, topology.FirstShard, sql, t.Traits.Write)
	case !c.From && (c.Table == nil || !c.Table.Kind.ByKey()):
		return s.fanout.RunOn(ctx, s.branches.Home.AnyShard(), sql, t.Traits.Write)
	case !c.From:
		if err := s.locate.HeldKeys(); err != nil {
			return err
		}
		if err := s.branches.Map.CheckEpochs(s.branches.Map.EveryShard()); err != nil {
			return err
		}
		if err := s.quota.BeginScatter(ctx, t, s.stmt.Shards); err != nil {
			return err
		}
		parts, err := s.dispatch.Fragments(t, slices.Clone(s.branches.Map.EveryShard()), sql, nil)
		if err != nil {
			return err
		}
		return s.copyOut(ctx, c, parts)
	case c.Nowhere: // no row can be stored, and any shard gives PostgreSQL's error for that
		return s.fanout.RunOn(ctx, s.branches.Home.AnyShard(), sql, t.Traits.Write)
	case c.Table.Kind.ByKey() && !copydata.SafeEncoding(s.copyEncoding(c)):
		return wire.Errorf(wire.CodeFeatureNotSupported, "COPY in encoding %s cannot be split by key", s.copyEncoding(c)).
			WithHint("SET client_encoding = 'UTF8'.")
	}
	shards, err := s.copiedTo(c)
	if err != nil {
		return err
	}
	if err := s.branches.Map.CheckEpochs(shards); err != nil {
		return err
	}
	sql = string([]byte(sql)) // sql is in the client's buffer, which the data will overwrite
	in := &copyIn{s: s, stmt: c, sql: c.Filled(sql), split: c.Table.Kind.ByKey()}
	if !c.Computes() { // else the transaction's own backend draws: see copyIn.Draw
		if err := s.numbers.FindLocked(ctx, c.Draws); err != nil {
			return err
		}
	}
	defer s.numbers.ForgetLocked()
	tag, err := s.constraints.Atomically(ctx, nil, func() (string, error) {
		tag, err := in.run(ctx, t, shards)
		if err == nil {
			defer s.constraints.Deny(errLockedRights)()
			err = s.numbers.SetLocked(ctx)
		}
		return tag, err
	})
	if err != nil {
		return err
	}
	s.out.Complete(tag)
	return nil
}

// ProbeCopy has a shard report what is wrong with a COPY that the router does not understand: a table, column or option
// that does not exist. No data is copied.
func (s *Copier) ProbeCopy(ctx context.Context, sql string) error {
	b, err := s.branches.Use(ctx, s.branches.Home.AnyShard())
	if err != nil {
		return err
	}
	b.Query(sql+"\n; SELECT 1 / 0", lane.QueryTag) // the error keeps the shard from committing COPY (DELETE … RETURNING …) TO
	if err := b.ReachCopy(); err != nil {
		return err
	}
	typ, err := b.Conn.Forward(nil, fanout.StopsCopy)
	if err != nil {
		return b.StreamError(err)
	}
	switch typ {
	case 'G':
		if _, err := b.Conn.Next(lane.ErrorMax); err != nil {
			return b.Lose(err)
		}
		b.Conn.SetAppended(wire.AppendCopyFail(b.Conn.Append(), "shardproxy"))
		_ = b.Receive()
	case 'H':
		_ = b.Lose(errors.New("a COPY that must not go on was abandoned"))
	default:
		if err := b.Receive(); err != nil {
			return err
		}
	}
	return wire.Errorf(wire.CodeFeatureNotSupported, "this COPY has syntax, an option or a value that shardproxy does not know").
		WithHint("Write it without, or name its shard: /* shardproxy: key=… */ in front of it.")
}

var errLockedRights = wire.Errorf(wire.CodeFeatureNotSupported,
	"COPY takes numbers from a sequence that its transaction has locked, and the role may not set that sequence").
	WithHint("Commit before the COPY, or grant UPDATE on the sequence.")

// copyEncoding is the encoding of the data of a COPY.
func (s *Copier) copyEncoding(c *router.CopyStmt) string {
	return cmp.Or(c.Encoding, s.params.ClientEncoding())
}
