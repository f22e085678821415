package fanout

import (
	"bytes"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/router/copydata"
	"shardproxy/wire"
)

// binarySignature is the length of the header of the binary COPY format, without an extension: 11 bytes of signature, 4
// of flags, 4 of the extension's length.
const binarySignature = 19

// These are the types of messages that the proxy reads during COPY TO.
var (
	StopsCopy     = wire.TypesOf("HdcCEZSGW") // also CopyData: the next one may be a header or a trailer
	stopsCopyPass = wire.TypesOf("HcCEZSGW")  // CopyData passes to the client
)

// CopyFrom passes the data of one shard's COPY TO on to the client.
// Only the first shard's header is passed, and only the last shard's trailer of the binary format.
func (s *Sender) CopyFrom(b *branch.Branch, c *router.CopyStmt, first, last bool) error {
	if err := b.ReachCopy(); err != nil {
		return err
	}
	cut := !first && (c.HeaderLines > 0 || c.Format == copydata.Binary)
	stop := stopsCopyPass
	if cut || c.Format == copydata.Binary && !last {
		stop = StopsCopy
	}
	for {
		typ, err := b.Conn.Forward(s.out, stop)
		if err != nil {
			return b.StreamError(err)
		}
		switch typ {
		case 'H':
			m, err := b.Conn.Next(lane.ErrorMax)
			if err != nil {
				return b.Lose(err)
			}
			if first {
				s.out.Write(m)
			}
		case 'd':
			if err := s.copyRow(b, c, &cut, last); err != nil {
				return err
			}
			if !cut && c.Format != copydata.Binary {
				stop = stopsCopyPass
			}
		case 'c':
			if _, err := b.Conn.Next(0); err != nil {
				return b.Lose(err)
			}
			return nil
		default:
			return nil // ErrorResponse: Receive reads it
		}
	}
}

// copyRow passes on one CopyData message. cut says that it begins with a header, which is dropped; last that the shard is the last one, whose trailer is kept.
func (s *Sender) copyRow(b *branch.Branch, c *router.CopyStmt, cut *bool, last bool) error {
	_, body, err := b.Conn.Head()
	if err != nil {
		return b.Lose(err)
	}
	if c.Format == copydata.Binary && body == binarySignature+2 && !last { // a shard without rows sends header and trailer together
		m, err := b.Conn.Next(body)
		if err != nil {
			return b.Lose(err)
		}
		data := m[5:]
		if bytes.HasPrefix(data, []byte("PGCOPY")) {
			if data = data[:binarySignature]; *cut {
				*cut = false
				return nil
			}
		}
		s.out.SetAppended(append(wire.AppendHead(s.out.Append(), 'd', len(data)), data...))
		return nil
	}
	skip := 0
	switch {
	case c.Format == copydata.Binary && body == 2 && !last: // the trailer
		skip = body
	case *cut && c.Format == copydata.Binary:
		skip = min(binarySignature, body)
	case *cut:
		skip = body
	}
	*cut = false
	if _, err := b.Conn.Peek(5 + skip); err != nil {
		return b.Lose(err)
	}
	b.Conn.Skip(5 + skip)
	if body == skip {
		return nil
	}
	s.out.Write(wire.AppendHead(nil, 'd', body-skip))
	if err := b.Conn.ForwardBody(s.out); err != nil {
		return b.StreamError(err)
	}
	return nil
}
