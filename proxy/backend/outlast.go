package backend

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"

	"shardproxy/wire"
)

// While the primary of a shard does not answer, only the Watch dials it, to see whether it is back. Sessions that
// need the primary wait at the gate of the shard (away.go). They go on when the shard has a primary, which may be
// another node by then:
//
//	session ──dial fails──► Shard.Missing ──► Pools.Away, and the next look at the shard ──finds a primary──► sessions, oldest first
//	   └───────────────────── waits ─────────────────────────────────────────────────────────────────────────┘
//
// Nothing of a statement that waits here has been sent to a node, so it can begin on any node.

// failuresMax is how often a session may fail to connect. If the Watch can connect and the session cannot, waiting
// for the primary does not help the session.
const failuresMax = 5

var errStandby = errors.New("the node is a replica")

// unreachable reports whether err means that no client can work with the node now.
func unreachable(err error) bool {
	var (
		refused  *wire.Error
		restored *RestoredError
		n        net.Error
	)
	if errors.As(err, &refused) {
		return refused.Code == wire.CodeCannotConnectNow || refused.Code == wire.CodeAdminShutdown || refused.Code == wire.CodeCrashShutdown
	}
	if errors.As(err, &restored) {
		return !restored.Waited
	}
	return errors.As(err, &n) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || err == errStandby
}

// Outlast takes the result of acquiring a connection to the primary of a shard. While the primary is away, Outlast
// waits, and then acquires a connection to the primary that was found. pool returns the pool of the present primary,
// in these pools or in those of a Service. Steer must have connected the pools with a Watch.
func (s *Pools) Outlast(ctx context.Context, w *Waiter, c *Conn, err error, pool func() *Pool) (*Conn, error) {
	for failures := 0; ; {
		if err == nil {
			switch {
			case c.Pool() != pool(): // another node has taken over
				err = ErrBack
			case c.Standby:
				err = errStandby
			default:
				return c, nil
			}
			c.Broken = true
			c.Pool().Release(c)
		}
		at := pool()
		if err != ErrBack {
			if failures++; !unreachable(err) || failures > failuresMax || s.limits.Load().Failover <= 0 {
				return nil, err
			}
			s.watch.missing(at.Shard(), at.Key().Address, err)
			if e := s.Await(at.Key(), at.Shard(), w); e != nil {
				return nil, e
			}
		}
		c, err = pool().Acquire(ctx, w)
	}
}

// missing calls Shard.Missing for the shard with this name, if the map has it.
func (w *Watch) missing(shard, address string, why error) {
	w.mu.Lock()
	snap := w.snap
	w.mu.Unlock()
	if id, there := snap.ShardByName(shard); there {
		w.Shard(&snap.Shards[id]).Missing(address, why)
	}
}

// cancelsAtOnce is how many cancel requests may be under way at the same time.
const cancelsAtOnce = 64

// CancelAll cancels the statements that connections run, within Farewell. Closing the connection is not enough:
// PostgreSQL notices that only when it next sends something.
func CancelAll(ctx context.Context, busy []*Conn) {
	ctx, stop := context.WithTimeout(ctx, Farewell)
	defer stop()
	var wg sync.WaitGroup
	turn := make(chan struct{}, cancelsAtOnce)
	for _, c := range busy {
		turn <- struct{}{}
		wg.Go(func() {
			_ = c.Cancel(ctx) // the node may be the one that does not answer
			<-turn
		})
	}
	wg.Wait()
}
