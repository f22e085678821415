package session

import (
	"context"
	"slices"

	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/topology"
)

// findSkipped decides which shards a statement skips: see skippedshards.go.
func (d *DDL) findSkipped(ctx context.Context, shards []topology.ShardID) (err error) {
	s := d.s
	if len(shards) < 2 || !s.cluster.WorksInWaves() || !d.mayReplay() {
		return nil
	}
	if d.skipped = s.shardsBeside(s.requiredShards()); !s.tx.Replays() {
		d.skipped, err = s.backends.awayAmong(ctx, d.skipped)
	}
	return err
}

// mayReplay reports whether a shard could run the statement later. That shard would lack the proxy's own savepoints, roles and values, and its event
// triggers would see later rows.
func (d *DDL) mayReplay() bool {
	s, schema := d.s, d.s.currentSchema()
	inUse := func(t *topology.Table) bool { return s.cluster.Snapshot().Schema.Knows(schema, t) }
	return d.t.Kind == router.All && !d.t.Traits.Temporary && d.t.DDL.Commutes(inUse) && len(schema.EventFunctions()) == 0 &&
		s.stmt.attempt.savepoints == 0 && !s.stmt.attempt.trusts && !s.stmt.rights.assumed && !s.stmt.changes.reports && s.tx.policyValues == nil &&
		s.parameters.bound == unbound && s.cluster.Journal.Installed()
}

// Replays reports whether shards are skipped. They run later what the shards of the transaction run, but cannot be asked.
func (d *DDL) Replays() bool { return len(d.skipped) > 0 }

// record has the skipped shards run SQL later.
func (d *DDL) record(sql string) {
	if d.Replays() && sql != "" {
		d.s.backends.record(transaction.Run(sql))
	}
}

// InvolveAll brings the skipped shards into the transaction.
func (d *DDL) InvolveAll(ctx context.Context) error {
	skipped := d.skipped
	d.skipped = nil
	return d.s.backends.join(ctx, skipped)
}

// Present returns those of the statement's shards that are not skipped. A shard joins as soon as it is asked anything.
func (d *DDL) Present(shards []topology.ShardID) []topology.ShardID {
	if !d.Replays() {
		return shards
	}
	begun := d.Shards()
	return slices.DeleteFunc(slices.Clone(shards), func(shard topology.ShardID) bool {
		return slices.Contains(d.skipped, shard) && !slices.Contains(begun, shard)
	})
}

// begin is the first step of Transact.
func (d *DDL) begin(ctx context.Context, present []topology.ShardID) error {
	s := d.s
	s.tx.defines = s.tx.defines || !d.t.Traits.Block && len(present)+len(d.skipped) > 1
	if err := d.lockPolitely(ctx, present); err != nil || !d.Replays() {
		return err
	}
	if err := s.backends.beginSteps(ctx, present, s.stmt.attempt.ownsBlock && !s.parameters.modes().readOnly); err != nil {
		return err
	}
	s.backends.record(&transaction.Step{Defines: d.t.Shape})
	return nil
}
