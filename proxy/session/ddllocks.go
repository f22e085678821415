package session

import (
	"context"
	"slices"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/proxy/backend"
	"shardproxy/router/ddl"
	"shardproxy/topology"
)

const (
	politeAttempts = 40 // about half a minute. Then the statement waits as in PostgreSQL: on a busy cluster, no attempt may ever get all locks
	politePause    = 500 * time.Millisecond
)

// lockPolitely takes the statement's locks on a large cluster by short attempts. Otherwise one long transaction on any shard would stop the clients of all.
func (d *DDL) lockPolitely(ctx context.Context, shards []topology.ShardID) error {
	s := d.s
	if len(shards) < 2 || !s.cluster.WorksInWaves() {
		return nil
	}
	sql := d.t.DDL.TryLocks()
	if sql == "" {
		return nil
	}
	cancels := s.presence.cancels.Load()
	if err := s.backends.join(ctx, shards); err != nil {
		return err
	}
	for range politeAttempts {
		if err := s.several.onBegun("SAVEPOINT shardproxy_locks", sql); err != nil {
			return err
		}
		var outcomes []string
		for _, l := range s.lanes {
			outcomes = append(outcomes, l.lastRow()...)
		}
		if !slices.Contains(outcomes, ddl.LocksBusy) {
			return s.several.onBegun("RELEASE shardproxy_locks")
		}
		if err := s.several.onBegun("ROLLBACK TO shardproxy_locks", "RELEASE shardproxy_locks"); err != nil {
			return err
		}
		s.presence.waiter.Task.AnnounceBlocking()
		if sleep.For(ctx, politePause) != nil || s.presence.cancels.Load() != cancels {
			return backend.ErrCanceled
		}
		if s.quota.blocksOthers(ctx) { // only a real wait lets a deadlock be found
			break
		}
	}
	return nil
}

// locksFirstShard reports whether the statement is a LOCK of single tables on a large cluster, which the other shards can do without.
func (d *DDL) locksFirstShard() bool {
	elsewhere := func(t *topology.Table) bool { return !t.Kind.OnFirstShard() }
	return d.t.Traits.Block && d.s.cluster.WorksInWaves() && len(d.t.Tables) > 0 && !slices.ContainsFunc(d.t.Tables, elsewhere)
}
