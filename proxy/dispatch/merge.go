package dispatch

import (
	"context"
	"encoding/binary"
	"slices"
	"strconv"

	"shardproxy/proxy/execute"
	"shardproxy/proxy/session"
	"shardproxy/wire"
)

// Merge implements execute.Shards.
func (s *statement) Merge(ctx context.Context, m execute.Merging, out *execute.Sink) error {
	s.merges++
	g := &session.Merging{
		M: m.Op, Order: m.Order, Skip: m.Offset, Left: m.Limit, Portal: session.OwnPortal + strconv.Itoa(s.merges), Sequence: s.Tx.Sequence,
		Last: make([][]byte, len(m.Op.Keys)),
	}
	s.merging = g
	var limit uint32
	if out.Portal != nil {
		limit = out.Portal.Limit
	}
	batch, lanes := g.Batch(limit, len(m.Fragments)), make([]*session.Lane, 0, len(m.Fragments))
	for _, f := range m.Fragments {
		l, err := s.lane(ctx, f.Shard)
		if err != nil {
			return err
		}
		prepared := s.prepared(&f)
		lanes, l.Restore = append(lanes, l), f.Restore
		s.Answers.SendParse(l, prepared, session.ParseProbe)
		l.Send(func(dst []byte) []byte { return wire.AppendBind(dst, g.Portal, prepared.Name, f.Bind) })
		l.Await(session.BindHidden)
		front := &session.Front{L: l, Bounds: m.Bounds, Keys: make([][]byte, len(m.Op.Keys))}
		g.Fronts = append(g.Fronts, front)
		if s.askRows(g, front, batch); s.Template.LocksInTurn() {
			if err := s.Answers.Receive(l); err != nil {
				return restored(err, f.Restore)
			}
		}
	}
	s.Answers.PushAll(lanes)
	if err := s.giveRows(g, limit); err != nil {
		return restored(err, execute.NoPosition)
	}
	if out.Portal != nil {
		s.portal.Merging = g
	}
	return nil
}

// askRows adds a request for a number of rows, 0 for all, to the lane's output. The caller pushes the lane.
func (s *sender) askRows(g *session.Merging, f *session.Front, rows uint32) {
	l := f.L
	l.Front, f.Reading, f.More = f, true, false
	l.Send(func(dst []byte) []byte { return wire.AppendExecute(dst, g.Portal, rows) })
	l.Await(session.ExecuteMerged)
	if rows == 0 {
		g.Close(f)
		if !s.Extended {
			l.Sync()
		}
	}
}

// giveRows sends the client up to limit rows, 0 for all, and then the end of the answer to Execute.
func (s *sender) giveRows(g *session.Merging, limit uint32) error {
	batch := g.Batch(limit, max(1, len(g.Fronts)))
	g.Heap = g.Heap[:0]
	for _, f := range g.Fronts {
		if err := s.advance(g, f, batch); err != nil {
			return err
		}
		if f.Row != nil {
			g.Heap = append(g.Heap, f)
		}
	}
	for i := len(g.Heap) / 2; i >= 0; i-- {
		g.Sink(i)
	}
	given := uint64(0)
	for len(g.Heap) > 0 && g.Left > 0 {
		f := g.Heap[0]
		wanted, err := g.Admit(f)
		if err != nil {
			return err
		}
		if wanted {
			given++
		}
		if err := s.pass(f, wanted); err != nil {
			return err
		}
		if limit != 0 && given == uint64(limit) {
			s.Client.SetAppended(wire.AppendEmpty(s.Client.Append(), 's'))
			for _, f := range g.Fronts {
				f.L.Restore = nil // the next message on the lane may belong to another statement
			}
			return nil
		}
		if g.Left == 0 {
			break
		}
		if err := s.advance(g, f, batch); err != nil {
			return err
		}
		if f.Row == nil {
			n := len(g.Heap) - 1
			g.Heap[0], g.Heap = g.Heap[n], g.Heap[:n]
		}
		g.Sink(0)
	}
	if err := s.endMerge(g); err != nil {
		return err
	}
	s.Complete("SELECT " + strconv.FormatUint(given, 10))
	return nil
}

// MergeOn executes the portal of a merge again: the portal was suspended, or has no more rows. It cannot go on if rows
// were lost, which happens when an error ended the portals on the shards and the client then rolled back to a
// savepoint.
func (s *sender) MergeOn(ctx context.Context, g *session.Merging, name string, limit uint32) error {
	if s.Tx.Failed {
		return session.ErrAborted()
	}
	if slices.ContainsFunc(g.Fronts, func(f *session.Front) bool { return f.Done }) {
		return wire.Errorf(wire.CodeObjectNotInPrerequisite, "portal \"%s\" cannot be run", name)
	}
	for _, f := range g.Fronts {
		f.L.UsedIn = s.Round.Load()
	}
	if err := s.giveRows(g, limit); err != nil {
		return s.giveUp(ctx, err, true)
	}
	return nil
}

// LeaveMerge closes the shards' portals of a merge whose further rows the client does not want.
func (s *sender) LeaveMerge(g *session.Merging) {
	for _, f := range g.Fronts {
		if f.Done, f.Held = true, nil; slices.Contains(s.Lanes, f.L) {
			g.Close(f)
		}
	}
	g.Fronts, g.Left = nil, 0
}

// endMerge ends a merge: it closes the portals on the shards, and drops the rows that still arrive.
func (s *sender) endMerge(g *session.Merging) error {
	lanes := make([]*session.Lane, len(g.Fronts))
	for i, f := range g.Fronts {
		f.Done, lanes[i] = true, f.L
		if g.Close(f); !s.Extended {
			f.L.Sync()
		}
	}
	s.Answers.PushAll(lanes)
	for _, f := range g.Fronts {
		if err := s.Answers.Receive(f.L); err != nil {
			return err
		}
		f.L.Front, f.L.Restore = nil, nil
	}
	g.Fronts, g.Left = nil, 0
	return nil
}

// advance finds the next row of a front, and waits for the shard if necessary. f.row is nil if the shard has no more.
func (s *sender) advance(g *session.Merging, f *session.Front, batch uint32) error {
	f.Row = nil
	if f.Taken < len(f.Held) {
		n := 1 + int(binary.BigEndian.Uint32(f.Held[f.Taken+1:]))
		return f.Read(f.Held[f.Taken:f.Taken+n], true)
	}
	for f.Reading || f.More {
		if !f.Reading {
			s.askRows(g, f, batch)
			if err := s.Answers.Push(f.L); err != nil {
				return err
			}
		}
		f.Awaited, f.Arrived = true, false
		err := s.Answers.Answer(f.L)
		f.Awaited = false
		switch {
		case err != nil:
			return err
		case f.Arrived:
			return s.peekRow(g, f)
		}
	}
	return nil
}

// peekMin is how many bytes of a row are read at first to find its sort keys.
const peekMin = 8 << 10

// peekRow reads the next message of a lane, a row, up to the end of the sort keys. The message stays in the lane's
// buffer.
func (s *sender) peekRow(g *session.Merging, f *session.Front) error {
	for size := peekMin; ; size *= 4 {
		m, err := f.L.Conn.Peek(size)
		if err != nil {
			return s.Answers.Lose(f.L, err)
		}
		if err = f.Read(m, len(m) < size); err != nil {
			return s.Answers.Lose(f.L, err)
		}
		if f.Row != nil {
			return nil
		}
		if size*len(g.Fronts) > f.Bounds.BytesMax {
			return wire.Errorf(wire.CodeOutOfMemory, "the values by which rows are ordered are too long").
				WithHint("Order by a part of them, or raise limits.finish_bytes.")
		}
	}
}

// pass takes the row of a front from its lane, or from held. If wanted is set, the client gets it, without the sort
// keys.
func (s *sender) pass(f *session.Front, wanted bool) error {
	m := f.Row
	length, columns := binary.BigEndian.Uint32(m[1:]), binary.BigEndian.Uint16(m[5:])
	live := f.Taken == len(f.Held)
	if live {
		f.L.Conn.Skip(len(m))
	} else if f.Taken += len(m); f.Taken == len(f.Held) {
		f.Bounds.Bytes -= len(f.Held)
		f.Taken, f.Held = 0, nil
	}
	if wanted {
		cut := f.Shown - session.RowHead
		m = m[cut:] // the new head overwrites the last bytes of the keys
		m[0] = 'D'
		binary.BigEndian.PutUint32(m[1:], length-uint32(cut))
		binary.BigEndian.PutUint16(m[5:], columns-uint16(len(f.Keys)))
		s.Client.Write(m)
	}
	if err := s.Client.Err(); err != nil {
		return &session.ClientError{Err: err}
	}
	if !live || !f.L.Conn.Partial() {
		return nil
	}
	if wanted {
		if err := f.L.Conn.ForwardBody(s.Client); err != nil {
			return s.Answers.StreamError(f.L, err)
		}
		return nil
	}
	for {
		if p, err := f.L.Conn.Chunk(); err != nil {
			return s.Answers.Lose(f.L, err)
		} else if p == nil {
			return nil
		}
	}
}
