package session

import (
	"cmp"
	"context"
	"encoding/binary"
	"strconv"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/rowbuf"
	"shardproxy/wire"
)

// Send implements execute.Shards.
func (s *statement) Send(ctx context.Context, b execute.Batch, out *execute.Sink) (string, error) {
	if err := s.canceled(); err != nil {
		return "", err
	}
	switch {
	case out.Rows != nil && s.query:
		return s.collectQuery(ctx, b, out.Rows)
	case out.Rows != nil:
		return s.divert(out.Rows, func() (string, error) { return s.Send(ctx, b, &execute.Sink{}) })
	case b.Order == execute.Final:
		return s.sendFinal(ctx, b.Fragments[0], out)
	case s.Nested && b.Order != execute.MustAgree && len(s.Template.Effects.Reservations) > 0:
		return s.reserving(ctx, s.Template, b.Fragments)
	}
	s.stmt.attempt.guessed = s.stmt.attempt.guessed || b.Guessed
	return s.withEqualReads(ctx, b.Reads, b.Fragments, func() (string, error) {
		switch b.Order {
		case execute.InWaves:
			return s.readInWaves(ctx, b.Fragments)
		case execute.InTurn:
			if s.needsCut(b.Fragments) {
				return s.scatterCut(ctx, b.Fragments, true)
			}
			s.out.Write(out.TakeHead())
			return s.inTurn(ctx, b.Fragments, s.Template.Effects.KeepsRowOrder())
		case execute.ErrorsFirst:
			return s.errorsFirst(ctx, b.Fragments, b.Writes, out.TakeHead())
		case execute.MustAgree:
			return s.onAll(ctx, b.Fragments, out.TakeHead(), nil)
		}
		return s.scatter(ctx, b.Fragments, b.Writes, true)
	})
}

// collectQuery is Send for a nested SELECT.
func (s *statement) collectQuery(ctx context.Context, b execute.Batch, into *rowbuf.Buffer) (string, error) {
	for i := range b.Fragments {
		if b.Fragments[i].Into = into; b.Writes && !s.Template.Traits.Private {
			b.Fragments[i].Effect = execute.Writes
		}
	}
	err := s.Collect(ctx, b.Fragments)
	return "SELECT " + strconv.Itoa(into.Rows), err
}

// divert calls send, and takes the rows that it gives the client. The client still gets notices and errors.
func (s *sender) divert(into *rowbuf.Buffer, send func() (string, error)) (tag string, err error) {
	var full error
	take := func(row []byte) {
		if full == nil {
			full = into.Add(row)
		}
	}
	most := into.Bounds.BytesMax // a Spool does not raise the limit for one row
	if !s.out.DivertRows(most, take, func() { tag, err = send() }) && full == nil {
		full = (&rowbuf.Bounds{Bytes: most + 1, BytesMax: most}).Exceeded(into.Gives)
	}
	return tag, cmp.Or(err, full)
}

// Answer implements execute.Shards.
func (s *statement) Answer(out *execute.Sink, rows *rowbuf.Buffer) error {
	if head := out.TakeHead(); head != nil {
		s.out.Write(head)
	}
	if rows == nil {
		return nil
	}
	var m []byte
	for row := range rows.All() {
		m = binary.BigEndian.AppendUint16(append(m[:0], 'D', 0, 0, 0, 0), uint16(len(row)))
		for _, e := range row {
			m = append(m, e...)
		}
		binary.BigEndian.PutUint32(m[1:], uint32(len(m)-1))
		if out.Rows == nil {
			s.out.Write(m)
		} else if err := out.Rows.Add(m[5:]); err != nil {
			return err
		}
	}
	return nil
}

// sendFinal runs the final step of a Gather. A portal or a cursor stays on its shard.
func (s *statement) sendFinal(ctx context.Context, f execute.Fragment, out *execute.Sink) (tag string, err error) {
	l, err := s.finalLane(ctx, f.Shard)
	if err != nil {
		return "", err
	}
	switch {
	case out.Copy != nil:
		l.restore = execute.NoPosition
		l.parse(&backend.Statement{SQL: f.SQL}, nil, parseHidden) // a simple Query would need a Sync first, which may drop the tables of collected rows
		l.runOwn("", bindNothing, executeTag)
		l.conn.Unnamed = 0
		if err = s.copyFrom(l, out.Copy.Stmt, true, true); err == nil {
			err = s.answers.receive(l)
		}
		l.restore = nil
		if tag = l.tag; err == nil {
			s.out.SetAppended(wire.AppendEmpty(s.out.Append(), 'c'))
		}
	case out.Portal != nil:
		prepared := s.prepared(&f)
		l.restore = f.Restore
		s.answers.sendParse(l, prepared, parseHidden)
		name := l.nameNewPortal(out.Portal.Name, out.Portal.Limit != 0)
		l.send(func(dst []byte) []byte {
			return wire.AppendExecute(wire.AppendBind(dst, name, prepared.Name, f.Bind), name, out.Portal.Limit)
		})
		l.await(bindHidden)
		if l.await(executeReply); s.syncsAhead(l) {
			l.sync()
		}
		err = s.answers.receive(l)
		if l.restore = nil; err == nil {
			s.portal.kind, s.portal.shard, s.portal.head = onShard, l.shard, out.Answer
		}
	default:
		f.Prepared = s.prepared(&f)
		s.queue(l, f, false, true)
		tag, err = s.gather([]*lane{l})
	}
	if err == nil && s.Template.State.Cursor != "" {
		s.control.noteCursor(s.Template, l.shard, out.Answer)
	}
	return tag, err
}
