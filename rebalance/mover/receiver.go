package mover

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/jackc/pgx/v5"

	"shardproxy/shard/marker"
	"shardproxy/topology"
	"shardproxy/wire/pgoutput"
	"shardproxy/wire/wal"
)

// receiver turns the source's messages into changes for the applier. It leaves out rows that are not in the ranges.
type receiver struct {
	mover      *Mover
	tables     []*tracked
	shape      shape
	relations  map[uint32]*relation
	resolve    func(ctx context.Context, oid uint32) (*table, error) // finds the table to which a new partition belongs
	out        *queue
	skipped    *atomic.Int64
	parentKeys *parentKeys

	// The transaction that is being received:
	open    bool
	at      wal.LSN // position of its commit record
	xid     uint32
	own     bool
	changes int

	// The receiver leaves out transactions that commit at this position or later; 0: there is no such limit.
	stopAt wal.LSN
}

// errStopped says that the stream has reached StreamOptions.StopAt.
var errStopped = errors.New("the stream has reached its end")

func (r *receiver) message(ctx context.Context, data []byte) error {
	m, err := pgoutput.Decode(data)
	if err != nil {
		return err
	}
	switch m := m.(type) {
	case pgoutput.Begin:
		if r.stopAt != 0 && m.CommitLSN >= r.stopAt {
			return errStopped
		}
		r.open, r.at, r.xid, r.own, r.changes = true, m.CommitLSN, m.XID, false, 0
		clear(r.parentKeys.known)
	case pgoutput.Commit:
		return r.commit(ctx, m)
	case pgoutput.Message:
		r.own = r.own || string(m.Prefix) == marker.MovePrefix && string(m.Content) == r.mover.markerText()
	case pgoutput.Relation:
		return r.relation(ctx, m)
	case pgoutput.Row:
		return r.row(ctx, m)
	case pgoutput.Truncate:
		return r.truncate(ctx, m)
	}
	return nil
}

func (r *receiver) commit(ctx context.Context, m pgoutput.Commit) error {
	r.open = false
	c := change{kind: commitAt, lsn: m.EndLSN, size: changeOverhead}
	if r.changes == 0 {
		c.kind = position
	}
	return r.out.push(ctx, c)
}

// idle is called with a position up to which the source has sent everything. If that is within a transaction that is being received, idle ignores it:
// a transaction on the target must not end there.
func (r *receiver) idle(ctx context.Context, lsn wal.LSN) error {
	if r.open {
		return nil
	}
	if r.stopAt != 0 && lsn >= r.stopAt {
		return errStopped
	}
	return r.out.push(ctx, change{kind: position, lsn: lsn, size: changeOverhead})
}

func (r *receiver) row(ctx context.Context, m pgoutput.Row) error {
	if r.own {
		return nil
	}
	rel := r.relations[m.Relation]
	if rel == nil {
		return fmt.Errorf("pgoutput: a row of relation %d, which was not described", m.Relation)
	}
	if rel.Colocation != nil {
		if err := r.parentKeys.learn(ctx, rel, m); err != nil {
			return err
		}
	}
	list, err := rel.changes(m, r.mover.ranges, r.at)
	if err == nil {
		err = r.parentKeys.note(rel, m)
	}
	if err != nil {
		return err
	}
	if len(list) == 0 {
		r.skipped.Add(1)
	}
	for _, c := range list {
		c.xid = r.xid
		r.changes++
		if err := r.out.push(ctx, c); err != nil {
			return err
		}
	}
	return nil
}

func (r *receiver) relation(ctx context.Context, m pgoutput.Relation) error {
	k, err := r.track(ctx, m.Relation)
	if err != nil {
		return err
	}
	if k == nil {
		name := topology.TableName{Schema: m.Schema, Name: m.Name}
		return ErrSchemaChanged{name, "it is part of the publication, but not of the move"}
	}
	rel, err := k.relate(m)
	if err != nil {
		return err
	}
	r.relations[m.Relation] = rel
	return nil
}

func (r *receiver) track(ctx context.Context, oid uint32) (*tracked, error) {
	t := r.shape.byOID(oid)
	if t == nil {
		var err error
		if t, err = r.resolve(ctx, oid); err != nil || t == nil {
			return nil, err
		}
	}
	for _, k := range r.tables {
		if k.OID == t.OID {
			return k, nil
		}
	}
	return nil, nil
}

// truncate returns an error for a TRUNCATE of a moving table. The target cannot repeat it, because it also has rows of other ranges. Whoever
// truncates a table while its rows move has to repeat the TRUNCATE.
func (r *receiver) truncate(ctx context.Context, m pgoutput.Truncate) error {
	if r.own {
		return nil
	}
	for _, oid := range m.Relations {
		k, err := r.track(ctx, oid)
		if err != nil {
			return err
		}
		if k != nil {
			return ErrTruncated{k.TableName}
		}
	}
	return nil
}

// resolver returns a function that asks the source to which table a partition belongs that was made after the stream began.
func (m *Mover) resolver(s shape) func(context.Context, uint32) (*table, error) {
	return func(ctx context.Context, oid uint32) (*table, error) {
		conn, err := m.connect(ctx, Source)
		if err != nil {
			return nil, err
		}
		defer conn.Close(context.WithoutCancel(ctx))
		var root *uint32
		err = conn.QueryRow(ctx, "SELECT pg_partition_root($1::oid::regclass)::oid", oid).Scan(&root)
		switch {
		case errors.Is(err, pgx.ErrNoRows), err == nil && root == nil:
			return nil, nil
		case err != nil:
			return nil, fmt.Errorf("finding the table of partition %d: %w", oid, err)
		}
		return s.byRoot(*root), nil
	}
}
