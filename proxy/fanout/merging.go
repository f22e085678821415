package fanout

import (
	"encoding/binary"
	"math"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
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
// nothing is sent to it meanwhile. If the client asks for rows in pieces, another statement may need a branch before its
// rows are used up. These rows are then held in memory (front.held).
type Merging struct {
	m        *router.Merge
	order    router.Order
	fronts   []*front
	heap     []*front // the fronts that have a row, the least first
	skip     int64    // rows that OFFSET still drops
	left     int64    // rows that LIMIT still allows
	Portal   string   // name of the portal on each shard
	Sequence int      // transaction.Block.Sequence when the merge began

	given   bool     // a row was taken from a front, so last is set
	lastRow []byte   // sort keys of that row, as they arrived
	last    [][]byte // the same, one by one
}

// front is the next row of one shard in a merge.
type front struct {
	lane.Stream
	on     *branch.Branch
	bounds *rowbuf.Bounds
	row    []byte   // the DataRow message, at least up to the end of the sort keys; nil: no row
	keys   [][]byte // the sort keys, as parts of row
	shown  int      // offset in row of the first column that the client gets

	closed bool   // Close was sent for the portal
	held   []byte // DataRow messages that arrived while the merge did not wait for them
	taken  int    // how many bytes of held the merge has used
}

// drainedMax is how many rows a shard may send that are then dropped. Up to there that is cheaper than asking for rows
// in pieces.
const drainedMax = 1000

// Batch gives how many rows to ask a shard for at a time, 0 for all. limit is the row limit of the client's Execute.
func (g *Merging) Batch(limit uint32, shards int) uint32 {
	rows := int64(math.MaxInt64)
	if g.left < rows-g.skip {
		rows = g.left + g.skip
	}
	switch {
	case limit != 0:
		rows = min(rows, int64(limit)+min(g.skip, math.MaxInt32))
	case rows <= drainedMax || rows == math.MaxInt64:
		return 0
	}
	return uint32(min(rows/int64(shards)+drainedMax/10, math.MaxInt32))
}

// ForgetFronts forgets the shards of a cut that has failed. Their rows have been dropped, and their portals closed.
func (g *Merging) ForgetFronts() { g.fronts = nil }

// close sends Close for the portal of a shard, unless it was sent before.
func (g *Merging) close(f *front) {
	if !f.closed {
		f.closed = true
		f.on.CloseOwn(g.Portal)
	}
}

// sink moves the front at i down the heap to its place. It does not pass fronts that are equal.
func (g *Merging) sink(i int) {
	for {
		least := i
		for c := 2*i + 1; c <= 2*i+2 && c < len(g.heap); c++ {
			if g.order.Compare(g.heap[c].keys, g.heap[least].keys, 0) < 0 {
				least = c
			}
		}
		if least == i {
			return
		}
		g.heap[i], g.heap[least] = g.heap[least], g.heap[i]
		i = least
	}
}

// admit takes the row of a front into account, and reports whether the client gets it: DISTINCT and OFFSET may drop it.
// A row that sorts before the last one is an error, since the shard then compares rows in another way than the proxy,
// and the result would be wrong.
func (g *Merging) admit(f *front) (bool, error) {
	if g.given && len(f.keys) > 0 {
		c := g.order.Compare(g.last, f.keys, 0)
		switch {
		case c > 0:
			return false, wire.Errorf("XX001", "a shard gives its rows in another order than it should").
				WithHint("Compare the collations and versions of the shards' databases.")
		case g.m.Distinct > 0 && (c == 0 || g.order.Compare(g.last, f.keys, g.m.Distinct) == 0):
			return false, nil
		}
	}
	g.given = true
	g.lastRow = append(g.lastRow[:0], f.row[rowHead:f.shown]...)
	keysOf(g.lastRow, g.last)
	if g.skip > 0 {
		g.skip--
		return false, nil
	}
	g.left--
	return true, nil
}

// read makes m the row of the front, if m contains all sort keys. whole means that m is the complete message, so that
// missing keys are an error.
func (f *front) read(m []byte, whole bool) error {
	if len(m) >= rowHead {
		if end := keysOf(m[rowHead:], f.keys); end > 0 || len(f.keys) == 0 {
			f.row, f.shown = m, rowHead+end
			return nil
		}
	}
	if whole {
		return wire.ErrMalformed
	}
	return nil
}

// hold keeps a row that arrived while the merge did not wait for it.
func (f *front) hold(m []byte) error {
	if f.bounds.Bytes += len(m); f.bounds.Bytes > f.bounds.BytesMax {
		f.Done = true
		return f.bounds.Exceeded("rows that the client has not asked for yet")
	}
	f.held = append(f.held, m...)
	return nil
}

// rowHead is the length of what stands before the first column of a DataRow: type, length, number of columns.
const rowHead = 7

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
