package session

import (
	"context"
	"encoding/binary"
	"slices"
	"strconv"

	"shardproxy/proxy/execute"
	"shardproxy/wire"
)

// Merge implements execute.Shards.
func (s *statement) Merge(ctx context.Context, m execute.Merging, out *execute.Sink) error {
	s.merges++
	g := &merging{
		m: m.Op, order: m.Order, skip: m.Offset, left: m.Limit, portal: ownPortal + strconv.Itoa(s.merges), sequence: s.tx.Sequence,
		last: make([][]byte, len(m.Op.Keys)),
	}
	s.merging = g
	var limit uint32
	if out.Portal != nil {
		limit = out.Portal.Limit
	}
	batch, lanes := g.batch(limit, len(m.Fragments)), make([]*lane, 0, len(m.Fragments))
	queries, err := s.queriesOf(ctx, m.Fragments, g.portal, parseProbe)
	if err != nil {
		return err
	}
	cut := s.needsCut(m.Fragments)
	if cut {
		if err := s.bindAsCut(ctx, queries, nil); err != nil {
			return restored(err, queries[0].Restore)
		}
	}
	for _, q := range queries {
		l := q.l
		if lanes = append(lanes, l); !cut {
			s.bindQuery(q)
		}
		front := &front{l: l, bounds: m.Bounds, keys: make([][]byte, len(m.Op.Keys))}
		g.fronts = append(g.fronts, front)
		if s.askRows(g, front, batch); s.Template.LocksInTurn() {
			if err := s.answers.receive(l); err != nil {
				return restored(err, q.Restore)
			}
		}
	}
	s.answers.pushAll(lanes)
	if err := s.giveRows(g, limit); err != nil {
		return restored(err, execute.NoPosition)
	}
	if out.Portal != nil {
		s.portal.merging = g
	}
	return nil
}

// askRows adds a request for a number of rows, 0 for all, to the lane's output. The caller pushes the lane.
func (s *sender) askRows(g *merging, f *front, rows uint32) {
	l := f.l
	l.front, f.reading, f.more = f, true, false
	l.send(func(dst []byte) []byte { return wire.AppendExecute(dst, g.portal, rows) })
	l.await(executeMerged)
	if rows == 0 {
		g.close(f)
		if !s.stmt.extended {
			l.sync()
		}
	}
}

// giveRows sends the client up to limit rows, 0 for all, and then the end of the answer to Execute.
func (s *sender) giveRows(g *merging, limit uint32) error {
	batch := g.batch(limit, max(1, len(g.fronts)))
	g.heap = g.heap[:0]
	for _, f := range g.fronts {
		if err := s.advance(g, f, batch); err != nil {
			return err
		}
		if f.row != nil {
			g.heap = append(g.heap, f)
		}
	}
	for i := len(g.heap) / 2; i >= 0; i-- {
		g.sink(i)
	}
	given := uint64(0)
	for len(g.heap) > 0 && g.left > 0 {
		f := g.heap[0]
		wanted, err := g.admit(f)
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
			s.out.SetAppended(wire.AppendEmpty(s.out.Append(), 's'))
			for _, f := range g.fronts {
				f.l.restore = nil // the next message on the lane may belong to another statement
			}
			return nil
		}
		if g.left == 0 {
			break
		}
		if err := s.advance(g, f, batch); err != nil {
			return err
		}
		if f.row == nil {
			n := len(g.heap) - 1
			g.heap[0], g.heap = g.heap[n], g.heap[:n]
		}
		g.sink(0)
	}
	if err := s.endMerge(g); err != nil {
		return err
	}
	s.sendTag("SELECT " + strconv.FormatUint(given, 10))
	return nil
}

// mergeOn executes the portal of a merge again: the portal was suspended, or has no more rows. It cannot go on if rows
// were lost, which happens when an error ended the portals on the shards and the client then rolled back to a
// savepoint.
func (s *sender) mergeOn(ctx context.Context, g *merging, name string, limit uint32) error {
	if s.tx.Failed {
		return errAborted()
	}
	if slices.ContainsFunc(g.fronts, func(f *front) bool { return f.done }) {
		return wire.Errorf(wire.CodeObjectNotInPrerequisite, "portal \"%s\" cannot be run", name)
	}
	for _, f := range g.fronts {
		f.l.usedIn = s.round.Load()
	}
	if err := s.giveRows(g, limit); err != nil {
		return s.giveUp(ctx, err, true)
	}
	return nil
}

// leaveMerge closes the shards' portals of a merge whose further rows the client does not want.
func (s *sender) leaveMerge(g *merging) {
	for _, f := range g.fronts {
		if f.done, f.held = true, nil; slices.Contains(s.lanes, f.l) {
			g.close(f)
		}
	}
	g.fronts, g.left = nil, 0
}

// endMerge ends a merge: it closes the portals on the shards, and drops the rows that still arrive.
func (s *sender) endMerge(g *merging) error {
	lanes := make([]*lane, len(g.fronts))
	for i, f := range g.fronts {
		f.done, lanes[i] = true, f.l
		if g.close(f); !s.stmt.extended {
			f.l.sync()
		}
	}
	s.answers.pushAll(lanes)
	for _, f := range g.fronts {
		if err := s.answers.receive(f.l); err != nil {
			return err
		}
		f.l.front, f.l.restore = nil, nil
	}
	g.fronts, g.left = nil, 0
	return nil
}

// advance finds the next row of a front, and waits for the shard if necessary. f.row is nil if the shard has no more.
func (s *sender) advance(g *merging, f *front, batch uint32) error {
	f.row = nil
	if f.taken < len(f.held) {
		n := 1 + int(binary.BigEndian.Uint32(f.held[f.taken+1:]))
		return f.read(f.held[f.taken:f.taken+n], true)
	}
	for f.reading || f.more {
		if !f.reading {
			s.askRows(g, f, batch)
			if err := s.answers.push(f.l); err != nil {
				return err
			}
		}
		f.awaited, f.arrived = true, false
		err := s.answers.answer(f.l)
		f.awaited = false
		switch {
		case err != nil:
			return err
		case f.arrived:
			return s.peekRow(g, f)
		}
	}
	return nil
}

// peekMin is how many bytes of a row are read at first to find its sort keys.
const peekMin = 8 << 10

// peekRow reads the next message of a lane, a row, up to the end of the sort keys. The message stays in the lane's
// buffer.
func (s *sender) peekRow(g *merging, f *front) error {
	for size := peekMin; ; size *= 4 {
		m, err := f.l.conn.Peek(size)
		if err != nil {
			return s.answers.lose(f.l, err)
		}
		if err = f.read(m, len(m) < size); err != nil {
			return s.answers.lose(f.l, err)
		}
		if f.row != nil {
			return nil
		}
		if size*len(g.fronts) > f.bounds.BytesMax {
			return wire.Errorf(wire.CodeOutOfMemory, "the values by which rows are ordered are too long").
				WithHint("Order by a part of them, or raise limits.finish_bytes.")
		}
	}
}

// pass takes the row of a front from its lane, or from held. If wanted is set, the client gets it, without the sort
// keys.
func (s *sender) pass(f *front, wanted bool) error {
	m := f.row
	length, columns := binary.BigEndian.Uint32(m[1:]), binary.BigEndian.Uint16(m[5:])
	live := f.taken == len(f.held)
	if live {
		f.l.conn.Skip(len(m))
	} else if f.taken += len(m); f.taken == len(f.held) {
		f.bounds.Bytes -= len(f.held)
		f.taken, f.held = 0, nil
	}
	if wanted {
		cut := f.shown - rowHead
		m = m[cut:] // the new head overwrites the last bytes of the keys
		m[0] = 'D'
		binary.BigEndian.PutUint32(m[1:], length-uint32(cut))
		binary.BigEndian.PutUint16(m[5:], columns-uint16(len(f.keys)))
		s.out.Write(m)
	}
	if err := s.out.Err(); err != nil {
		return &clientError{err: err}
	}
	if !live || !f.l.conn.Partial() {
		return nil
	}
	if wanted {
		if err := f.l.conn.ForwardBody(&s.out); err != nil {
			return s.answers.streamError(f.l, err)
		}
		return nil
	}
	for {
		if p, err := f.l.conn.Chunk(); err != nil {
			return s.answers.lose(f.l, err)
		} else if p == nil {
			return nil
		}
	}
}
