package fanout

import (
	"context"
	"encoding/binary"
	"slices"
	"strconv"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/proxy/rowbuf"
	"shardproxy/wire"
)

// BeginMerge returns a merge without shards.
func (s *Sender) BeginMerge(m execute.Merging) *Merging {
	s.merges++
	return &Merging{
		m: m.Op, order: m.Order, skip: m.Offset, left: m.Limit, Portal: lane.OwnPortal + strconv.Itoa(s.merges), Sequence: s.tx.Sequence,
		last: make([][]byte, len(m.Op.Keys)),
	}
}

// AddFront adds a branch to a merge, and asks its portal for rows as askRows does.
func (s *Sender) AddFront(g *Merging, b *branch.Branch, bounds *rowbuf.Bounds, rows uint32) {
	f := &front{on: b, bounds: bounds, keys: make([][]byte, len(g.m.Keys))}
	f.Keep, g.fronts = f.hold, append(g.fronts, f)
	s.askRows(g, f, rows)
}

// GiveRows sends the client up to limit rows, 0 for all, and then the end of the answer to Execute.
func (s *Sender) GiveRows(g *Merging, limit uint32) error {
	batch := g.Batch(limit, max(1, len(g.fronts)))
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
			s.out.Suspend()
			for _, f := range g.fronts {
				f.on.Restore = nil // the next message on the branch may belong to another statement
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
	s.out.Complete("SELECT " + strconv.FormatUint(given, 10))
	return nil
}

// MergeOn executes the portal of a merge again: the portal was suspended, or has no more rows. It cannot go on if rows
// were lost, which happens when an error ended the portals on the shards and the client then rolled back to a
// savepoint.
func (s *Sender) MergeOn(ctx context.Context, g *Merging, name string, limit uint32) error {
	if s.tx.Failed {
		return attempt.ErrAborted()
	}
	if slices.ContainsFunc(g.fronts, func(f *front) bool { return f.Done }) {
		return wire.Errorf(wire.CodeObjectNotInPrerequisite, "portal \"%s\" cannot be run", name)
	}
	for _, f := range g.fronts {
		f.on.NoteUse()
	}
	if err := s.GiveRows(g, limit); err != nil {
		return s.GiveUp(ctx, err, true)
	}
	return nil
}

// LeaveMerge closes the shards' portals of a merge whose further rows the client does not want.
func (s *Sender) LeaveMerge(g *Merging) {
	for _, f := range g.fronts {
		if f.Done, f.held = true, nil; f.on.InUse {
			g.close(f)
		}
	}
	g.fronts, g.left = nil, 0
}

// askRows adds a request for a number of rows, 0 for all, to the branch's output. The caller pushes the branch.
func (s *Sender) askRows(g *Merging, f *front, rows uint32) {
	b := f.on
	b.Fetch(&f.Stream, g.Portal, rows)
	if rows == 0 {
		g.close(f)
		if !s.stmt.Extended {
			b.Sync()
		}
	}
}

// endMerge ends a merge: it closes the portals on the shards, and drops the rows that still arrive.
func (s *Sender) endMerge(g *Merging) error {
	branches := make([]*branch.Branch, len(g.fronts))
	for i, f := range g.fronts {
		f.Done, branches[i] = true, f.on
		if g.close(f); !s.stmt.Extended {
			f.on.Sync()
		}
	}
	s.branches.PushAll(branches)
	for _, f := range g.fronts {
		if err := f.on.Receive(); err != nil {
			return err
		}
		f.on.Restore = nil
	}
	g.fronts, g.left = nil, 0
	return nil
}

// advance finds the next row of a front, and waits for the shard if necessary. f.row is nil if the shard has no more.
func (s *Sender) advance(g *Merging, f *front, batch uint32) error {
	f.row = nil
	if f.taken < len(f.held) {
		n := 1 + int(binary.BigEndian.Uint32(f.held[f.taken+1:]))
		return f.read(f.held[f.taken:f.taken+n], true)
	}
	for f.Reading || f.More {
		if !f.Reading {
			s.askRows(g, f, batch)
			if err := f.on.Push(); err != nil {
				return err
			}
		}
		switch arrived, err := f.on.AwaitRow(&f.Stream); {
		case err != nil:
			return err
		case arrived:
			return s.peekRow(g, f)
		}
	}
	return nil
}

// peekMin is how many bytes of a row are read at first to find its sort keys.
const peekMin = 8 << 10

// peekRow reads the next message of a branch, a row, up to the end of the sort keys. The message stays in the branch's
// buffer.
func (s *Sender) peekRow(g *Merging, f *front) error {
	for size := peekMin; ; size *= 4 {
		m, err := f.on.Conn.Peek(size)
		if err != nil {
			return f.on.Lose(err)
		}
		if err = f.read(m, len(m) < size); err != nil {
			return f.on.Lose(err)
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

// pass takes the row of a front from its branch, or from held. If wanted is set, the client gets it, without the sort
// keys.
func (s *Sender) pass(f *front, wanted bool) error {
	m := f.row
	length, columns := binary.BigEndian.Uint32(m[1:]), binary.BigEndian.Uint16(m[5:])
	live := f.taken == len(f.held)
	if live {
		f.on.Conn.Skip(len(m))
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
		return &output.ClientError{Err: err}
	}
	if !live || !f.on.Conn.Partial() {
		return nil
	}
	if wanted {
		if err := f.on.Conn.ForwardBody(s.out); err != nil {
			return f.on.StreamError(err)
		}
		return nil
	}
	return f.on.SkipRest()
}
