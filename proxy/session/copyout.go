package session

import (
	"bytes"
	"context"

	"shardproxy/proxy/execute"
	"shardproxy/router"
	"shardproxy/router/copydata"
	"shardproxy/wire"
)

// copyOut runs COPY TO STDOUT on several shards, one after another. The client gets their data as that of one COPY.
func (s *copier) copyOut(ctx context.Context, c *router.CopyStmt, parts []execute.Fragment) error {
	if !s.tx.Open && len(parts) > 1 && !s.control.hasUnsynced() && s.parameters.takesCuts() {
		return s.copyOutAsCut(ctx, c, parts)
	}
	if s.planner.mustAgree() {
		if err := s.planner.claim(ctx, shardsOf(parts)...); err != nil {
			return err
		}
	}
	held := len(s.lanes)
	var sum tagSum
	for i, p := range parts {
		l, err := s.backends.lane(ctx, p.Shard)
		if stale, ok := err.(*staleError); ok && i > 0 { // the client has rows already, so the statement cannot be run again
			return stale.forClient(true)
		}
		if err != nil {
			return err
		}
		l.query(p.SQL, queryTag)
		if err := s.several.copyFrom(l, c, i == 0, i == len(parts)-1); err != nil {
			return err
		}
		if err := s.answers.receive(l); err != nil {
			return restored(err, p.Restore)
		}
		sum.add(l.tag)
		if !s.tx.Open && len(s.lanes) > held && !l.pinned {
			s.inUse.drop(l)
		}
	}
	s.out.SetAppended(wire.AppendEmpty(s.out.Append(), 'c'))
	s.sendTag(sum.String())
	return nil
}

// copyOutAsCut is copyOut outside of a transaction. COPY takes no snapshot before it runs, so a transaction of the proxy's own does.
func (s *copier) copyOutAsCut(ctx context.Context, c *router.CopyStmt, parts []execute.Fragment) error {
	s.tx.begin("BEGIN ISOLATION LEVEL REPEATABLE READ", s.parameters.settings)
	s.tx.Implicit = true
	if err := s.copyOut(ctx, c, parts); err != nil {
		if _, gone := err.(*clientError); !gone {
			_ = s.control.rollback()
		}
		return err
	}
	return s.control.commit(ctx)
}

var (
	stopsCopy     = wire.TypesOf("HdcCEZSGW") // also CopyData: the next one may be a header or a trailer
	stopsCopyPass = wire.TypesOf("HcCEZSGW")  // CopyData passes to the client
)

// copyFrom passes the data of one shard's COPY TO on to the client.
// Only the first shard's header is passed, and only the last shard's trailer of the binary format.
func (s *sender) copyFrom(l *lane, c *router.CopyStmt, first, last bool) error {
	if err := s.answers.reachCopy(l); err != nil {
		return err
	}
	cut := !first && (c.HeaderLines > 0 || c.Format == copydata.Binary)
	stop := stopsCopyPass
	if cut || c.Format == copydata.Binary && !last {
		stop = stopsCopy
	}
	for {
		typ, err := l.conn.Forward(&s.out, stop)
		if err != nil {
			return s.answers.streamError(l, err)
		}
		switch typ {
		case 'H':
			m, err := l.conn.Next(errorMax)
			if err != nil {
				return s.answers.lose(l, err)
			}
			if first {
				s.out.Write(m)
			}
		case 'd':
			if err := s.copyRow(l, c, &cut, last); err != nil {
				return err
			}
			if !cut && c.Format != copydata.Binary {
				stop = stopsCopyPass
			}
		case 'c':
			if _, err := l.conn.Next(0); err != nil {
				return s.answers.lose(l, err)
			}
			return nil
		default:
			return nil // ErrorResponse: receive reads it
		}
	}
}

// copyRow passes on one CopyData message. cut says that it begins with a header, which is dropped; last that the shard is the last one, whose trailer is kept.
func (s *sender) copyRow(l *lane, c *router.CopyStmt, cut *bool, last bool) error {
	_, body, err := l.conn.Head()
	if err != nil {
		return s.answers.lose(l, err)
	}
	if c.Format == copydata.Binary && body == binarySignature+2 && !last { // a shard without rows sends header and trailer together
		m, err := l.conn.Next(body)
		if err != nil {
			return s.answers.lose(l, err)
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
	if _, err := l.conn.Peek(5 + skip); err != nil {
		return s.answers.lose(l, err)
	}
	l.conn.Skip(5 + skip)
	if body == skip {
		return nil
	}
	s.out.Write(wire.AppendHead(nil, 'd', body-skip))
	if err := l.conn.ForwardBody(&s.out); err != nil {
		return s.answers.streamError(l, err)
	}
	return nil
}
