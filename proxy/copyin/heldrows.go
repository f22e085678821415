package copyin

import (
	"context"
	"slices"

	"shardproxy/router"
	"shardproxy/topology"
)

const (
	numberedBytes = 256 << 10 // of rows whose numbers are drawn at once
	pieceBytes    = 4 << 20   // of rows for which the COPY is interrupted, to compute defaults or look up parents
)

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

// take takes one row of the client's data.
func (in *Load) take(ctx context.Context, key topology.KeyHash, row []byte) error {
	if len(in.stmt.Draws) == 0 {
		return in.send(ctx, key, row, nil)
	}
	h := &in.unnumbered
	if h.add(key, row); len(h.data) < numberedBytes || len(h.data) < pieceBytes && in.stmt.Computes() {
		return nil
	}
	return in.number(ctx)
}

// number draws the values for the rows that wait, and sends these rows. Plain numbers come by another connection.
// A default that computes needs the transaction's backends, so it ends the piece.
func (in *Load) number(ctx context.Context) error {
	draws, computes := in.stmt.Draws, in.stmt.Computes()
	if len(in.unnumbered.ends) == 0 {
		return nil
	}
	if computes {
		if err := in.End(); err != nil {
			return err
		}
	}
	numbers, err := in.session.Draw(ctx, &router.Drawing{Draws: slices.Repeat(draws, len(in.unnumbered.ends))})
	if err == nil && computes && !in.splits() {
		err = in.Begin(ctx)
	}
	if err != nil {
		return err
	}
	return in.unnumbered.each(func(i int, key topology.KeyHash, row []byte) error {
		return in.send(ctx, key, row, numbers[i*len(draws):(i+1)*len(draws)])
	})
}

// send adds the numbers and times to a row. It sends the row, unless its shard has to be looked up.
func (in *Load) send(ctx context.Context, key topology.KeyHash, row []byte, numbers []string) error {
	if in.values = append(append(in.values[:0], numbers...), in.Times...); len(in.values) > 0 {
		whole, drawnKey, drawsKey := in.stmt.AppendDrawn(in.row[:0], row, in.values)
		if row, in.row = whole, whole; drawsKey {
			key = drawnKey
		}
	}
	switch {
	case !in.splits():
		return in.putAll(row)
	case in.stmt.Finder == nil:
		return in.sendTo(ctx, in.session.Owner(key), row)
	}
	if in.unplaced.add(key, row); len(in.unplaced.data) < pieceBytes {
		return nil
	}
	return in.place(ctx)
}

// place looks up the shards of the child rows that wait, and sends these rows.
func (in *Load) place(ctx context.Context) error {
	if len(in.unplaced.ends) == 0 {
		return nil
	}
	if err := in.End(); err != nil {
		return err
	}
	owners, err := in.session.Owners(ctx, in.unplaced.keys)
	if err != nil {
		return err
	}
	return in.unplaced.each(func(i int, _ topology.KeyHash, row []byte) error { return in.sendTo(ctx, owners[i], row) })
}
