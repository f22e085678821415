package session

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"shardproxy/proxy/copyin"
	"shardproxy/router"
	"shardproxy/router/copydata"
	"shardproxy/topology"
	"shardproxy/wire"
)

// copyIn is one COPY … FROM STDIN over several shards. It reads the client's messages, and gives package copyin the session's lanes.
type copyIn struct {
	s     *copier
	stmt  *router.CopyStmt
	sql   string
	split bool // the table is sharded
	load  *copyin.Load

	begun bool    // the client has its CopyInResponse
	lanes []*lane // of the current piece
	sum   tagSum  // of the pieces that have ended
}

// run runs the COPY within the open transaction, and gives the command tag. shards may get rows.
func (in *copyIn) run(ctx context.Context, t *router.Template, shards []topology.ShardID) (tag string, err error) {
	s := in.s
	o := copyin.Options{Foreign: s.parameters.foreign, Ordered: t.Effects.KeepsRowOrder()}
	if o.SafeEncoding = copydata.SafeEncoding(s.copyEncoding(in.stmt)); in.stmt.Encoding != "" {
		o.Foreign = !strings.EqualFold(strings.ReplaceAll(in.stmt.Encoding, "-", ""), s.cluster.Defaults.Load().Params["server_encoding"])
	}
	if o.Times, err = in.computeTimes(ctx, t, shards); err != nil {
		return "", err
	}
	in.load = copyin.New(in.stmt, in, o)
	if err := in.load.Begin(ctx); err != nil && in.split {
		return "", err
	} else if err != nil {
		return "", in.fail(err)
	}
	if err := s.out.Flush(); err != nil {
		return "", &clientError{err: err}
	}
	if err := in.receive(ctx); err != nil {
		return "", in.fail(err)
	}
	err = in.load.End()
	return in.sum.String(), err
}

// computeTimes has a shard compute the defaults that read the time of the transaction.
func (in *copyIn) computeTimes(ctx context.Context, t *router.Template, shards []topology.ShardID) (times []string, _ error) {
	s, shard := in.s, shards[0]
	if in.split {
		shard = s.backends.anyShard()
	}
	if err := s.backends.shareTime(ctx, t.Effects.Time, shard, len(shards) > 1); err != nil || t.Utility.Copy.Times == 0 {
		return nil, err
	}
	l, err := s.backends.lane(ctx, shard)
	if err != nil {
		return nil, err
	}
	rows, err := s.answers.run(l, t.Utility.Copy.TimesQuery)
	if err != nil {
		return nil, err
	}
	for _, row := range rows[len(rows)-t.Utility.Copy.Times:] {
		if row[1] == "t" {
			row[0] = drawnNull
		}
		times = append(times, row[0])
	}
	return times, nil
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
				if err := in.load.Write(ctx, chunk); err != nil {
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
			return in.load.Finish(ctx)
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

// Begin implements copyin.Session. The client gets the CopyInResponse of the first shard.
func (in *copyIn) Begin(ctx context.Context, shard topology.ShardID, inOrder bool) (copyin.Shard, error) {
	s := in.s
	if inOrder {
		if err := s.several.announcePiece(ctx, shard); err != nil {
			return nil, err
		}
	}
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
	if !in.begun {
		s.out.Write(withoutFirst(m, len(in.stmt.Draws)+len(in.load.Times)))
	}
	if in.begun, in.lanes = true, append(in.lanes, l); !in.split {
		l.writes(router.Keys{})
	}
	return copyLane{in, l}, nil
}

// End implements copyin.Session.
func (in *copyIn) End() error {
	s := in.s
	for _, l := range in.lanes {
		l.conn.SetAppended(wire.AppendEmpty(l.conn.Append(), 'c'))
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
		s.stmt.triggers.fired.CountPiece(s.shardName(l.shard))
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

// fail ends the COPY on all shards without effect, and reports err to the client as abandon does.
func (in *copyIn) fail(err error) error {
	for _, l := range in.lanes {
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

// FirstShards implements copyin.Session.
func (in *copyIn) FirstShards() ([]topology.ShardID, error) {
	if in.split {
		return []topology.ShardID{in.s.backends.anyShard()}, nil
	}
	shards, err := in.s.copiedTo(in.stmt)
	return slices.Clone(shards), err
}

// Draw implements copyin.Session.
func (in *copyIn) Draw(ctx context.Context, d *router.Drawing) ([]string, error) {
	s := in.s
	defer s.numbers.EndRound() // a COPY does not run again
	if !in.stmt.Computes() {   // the transaction's backends are busy: see sequences.DrawsInTransaction
		defer func(everywhere bool) { s.tx.everywhere = everywhere }(s.tx.everywhere)
		s.tx.everywhere = false
	}
	return s.sequences.draw(ctx, d)
}

// Owner implements copyin.Session.
func (in *copyIn) Owner(key topology.KeyHash) topology.ShardID { return in.s.stmt.snap.Owner(key) }

// Owners implements copyin.Session.
func (in *copyIn) Owners(ctx context.Context, keys []topology.KeyHash) ([]topology.ShardID, error) {
	s, owners := in.s, make([]topology.ShardID, len(keys))
	args := router.Args{IgnoresHold: true, Entries: &s.stmt.entries}
	err := s.planner.lookedUp(ctx, func() (unknown error) {
		for i, key := range keys {
			found, err := in.stmt.Finder.Owner(s.stmt.snap, &args, key)
			if err != nil {
				unknown = err
			}
			owners[i] = found
		}
		return unknown
	})
	clear(s.stmt.entries.Known)
	return owners, err
}

func (in *copyIn) restoreLine(l *lane, err error) error {
	if e, ok := err.(*serverError); ok {
		in.load.RestoreLine(l.shard, e.Reported())
	}
	return err
}

// copyLane implements copyin.Shard.
type copyLane struct {
	in *copyIn
	*lane
}

func (l copyLane) Frame(data []byte) { l.conn.SetAppended(wire.AppendCopyData(l.conn.Append(), data)) }

func (l copyLane) Rows(data []byte) error {
	if l.writes(router.Keys{}); len(data) > copyBatch {
		l.conn.Write(wire.AppendHead(nil, 'd', len(data)))
		l.conn.Write(data)
	} else {
		l.Frame(data)
	}
	if l.conn.Unsent() <= copyBatch {
		return nil
	}
	if err := l.conn.Flush(); err != nil {
		return l.in.s.answers.lose(l.lane, err)
	}
	return l.in.restoreLine(l.lane, l.in.s.answers.refusedEarly(l.lane))
}

// withoutFirst removes the first columns from a CopyInResponse message: the proxy fills them, the client does not send
// them.
func withoutFirst(m []byte, columns int) []byte {
	if columns == 0 {
		return m
	}
	m = slices.Delete(slices.Clone(m), 8, 8+2*columns)
	binary.BigEndian.PutUint32(m[1:], uint32(len(m)-1))
	binary.BigEndian.PutUint16(m[6:], binary.BigEndian.Uint16(m[6:])-uint16(columns))
	return m
}
