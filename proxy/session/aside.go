package session

import (
	"context"
	"slices"

	"shardproxy/proxy/interpret"
	"shardproxy/router"
	"shardproxy/wire"
)

// computed gives the value of a default as text, as if the client had selected it: what the default does to sequences is known afterwards.
func (s *runner) computed(ctx context.Context, expression string) (value string, err error) {
	sql := "SELECT CAST((" + expression + ") AS pg_catalog.text)"
	t, err := s.planner.template(ctx, sql)
	if err != nil {
		return "", err
	}
	if t.Kind == router.Script || t.Kind == router.Reject && t.Refusal.Draws == nil { // the proxy cannot read a function in it: what that does to sequences is not known
		err = s.aside(func() error {
			value, err = s.sequences.defaultOnFirstShard(ctx, expression)
			return err
		})
		return value, err
	}
	a, err := s.answerOf(func() error { return s.runText(ctx, sql) })
	if refused, ok := err.(*wire.Error); ok {
		refused.Position = 0
	}
	if err != nil {
		return "", err
	}
	return a.rows[0][0], nil
}

// depthMax is how many routines or policies may run statements aside, within each other. PostgreSQL stops where its stack is full.
const depthMax = 100

// aside runs statements of the proxy's own within the client's statement and its transaction. The client gets nothing of their answers.
func (s *runner) aside(run func() error) error {
	if err := s.answers.receiveAll(); err != nil { // of earlier statements of a pipeline
		return err
	}
	if !s.tx.Open {
		if err := s.control.beginImplicit(); err != nil {
			return err
		}
	}
	outer, corked, most, dropped, implicit, extended := s.stmt, s.client.Corked, s.client.Most, s.client.Dropped, s.tx.Implicit, s.extended
	s.stmt.args.Keys, s.stmt.shards = router.Keys{}, nil
	s.tx.Implicit, s.extended, s.client.Corked, s.client.Most, s.client.Dropped = false, false, true, s.client.Unsent()+interpret.BytesMax, false
	given := s.client.Given()
	scratch, values := s.planner.scratch, s.tx.policyValues
	s.planner.scratch, s.depth = router.Scratch{}, s.depth+1
	defer func() {
		s.planner.scratch, s.tx.policyValues, s.depth = scratch, values, s.depth-1
		s.client.TakeBack(given)
		s.tx.Implicit, s.extended, s.client.Corked, s.client.Most, s.client.Dropped, s.stmt = implicit, extended, corked, most, dropped, outer
	}()
	return run()
}

// asideAnswer is the answer to a statement that has run aside.
type asideAnswer struct {
	fields []wire.Field // nil if it is no statement with rows
	rows   [][]string   // with drawnNull
	tag    string
}

// answerOf runs one statement aside. The client gets only its notices. If it fails, so has the transaction, and the error is a *wire.Error.
func (s *runner) answerOf(run func() error) (a asideAnswer, err error) {
	var messages []byte
	var failed error
	err = s.aside(func() error {
		given := s.client.Given()
		if failed = run(); failed == nil {
			failed = s.answers.receiveAll()
		}
		if err := s.planner.reportError(failed); err != nil {
			return err
		}
		given = max(given, s.client.BytesWritten) // a statement that takes long has sent its notices
		messages = slices.Clone(s.client.Append()[given-s.client.BytesWritten:])
		if s.client.TakeBack(given); s.client.Dropped {
			return interpret.ErrTooLarge()
		}
		return nil
	})
	if failed != nil {
		failed = errSent
	}
	eachMessage(messages, func(m []byte) {
		switch {
		case err != nil:
		case m[0] == 'T':
			a.fields, err = wire.RowDescription(m[5:])
		case m[0] == 'D':
			var row []string
			row, err = wire.DataRowWith(m[5:], drawnNull)
			a.rows = append(a.rows, row)
		case m[0] == 'C':
			a.tag = string(m[5 : len(m)-1])
		case m[0] == 'E':
			failed, err = wire.DecodeError(m[5:])
		case m[0] == 'N', m[0] == 'A':
			s.client.SetAppended(append(s.client.Append(), m...))
		}
	})
	if err != nil {
		return a, err
	}
	return a, failed
}
