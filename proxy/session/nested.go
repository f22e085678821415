package session

import (
	"context"

	"shardproxy/proxy/interpret"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/proxy/sequence"
	"shardproxy/router"
	"shardproxy/wire"
)

// A nested statement runs within a statement of the client, and in its transaction: for a routine, a policy or a default.
// It takes the same path as a Query, with an attempt.Statement and an answer of its own.

// depthMax is how deep statements may be nested. PostgreSQL stops where its stack is full.
const depthMax = 100

// beginNesting ends the earlier statements of a pipeline, and makes sure that a transaction is open.
func (s *runner) beginNesting() error {
	if err := s.branches.ReceiveAll(); err != nil || s.tx.Open {
		return err
	}
	return s.tx.BeginImplicit()
}

// answerOf runs one nested statement, and returns its answer. The client gets only the notices.
// If the statement fails, so has the transaction, and the error is a *wire.Error.
func (s *runner) answerOf(run func() error) (output.Messages, error) {
	if err := s.beginNesting(); err != nil {
		return nil, err
	}
	defer s.stmt.Nest()()
	defer s.branches.Nest()()
	defer s.constraints.Nest()()

	var failed, fatal error
	answer, whole := s.out.Collect(interpret.BytesMax, func() {
		if failed = run(); failed == nil {
			failed = s.branches.ReceiveAll()
		}
		fatal = s.fanout.ReportError(failed)
	})
	s.out.Add(answer.Only("NA"))
	switch {
	case fatal != nil:
		return nil, fatal
	case !whole:
		return nil, interpret.ErrTooLarge()
	case answer.Has('E'):
		e, err := wire.DecodeError(answer.Last('E'))
		if err != nil {
			return nil, err
		}
		return nil, e
	case failed != nil:
		return nil, lane.ErrSent
	}
	return answer, nil
}

// valueOf runs a nested query of one row and one column. The result is sequence.Null for NULL.
func (s *runner) valueOf(ctx context.Context, sql string) (string, error) {
	answer, err := s.answerOf(func() error { return s.runText(ctx, sql) })
	if err != nil {
		return "", err
	}
	rows, err := answer.Rows(sequence.Null)
	if err != nil {
		return "", err
	}
	return rows[0][0], nil
}

// computed gives the value of a default as text, as if the client had selected it: what the default does to sequences is known afterwards.
func (s *runner) computed(ctx context.Context, expression string) (value string, err error) {
	sql := "SELECT CAST((" + expression + ") AS pg_catalog.text)"
	t, err := s.template(ctx, sql)
	if err != nil {
		return "", err
	}
	// The proxy cannot read a function of the default, so its effect on sequences is not known.
	if t.Kind == router.Script || t.Kind == router.Reject && t.Refusal.Draws == nil {
		if err := s.beginNesting(); err != nil {
			return "", err
		}
		return s.sequences.defaultOnFirstShard(ctx, expression)
	}
	value, err = s.valueOf(ctx, sql)
	if refused, ok := err.(*wire.Error); ok {
		refused.Position = 0
	}
	return value, err
}
