package dispatch

import (
	"context"
	"errors"
	"strings"

	"shardproxy/proxy/execute"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
)

// RunOn runs SQL on one shard, in the simple protocol. The client gets the answer as it is.
func (s *Several) RunOn(ctx context.Context, shard topology.ShardID, sql string, write bool) error {
	l, err := s.Planner.ClaimLane(ctx, shard)
	if err != nil {
		return err
	}
	return s.query(l, sql, write)
}

// RunPlanOn runs a planned statement on one shard, as RunOn does. It also notes what its template asks for: the transaction's
// id before a write, and the numbers that it draws from sequences.
func (s *Several) RunPlanOn(ctx context.Context, shard topology.ShardID, t *router.Template, sql string) error {
	if s.Stmt.Reports {
		return s.Reporting(ctx, t, execute.Fragment{Shard: shard, SQL: sql})
	}
	l, err := s.Planner.ClaimLane(ctx, shard)
	if err != nil {
		return err
	}
	if l.Begun {
		s.Backends.AskIdentity(l, t)
	}
	if len(t.Effects.Numbers) > 0 {
		s.BeforeNumbers(l, t)
	}
	return s.query(l, sql, t.Traits.Write && !t.Traits.Private)
}

// query sends a lane a simple Query of the client, and passes the answer on.
func (s *sender) query(l *session.Lane, sql string, write bool) error {
	if write && !s.Backends.IsConnected(l) {
		return s.Answers.Lose(l, ErrClosedIdle)
	}
	if write {
		l.Writes(s.Stmt.Args.Keys)
	}
	s.Stmt.Unanswered = s.Client.Given()
	l.Query(sql, session.QueryReply)
	err := s.Answers.Receive(l)
	if stale, ok := err.(*session.StaleError); ok && MayCommit(sql) {
		return stale.ForClient(true)
	}
	return err
}

// ErrClosedIdle says that the server closed a connection while it was idle.
var ErrClosedIdle = errors.New("the server had closed the connection")

// MayCommit reports whether a statement, CALL or DO, runs code that may commit before it fails. Then the statement must
// not be run again.
func MayCommit(sql string) bool {
	sql = strings.TrimLeft(sql, " \t\r\n\f\v")
	for _, comment := range [][2]string{{"--", "\n"}, {"/*", "*/"}} {
		if strings.HasPrefix(sql, comment[0]) {
			_, rest, _ := strings.Cut(sql, comment[1])
			return comment[0] == "/*" && strings.Contains(rest, "*/") || MayCommit(rest) // a comment may contain another one: then say yes
		}
	}
	if i := strings.IndexFunc(sql, func(r rune) bool { return r < 'A' || r > 'z' }); i >= 0 {
		sql = sql[:i]
	}
	return strings.EqualFold(sql, "CALL") || strings.EqualFold(sql, "DO")
}
