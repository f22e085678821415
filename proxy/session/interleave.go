package session

import (
	"context"
	"slices"

	"shardproxy/proxy/execute"
	"shardproxy/wire"
)

// errorsFirst runs a write for execute.ErrorsFirst. head is the RowDescription for the client, nil if it needs none or gets that of the first shard.
func (s *sender) errorsFirst(ctx context.Context, fragments []execute.Fragment, write bool, head []byte) (string, error) {
	lanes := make([]*lane, 0, len(fragments))
	total := 0
	for i, f := range fragments {
		l, err := s.dispatch(ctx, f, write, i == 0 && !s.stmt.extended, true)
		if err != nil {
			return "", s.abandon(lanes, err)
		}
		lanes, total = append(lanes, l), total+len(f.Rows)
	}
	owner := make([]*lane, total)
	for i, f := range fragments {
		for _, row := range f.Rows {
			owner[row] = lanes[i]
		}
	}
	if err := s.openAnswer(lanes, head); err != nil {
		return "", err
	}
	for _, l := range owner {
		if err := s.passRow(l); err != nil {
			return "", s.abandon(lanes, err)
		}
	}
	return s.gather(lanes)
}

// openAnswer waits until each lane has its first row, or has ended. Then the client gets head.
func (s *sender) openAnswer(lanes []*lane, head []byte) error {
	for _, l := range slices.Backward(lanes) { // the first shard last, as its RowDescription may go to the client: errors of the others come before it
		if _, err := s.nextRow(l); err != nil {
			return s.abandon(lanes, err)
		}
	}
	s.out.Write(head)
	return nil
}

// stopsRow are the messages at which nextRow stops. Notifications pass to the client.
var stopsRow = wire.TypesOf("12TDCIEZSGWN")

// nextRow reads up to the lane's next row, which stays in the lane's buffer. more is false if there is none; then the
// lane owes no answer any more.
func (s *sender) nextRow(l *lane) (more bool, err error) {
	for l.pending() {
		want := l.expect[l.next]
		if want != queryReply && want != queryRows && want != executeTag {
			if err := s.answers.answer(l); err != nil {
				return false, err
			}
			continue
		}
		typ, err := l.conn.Forward(&s.out, stopsRow)
		switch {
		case err != nil:
			return false, s.answers.streamError(l, err)
		case typ == 'D':
			return true, nil
		case typ == 'T', typ == 'N':
			m, err := l.conn.Next(rowMax(typ))
			if err != nil {
				return false, s.answers.lose(l, err)
			}
			if typ == 'N' {
				s.answers.passNotice(l, m)
			} else {
				s.answers.takeMessage(l, want, typ, m)
			}
		default: // an error, or no more rows
			if err := s.answers.receive(l); err != nil {
				return false, err
			}
		}
	}
	return false, nil
}

// passRow passes the lane's next row to the client.
func (s *sender) passRow(l *lane) error {
	if more, err := s.nextRow(l); err != nil {
		return err
	} else if !more {
		return wire.Errorf(wire.CodeInternalError, "shard %s returned fewer rows than it was given", s.shardName(l.shard))
	}
	head, err := l.conn.Peek(5)
	if err != nil {
		return s.answers.lose(l, err)
	}
	s.out.Write(head)
	l.conn.Skip(len(head))
	if err := l.conn.ForwardBody(&s.out); err != nil {
		return s.answers.streamError(l, err)
	}
	return nil
}
