package copier

import (
	"context"
	"encoding/binary"
	"slices"
	"strings"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/copyin"
	"shardproxy/proxy/fanout"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/proxy/sequence"
	"shardproxy/router"
	"shardproxy/router/copydata"
	"shardproxy/topology"
	"shardproxy/wire"
)

// copyIn is one COPY … FROM STDIN over several shards. It reads the client's messages, and gives package copyin the session's branches.
type copyIn struct {
	s     *Copier
	stmt  *router.CopyStmt
	sql   string
	split bool // the table is sharded
	load  *copyin.Load

	begun bool             // the client has its CopyInResponse
	lanes []*branch.Branch // of the current piece
	sum   fanout.TagSum    // of the pieces that have ended
}

// run runs the COPY within the open transaction, and gives the command tag. shards may get rows.
func (in *copyIn) run(ctx context.Context, t *router.Template, shards []topology.ShardID) (tag string, err error) {
	s := in.s
	o := copyin.Options{Foreign: s.params.Foreign, Ordered: t.Effects.KeepsRowOrder()}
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
		return "", &output.ClientError{Err: err}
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
		shard = s.branches.Home.AnyShard()
	}
	if err := s.branches.Clock.Share(ctx, t.Effects.Time, shard, len(shards) > 1); err != nil || t.Utility.Copy.Times == 0 {
		return nil, err
	}
	b, err := s.branches.Use(ctx, shard)
	if err != nil {
		return nil, err
	}
	rows, err := b.Run(t.Utility.Copy.TimesQuery)
	if err != nil {
		return nil, err
	}
	for _, row := range rows[len(rows)-t.Utility.Copy.Times:] {
		if row[1] == "t" {
			row[0] = sequence.Null
		}
		times = append(times, row[0])
	}
	return times, nil
}

// receive reads the client's data up to CopyDone, and sends it to the shards.
func (in *copyIn) receive(ctx context.Context) error {
	s := in.s
	for {
		typ, body, err := s.client.In.Head()
		if err != nil {
			return &output.ClientError{Err: err}
		}
		switch typ {
		case 'd':
			s.client.In.Skip(5)
			for {
				chunk, err := s.client.In.Chunk()
				if err != nil {
					return &output.ClientError{Err: err}
				}
				if chunk == nil {
					break
				}
				if err := in.load.Write(ctx, chunk); err != nil {
					if e := s.client.SkipRest(); e != nil {
						return &output.ClientError{Err: e}
					}
					return err
				}
			}
		case 'c':
			if err := s.client.SkipMessage(); err != nil {
				return err
			}
			return in.load.Finish(ctx)
		case 'f':
			m, err := s.client.NextMessage(min(body, lane.ErrorMax))
			if err != nil {
				return &output.ClientError{Err: err}
			}
			reason, err := wire.QueryText(m[5:])
			if err != nil {
				return wire.AsProtocol(err)
			}
			return wire.Errorf(wire.CodeQueryCanceled, "COPY from stdin failed: %s", reason)
		case 'H', 'S':
			if err := s.client.SkipMessage(); err != nil {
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
		if err := s.constraints.AnnouncePiece(ctx, shard); err != nil {
			return nil, err
		}
	}
	b, err := s.branches.Use(ctx, shard)
	if err != nil {
		return nil, err
	}
	m, err := b.BeginCopy(in.sql)
	if err != nil {
		return nil, err
	}
	if !in.begun {
		s.out.Write(withoutFirst(m, len(in.stmt.Draws)+len(in.load.Times)))
	}
	if in.begun, in.lanes = true, append(in.lanes, b); !in.split {
		b.Writes(router.Keys{})
	}
	return copyBranch{in, b}, nil
}

// End implements copyin.Session.
func (in *copyIn) End() error {
	s := in.s
	for _, b := range in.lanes {
		b.Conn.SetAppended(wire.AppendEmpty(b.Conn.Append(), 'c'))
		if err := b.Conn.Flush(); err != nil {
			return in.fail(b.Lose(err))
		}
	}
	notices := copyNotices{out: s.out}
	for i, b := range in.lanes {
		var take func([]byte)
		if in.split || i == 0 { // for a reference table all shards give the same notices
			take = notices.take
		}
		if err := b.EndCopy(take); err != nil {
			return s.fanout.Abandon(in.lanes[i+1:], in.restoreLine(b, err))
		}
		s.constraints.CountPiece(b.Shard)
		if in.split || i == 0 {
			in.sum.Add(b.Tag)
		} else if b.Tag != in.lanes[0].Tag {
			return s.fanout.Abandon(in.lanes[i+1:], wire.Errorf("XX001", "shards differ: %q on %s, %q on %s",
				in.lanes[0].Tag, s.client.ShardName(in.lanes[0].Shard), b.Tag, s.client.ShardName(b.Shard)))
		}
	}
	notices.end()
	in.lanes = nil
	return nil
}

// fail ends the COPY on all shards without effect, and reports err to the client as fanout.Sender.Abandon does.
func (in *copyIn) fail(err error) error {
	for _, b := range in.lanes {
		if b.InUse {
			b.Conn.SetAppended(wire.AppendCopyFail(b.Conn.Append(), "shardproxy"))
			_ = b.Conn.Flush()
		}
	}
	if in.s.fanout.ErrorFor(err) == nil && err != lane.ErrSent {
		for _, b := range in.lanes {
			b.Conn.Broken = true
		}
		return err
	}
	return in.s.fanout.Abandon(in.lanes, err)
}

// copiedTo gives the shards that may get rows of COPY FROM.
func (s *Copier) copiedTo(c *router.CopyStmt) ([]topology.ShardID, error) {
	switch c.Table.Kind.Storage() {
	case topology.OnOwner:
		return s.branches.Map.EveryShard(), s.locate.HeldKeys()
	case topology.OnFirst:
		return []topology.ShardID{topology.FirstShard}, nil
	case topology.InSession:
		return []topology.ShardID{s.branches.Home.AnyShard()}, nil
	}
	return s.branches.Map.AllShards()
}

// FirstShards implements copyin.Session.
func (in *copyIn) FirstShards() ([]topology.ShardID, error) {
	if in.split {
		return []topology.ShardID{in.s.branches.Home.AnyShard()}, nil
	}
	shards, err := in.s.copiedTo(in.stmt)
	return slices.Clone(shards), err
}

// Draw implements copyin.Session.
func (in *copyIn) Draw(ctx context.Context, d *router.Drawing) ([]string, error) {
	s := in.s
	defer s.numbers.EndRound() // a COPY does not run again
	if !in.stmt.Computes() {   // the transaction's backends are busy with the COPY
		defer func(everywhere bool) { s.tx.Everywhere = everywhere }(s.tx.Everywhere)
		s.tx.Everywhere = false
	}
	return s.drawValues(ctx, d)
}

// Owner implements copyin.Session.
func (in *copyIn) Owner(key topology.KeyHash) topology.ShardID { return in.s.stmt.Snap.Owner(key) }

// Owners implements copyin.Session.
func (in *copyIn) Owners(ctx context.Context, keys []topology.KeyHash) ([]topology.ShardID, error) {
	s, owners := in.s, make([]topology.ShardID, len(keys))
	args := router.Args{IgnoresHold: true, Entries: &s.stmt.Entries}
	err := s.locate.LookedUp(ctx, func() (unknown error) {
		for i, key := range keys {
			found, err := in.stmt.Finder.Owner(s.stmt.Snap, &args, key)
			if err != nil {
				unknown = err
			}
			owners[i] = found
		}
		return unknown
	})
	clear(s.stmt.Entries.Known)
	return owners, err
}

func (in *copyIn) restoreLine(b *branch.Branch, err error) error {
	if e, ok := err.(*lane.ServerError); ok {
		in.load.RestoreLine(b.Shard, e.Reported())
	}
	return err
}

// copyBatch is how many bytes of COPY data for one shard are collected before they are sent.
const copyBatch = 12 << 10

// copyBranch implements copyin.Shard.
type copyBranch struct {
	in *copyIn
	*branch.Branch
}

func (l copyBranch) Frame(data []byte) {
	l.Conn.SetAppended(wire.AppendCopyData(l.Conn.Append(), data))
}

func (l copyBranch) Rows(data []byte) error {
	if l.Writes(router.Keys{}); len(data) > copyBatch {
		l.Conn.Write(wire.AppendHead(nil, 'd', len(data)))
		l.Conn.Write(data)
	} else {
		l.Frame(data)
	}
	if l.Conn.Unsent() <= copyBatch {
		return nil
	}
	if err := l.Conn.Flush(); err != nil {
		return l.Lose(err)
	}
	return l.in.restoreLine(l.Branch, l.RefusedEarly())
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
