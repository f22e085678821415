package proxy

import (
	"bytes"
	"context"
	"encoding/binary"
	"strconv"
	"strings"

	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/wire"
)

// runDrawn runs a statement that needs numbers.
func (s *runner) runDrawn(ctx context.Context, d *router.Drawing, sql string) error {
	text, inserted, err := s.sequences.Fill(ctx, d, sql)
	if err != nil {
		return err
	}
	sql = strings.Clone(sql)
	filled := session.FilledText{SQL: sql, Inserted: inserted, Before: s.Stmt.Filled.OrNil()}
	return s.withNumbers(ctx, func() error {
		t, err := s.Planner.Template(ctx, text)
		if err != nil {
			return err
		}
		s.Stmt.Filled = filled
		s.Stmt.Reports, s.Stmt.Conflicts, s.Stmt.Gives = s.Reports(t), t.Effects.Conflicts, t.Effects.Gives
		return s.run(ctx, t, text)
	})
}

// withNumbers runs a statement that has its numbers. If it has to run again, it does so with the same ones.
func (s *runner) withNumbers(ctx context.Context, run func() error) error {
	for {
		err := run()
		if err == nil || !session.LooksUp(err) && !s.Stmt.Recalled && s.Stmt.Entries.Met == nil && !s.Stmt.Entries.ByRow {
			return err
		}
		if again, err := s.Planner.Retry(ctx, err); !again {
			return err
		}
		s.Stmt.Begin()
		s.Stmt.Sole = !s.Tx.Open
	}
}

// prepareDrawn changes a Parse message whose statement draws numbers: the numbers become parameters behind the client's
// own. before says how the text has been made of the client's.
func prepareDrawn(m *wire.Parse, t *router.Template, before *session.FilledText) (*session.Drawn, session.FilledText, error) {
	d := &session.Drawn{Drawing: t.Refusal.Draws, Params: max(t.Params, len(m.Types)/4)}
	if d.Params+len(t.Refusal.Draws.Draws) > 1<<16-1 {
		return nil, session.FilledText{}, wire.Errorf(wire.CodeProgramLimitExceeded, "the statement has too many parameters with those that its sequences need")
	}
	text, inserted := t.Refusal.Draws.Fill(m.SQL, func(i int) string { return "$" + strconv.Itoa(d.Params+i+1) })
	filled := session.FilledText{SQL: strings.Clone(m.SQL), Inserted: inserted, Before: before}
	types := append(bytes.Clone(m.Types), make([]byte, 4*d.Params-len(m.Types))...)
	for _, one := range t.Refusal.Draws.Draws {
		types = binary.BigEndian.AppendUint32(types, dispatch.ParameterType(one))
	}
	m.SQL, m.Types = text, types
	return d, filled, nil
}

// bindDrawn draws the numbers, and gives the body of a Bind message that has them behind the client's parameters.
func (s *pipeline) bindDrawn(ctx context.Context, d *session.Drawn, body []byte) ([]byte, error) {
	b, err := wire.ParseBind(body)
	results, ok := b.ResultFormats()
	if err != nil || !ok {
		return nil, wire.AsProtocol(wire.ErrMalformed)
	}
	if b.Count() != d.Params {
		return nil, wire.Errorf(wire.CodeProtocolViolation, "bind message supplies %d parameters, but prepared statement \"%s\" requires %d", b.Count(), b.Statement, d.Params)
	}
	values, err := s.sequences.Draw(ctx, d.Drawing)
	if err != nil {
		return nil, err
	}
	params, more := make([]int, d.Params), make([][]byte, len(values))
	for i := range params {
		params[i] = i
	}
	for i, v := range values {
		if v != dispatch.DrawnNull {
			more[i] = []byte(v)
		}
	}
	return b.WithTexts(body[:len(body)-len(b.Rest):len(body)-len(b.Rest)], params, more, results)
}
