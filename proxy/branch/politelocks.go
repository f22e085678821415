package branch

import (
	"context"
	"slices"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/router/ddl"
	"shardproxy/topology"
)

const (
	politeAttempts = 40 // about half a minute. Then the statement waits as in PostgreSQL: on a busy cluster, no attempt may ever get all locks
	politePause    = 500 * time.Millisecond
)

// lockPolitely takes the statement's locks on a large cluster by short attempts. Otherwise one long transaction on any shard would stop the clients of all.
func (s *Schema) lockPolitely(ctx context.Context, t *router.Template, shards []topology.ShardID) error {
	if len(shards) < 2 || !s.cluster.WorksInWaves() {
		return nil
	}
	sql := t.DDL.TryLocks()
	if sql == "" {
		return nil
	}
	cancels := s.client.CancelCount()
	if err := s.set.Join(ctx, shards); err != nil {
		return err
	}
	for range politeAttempts {
		if err := s.set.OnBegun("SAVEPOINT shardproxy_locks", sql); err != nil {
			return err
		}
		var outcomes []string
		for _, b := range s.set.All {
			outcomes = append(outcomes, b.LastRow()...)
		}
		if !slices.Contains(outcomes, ddl.LocksBusy) {
			return s.set.OnBegun("RELEASE shardproxy_locks")
		}
		if err := s.set.OnBegun("ROLLBACK TO shardproxy_locks", "RELEASE shardproxy_locks"); err != nil {
			return err
		}
		s.client.Waiter.Task.AnnounceBlocking()
		if sleep.For(ctx, politePause) != nil || s.client.CancelCount() != cancels {
			return backend.ErrCanceled
		}
		if s.set.blocksOthers(ctx) { // only a real wait lets a deadlock be found
			break
		}
	}
	return nil
}
