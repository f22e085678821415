package session

import (
	"cmp"
	"context"
	"errors"
	"strconv"

	"shardproxy/internal/sqlstate"
	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/sequence"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// This file implements sequence.Session.

func (s *sequences) Schema() *topology.Schema { return s.branches.Schema.Current() }
func (s *sequences) ReadOnly() bool           { return s.params.Modes().ReadOnly }
func (s *sequences) MayHaveAltered() bool     { return s.tx.Open && s.tx.Everywhere }

func (s *sequences) Leased(of router.Draw, version string) bool {
	return s.cluster.Numbers.Leased(s.drawer(of.Identity), of.Sequence, version)
}

func (s *sequences) ProxyBlocks() *cluster.ProxyBlocks {
	if !s.cluster.Live().ProxyBlocks {
		return nil
	}
	return &s.cluster.Numbers.Blocks
}

func (s *sequences) Refill(of router.Draw) {
	s.cluster.Numbers.Refill(s.drawer(of.Identity), of.Sequence)
}

func (s *sequences) EndPeerBlocks() {
	if tell := s.cluster.Config.SchemaChanged; tell != nil {
		tell()
	}
}

// LastOfTemporary asks for the number that was taken last from a temporary sequence.
func (s *sequences) LastOfTemporary() (int64, error) {
	b := s.branches.Temporaries.Holder()
	if b == nil {
		return 0, sequence.ErrNoLast()
	}
	rows, err := b.Run("SELECT pg_catalog.lastval()")
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(rows[0][0], 10, 64)
}

// SequenceOf evaluates an SQL expression as regclass, and gives the name of the sequence; "" for NULL.
func (s *sequences) SequenceOf(ctx context.Context, expression string) (string, error) {
	rows, err := s.fanout.AskOn(ctx, s.branches.Home.AnyShard(),
		`SELECT '"' || pg_catalog.replace(n.nspname, '"', '""') || '"."' || pg_catalog.replace(c.relname, '"', '""') || '"' `+
			"FROM (SELECT ("+expression+")::pg_catalog.regclass AS v OFFSET 0) AS d JOIN pg_catalog.pg_class AS c ON c.oid = d.v"+
			" JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace")
	if err != nil || len(rows) == 0 {
		return "", err
	}
	return rows[0][0], nil
}

// Query runs a query on the shard that has the sequences. It uses another connection than the session's transaction, except as
// DrawsInTransaction says. So the numbers are on disk before anything that depends on them, and stay taken if the
// transaction is rolled back. calls is the function by which the query changes the sequence, "" for none.
func (s *sequences) Query(ctx context.Context, calls string, identity bool, sql string) ([][]string, error) {
	if calls == "setval" { // a second setval would undo what other sessions draw after the first
		s.round.Bar()
	}
	if s.DrawsInTransaction() {
		return s.QueryInTransaction(ctx, sql)
	}
	as := s.drawer(identity)
	if calls != "" {
		sql = as.Preamble + sql
	}
	for { // the query may have waited for a handover
		before := s.cluster.Snapshot()
		handed := func(now *topology.Snapshot) bool {
			return now.Shards[topology.FirstShard].Name != before.Shards[topology.FirstShard].Name
		}
		rows, err := s.askOutsideTransaction(ctx, &before.Shards[topology.FirstShard], as.User, sql)
		if before.MayHandOver(topology.FirstShard) && sqlstate.Is(err, "2200H") { // a handover uses the sequences up
			err = cmp.Or(s.client.AwaitMap(ctx, clients.MapPatience, handed, 0, true), err)
		}
		if !handed(s.cluster.Snapshot()) {
			return rows, err
		}
	}
}

// QueryInTransaction runs a query for sequences on the transaction's own backend.
func (s *sequences) QueryInTransaction(ctx context.Context, sql string) ([][]string, error) {
	if err := s.branches.ReceiveAll(); err != nil {
		return nil, err
	}
	b, err := s.branches.Use(ctx, topology.FirstShard)
	if err != nil {
		return nil, err
	}
	b.Rows = nil
	b.Writes(router.Keys{})
	err = b.QueryNow(sql)
	rows := b.Rows
	b.Rows = nil
	if server, ok := err.(*lane.ServerError); ok {
		err = (*wire.Error)(server)
	}
	return rows, err
}

// askOutsideTransaction runs a query for sequences on a connection of user that is not the transaction's.
func (s *sequences) askOutsideTransaction(ctx context.Context, first *topology.Shard, user, sql string) ([][]string, error) {
	pool := func() *backend.Pool {
		return s.cluster.Service.Pool(user, first)
	}
	s.branches.ResetWaiter()
	c, err := pool().Acquire(ctx, &s.client.Waiter)
	if c, err = s.cluster.Pools.Outlast(ctx, &s.client.Waiter, c, err, pool); err != nil {
		return nil, s.branches.MissingError(pool(), err)
	}
	defer c.Pool().Release(c)
	rows, err := c.Rows(ctx, sql)
	var refused *wire.Error
	if err != nil && !errors.As(err, &refused) {
		return nil, &lane.LostError{Shard: first.Name, Err: err, Undone: true}
	}
	if refused != nil {
		s.constraints.RewordDenied(refused)
	}
	return rows, err
}

// DrawShared waits for the statement that the proxy's sessions share. The result is nil if that had no answer for this session.
func (s *sequences) DrawShared(ctx context.Context, of router.Draw, n int) (*cluster.Drawn, error) {
	r := s.cluster.Numbers.Ask(s.drawer(of.Identity), of.Sequence, n, s.client.Waiter.Task)
	if err := s.client.ParkUntil(ctx, r.Done); err != nil {
		s.cluster.Numbers.Withdraw(r)
		return nil, &attempt.NoBackendError{Err: err}
	}
	if refused, ok := errors.AsType[*wire.Error](r.Err); ok {
		return nil, new(*refused) // other sessions have the same one, and it may be reworded
	}
	return r.Drawn, nil
}

// drawer returns the role that draws for the session. For an identity column that is the service user, since PostgreSQL asks for no privilege on the
// sequence there: INSERT into the table is enough.
func (s *sequences) drawer(identity bool) cluster.Drawer {
	if identity {
		return cluster.Drawer{User: s.cluster.Live().Service.ServerUser}
	}
	return cluster.Drawer{User: s.client.User.ServerUser, Preamble: s.params.Impersonation(s.constraints.AssumedRole())}
}

// DrawsInTransaction reports whether the transaction's own backend has to draw. A transaction that has changed the schema may have created
// the sequence, and commits on the first shard in any case.
func (s *sequences) DrawsInTransaction() bool { return s.tx.Open && s.tx.Everywhere && !s.tx.KeysOnly }
