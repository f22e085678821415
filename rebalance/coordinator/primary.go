package coordinator

import (
	"context"
	"fmt"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/rebalance"
	"shardproxy/topology/inspect"
)

// To notice a failover, the coordinator asks the primary of a shard for its identity before each effect on the shard. For a
// cutover it asks only before the hold. Every few seconds it also asks the primary of the current map, over a new connection.

const (
	// watchEvery is the pause between two background checks of both primaries.
	watchEvery = 5 * time.Second
	watchTime  = 5 * time.Second // the timeout of one check
)

// primary returns the identity of the server to which s is connected. If that server is a replica, it returns an error. It replaces a broken connection.
func (s *side) primary(ctx context.Context) (rebalance.Primary, error) {
	reused := s.conn != nil
	found, err := inspect.AskStanding(ctx, s.query)
	if err != nil && reused && s.conn.IsClosed() {
		found, err = inspect.AskStanding(ctx, s.query)
	}
	if err != nil {
		return rebalance.Primary{}, fmt.Errorf("shard %s: %w", s.name, err)
	}
	if found.Replica {
		return rebalance.Primary{}, fmt.Errorf("shard %s: the server at %s:%d is a replica", s.name, s.config.Host, s.config.Port)
	}
	return rebalance.Primary{System: found.System, Timeline: found.Timeline}, nil
}

// checkPrimary checks that a side still has the primary that the move knows. Otherwise it reports the new primary to the move and
// returns an error, so that the effect does not run there.
func (w *worker) checkPrimary(ctx context.Context, m *rebalance.Move, at rebalance.Side) error {
	known := m.Primaries[at]
	found, err := w.on(at).primary(ctx)
	if err != nil || found == known {
		return err
	}
	w.send(ctx, rebalance.Looked{Side: at, Primary: found})
	if known == (rebalance.Primary{}) {
		return nil
	}
	return fmt.Errorf("shard %s: the server at %s:%d is another than before", w.on(at).name, w.on(at).config.Host, w.on(at).config.Port)
}

// watch checks both sides periodically for a failover and for lock waits, until ctx ends.
func (r *runner) watch(ctx context.Context) {
	for sleep.For(ctx, watchEvery) == nil {
		for at := range rebalance.Side(2) {
			obstacle, err := r.worker.probePrimary(ctx, at)
			if err != nil {
				obstacle = "cannot use " + err.Error()
			}
			r.obstacles[at].Store(&obstacle)
		}
	}
}

// probePrimary checks a side for a failover over a new connection, because an open connection would still lead to the old
// primary. It returns the result of lockWait. Its errors begin with the name of the shard.
func (w *worker) probePrimary(ctx context.Context, at rebalance.Side) (string, error) {
	known := w.status.Load().Move.Primaries[at]
	snap := w.c.cfg.Keeper.Snapshot()
	id, ok := snap.ShardByName(w.of.Shard(at))
	if !ok {
		return "", nil
	}
	ctx, cancel := context.WithTimeout(ctx, watchTime)
	defer cancel()
	s, err := w.newSide(w.of.Shard(at), snap.Shards[id].Nodes[0])
	if err != nil {
		return "", err
	}
	if err := s.open(ctx); err != nil {
		return "", err
	}
	defer s.close()
	found, err := s.primary(ctx)
	if err != nil {
		return "", err
	}
	if found != known && known != (rebalance.Primary{}) { // the preflight records the first primary
		w.send(ctx, rebalance.Looked{Side: at, Primary: found})
	}
	return w.lockWait(ctx, s), nil
}
