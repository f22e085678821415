package session

import (
	"context"
	"errors"

	"shardproxy/proxy/execute"
	"shardproxy/router"
	"shardproxy/topology"
)

// runOn runs SQL on one shard, in the simple protocol. The client gets the answer as it is.
func (s *several) runOn(ctx context.Context, shard topology.ShardID, sql string, write bool) error {
	l, err := s.planner.claimLane(ctx, shard)
	if err != nil {
		return err
	}
	return s.query(l, sql, write)
}

// runPlanOn runs a planned statement on one shard, as runOn does. It also notes what its template asks for: the transaction's
// id behind a write, and the numbers that it draws from sequences.
func (s *several) runPlanOn(ctx context.Context, shard topology.ShardID, t *router.Template, sql string) error {
	if s.stmt.changes.reports || s.planner.watchesOne(t, s.stmt.attempt.try.runs) {
		return s.reporting(ctx, t, execute.Fragment{Shard: shard, SQL: sql})
	}
	l, err := s.planner.claimLane(ctx, shard)
	if err != nil {
		return err
	}
	identifies := l.begun && s.backends.wantIdentity(l, t)
	if len(t.Effects.Numbers) > 0 {
		s.beforeNumbers(l, t)
	}
	if identifies {
		return s.queryAndIdentify(l, sql)
	}
	return s.query(l, sql, t.Traits.Write && !t.Traits.Private)
}

// query sends a lane a simple Query of the client, and passes the answer on.
func (s *sender) query(l *lane, sql string, write bool) error {
	if write && !s.backends.isConnected(l) {
		return s.answers.lose(l, errClosedIdle)
	}
	if write {
		l.writes(s.stmt.args.Keys)
	}
	s.beginAnswer()
	alone := write && !l.begun
	if alone && mayCommit(sql) {
		s.barRerun()
	}
	l.query(sql, queryReply)
	err := s.answers.receive(l)
	s.rerun.barred = s.rerun.barred || alone && err == nil // it has committed
	if stale, ok := err.(*staleError); ok && mayCommit(sql) {
		return stale.forClient(true)
	}
	return err
}

// errClosedIdle says that the server closed a connection while it was idle.
var errClosedIdle = errors.New("the server had closed the connection")
