package dispatch

import (
	"cmp"
	"context"
	"encoding/binary"
	"strconv"
	"time"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/fanout"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/rowbuf"
	"shardproxy/wire"
)

// Send implements execute.Shards.
func (s *statement) Send(ctx context.Context, b execute.Batch, out *execute.Sink) (string, error) {
	if err := s.canceled(); err != nil {
		return "", err
	}
	switch {
	case out.Rows != nil && s.query:
		return s.collectQuery(ctx, b, out.Rows)
	case out.Rows != nil:
		return s.divert(out.Rows, func() (string, error) { return s.Send(ctx, b, &execute.Sink{}) })
	case b.Order == execute.Final:
		return s.sendFinal(ctx, b.Fragments[0], out)
	case s.Nested && b.Order != execute.MustAgree && len(s.Template.Effects.Reservations) > 0:
		return s.reserving(ctx, s.Template, b.Fragments)
	}
	s.stmt.Attempt.Guessed = s.stmt.Attempt.Guessed || b.Guessed
	return s.fanout.WithEqualReads(ctx, b.Reads, b.Fragments, func() (string, error) {
		switch b.Order {
		case execute.InWaves:
			return s.readInWaves(ctx, b.Fragments)
		case execute.InTurn:
			if s.needsCut(b.Fragments) {
				return s.scatterCut(ctx, b.Fragments, true)
			}
			s.out.Write(out.TakeHead())
			return s.inTurn(ctx, b.Fragments, s.Template.Effects.KeepsRowOrder())
		case execute.ErrorsFirst:
			return s.fanout.ErrorsFirst(ctx, b.Fragments, b.Writes, out.TakeHead())
		case execute.MustAgree:
			return s.fanout.OnAll(ctx, b.Fragments, out.TakeHead(), nil)
		}
		return s.fanout.Scatter(ctx, b.Fragments, b.Writes, true)
	})
}

// Answer implements execute.Shards.
func (s *statement) Answer(out *execute.Sink, rows *rowbuf.Buffer) error {
	if head := out.TakeHead(); head != nil {
		s.out.Write(head)
	}
	if rows == nil {
		return nil
	}
	var m []byte
	for row := range rows.All() {
		m = binary.BigEndian.AppendUint16(append(m[:0], 'D', 0, 0, 0, 0), uint16(len(row)))
		for _, e := range row {
			m = append(m, e...)
		}
		binary.BigEndian.PutUint32(m[1:], uint32(len(m)-1))
		if out.Rows == nil {
			s.out.Write(m)
		} else if err := out.Rows.Add(m[5:]); err != nil {
			return err
		}
	}
	return nil
}

// Merge implements execute.Shards.
func (s *statement) Merge(ctx context.Context, m execute.Merging, out *execute.Sink) error {
	g := s.fanout.BeginMerge(m)
	s.merging = g
	var limit uint32
	if out.Portal != nil {
		limit = out.Portal.Limit
	}
	batch := g.Batch(limit, len(m.Fragments))
	if batch == 0 {
		defer s.noteDuration(time.Now())
	}
	if err := s.openFronts(ctx, m, batch); err != nil {
		return err
	}
	s.branches.PushAll(s.branches.All)
	if err := s.fanout.GiveRows(g, limit); err != nil {
		return lane.Restored(err, execute.NoPosition)
	}
	if out.Portal != nil {
		s.portal.StayMerging(g)
	}
	return nil
}

// openFronts binds the queries of the statement's merge, and asks each for a number of rows, 0 for all.
func (s *statement) openFronts(ctx context.Context, m execute.Merging, batch uint32) error {
	queries, err := s.queriesOf(ctx, m.Fragments, s.merging.Portal, lane.ParseProbe)
	if err != nil {
		return err
	}
	fetch := func(q boundQuery) {
		if q.on == queries[0].on {
			s.merging.ForgetFronts()
		}
		if s.fanout.AddFront(s.merging, q.on, m.Bounds, batch); batch == 0 && s.syncsAhead(q.on, true) {
			q.on.Sync()
		}
	}
	cut, inTurn := s.needsCut(m.Fragments), s.Template.LocksInTurn()
	if cut && batch == 0 && !inTurn {
		return lane.Restored(s.bindAsCut(ctx, queries, fetch), queries[0].Restore)
	}
	if cut {
		if err := s.bindAsCut(ctx, queries, nil); err != nil {
			return lane.Restored(err, queries[0].Restore)
		}
	}
	for _, q := range queries {
		if !cut {
			s.bindQuery(q)
		}
		if fetch(q); inTurn {
			if err := q.on.Receive(); err != nil {
				return lane.Restored(err, q.Restore)
			}
		}
	}
	return nil
}

// collectQuery is Send for a nested SELECT.
func (s *statement) collectQuery(ctx context.Context, b execute.Batch, into *rowbuf.Buffer) (string, error) {
	for i := range b.Fragments {
		if b.Fragments[i].Into = into; b.Writes && !s.Template.Traits.Private {
			b.Fragments[i].Effect = execute.Writes
		}
	}
	err := s.Collect(ctx, b.Fragments)
	return "SELECT " + strconv.Itoa(into.Rows), err
}

// divert calls send, and takes the rows that it gives the client. The client still gets notices and errors.
func (s *Dispatcher) divert(into *rowbuf.Buffer, send func() (string, error)) (tag string, err error) {
	var full error
	take := func(row []byte) {
		if full == nil {
			full = into.Add(row)
		}
	}
	most := into.Bounds.BytesMax // a Spool does not raise the limit for one row
	if !s.out.DivertRows(most, take, func() { tag, err = send() }) && full == nil {
		full = (&rowbuf.Bounds{Bytes: most + 1, BytesMax: most}).Exceeded(into.Gives)
	}
	return tag, cmp.Or(err, full)
}

// sendFinal runs the final step of a Gather. A portal or a cursor stays on its shard.
func (s *statement) sendFinal(ctx context.Context, f execute.Fragment, out *execute.Sink) (tag string, err error) {
	b, err := s.finalBranch(ctx, f.Shard)
	if err != nil {
		return "", err
	}
	switch {
	case out.Copy != nil:
		b.Restore = execute.NoPosition
		b.ParseUnnamed(f.SQL, lane.ParseHidden) // a simple Query would need a Sync first, which may drop the tables of collected rows
		b.RunOwn("", lane.BindNothing, lane.ExecuteTag)
		if err = s.fanout.CopyFrom(b, out.Copy.Stmt, true, true); err == nil {
			err = b.Receive()
		}
		b.Restore = nil
		if tag = b.Tag; err == nil {
			s.out.SetAppended(wire.AppendEmpty(s.out.Append(), 'c'))
		}
	case out.Portal != nil:
		prepared := s.prepared(&f)
		b.Restore = f.Restore
		b.SendParse(prepared, lane.ParseHidden)
		name := b.NameNewPortal(out.Portal.Name, out.Portal.Limit != 0)
		b.Bind(name, prepared.Name, f.Bind, lane.BindHidden)
		b.ExecutePortal(name, out.Portal.Limit, lane.ExecuteReply)
		s.syncWithFinal()
		err = b.Receive()
		if b.Restore = nil; err == nil {
			s.portal.StayOn(b.Shard, out.Answer)
		}
	default:
		f.Prepared = s.prepared(&f)
		s.fanout.Queue(b, f, false, true)
		s.syncWithFinal()
		tag, err = s.fanout.Gather([]*branch.Branch{b})
	}
	if err == nil && s.Template.State.Cursor != "" {
		s.tx.NoteCursor(s.Template, b.Shard, out.Answer)
	}
	return tag, err
}

// syncWithFinal has the Sync of each shard leave together with the final step.
func (s *statement) syncWithFinal() {
	for _, b := range s.branches.All {
		if !s.Nested && s.syncsAhead(b, true) {
			b.Sync()
		}
	}
	s.branches.PushAll(s.branches.All)
}

// readInWaves reads from all shards, at most branch.Set.ReadsAtOnce of them at a time. The client gets the rows of one shard after
// those of another.
func (s *statement) readInWaves(ctx context.Context, parts []execute.Fragment) (string, error) {
	var sum fanout.TagSum
	for first := true; len(parts) > 0; first = false {
		n := min(s.branches.ReadsAtOnce(), len(parts))
		held := len(s.branches.All)
		if err := s.branches.BeginWave(ctx, fanout.ShardsOf(parts[:n])); err != nil {
			return "", err
		}
		var tag string
		var err error
		if s.needsCut(parts[:n]) {
			tag, err = s.scatterCut(ctx, parts[:n], first)
		} else {
			tag, err = s.fanout.Scatter(ctx, parts[:n], false, first)
		}
		if err != nil {
			return "", err
		}
		sum.Add(tag)
		if parts = parts[n:]; len(parts) > 0 {
			if err := s.branches.ReleaseFrom(held); err != nil {
				return "", err
			}
		}
	}
	return sum.String(), nil
}

// inTurn runs the parts one after another: each shard must have its locks before the next one is asked
// (router.Template.LocksInTurn), or the order of rows depends on it (router.Template.InTurn). numbered is router.Effects.KeepsRowOrder.
func (s *Dispatcher) inTurn(ctx context.Context, parts []execute.Fragment, numbered bool) (string, error) {
	var sum fanout.TagSum
	for i := range parts {
		if err := s.fanout.Rehearse(ctx, parts[i].Trial); err != nil {
			return "", err
		}
		if parts[i].Rows != nil {
			s.constraints.CountPiece(parts[i].Shard)
		}
		if numbered && parts[i].Rows != nil && len(parts) > 1 {
			if err := s.constraints.AnnouncePiece(ctx, parts[i].Shard); err != nil {
				return "", err
			}
		}
		tag, err := s.fanout.Scatter(ctx, parts[i:i+1], true, i == 0)
		if err != nil {
			return "", err
		}
		sum.Add(tag)
	}
	return sum.String(), nil
}
