package session

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"shardproxy/router"
	"shardproxy/router/copydata"
	"shardproxy/topology"
	"shardproxy/wire"
)

// copyIn is one COPY … FROM STDIN over several shards. Each row of a sharded table goes to the shard that owns its key.
// All rows of a reference table go to all shards.
type copyIn struct {
	s       *copier
	sql     string
	split   bool               // the table is sharded
	ordered bool               // see router.Effects.KeepsRowOrder
	lanes   []*lane            // the backends that run the COPY
	rows    *copydata.Splitter // finds the rows in the data; nil: all shards get the data as it arrives

	drawing copyDrawing
	homes   copyChildren
	sum     tagSum // of the pieces that have ended

	lines       map[*lane]*copyLines // for errors: where the lines of each shard are in the client's data
	line        int                  // how many lines of the client's data were sent to shards
	headerLines int                  // how many of them are the header, which all shards get
}

// send sends a row to the shard that owns its key, or to all shards for a reference table.
func (in *copyIn) send(ctx context.Context, h topology.KeyHash, row []byte) error {
	switch {
	case !in.split:
		return in.putAll(row)
	case in.homes.finder != nil:
		return in.await(ctx, h, row)
	}
	return in.sendTo(ctx, in.s.stmt.snap.Owner(h), row)
}

// sendTo sends a row to one shard.
func (in *copyIn) sendTo(ctx context.Context, shard topology.ShardID, row []byte) error {
	for _, l := range in.lanes {
		if l.shard == shard {
			l.writes(router.Keys{})
			in.noteLines(row, l)
			return in.put(l, row)
		}
	}
	if in.ordered {
		if err := in.end(); err != nil {
			return err
		}
		if err := in.s.several.announcePiece(ctx, shard); err != nil {
			return err
		}
	}
	l, err := in.open(ctx, shard, false)
	if err != nil {
		return err
	}
	l.writes(router.Keys{})
	in.noteLines(row, l)
	return in.put(l, row)
}

// put sends data to one shard, after the header if that is still to come. It returns the shard's error if the shard has
// ended the COPY.
func (in *copyIn) put(l *lane, data []byte) error {
	if in.rows != nil && !l.headed {
		l.headed = true
		if h := in.rows.Header(); len(h) > 0 {
			l.conn.SetAppended(wire.AppendCopyData(l.conn.Append(), h))
		}
	}
	if len(data) > copyBatch {
		l.conn.Write(wire.AppendHead(nil, 'd', len(data)))
		l.conn.Write(data)
	} else {
		l.conn.SetAppended(wire.AppendCopyData(l.conn.Append(), data))
	}
	if l.conn.Unsent() > copyBatch {
		if err := l.conn.Flush(); err != nil {
			return in.s.answers.lose(l, err)
		}
		return in.restoreLine(l, in.s.answers.refusedEarly(l))
	}
	return nil
}

// end ends the data on every shard that gets some. More may follow, by another COPY there.
func (in *copyIn) end() error {
	s := in.s
	for _, l := range in.lanes {
		if in.rows != nil {
			if !l.headed {
				if h := in.rows.Header(); len(h) > 0 {
					l.conn.SetAppended(wire.AppendCopyData(l.conn.Append(), h))
				}
			}
			if t := in.rows.Trailer(); len(t) > 0 {
				l.conn.SetAppended(wire.AppendCopyData(l.conn.Append(), t))
			}
		}
		l.conn.SetAppended(wire.AppendEmpty(l.conn.Append(), 'c'))
		l.headed = false
		if err := l.conn.Flush(); err != nil {
			return in.fail(s.answers.lose(l, err))
		}
	}
	notices := copyNotices{s: &s.conversation}
	for i, l := range in.lanes {
		if in.split || i == 0 { // for a reference table all shards give the same notices
			l.copied = &notices
		}
		err := s.answers.receive(l)
		l.copied = nil
		if err != nil {
			return s.several.abandon(in.lanes[i+1:], in.restoreLine(l, err))
		}
		delete(in.lines, l)
		s.stmt.notePiece(l.shard)
		if in.split || i == 0 {
			in.sum.add(l.tag)
		} else if l.tag != in.lanes[0].tag {
			return s.several.abandon(in.lanes[i+1:], wire.Errorf("XX001", "shards differ: %q on %s, %q on %s",
				in.lanes[0].tag, s.shardName(in.lanes[0].shard), l.tag, s.shardName(l.shard)))
		}
	}
	notices.end()
	in.lanes = nil
	return nil
}

// copiedTo gives the shards that may get rows of COPY FROM.
func (s *copier) copiedTo(c *router.CopyStmt) ([]topology.ShardID, error) {
	switch c.Table.Kind.Storage() {
	case topology.OnOwner:
		return s.planner.everyShard(), s.planner.heldKeys()
	case topology.OnFirst:
		return []topology.ShardID{firstShard}, nil
	case topology.InSession:
		return []topology.ShardID{s.backends.anyShard()}, nil
	}
	return s.planner.allShards()
}

// run runs the COPY within the open transaction, and gives the command tag.
func (in *copyIn) run(ctx context.Context, c *router.CopyStmt) (tag string, err error) {
	s := in.s
	if in.split || len(c.Drawn) > 0 || len(c.Fixed) > 0 && c.Format != copydata.Binary && copydata.SafeEncoding(s.copyEncoding(c)) {
		in.rows = copydata.NewSplitter(&c.Layout)
		in.drawing.stmt = c
		server := s.cluster.Defaults.Load().Params["server_encoding"]
		in.rows.Foreign = s.parameters.foreign
		if c.Encoding != "" {
			in.rows.Foreign = !strings.EqualFold(strings.ReplaceAll(c.Encoding, "-", ""), server)
		}
	}
	if in.split {
		in.homes.finder = c.Finder
		if _, err := in.open(ctx, s.backends.anyShard(), true); err != nil {
			return "", err
		}
	} else if err := in.openAll(ctx, c, true); err != nil {
		return "", in.fail(err)
	}
	if err := s.out.Flush(); err != nil {
		return "", &clientError{err: err}
	}
	if err := in.receive(ctx); err != nil {
		return "", in.fail(err)
	}
	return in.finish()
}

// openAll starts the COPY on all shards that have the rows of a table which is not sharded. first is as for open.
func (in *copyIn) openAll(ctx context.Context, c *router.CopyStmt, first bool) error {
	shards, err := in.s.copiedTo(c)
	if err != nil {
		return err
	}
	for i, shard := range slices.Clone(shards) {
		l, err := in.open(ctx, shard, first && i == 0)
		if err != nil {
			return err
		}
		l.writes(router.Keys{})
	}
	return nil
}

// open starts the COPY on a shard. The client gets the CopyInResponse of the first one.
func (in *copyIn) open(ctx context.Context, shard topology.ShardID, first bool) (*lane, error) {
	s := in.s
	l, err := s.backends.lane(ctx, shard)
	if err != nil {
		return nil, err
	}
	l.query(in.sql, queryTag)
	if err := s.answers.reachCopy(l); err != nil {
		return nil, err
	}
	typ, err := l.conn.Forward(nil, stopsRows)
	if err != nil {
		return nil, s.answers.streamError(l, err)
	}
	if typ != 'G' {
		if err := s.answers.receive(l); err != nil {
			return nil, err
		}
		return nil, s.answers.lose(l, fmt.Errorf("message %q instead of CopyInResponse", typ))
	}
	m, err := l.conn.Next(errorMax)
	if err != nil {
		return nil, s.answers.lose(l, err)
	}
	if first {
		s.out.Write(withoutFirst(m, len(in.drawing.draws())+len(in.drawing.times)))
	}
	in.lanes = append(in.lanes, l)
	return l, nil
}

// receive reads the client's data up to CopyDone, and sends it to the shards.
func (in *copyIn) receive(ctx context.Context) error {
	s := in.s
	for {
		typ, body, err := s.client.Head()
		if err != nil {
			return &clientError{err: err}
		}
		switch typ {
		case 'd':
			s.client.Skip(5)
			for {
				chunk, err := s.client.Chunk()
				if err != nil {
					return &clientError{err: err}
				}
				if chunk == nil {
					break
				}
				if err := in.take(ctx, chunk); err != nil {
					if e := s.skipRest(); e != nil {
						return &clientError{err: e}
					}
					return err
				}
			}
		case 'c':
			if err := s.skipMessage(); err != nil {
				return err
			}
			if in.rows == nil {
				return nil
			}
			if err := in.rows.Finish(func(h topology.KeyHash, row []byte) error { return in.row(ctx, h, row) }); err != nil {
				return err
			}
			if err := in.draw(ctx); err != nil {
				return err
			}
			return in.sendAwaited(ctx)
		case 'f':
			m, err := s.nextMessage(min(body, errorMax))
			if err != nil {
				return &clientError{err: err}
			}
			reason, err := wire.QueryText(m[5:])
			if err != nil {
				return wire.AsProtocol(err)
			}
			return wire.Errorf(wire.CodeQueryCanceled, "COPY from stdin failed: %s", reason)
		case 'H', 'S':
			if err := s.skipMessage(); err != nil {
				return err
			}
		default:
			return wire.Fatalf(wire.CodeProtocolViolation, "unexpected message type 0x%02X during COPY from stdin", typ)
		}
	}
}

// take takes a piece of data, which may end in the middle of a row.
func (in *copyIn) take(ctx context.Context, chunk []byte) error {
	if in.rows != nil {
		return in.rows.Feed(chunk, func(h topology.KeyHash, row []byte) error { return in.row(ctx, h, row) })
	}
	return in.putAll(chunk)
}

// putAll sends data to all shards.
func (in *copyIn) putAll(chunk []byte) error {
	for _, l := range in.lanes {
		if err := in.put(l, chunk); err != nil {
			return err
		}
	}
	return nil
}

// finish ends the COPY, and gives the command tag with the number of all rows.
func (in *copyIn) finish() (string, error) {
	err := in.end()
	return in.sum.String(), err
}

// fail ends the COPY on all shards without effect, and reports err to the client as abandon does.
func (in *copyIn) fail(err error) error {
	for _, l := range in.lanes {
		l.headed = false
		if slices.Contains(in.s.lanes, l) {
			l.conn.SetAppended(wire.AppendCopyFail(l.conn.Append(), "shardproxy"))
			_ = l.conn.Flush()
		}
	}
	if in.s.planner.errorFor(err) == nil && err != errSent {
		for _, l := range in.lanes {
			l.conn.Broken = true
		}
		return err
	}
	return in.s.several.abandon(in.lanes, err)
}
