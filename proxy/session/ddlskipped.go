package session

import (
	"context"
	"slices"

	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/topology"
)

// findSkipped decides which shards a statement skips.
func (d *DDL) findSkipped(ctx context.Context, shards []topology.ShardID) (err error) {
	s := d.s
	if len(shards) < 2 || !s.cluster.WorksInWaves() || !d.mayReplay() {
		return nil
	}
	d.skipped, err = s.branches.Schema.Skippable(ctx)
	return err
}

// mayReplay reports whether a shard could run the statement later. That shard would lack the proxy's own savepoints, roles and values, and its event
// triggers would see later rows.
func (d *DDL) mayReplay() bool {
	s, schema := d.s, d.s.branches.Schema.Current()
	inUse := func(t *topology.Table) bool { return s.cluster.Snapshot().Schema.Knows(schema, t) }
	return d.t.Kind == router.All && !d.t.Traits.Temporary && d.t.DDL.Commutes(inUse) && len(schema.EventFunctions()) == 0 &&
		s.stmt.Attempt.Savepoints == 0 && s.constraints.AssumedRole() == "" && !s.constraints.IsListening() && s.tx.PolicyValues == nil &&
		!s.params.IsBound() && s.cluster.Journal.Installed()
}

// Replays reports whether shards are skipped. They run later what the shards of the transaction run, but cannot be asked.
func (d *DDL) Replays() bool { return len(d.skipped) > 0 }

// record has the skipped shards run SQL later.
func (d *DDL) record(sql string) {
	if d.Replays() && sql != "" {
		d.s.branches.Schema.Record(transaction.Run(sql))
	}
}

// InvolveAll brings the skipped shards into the transaction.
func (d *DDL) InvolveAll(ctx context.Context) error {
	skipped := d.skipped
	d.skipped = nil
	return d.s.branches.Join(ctx, skipped)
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
