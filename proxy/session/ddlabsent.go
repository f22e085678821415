package session

import (
	"bytes"
	"context"
	"slices"

	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/topology"
)

// replaysDDL reports whether a statement with DDL runs on the present shards only: see absent.go. A lock is of no use later. But that of the first shard stands for
// all copies of a reference table.
func (s *runner) replaysDDL(t *router.Template, shards []topology.ShardID) bool {
	d := t.DDL
	switch {
	case t.Kind != router.All || len(shards) < 2 || !s.cluster.WorksInWaves() && !s.tx.Replays() || !s.backends.mayReplay():
		return false
	case t.Traits.Block:
		return !slices.ContainsFunc(t.Tables, func(table *topology.Table) bool { return !table.Kind.Replicated() && !table.Kind.OnFirstShard() })
	}
	return !t.Traits.Temporary && !d.Roles && d.Computed == nil && (d.Placement == nil || d.Placement.Holds == nil)
}

// Replays reports whether shards may be absent. They run later what the shards of the transaction run, but cannot be asked.
func (d *DDL) Replays() bool { return d.replays }

// record has the absent shards run SQL later.
func (d *DDL) record(sql string) {
	if d.replays && sql != "" {
		d.s.backends.record(transaction.Run(sql))
	}
}

// CommitAtomically keeps the transaction out of the journal.
func (d *DDL) CommitAtomically() {
	if d.replays {
		d.s.backends.record(&transaction.Step{Atomic: true})
	}
}

// InvolveAll brings the absent shards into the transaction.
func (d *DDL) InvolveAll(ctx context.Context) error {
	if !d.replays {
		return nil
	}
	return d.s.backends.join(ctx, d.s.shardsBeside(d.Shards()))
}

// InvolveReporting brings the absent shards into the transaction that have rows to report for the SQL of a Settle.
func (d *DDL) InvolveReporting(ctx context.Context, sql string) error {
	if d.CommitAtomically(); !d.replays {
		return nil
	}
	return d.s.backends.involve(ctx, transaction.Run(sql))
}

// HoldsOnAbsent reports whether a condition is true on all absent shards. If it is, the transaction fails unless that is still so when they replay it.
func (d *DDL) HoldsOnAbsent(ctx context.Context, condition string) (bool, error) {
	s, step := d.s, transaction.Require(condition)
	if !d.replays {
		return true, nil
	}
	if !bytes.Equal(d.required, step.SQL) {
		if _, failed, err := s.backends.rehearse(ctx, s.shardsBeside(d.Present(nil)), 0, step); err != nil || len(failed) > 0 {
			return false, err
		}
	}
	if d.required = step.SQL; d.transacts {
		s.backends.record(step)
	}
	return true, nil
}

// Present returns those of the statement's shards that are not absent.
func (d *DDL) Present(shards []topology.ShardID) []topology.ShardID {
	switch {
	case !d.replays:
		return shards
	case d.transacts:
		return d.Shards()
	}
	return d.s.presentShards()
}

// beginReplayed is the first step of Transact for a statement that Replays.
func (d *DDL) beginReplayed(ctx context.Context, present []topology.ShardID) error {
	s := d.s
	if err := s.backends.join(ctx, present); err != nil {
		return err
	}
	if d.transacts = true; d.t.Traits.Block {
		return nil
	}
	if sql := d.t.DDL.LockPolitely(); sql != "" {
		for _, shard := range present {
			if _, err := d.Query(ctx, shard, sql); err != nil {
				return err
			}
		}
	}
	if err := s.backends.beginSteps(ctx, present, s.stmt.restarts && !s.parameters.modes().readOnly); err != nil {
		return err
	}
	note := &transaction.Step{Defines: d.t.Shape}
	if !d.t.Traits.Schema && d.t.DDL.Fragile { // such as TRUNCATE
		note.Writes = []topology.TableName{}
	}
	s.backends.record(note)
	return nil
}
