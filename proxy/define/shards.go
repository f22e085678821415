package define

import (
	"context"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/session"
	"shardproxy/topology"
	"shardproxy/wire"
)

// onBegunThenRead is OnBegun for SQL that changes the schema, which it reads in the same round trip.
func (s *change) onBegunThenRead(ctx context.Context, sql string) error {
	s.several.SendBegun(sql)
	muted := s.Stmt.Muted
	s.Stmt.Muted = true // after an error, what reads the schema fails, too
	defer func() { s.Stmt.Muted = muted }()
	err := s.Control.ReadOwnAgain(ctx)
	if failed := s.Answers.ReceiveAll(); err == nil {
		err = failed
	}
	return err
}

// progress tells the client at once what is being done.
func (s *change) progress(text string) error {
	s.SendNotice(wire.SeverityNotice, "00000", text)
	if err := s.Client.Flush(); err != nil {
		return &session.ClientError{Err: err}
	}
	return nil
}

// runOnAll runs SQL that stands for the client's statement on all of its shards, with the client's parameters. It returns the command tag.
func (s *change) runOnAll(ctx context.Context, sql string) (string, error) {
	fragments, err := s.fragments(sql)
	if err != nil {
		return "", err
	}
	return s.several.OnAll(ctx, fragments, nil, nil)
}

// fragments returns what each shard is sent for runOnAll.
func (s *change) fragments(sql string) ([]execute.Fragment, error) {
	q, err := s.withParams(sql)
	if err != nil {
		return nil, err
	}
	return s.several.Fragments(s.t, s.shards, sql, &session.BoundPortal{Message: *q.Bind, Statement: q.Prepared})
}

// runNested plans and runs SQL that reads or writes rows within the client's statement, with the client's parameters. It returns the command tag.
func (s *change) runNested(ctx context.Context, sql string) (string, error) {
	q, err := s.withParams(sql)
	if err != nil {
		return "", err
	}
	return s.several.RunNested(ctx, q, &execute.Sink{})
}

// withParams binds SQL of the proxy's own with all parameters of the client's statement.
func (s *change) withParams(sql string) (execute.Nested, error) {
	client, params := new(wire.Bind), make([]int, len(s.paramTypes)/4)
	if s.bound != nil {
		client = &s.bound.Message
	}
	for i := range params {
		params[i] = i
	}
	return execute.NewNested(&backend.Statement{SQL: sql, Types: wire.Portable(s.paramTypes)}, client, params, nil, session.PlainResult)
}

// hasRows reports whether a table itself has rows on the shard of a lane.
func (s *change) hasRows(l *session.Lane, t *topology.Table) (bool, error) {
	rows, err := s.Answers.Run(l, "SELECT EXISTS (SELECT FROM ONLY "+t.SQL()+")")
	return err == nil && rows[0][0] == "t", err
}

// settleExisting runs SQL on all backends of the transaction that reports the rows which are there, as if they were written now, and settles the reports.
// reword changes the error of a unique value that is taken.
func (s *change) settleExisting(ctx context.Context, sql string, reword func(*wire.Error)) error {
	return s.several.Settling(ctx, func() error { return s.several.OnBegun(sql) }, reword)
}
