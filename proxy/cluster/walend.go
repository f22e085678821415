package cluster

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/shard/fence"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
)

// WALEnd asks where the WAL of a shard's primary ends. One question serves all reads that came before it was sent.
// Reads that come while it is running share the next question.
type WALEnd struct {
	turn sync.Mutex // held while a question is running

	mu      sync.Mutex     // guards the fields below
	next    *WALEndRequest // the question that is not sent yet; nil: no read waits
	refused time.Time      // when the server said that it has no WAL positions; zero if it has not
}

// WALEndRequest is one query for the end of the WAL. The results are valid once Done is closed.
type WALEndRequest struct {
	Done           chan struct{}
	End            inspect.WALEnd
	Known          bool
	EndedCrossings int64 // count of crossings, read before End; 0 if a crossing was committing, or if no caller asked for the count

	counts bool // guarded by WALEnd.mu
}

// walEndAgain is how long a server that has no WAL positions, such as Aurora, is not asked again.
const walEndAgain = time.Minute

// Ask asks the primary of a pool, with counts also for WALEndRequest.EndedCrossings. It gives nil if the server is known to have no WAL positions.
func (e *WALEnd) Ask(pool *backend.Pool, counts bool) *WALEndRequest {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.refused.IsZero() && time.Since(e.refused) < walEndAgain {
		return nil
	}
	if e.next == nil {
		e.next = &WALEndRequest{Done: make(chan struct{})}
		go e.send(e.next, pool)
	}
	e.next.counts = e.next.counts || counts
	return e.next
}

// send sends the question when the one before it has ended. It takes at most the wait for a backend and RenewTime.
func (e *WALEnd) send(q *WALEndRequest, pool *backend.Pool) {
	defer close(q.Done)
	e.turn.Lock()
	defer e.turn.Unlock()
	ctx := context.Background()
	be, err := pool.Acquire(ctx, &backend.Waiter{})
	e.mu.Lock()
	e.next = nil
	e.mu.Unlock()
	if err != nil {
		return
	}
	defer pool.Release(be)
	ctx, cancel := context.WithTimeout(ctx, RenewTime)
	defer cancel()
	if q.counts {
		if rows, err := be.Rows(ctx, fence.ReadEndedCrossings); err == nil && len(rows) == 1 {
			q.EndedCrossings, _ = strconv.ParseInt(rows[0][0], 10, 64)
		}
	}
	q.End, err = inspect.AskWALEnd(ctx, func(ctx context.Context, sql string) ([][]string, error) { return be.Rows(ctx, sql) })
	q.Known = err == nil
	var refused *wire.Error
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.refused = (time.Time{}); errors.As(err, &refused) {
		e.refused = time.Now()
	}
}
