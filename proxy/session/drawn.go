package session

import (
	"bytes"
	"context"
	"encoding/binary"
	"strconv"
	"strings"

	"shardproxy/router"
	"shardproxy/wire"
)

// runDrawn runs a statement that needs numbers.
func (s *runner) runDrawn(ctx context.Context, t *router.Template, sql string) error {
	s.expectReports(t) // a default may write
	text, inserted, err := s.sequences.fill(ctx, t.Refusal.Draws, sql)
	if err != nil {
		return err
	}
	sql = strings.Clone(sql)
	filled := filledText{sql: sql, shape: t.Shape, inserted: inserted, before: s.stmt.filled.orNil()}
	return s.withNumbers(ctx, func() error {
		t, err := s.planner.template(ctx, text)
		if err != nil {
			return err
		}
		s.stmt.filled = filled
		r := s.textRequest(t, text)
		return s.run(ctx, &r)
	})
}

// withNumbers runs a statement that has its numbers. If it has to run again, it does so with the same ones.
func (s *runner) withNumbers(ctx context.Context, run func() error) error {
	for {
		err := run()
		if err == nil || !looksUp(err) && !isUndone(err) && err != errPlanAgain && s.stmt.entries.Met == nil && !s.stmt.entries.ByRow {
			return err
		}
		if again, err := s.planner.retry(ctx, err); !again {
			return err
		}
		s.stmt.nextAttempt()
		s.stmt.attempt.onlyStatement = !s.tx.Open
	}
}

// prepareDrawn changes a Parse message whose statement draws numbers: the numbers become parameters behind the client's
// own. before says how the text has been made of the client's.
func prepareDrawn(m *wire.Parse, t *router.Template, before *filledText) (*drawnParams, filledText, error) {
	d := &drawnParams{Drawing: t.Refusal.Draws, params: max(t.Params, len(m.Types)/4), types: bytes.Clone(m.Types)}
	if d.params+len(t.Refusal.Draws.Draws) > 1<<16-1 {
		return nil, filledText{}, wire.Errorf(wire.CodeProgramLimitExceeded, "the statement has too many parameters with those that its sequences need")
	}
	text, inserted := t.Refusal.Draws.Fill(m.SQL, func(i int) string { return "$" + strconv.Itoa(d.params+i+1) })
	filled := filledText{sql: strings.Clone(m.SQL), shape: t.Shape, inserted: inserted, before: before}
	types := append(bytes.Clone(m.Types), make([]byte, 4*d.params-len(m.Types))...)
	for _, one := range t.Refusal.Draws.Draws {
		types = binary.BigEndian.AppendUint32(types, parameterType(one))
	}
	m.SQL, m.Types = text, types
	return d, filled, nil
}

// bindDrawn draws the numbers, and gives the body of a Bind message that has them behind the client's parameters.
func (s *pipeline) bindDrawn(ctx context.Context, d *drawnParams, body []byte) ([]byte, error) {
	b, err := wire.ParseBind(body)
	results, ok := b.ResultFormats()
	if err != nil || !ok {
		return nil, wire.AsProtocol(wire.ErrMalformed)
	}
	if b.Count() != d.params {
		return nil, wire.Errorf(wire.CodeProtocolViolation, "bind message supplies %d parameters, but prepared statement \"%s\" requires %d",
			b.Count(), b.Statement, d.params)
	}
	s.stmt.snap = s.planner.adoptLatestMap() // a session that has rested has none
	values, err := s.sequences.drawWith(ctx, d.Drawing, clientParams{d.types, &b})
	if err != nil {
		return nil, err
	}
	params, more := make([]int, d.params), make([][]byte, len(values))
	for i := range params {
		params[i] = i
	}
	for i, v := range values {
		if v != drawnNull {
			more[i] = []byte(v)
		}
	}
	return b.WithTexts(body[:len(body)-len(b.Rest):len(body)-len(b.Rest)], params, more, results)
}
