package session

import (
	"bytes"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/wire"
)

// answers decides what the client gets of a shard's errors, notices, descriptions and notifications.
type answers struct {
	*core

	notifications []byte   // of LISTEN: the client gets them at the end of the round, see passNotifications
	senders       []uint32 // the process ids of other backends in them
}

// answersOf implements lane.Client.
type answersOf struct {
	*answers
	from *branch.Branch
}

func (s *answersOf) BeginAnswer()                { s.stmt.BeginAnswer() }
func (s *answersOf) Confirm(r lane.Reply)        { s.names.confirm(r) }
func (s *answersOf) CopyIn(m []byte) error       { return s.pumpCopy(s.from, m) }
func (s *answersOf) RepeatsNotice(m []byte) bool { return s.constraints.RepeatsNotice(s.from, m) }

func (s *answersOf) TakeError(e *wire.Error, m []byte, want lane.Reply) error {
	return s.takeError(s.from, e, m, want)
}

// TakeNotice also takes crashNotice: the connection ends next, and the client gets an error if that concerns it.
func (s *answersOf) TakeNotice(m []byte) bool {
	return s.stmt.Attempt.Try.Take(m) || bytes.Contains(m, crashNotice)
}

func (s *answersOf) Described(st *backend.Statement, params, columns []byte, by lane.Reply) error {
	return s.checkDescription(s.from, st, params, columns, by)
}

func (s *answersOf) TakeUnasked(m []byte) error {
	if m[0] == 'S' {
		return s.params.TakeReport(m)
	}
	s.keepNotification(s.from, m)
	return nil
}

// pumpCopy passes COPY data from the client to the one shard that has asked for it. ask is the shard's CopyInResponse.
func (s *answers) pumpCopy(b *branch.Branch, ask []byte) error {
	s.out.Write(ask)
	if err := s.out.Flush(); err != nil {
		return &output.ClientError{Err: err}
	}
	for {
		typ, body, err := s.client.In.Head()
		if err != nil {
			return &output.ClientError{Err: err}
		}
		switch typ {
		case 'd', 'c', 'f':
			b.Conn.Write(wire.AppendHead(nil, typ, body))
			s.client.In.Skip(5)
			if err := s.client.In.ForwardBody(b.Conn.Stream); err != nil {
				if w, ok := err.(*wire.WriteError); ok {
					_ = s.client.SkipRest()
					return b.Lose(w.Err)
				}
				return &output.ClientError{Err: err}
			}
			if typ == 'd' && s.client.In.Buffered() == 0 && b.HasRefused() {
				return nil // clientSession.Handle drops the rest of the client's data
			}
			if typ != 'd' {
				if err := b.Conn.Flush(); err != nil {
					return b.Lose(err)
				}
				return nil
			}
		case 'H', 'S': // PostgreSQL ignores Flush and Sync during COPY
			if err := s.client.SkipMessage(); err != nil {
				return err
			}
		default:
			return wire.Fatalf(wire.CodeProtocolViolation, "unexpected message type 0x%02X during COPY from stdin", typ)
		}
	}
}

// crashNotice is a part of the warning by which a server ends all connections after one of its processes has crashed.
var crashNotice = []byte("\x00C" + wire.CodeCrashShutdown + "\x00")

// local sends the client a message without a body, such as CloseComplete, after the answers that a branch still owes.
func (s *answers) local(r lane.Reply) {
	i := slices.IndexFunc(s.branches.All, func(b *branch.Branch) bool { return b.OwesAny(lane.Reply.ForClient) })
	if i < 0 { // a message of the proxy's own may fail
		i = slices.IndexFunc(s.branches.All, (*branch.Branch).OwesClient)
	}
	if i >= 0 {
		s.branches.All[i].Await(r)
		return
	}
	s.names.confirm(r)
	lane.WriteLocal(s.out, r)
}
