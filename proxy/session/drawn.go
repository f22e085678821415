package session

import (
	"bytes"
	"context"
	"encoding/binary"
	"strconv"
	"strings"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/sequence"
	"shardproxy/router"
	"shardproxy/wire"
)

// drawnParams belongs to a prepared statement that draws numbers: they are parameters which the proxy adds.
type drawnParams struct {
	*router.Drawing
	params int    // how many parameters the client has
	types  []byte // that the client has declared for these
}

// describe removes the proxy's own parameters from the ParameterDescription message m.
func (d *drawnParams) describe(m []byte) []byte {
	if n := 7 + 4*d.params; len(m) > n {
		m = bytes.Clone(m[:n])
		binary.BigEndian.PutUint32(m[1:], uint32(n-1))
		binary.BigEndian.PutUint16(m[5:], uint16(d.params))
	}
	return m
}

// runDrawn runs a statement that needs numbers.
func (s *runner) runDrawn(ctx context.Context, t *router.Template, sql string) error {
	s.constraints.ExpectReports(t) // a default may write
	text, inserted, err := s.sequences.fill(ctx, t.Refusal.Draws, sql)
	if err != nil {
		return err
	}
	sql = strings.Clone(sql)
	filled := lane.FilledText{SQL: sql, Shape: t.Shape, Inserted: inserted, Before: s.stmt.Filled.OrNil()}
	return s.withNumbers(ctx, func() error {
		t, err := s.template(ctx, text)
		if err != nil {
			return err
		}
		s.stmt.Filled = filled
		r := s.textRequest(t, text)
		return s.run(ctx, &r)
	})
}

// withNumbers runs a statement that has its numbers. If it has to run again, it does so with the same ones.
func (s *runner) withNumbers(ctx context.Context, run func() error) error {
	for {
		err := run()
		missed := s.stmt.Entries.Met != nil || s.stmt.Entries.ByRow || s.stmt.History.Retries.KeysLast
		if err == nil || !attempt.LooksUp(err) && !attempt.IsUndone(err) && err != attempt.ErrPlanAgain && !missed {
			return err
		}
		if again, err := s.locate.Retry(ctx, err); !again {
			return err
		}
		s.beginAttempt()
		s.stmt.Attempt.OnlyStatement = !s.tx.Open
	}
}

// prepareDrawn changes a Parse message whose statement draws numbers: the numbers become parameters behind the client's
// own. before says how the text has been made of the client's.
func prepareDrawn(m *wire.Parse, t *router.Template, before *lane.FilledText) (*drawnParams, lane.FilledText, error) {
	d := &drawnParams{Drawing: t.Refusal.Draws, params: max(t.Params, len(m.Types)/4), types: bytes.Clone(m.Types)}
	if d.params+len(t.Refusal.Draws.Draws) > 1<<16-1 {
		return nil, lane.FilledText{}, wire.Errorf(wire.CodeProgramLimitExceeded, "the statement has too many parameters with those that its sequences need")
	}
	text, inserted := t.Refusal.Draws.Fill(m.SQL, func(i int) string { return "$" + strconv.Itoa(d.params+i+1) })
	filled := lane.FilledText{SQL: strings.Clone(m.SQL), Shape: t.Shape, Inserted: inserted, Before: before}
	types := append(bytes.Clone(m.Types), make([]byte, 4*d.params-len(m.Types))...)
	for _, one := range t.Refusal.Draws.Draws {
		types = binary.BigEndian.AppendUint32(types, dispatch.ParameterType(one))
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
	s.stmt.Snap = s.branches.Map.AdoptLatest() // a session that has rested has none
	values, err := s.sequences.drawWith(ctx, d.Drawing, clientParams{d.types, &b})
	if err != nil {
		return nil, err
	}
	params, more := make([]int, d.params), make([][]byte, len(values))
	for i := range params {
		params[i] = i
	}
	for i, v := range values {
		if v != sequence.Null {
			more[i] = []byte(v)
		}
	}
	return b.WithTexts(body[:len(body)-len(b.Rest):len(body)-len(b.Rest)], params, more, results)
}
