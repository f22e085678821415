package dispatch

import (
	"context"
	"slices"

	"shardproxy/proxy/session"
	"shardproxy/wire"
)

// interleaved runs INSERT … RETURNING over several shards, and gives the client the rows in the order of its VALUES.
func (s *sender) interleaved(ctx context.Context, parts []Part) (string, error) {
	lanes := make([]*session.Lane, 0, len(parts))
	total := 0
	for i, p := range parts {
		l, err := s.dispatch(ctx, p, true, i == 0 && !s.Extended, true)
		if err != nil {
			return "", s.abandon(lanes, err)
		}
		lanes = append(lanes, l)
		total += len(p.rows)
	}
	owner := make([]*session.Lane, total)
	for i, p := range parts {
		for _, row := range p.rows {
			owner[row] = lanes[i]
		}
	}
	for _, l := range slices.Backward(lanes) { // the first shard last, as its RowDescription goes to the client: errors of the others come before it
		if err := s.awaitRow(l); err != nil {
			return "", s.abandon(lanes, err)
		}
	}
	for _, l := range owner {
		if err := s.passRow(l); err != nil {
			return "", s.abandon(lanes, err)
		}
	}
	return s.gather(lanes)
}

// stopsRow are the messages at which nextRow stops. Notifications pass to the client.
var stopsRow = wire.TypesOf("12TDCIEZSGWN")

// awaitRow reads up to the lane's next row. It is an error if the lane has none.
func (s *sender) awaitRow(l *session.Lane) error {
	more, err := s.nextRow(l)
	if err == nil && !more {
		err = wire.Errorf(wire.CodeInternalError, "shard %s returned fewer rows than it was given", s.ShardName(l.Shard))
	}
	return err
}

// nextRow reads up to the lane's next row, which stays in the lane's buffer. more is false if there is none; then the
// lane owes no answer any more.
func (s *sender) nextRow(l *session.Lane) (more bool, err error) {
	for l.Pending() {
		want := l.Expect[l.Next]
		if want != session.QueryReply && want != session.QueryRows && want != session.ExecuteTag {
			if err := s.Answers.Answer(l); err != nil {
				return false, err
			}
			continue
		}
		typ, err := l.Conn.Forward(s.Client, stopsRow)
		switch {
		case err != nil:
			return false, s.Answers.StreamError(l, err)
		case typ == 'D':
			return true, nil
		case typ == 'T', typ == 'N':
			m, err := l.Conn.Next(session.RowMax(typ))
			if err != nil {
				return false, s.Answers.Lose(l, err)
			}
			if typ == 'N' {
				s.Answers.PassNotice(l, m)
			} else {
				s.Answers.TakeMessage(l, want, typ, m)
			}
		default: // an error, or no more rows
			if err := s.Answers.Receive(l); err != nil {
				return false, err
			}
		}
	}
	return false, nil
}

// passRow passes the lane's next row to the client.
func (s *sender) passRow(l *session.Lane) error {
	if err := s.awaitRow(l); err != nil {
		return err
	}
	head, err := l.Conn.Peek(5)
	if err != nil {
		return s.Answers.Lose(l, err)
	}
	s.Client.Write(head)
	l.Conn.Skip(len(head))
	if err := l.Conn.ForwardBody(s.Client); err != nil {
		return s.Answers.StreamError(l, err)
	}
	return nil
}
