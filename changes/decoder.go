package changes

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"shardproxy/internal/sleep"
	"shardproxy/shard/marker"
	"shardproxy/topology"
	"shardproxy/wire/pgoutput"
	"shardproxy/wire/wal"
)

// decoder makes transactions of the messages of one shard, and leaves out what no consumer may see.
type decoder struct {
	source   *source
	tables   *tables
	messages bool // the consumer wants logical messages
	spiller  spiller

	open    *transaction
	serial  uint64 // counts the transactions
	hidden  bool   // the next rows of the open transaction are hidden from the consumer
	copied  bool   // the consumer's initial copy contains the transaction open, so only its markers count
	done    []*transaction
	reached wal.LSN
}

var errOrder = errors.New("pgoutput: a message stands outside of a transaction, or names an unknown table")

// take reads one message, which stands at a position of the WAL.
func (d *decoder) take(ctx context.Context, at wal.LSN, data []byte) error {
	kind := data[0]
	if (kind == 'I' || kind == 'U' || kind == 'D') && d.open != nil && len(data) > 5 {
		return d.row(ctx, at, data)
	}
	m, err := pgoutput.Decode(data)
	if err != nil {
		return err
	}
	switch m := m.(type) {
	case pgoutput.Begin:
		d.open, d.hidden = &transaction{source: d.source, begin: at, commit: m.CommitLSN, time: binary.BigEndian.Uint64(data[9:]), xid: m.XID}, false
		d.copied = d.source.start.Snapshot.Sees(m.XID, m.CommitLSN)
		d.serial++
		d.tables.checkRules()
		return nil
	case pgoutput.Relation:
		return d.tables.describe(ctx, m)
	case pgoutput.Message:
		return d.message(ctx, m, at, data)
	}
	if kind == 'Y' {
		return d.tables.describeType(ctx, data)
	}
	if d.open == nil {
		return errOrder
	}
	switch m := m.(type) {
	case pgoutput.Commit:
		return d.commit(m.EndLSN)
	case pgoutput.Truncate:
		return d.truncate(ctx, m, at, data[5])
	}
	return d.open.add(record{kind: kind, lsn: at, body: data[1:]}, &d.spiller) // its origin
}

func (d *decoder) row(ctx context.Context, at wal.LSN, data []byte) error {
	t := d.open
	t.last = at
	r, err := d.counted(ctx, binary.BigEndian.Uint32(data[1:]), at)
	if r == nil {
		return err
	}
	if r.usedBy != d.serial {
		r.usedBy, r.index, t.relations = d.serial, uint32(len(t.relations)), append(t.relations, r)
	}
	switch data[0] {
	case 'I':
		t.inserts++
	case 'D':
		t.deletes++
	}
	return t.add(record{kind: data[0], lsn: at, index: r.index, body: data[5:]}, &d.spiller)
}

// counted returns a table, or nil if its change at a position does not count.
func (d *decoder) counted(ctx context.Context, oid uint32, at wal.LSN) (*relation, error) {
	if d.hidden || d.copied {
		return nil, nil
	}
	return d.tables.counted(ctx, oid, at)
}

func (d *decoder) truncate(ctx context.Context, m pgoutput.Truncate, at wal.LSN, options byte) error {
	t := d.open
	t.last = at
	found := truncation{record: t.records}
	for _, oid := range m.Relations {
		r, err := d.counted(ctx, oid, at)
		if err != nil {
			return err
		}
		if r != nil {
			found.relations = append(found.relations, r)
		}
	}
	if len(found.relations) == 0 {
		return nil
	}
	t.truncates = append(t.truncates, found)
	return t.add(record{kind: 'T', lsn: at, index: uint32(len(t.truncates) - 1), body: []byte{options}}, &d.spiller)
}

func (d *decoder) message(ctx context.Context, m pgoutput.Message, at wal.LSN, data []byte) error {
	prefix, t := string(m.Prefix), d.open
	own := prefix == marker.Prefix || prefix == marker.MovePrefix
	switch {
	case t == nil && (own || !d.messages):
		return nil
	case t == nil: // it is not transactional, and its position is its end
		d.open = &transaction{source: d.source, begin: at, commit: at - 1, bare: true}
		if err := d.open.add(record{kind: 'M', lsn: at, body: data[1:]}, &d.spiller); err != nil {
			return err
		}
		return d.commit(at)
	case !own && d.messages && !d.hidden && !d.copied:
		t.last = at
		return t.add(record{kind: 'M', lsn: at, body: data[1:]}, &d.spiller)
	case prefix == marker.MovePrefix:
		d.hidden = true
	case prefix == marker.Prefix:
		t.last = at
		return d.takeMarker(ctx, marker.Parse(m.Content))
	}
	return nil
}

func (d *decoder) takeMarker(ctx context.Context, m marker.Marker) error {
	if err := d.awaitShards(ctx, m); err != nil {
		return err
	}
	switch m.Kind {
	case marker.Tick:
		d.open.tick = true
	case marker.After:
		if d.reachable(ctx, m) {
			d.open.after = m
		}
	case marker.Decides, marker.Part:
		d.open.part = m
	case marker.Hide, marker.Show:
		d.hidden = m.Kind == marker.Hide
	case marker.Tables:
		d.tables.stale = true
	}
	return nil
}

// awaitShards waits while a marker names a shard that is new to this proxy. Afterwards, a shard that the map lacks has left.
func (d *decoder) awaitShards(ctx context.Context, m marker.Marker) error {
	for i := 0; i < len(m.Shards); {
		snap := d.tables.cluster.Snapshot()
		if id, there := snap.ShardByName(m.Shards[i]); snap.Epoch >= m.Epoch || there && snap.Shards[id].State != topology.ShardJoining || d.source.ends() {
			i++
		} else if err := sleep.For(ctx, pollEvery); err != nil {
			return err
		}
	}
	return nil
}

// reachable reports false if the WAL of the old owner ends before the position of an After, as a failover has lost that part. The stream would wait for ever.
func (d *decoder) reachable(ctx context.Context, m marker.Marker) bool {
	snap := d.tables.cluster.Snapshot()
	id, there := snap.ShardByName(m.Shards[0])
	if !there {
		return false
	}
	rows, err := ask(d.tables.cluster, &snap.Shards[id])(ctx, "SELECT pg_catalog.pg_current_wal_flush_lsn() >= '"+m.LSN.String()+"'")
	return err != nil || rows[0][0] == "t"
}

func (d *decoder) commit(end wal.LSN) error {
	t := d.open
	if end <= t.commit {
		return fmt.Errorf("pgoutput: a commit ends at %s, but begins at %s", end, t.commit)
	}
	t.end, d.reached = end, max(d.reached, end)
	if t.changes == 0 && !t.tick && t.after.Kind == "" && t.part.Kind == "" {
		d.open = nil
		return nil
	}
	if len(t.chunks) > 0 || d.source.held.Load() > d.source.budget {
		if err := t.spill(&d.spiller); err != nil {
			return err
		}
		t.buffer = nil
	}
	d.source.held.Add(int64(t.size + txBytes))
	d.open, d.done = nil, append(d.done, t)
	return nil
}

// idle takes the position of a keepalive.
func (d *decoder) idle(at wal.LSN) {
	if d.open == nil {
		d.reached = max(d.reached, at)
	}
}

func (d *decoder) close() {
	if d.open != nil {
		d.open.release()
	}
	for _, t := range d.done {
		t.release()
	}
	d.spiller.file.release()
}
