package lane

import "shardproxy/wire"

// stopsRow are the messages at which NextRow stops. Notifications pass to the client.
var stopsRow = wire.TypesOf("12TDCIEZSGWN")

// NextRow reads up to the lane's next row, which stays in the lane's buffer. more is false if there is none; then the
// lane owes no answer any more.
func (l *Lane) NextRow() (more bool, err error) {
	for l.Pending() {
		want := l.expect[l.next].Reply
		if want != QueryReply && want != QueryRows && want != ExecuteTag {
			if err := l.answer(); err != nil {
				return false, err
			}
			continue
		}
		typ, err := l.Conn.Forward(l.out, stopsRow)
		switch {
		case err != nil:
			return false, l.StreamError(err)
		case typ == 'D':
			return true, nil
		case typ == 'T', typ == 'N':
			m, err := l.Conn.Next(rowMax(typ))
			if err != nil {
				return false, l.Lose(err)
			}
			if typ == 'N' {
				l.passNotice(m)
			} else {
				l.takeMessage(want, typ, m)
			}
		default: // an error, or no more rows
			if err := l.Receive(); err != nil {
				return false, err
			}
		}
	}
	return false, nil
}

// PassRow passes the lane's next row to the client.
func (l *Lane) PassRow() error {
	if more, err := l.NextRow(); err != nil {
		return err
	} else if !more {
		return wire.Errorf(wire.CodeInternalError, "shard %s returned fewer rows than it was given", l.Conn.Pool().Shard())
	}
	head, err := l.Conn.Peek(5)
	if err != nil {
		return l.Lose(err)
	}
	l.out.Write(head)
	l.Conn.Skip(len(head))
	if err := l.Conn.ForwardBody(l.out); err != nil {
		return l.StreamError(err)
	}
	return nil
}

// Stream is a portal whose rows the caller reads one by one, as a merge does.
type Stream struct {
	Keep    func(m []byte) error // takes the rows that arrive outside of AwaitRow
	awaited bool                 // AwaitRow runs
	arrived bool                 // its row is the lane's next message
	Reading bool                 // the shard has not ended its answer to the last Execute
	More    bool                 // the portal was suspended: it may have more rows
	Done    bool                 // further rows are dropped
}

// Fetch asks a portal for some rows, 0 for all.
func (l *Lane) Fetch(into *Stream, portal string, rows uint32) {
	l.front, into.Reading, into.More = into, true, false
	l.ExecutePortal(portal, rows, executeMerged)
}

// AwaitRow reads the oldest answer up to its end, or up to a row of a stream. That row is then the next message of the connection.
func (l *Lane) AwaitRow(of *Stream) (arrived bool, err error) {
	of.awaited, of.arrived = true, false
	err = l.answer()
	of.awaited = false
	return of.arrived, err
}

// DropRows has the lane drop the rows and descriptions of the proxy's own portals that it still owes.
func (l *Lane) DropRows() {
	for i := l.next; i < len(l.expect); i++ {
		switch l.expect[i].Reply {
		case ExecuteTag, executeCollect:
			l.expect[i] = owedAnswer{Reply: executeCollect}
		case executeMerged:
			l.front.Done = true
		case describeRows:
			l.expect[i].Reply = describeCompared
		}
	}
}

// SkipRest drops the rest of a message whose beginning has been taken.
func (l *Lane) SkipRest() error {
	for {
		if chunk, err := l.Conn.Chunk(); err != nil {
			return l.Lose(err)
		} else if chunk == nil {
			return nil
		}
	}
}

// skipHugeRow drops a row that is longer than rowMax, and gives the error for it; nil if the statement has failed by a
// limit before.
func (l *Lane) skipHugeRow() error {
	_, size, err := l.Conn.Head()
	if err != nil {
		return l.Lose(err)
	}
	l.Conn.Skip(1)
	if err := l.SkipRest(); err != nil {
		return err
	}
	if into := l.expect[l.next].into; into != nil {
		if into.Bounds.Full {
			return nil
		}
		into.Bounds.Full, into.Columns = true, nil
	}
	return wire.Errorf(wire.CodeOutOfMemory, "a row of %d bytes is too large for a statement that needs rows of several shards at one place", size).
		WithHint("Read it by its shard key, or leave the large column out. A bytea is twice as long as text.")
}
