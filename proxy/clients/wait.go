package clients

import (
	"context"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
)

// BeginWait gives a channel that a cancel closes. It is valid until EndWait.
func (c *Client) BeginWait() <-chan struct{} {
	defer c.Waiter.Task.AnnounceBlocking() // AnnounceBlocking may yield the processor, and a cancel meanwhile must find the channel
	return c.beginParking()
}

// beginParking is BeginWait for a session that parks its task, so that the loop needs no other runner.
func (c *Client) beginParking() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wake = make(chan struct{})
	return c.wake
}

// EndWait ends what BeginWait has begun.
func (c *Client) EndWait() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wake = nil
}

// ParkUntil waits until done is closed. The session's task must be woken then. The error is backend.ErrCanceled, or that of ctx.
func (c *Client) ParkUntil(ctx context.Context, done <-chan struct{}) error {
	canceled, task := c.beginParking(), c.Waiter.Task
	defer c.EndWait()
	defer context.AfterFunc(ctx, task.Wake)()
	for task != nil && !isClosed(done) && !isClosed(canceled) && ctx.Err() == nil {
		task.Park()
	}
	select {
	case <-done:
		return nil
	case <-canceled:
		return backend.ErrCanceled
	case <-ctx.Done():
		return ctx.Err()
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// UntilCanceled gives a context that a cancel ends, with backend.ErrCanceled as the cause. The caller must call end.
func (c *Client) UntilCanceled(ctx context.Context) (canceled context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	wake := c.BeginWait()
	go func() {
		select {
		case <-wake:
			cancel(backend.ErrCanceled)
		case <-ctx.Done():
		}
	}()
	return ctx, func() {
		cancel(nil)
		c.EndWait()
	}
}

// awaitEvery is how often Await checks its time limit, and so by how much it may exceed that limit.
const awaitEvery = 100 * time.Millisecond

// Await waits until come is closed, for at most the time in most. The time of a pause or a failover does not count,
// because the session that has the turn may be waiting for its end.
func (c *Client) Await(ctx context.Context, come <-chan struct{}, most time.Duration) error {
	canceled := c.BeginWait()
	defer c.EndWait()
	begun := time.Now()
	end := begun.Add(most)
	look := time.NewTicker(max(min(most, awaitEvery), time.Millisecond))
	defer look.Stop()
	for {
		select {
		case <-come:
			return nil
		case now := <-look.C:
			if pools := c.Cluster.Pools; pools.AnyPaused() || pools.AnyAway() && now.Sub(begun) < c.Cluster.Live().Pools.Failover {
				end = now.Add(most)
			} else if !now.Before(end) {
				return cluster.ErrNoTurn
			}
		case <-canceled:
			return backend.ErrCanceled
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// These limit AwaitMap.
const (
	MapPatience    = 5 * time.Second        // longest wait for the map that a shard is fenced for
	askForMapEvery = 200 * time.Millisecond // how often the source of maps is asked again meanwhile
)

// AwaitMap waits until the proxy's map satisfies will, at most for the time most. If epoch is not 0, it asks the source of maps for
// that epoch again and again. held counts the wait in Stats.Held. It returns an error only if the client cancels.
func (c *Client) AwaitMap(ctx context.Context, most time.Duration, will func(*topology.Snapshot) bool, epoch topology.Epoch, held bool) error {
	canceled := c.BeginWait()
	defer c.EndWait()
	if held {
		c.Cluster.Stats.Held.Add(1)
	}
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	remind := time.NewTicker(askForMapEvery)
	defer remind.Stop()
	for {
		published := c.Cluster.InForce.Published()
		if will(c.Cluster.Snapshot()) {
			return nil
		}
		select {
		case <-published:
		case <-remind.C:
			if epoch != 0 {
				c.Cluster.InForce.Heard(epoch)
			}
		case <-canceled:
			return backend.ErrCanceled
		case <-ctx.Done():
			return nil
		}
	}
}

// cancelWait closes the channel of BeginWait, if the session waits. The caller holds mu.
func (c *Client) cancelWait() {
	if c.wake != nil {
		close(c.wake)
		c.Waiter.Task.Wake()
		c.wake = nil
	}
}
