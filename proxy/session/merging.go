package session

import (
	"encoding/binary"
	"math"

	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/wire"
)

// Merging is a statement whose rows the proxy merges as they arrive (router.Merge). Each shard gives its rows in order.
// The proxy compares the next row of each shard, its front, and sends the least one to the client.
//
//	s1: 1 4 9 …  ─┐
//	s2: 2 3 8 …  ─┼─► 1 2 3 4 …
//	s3: 5 6 7 …  ─┘
//
// Rows behind the fronts wait in the connections: a shard that is ahead of the others is blocked in writing, and
// nothing is sent to it meanwhile. If the client asks for rows in pieces, another statement may need a lane before its
// rows are used up. These rows are then held in memory (Front.Held).
type Merging struct {
	M        *router.Merge
	Order    router.Order
	Fronts   []*Front
	Heap     []*Front // the fronts that have a row, the least first
	Skip     int64    // rows that OFFSET still drops
	Left     int64    // rows that LIMIT still allows
	Portal   string   // name of the portal on each shard
	Sequence int      // Transaction.Sequence when the merge began

	given   bool     // a row was taken from a front, so last is set
	lastRow []byte   // sort keys of that row, as they arrived
	Last    [][]byte // the same, one by one
}

// Front is the next row of one shard in a merge.
type Front struct {
	L       *Lane
	Bounds  *rowbuf.Bounds
	Row     []byte   // the DataRow message, at least up to the end of the sort keys; nil: no row
	Keys    [][]byte // the sort keys, as parts of row
	Shown   int      // offset in row of the first column that the client gets
	Awaited bool     // the merge waits for a row now. Rows that arrive at other times are held
	Arrived bool     // the row that the merge waits for is the lane's next message
	Reading bool     // the shard has not ended its answer to the last Execute
	More    bool     // the portal was suspended: it may have more rows
	Done    bool     // further rows are dropped
	closed  bool     // Close was sent for the portal
	Held    []byte   // DataRow messages that arrived while the merge did not wait for them
	Taken   int      // how many bytes of held the merge has used
}

// drainedMax is how many rows a shard may send that are then dropped. Up to there that is cheaper than asking for rows
// in pieces.
const drainedMax = 1000

// Batch gives how many rows to ask a shard for at a time, 0 for all. limit is the row limit of the client's Execute.
func (g *Merging) Batch(limit uint32, shards int) uint32 {
	rows := int64(math.MaxInt64)
	if g.Left < rows-g.Skip {
		rows = g.Left + g.Skip
	}
	switch {
	case limit != 0:
		rows = min(rows, int64(limit)+min(g.Skip, math.MaxInt32))
	case rows <= drainedMax || rows == math.MaxInt64:
		return 0
	}
	return uint32(min(rows/int64(shards)+drainedMax/10, math.MaxInt32))
}

// Close sends Close for the portal of a shard, unless it was sent before.
func (g *Merging) Close(f *Front) {
	if !f.closed {
		f.closed = true
		f.L.Send(func(dst []byte) []byte { return wire.AppendClose(dst, 'P', g.Portal) })
		f.L.Await(ClosePortal)
	}
}

// Sink moves the front at i down the heap to its place. It does not pass fronts that are equal.
func (g *Merging) Sink(i int) {
	for {
		least := i
		for c := 2*i + 1; c <= 2*i+2 && c < len(g.Heap); c++ {
			if g.Order.Compare(g.Heap[c].Keys, g.Heap[least].Keys, 0) < 0 {
				least = c
			}
		}
		if least == i {
			return
		}
		g.Heap[i], g.Heap[least] = g.Heap[least], g.Heap[i]
		i = least
	}
}

// Admit takes the row of a front into account, and reports whether the client gets it: DISTINCT and OFFSET may drop it.
// A row that sorts before the last one is an error, since the shard then compares rows in another way than the proxy,
// and the result would be wrong.
func (g *Merging) Admit(f *Front) (bool, error) {
	if g.given && len(f.Keys) > 0 {
		c := g.Order.Compare(g.Last, f.Keys, 0)
		switch {
		case c > 0:
			return false, wire.Errorf("XX001", "a shard gives its rows in another order than it should").
				WithHint("Compare the collations and versions of the shards' databases.")
		case g.M.Distinct > 0 && (c == 0 || g.Order.Compare(g.Last, f.Keys, g.M.Distinct) == 0):
			return false, nil
		}
	}
	g.given = true
	g.lastRow = append(g.lastRow[:0], f.Row[RowHead:f.Shown]...)
	keysOf(g.lastRow, g.Last)
	if g.Skip > 0 {
		g.Skip--
		return false, nil
	}
	g.Left--
	return true, nil
}

// Read makes m the row of the front, if m contains all sort keys. whole means that m is the complete message, so that
// missing keys are an error.
func (f *Front) Read(m []byte, whole bool) error {
	if len(m) >= RowHead {
		if end := keysOf(m[RowHead:], f.Keys); end > 0 || len(f.Keys) == 0 {
			f.Row, f.Shown = m, RowHead+end
			return nil
		}
	}
	if whole {
		return wire.ErrMalformed
	}
	return nil
}

// hold keeps a row that arrived while the merge did not wait for it.
func (f *Front) hold(m []byte) error {
	if f.Bounds.Bytes += len(m); f.Bounds.Bytes > f.Bounds.BytesMax {
		f.Done = true
		return f.Bounds.Exceeded("rows that the client has not asked for yet")
	}
	f.Held = append(f.Held, m...)
	return nil
}

// RowHead is the length of what stands before the first column of a DataRow: type, length, number of columns.
const RowHead = 7

// keysOf finds the first columns of a row, as many as keys has, and returns the offset behind them; 0 if b ends before
// that. b begins at the first column.
func keysOf(b []byte, keys [][]byte) (end int) {
	at := 0
	for i := range keys {
		if at+4 > len(b) {
			return 0
		}
		n := int(int32(binary.BigEndian.Uint32(b[at:])))
		if at += 4; n < 0 {
			keys[i] = nil
			continue
		}
		if at+n > len(b) {
			return 0
		}
		keys[i] = b[at : at+n]
		at += n
	}
	return at
}
