package admin

import (
	"context"
	"crypto/subtle"
	"errors"
	"time"

	"shardproxy/internal/progress"
	"shardproxy/wire"
)

var (
	errCanceled   = errors.New("canceling statement due to user request")
	errClientGone = errors.New("the client has gone")
)

// patiently runs f, which may take long. The context of f ends when the client cancels or leaves, or when the console
// closes. The client gets the progress of passes over many shards as notices.
func (s *session) patiently(ctx context.Context, f func(ctx context.Context) error) error {
	within, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	s.mayCancel(cancel)
	defer s.mayCancel(nil)

	left := make(chan struct{})
	go func() { // what the client sends meanwhile stays in the stream's buffer
		defer close(left)
		for s.client.Buffered() < messageMax {
			if err := s.client.More(); err != nil {
				cancel(errClientGone) // harmless if f has returned and the deadline below has woken the read
				return
			}
		}
	}()
	err := f(progress.With(within, s.notify))
	if cause := context.Cause(within); cause != nil && err != nil {
		err = cause
	}
	_ = s.client.Conn().SetReadDeadline(time.Unix(1, 0))
	<-left
	_ = s.client.Conn().SetReadDeadline(time.Time{})
	if ctx.Err() != nil || s.killed.Load() {
		_ = s.client.Conn().SetReadDeadline(time.Unix(1, 0)) // restore the deadline that ends the session, which the line above may have cleared
	}
	return err
}

func (s *session) mayCancel(cancel context.CancelCauseFunc) {
	s.console.mu.Lock()
	defer s.console.mu.Unlock()
	s.cancel = cancel
}

// Cancel cancels the long-running command of the session with this key, if there is one.
func (c *Console) Cancel(key wire.CancelKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.sessions[key.PID]
	if s != nil && s.cancel != nil && subtle.ConstantTimeCompare([]byte(s.secret), []byte(key.Secret)) == 1 {
		s.cancel(errCanceled)
	}
}

// kill ends a session of the console. It returns false if there is no session with this ID.
func (c *Console) kill(id uint32) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.sessions[id]
	if s == nil {
		return false
	}
	s.killed.Store(true)
	if s.cancel != nil {
		s.cancel(errCanceled)
	}
	_ = s.client.Conn().SetReadDeadline(time.Unix(1, 0))
	_ = s.client.Conn().SetWriteDeadline(time.Now().Add(farewellTime))
	return true
}
