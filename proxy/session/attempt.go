package session

import (
	"context"
	"encoding/binary"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/wire"
)

// attemptSavepoint is the savepoint to which attempt returns when a unique value is taken.
const attemptSavepoint = "shardproxy_attempt"

// attemptMax bounds the answer to the INSERT, in bytes: it is a row that the client has just sent.
const attemptMax = 64 << 20

// attempt runs an INSERT that returns its row as one text, as if the client had sent it behind a SAVEPOINT. If a unique value is taken, on whatever shard, the
// transaction returns to there, and caught is the detail of the error. Else that is drawnNull, as is the row of an INSERT that gives none.
func (s *runner) attempt(ctx context.Context, sql string) (row, caught string, err error) {
	err = s.aside(func() error {
		if err := s.savepoint(ctx, router.Savepoint); err != nil {
			return err
		}
		row, err = s.answerTo(ctx, sql)
		caught = drawnNull
		if refused, ok := err.(*wire.Error); ok && refused.Code == wire.CodeUniqueViolation {
			row, caught = drawnNull, refused.Detail
			err = s.savepoint(ctx, router.RollbackTo)
		}
		if err != nil {
			return err
		}
		return s.savepoint(ctx, router.Release)
	})
	return row, caught, err
}

// computed gives the value of a default as text, as if the client had selected it: what the default does to sequences is known afterwards.
func (s *runner) computed(ctx context.Context, expression string) (value string, err error) {
	const some = "." // marks a value that is not NULL
	sql := "SELECT " + backend.Literal(some) + " || CAST((" + expression + ") AS pg_catalog.text)"
	t, err := s.planner.template(ctx, sql)
	if err != nil {
		return "", err
	}
	unread := t.Kind == router.Reject && t.Refusal.Draws == nil // the proxy cannot read a function in it: what that does to sequences is not known
	err = s.aside(func() error {
		if unread {
			value, err = s.sequences.defaultOnFirstShard(ctx, expression)
			return err
		}
		text, err := s.answerTo(ctx, sql)
		if value = drawnNull; strings.HasPrefix(text, some) {
			value = text[len(some):]
		}
		return err
	})
	return value, err
}

// aside runs statements of the proxy's own within the client's statement and its transaction.
func (s *runner) aside(run func() error) error {
	if err := s.answers.receiveAll(); err != nil { // of earlier statements of a pipeline
		return err
	}
	if !s.tx.Open {
		if err := s.control.beginImplicit(); err != nil {
			return err
		}
	}
	outer, corked, most, implicit := s.stmt, s.client.Corked, s.client.Most, s.tx.Implicit
	s.stmt.args.Keys, s.stmt.shards = router.Keys{}, nil
	s.tx.Implicit, s.client.Corked, s.client.Most, s.client.Dropped = false, true, attemptMax, false
	given := s.client.Given()
	defer func() {
		s.client.TakeBack(given)
		s.tx.Implicit, s.client.Corked, s.client.Most, s.stmt = implicit, corked, most, outer
	}()
	return run()
}

// answerTo runs a statement that gives at most one text, and takes the answer back from what the client gets. It is drawnNull without a row.
func (s *runner) answerTo(ctx context.Context, sql string) (text string, err error) {
	given := s.client.Given()
	if failed := s.runText(ctx, sql); failed != nil {
		if failed = s.planner.reportError(failed); failed != nil {
			return "", failed
		}
	}
	if s.client.Dropped || s.client.BytesWritten > given {
		return "", wire.Errorf(wire.CodeProgramLimitExceeded, "a value that a function gives is too large").WithHint("Send the value in the statement.")
	}
	text, refused := answered(s.client.Append()[given-s.client.BytesWritten:])
	s.client.TakeBack(given)
	if refused != nil {
		refused.Position = 0
		return "", refused
	}
	return text, nil
}

// savepoint runs SAVEPOINT, ROLLBACK TO or RELEASE for attempt.
func (s *runner) savepoint(ctx context.Context, verb router.TxVerb) error {
	sql := map[router.TxVerb]string{router.Savepoint: "SAVEPOINT ", router.RollbackTo: "ROLLBACK TO SAVEPOINT ", router.Release: "RELEASE SAVEPOINT "}[verb] + attemptSavepoint
	return s.control.run(ctx, &router.Template{Kind: router.Tx, Utility: router.Utility{Tx: router.TxStmt{Verb: verb, Name: attemptSavepoint}}}, sql)
}

// answered reads the answer to a statement that gives at most one row of one column. row is drawnNull if there is none.
func answered(messages []byte) (row string, refused *wire.Error) {
	row = drawnNull
	for len(messages) >= 5 {
		m := messages[:min(1+int(binary.BigEndian.Uint32(messages[1:])), len(messages))]
		switch messages = messages[len(m):]; m[0] {
		case 'D':
			if columns, err := wire.DataRow(m[5:]); err == nil && len(columns) == 1 {
				row = columns[0]
			}
		case 'E':
			refused, _ = wire.DecodeError(slices.Clone(m[5:]))
		}
	}
	return row, refused
}
