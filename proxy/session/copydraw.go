package session

import (
	"context"
	"encoding/binary"
	"slices"

	"shardproxy/router"
	"shardproxy/topology"
)

// drawnBatch is how many bytes of COPY data are collected before the numbers from sequences are drawn for all these
// rows at once.
const drawnBatch = 256 << 10

// heldRows are rows of a COPY that wait.
type heldRows struct {
	data []byte
	ends []int              // the end of each row in data
	keys []topology.KeyHash // the key hash of each row
}

func (h *heldRows) add(key topology.KeyHash, row []byte) {
	h.data = append(h.data, row...)
	h.ends, h.keys = append(h.ends, len(h.data)), append(h.keys, key)
}

// each calls f with the number of each row, its key and its text. If there is no error, no row waits any more.
func (h *heldRows) each(f func(int, topology.KeyHash, []byte) error) error {
	from := 0
	for i, end := range h.ends {
		if err := f(i, h.keys[i], h.data[from:end]); err != nil {
			return err
		}
		from = end
	}
	h.data, h.ends, h.keys = h.data[:0], h.ends[:0], h.keys[:0]
	return nil
}

// copyDrawing holds rows of a COPY that still need numbers from sequences.
type copyDrawing struct {
	heldRows
	stmt *router.CopyStmt
	row  []byte // buffer for the row that is sent

	times  []string // the defaults with the time of the transaction, which all rows get
	values []string // buffer for the numbers and times of a row
}

func (d *copyDrawing) draws() []router.Draw {
	if d.stmt == nil {
		return nil
	}
	return d.stmt.Draws
}

// row takes one row of the client's data. A row that needs numbers from sequences waits for others: see draw.
func (in *copyIn) row(ctx context.Context, h topology.KeyHash, row []byte) error {
	d := &in.drawing
	if len(d.draws()) == 0 {
		return in.sendWith(ctx, h, row, nil)
	}
	if d.add(h, row); len(d.data) < drawnBatch || len(d.data) < childrenBatch && d.stmt.Computes() {
		return nil
	}
	return in.draw(ctx)
}

// draw draws the numbers for the rows that wait, and sends these rows.
func (in *copyIn) draw(ctx context.Context) error {
	d := &in.drawing
	draws := d.draws()
	if len(d.ends) == 0 {
		return nil
	}
	numbers, err := in.drawValues(ctx, &router.Drawing{Draws: slices.Repeat(draws, len(d.ends))})
	in.s.numbers.EndRound() // a COPY does not run again
	if err != nil {
		return err
	}
	return d.each(func(i int, key topology.KeyHash, row []byte) error {
		return in.sendWith(ctx, key, row, numbers[i*len(draws):(i+1)*len(draws)])
	})
}

// sendWith sends a row with its numbers and times.
func (in *copyIn) sendWith(ctx context.Context, key topology.KeyHash, row []byte, numbers []string) error {
	d := &in.drawing
	if d.values = append(append(d.values[:0], numbers...), d.times...); len(d.values) == 0 {
		return in.send(ctx, key, row)
	}
	row, hash, keyed := d.stmt.AppendDrawn(d.row[:0], row, d.values)
	if !keyed {
		hash = key
	}
	d.row = row
	return in.send(ctx, hash, row)
}

// computeTimes has a shard compute the defaults that read the time of the transaction.
func (in *copyIn) computeTimes(ctx context.Context, t *router.Template, shards []topology.ShardID) error {
	s, shard := in.s, shards[0]
	if in.split {
		shard = s.backends.anyShard()
	}
	if err := s.backends.shareTime(ctx, t.Effects.Time, shard, len(shards) > 1); err != nil || t.Utility.Copy.Times == 0 {
		return err
	}
	l, err := s.backends.lane(ctx, shard)
	if err != nil {
		return err
	}
	rows, err := s.answers.run(l, t.Utility.Copy.TimesQuery)
	if err != nil {
		return err
	}
	for _, row := range rows[len(rows)-t.Utility.Copy.Times:] {
		if row[1] == "t" {
			row[0] = drawnNull
		}
		in.drawing.times = append(in.drawing.times, row[0])
	}
	return nil
}

// drawValues draws while the backends of the transaction are busy with the COPY. Plain numbers come by another connection. A default that computes needs the
// session's settings and transaction: so the COPY ends on the shards, and another one follows.
func (in *copyIn) drawValues(ctx context.Context, d *router.Drawing) ([]string, error) {
	s := in.s
	if !in.drawing.stmt.Computes() {
		everywhere := s.tx.everywhere
		s.tx.everywhere = false // see sequences.DrawsInTransaction
		defer func() { s.tx.everywhere = everywhere }()
		return s.sequences.draw(ctx, d)
	}
	if err := in.end(); err != nil {
		return nil, err
	}
	values, err := s.sequences.draw(ctx, d)
	if err == nil && !in.split {
		err = in.openAll(ctx, in.drawing.stmt, false)
	}
	return values, err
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
