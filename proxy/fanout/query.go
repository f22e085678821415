package fanout

import (
	"context"
	"slices"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// RunOn runs SQL on one shard, in the simple protocol. The client gets the answer as it is.
func (s *Sender) RunOn(ctx context.Context, shard topology.ShardID, sql string, write bool) error {
	b, err := s.branches.ClaimOne(ctx, shard)
	if err != nil {
		return err
	}
	return s.Query(b, nil, sql, write)
}

// Query sends a branch a simple Query of the client, and passes the answer on. t is its plan, or nil.
func (s *Sender) Query(b *branch.Branch, t *router.Template, sql string, write bool) error {
	if write && !s.branches.IsConnected(b) {
		return b.Lose(branch.ErrClosedIdle)
	}
	if write {
		b.Writes(s.stmt.Args.Keys)
	}
	s.stmt.BeginAnswer()
	alone := write && !b.Begun
	if alone && attempt.MayCommit(sql) {
		s.stmt.BarRerun()
	}
	s.queueText(b, t, sql)
	err := b.Receive()
	if alone && err == nil { // it has committed
		s.round.Bar()
	}
	if stale, ok := err.(*attempt.StaleError); ok && attempt.MayCommit(sql) {
		return stale.ForClient(true)
	}
	return err
}

// QueryAndIdentify is Query for a write, with branch.Transaction.AskIdentity behind it.
func (s *Sender) QueryAndIdentify(b *branch.Branch, t *router.Template, sql string) error {
	b.Writes(s.stmt.Args.Keys)
	s.stmt.BeginAnswer()
	s.queueText(b, t, sql)
	if err := b.ReceiveAhead(func() { s.tx.AskIdentity(b) }); err != nil {
		return s.Abandon([]*branch.Branch{b}, err)
	}
	return b.Receive()
}

// AskOn runs a query of the proxy's own on a shard, with the settings of the session.
func (s *Sender) AskOn(ctx context.Context, shard topology.ShardID, sql string) ([][]string, error) {
	if err := s.branches.ReceiveAll(); err != nil {
		return nil, err
	}
	b, err := s.branches.Use(ctx, shard)
	if err != nil {
		return nil, err
	}
	rows, err := b.Run(sql)
	if server, ok := err.(*lane.ServerError); ok {
		server.Position = 0
		err = (*wire.Error)(server)
	}
	return rows, err
}

// RunEverywhere runs a statement on every branch of the session, or on any shard if it has none. The client gets the notices of
// the first branch.
func (s *Sender) RunEverywhere(ctx context.Context, sql string) (tag string, err error) {
	first, err := s.branches.Use(ctx, s.branches.Home.AnyShard())
	if err != nil {
		return "", err
	}
	first.Tag = ""
	first.Query(sql, lane.QueryHidden)
	err = first.ReceiveNoticed(true)
	tag = first.Tag
	if err != nil {
		return "", err
	}
	for _, b := range slices.Clone(s.branches.All) {
		if b == first || (s.tx.Open && !b.Begun) {
			continue
		}
		if err := s.branches.Enter(b); err != nil {
			return "", err
		}
		b.Query(sql, lane.QueryHidden)
		if err := b.ReceiveNoticed(tag == "SET CONSTRAINTS"); err != nil { // it fires triggers on each shard
			return "", err
		}
	}
	return tag, nil
}

// PushOwn sends statements of the proxy's own to a shard.
func (s *Sender) PushOwn(b *branch.Branch) error {
	if !s.stmt.Extended {
		b.Sync()
	}
	return b.Push()
}
