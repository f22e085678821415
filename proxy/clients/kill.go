package clients

import (
	"context"
	"crypto/subtle"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/wire"
)

// farewellTime is how long a client has to take the error that ends its session.
const farewellTime = time.Second

// Cancel cancels what the session of a key runs. found says that a session has the process id, and ok that it also has the secret: two proxies may share a tag.
func (s *Registry) Cancel(ctx context.Context, key wire.CancelKey) (found, ok bool) {
	c := s.find(key.PID)
	if c == nil || subtle.ConstantTimeCompare([]byte(c.Key.Secret), []byte(key.Secret)) != 1 {
		return c != nil, false
	}
	c.cancel(ctx)
	return true, true
}

// Kill ends sessions and waits until they have gone: their clients have farewellTime to take the message, and as much again
// is given to those that wait for a node which does not answer. It returns how many sessions there were.
func (s *Registry) Kill(ctx context.Context, pids ...uint32) int {
	var ending []*killing
	var killed []*Client
	s.mu.Lock()
	for _, pid := range pids {
		c := s.findLocked(pid)
		if c == nil {
			continue
		}
		k := &killing{gone: make(chan struct{})}
		if !c.killed.CompareAndSwap(nil, k) {
			k = c.killed.Load() // another operator kills it too
		}
		ending, killed = append(ending, k), append(killed, c)
	}
	s.mu.Unlock()
	for _, last := range []bool{false, true} {
		var busy []*backend.Conn
		for i, c := range killed {
			if last && ending[i].over() {
				continue
			}
			busy = append(busy, c.interrupt()...)
			if last {
				_ = c.In.Conn().Close()
			}
		}
		backend.CancelAll(ctx, busy)
		if awaitAll(ctx, ending) {
			break
		}
	}
	return len(killed)
}

// awaitAll waits up to farewellTime, and reports whether all have gone.
func awaitAll(ctx context.Context, list []*killing) bool {
	ctx, cancel := context.WithTimeout(ctx, farewellTime)
	defer cancel()
	for _, k := range list {
		select {
		case <-k.gone:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// AwaitNone lets no more sessions in, and waits until all have ended, or until ctx ends.
func (s *Registry) AwaitNone(ctx context.Context) {
	s.mu.Lock()
	s.closing.Store(true)
	if s.countLocked() == 0 {
		s.mu.Unlock()
		return
	}
	if s.emptied == nil {
		s.emptied = make(chan struct{})
	}
	emptied := s.emptied
	s.mu.Unlock()
	select {
	case <-emptied:
	case <-ctx.Done():
	}
}

// Closing reports whether AwaitNone was called.
func (s *Registry) Closing() bool { return s.closing.Load() }

// Drain ends the sessions whose clients have been idle for the time quiet. With hasty it ends all idle ones, and no session begins another transaction.
func (s *Registry) Drain(now time.Time, quiet time.Duration, hasty bool) {
	s.hasty.Store(hasty)
	s.eachWoken(func(c *Client) {
		if since := c.steadyFor(now); c.seen.state() == idle && (hasty || since >= quiet) {
			c.rouse(c.seen.phase, ErrShuttingDown())
		}
	})
}

// CutOff ends all sessions wherever they wait, and returns their number.
// Clients that still have not taken the error when done is open after farewellTime lose their connection.
func (s *Registry) CutOff(ctx context.Context, done <-chan struct{}) int {
	var busy []*backend.Conn
	left := s.eachWoken(func(c *Client) { busy = append(busy, c.interrupt()...) })
	backend.CancelAll(ctx, busy)
	select {
	case <-done:
	case <-time.After(farewellTime):
		s.each(func(c *Client) { _ = c.In.Conn().Close() })
		<-done
	}
	return left
}

// Wait waits until all sessions have ended. Admit must not be called any more.
func (s *Registry) Wait() { s.running.Wait() }

// ErrShuttingDown is the error that ends a session which the proxy or an operator cuts off.
func ErrShuttingDown() *wire.Error {
	return wire.Fatalf(wire.CodeAdminShutdown, "terminating connection due to administrator command")
}

// killing is the end of a session by an operator.
type killing struct {
	gone chan struct{} // closed when the session is registered no longer
}

// over reports whether the session has ended.
func (k *killing) over() bool {
	select {
	case <-k.gone:
		return true
	default:
		return false
	}
}
