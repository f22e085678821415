package clients

import (
	"context"
	"errors"
	"io"
	"os"
	"runtime/debug"
	"slices"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/output"
	"shardproxy/wire"
)

// Session runs the statements of a client.
type Session interface {
	// Handle takes the client's next message, whose body has so many bytes. An error ends the session.
	Handle(ctx context.Context, typ byte, body int) error
	// Pause comes before a wait for the client. It must call Client.BecomeIdle or Client.WaitInTransaction.
	Pause() error
	// Leave gives back all backends.
	Leave()
	// Rest returns the state that outlives a transaction. The Session is not used afterwards.
	Rest() RestingSession
}

// RestingSession is what remains of a Session while its client is silent.
type RestingSession interface{ Resume(*Client) Session }

var errDrain = errors.New("the proxy is shutting down")

// serve runs until the client leaves, the connection breaks, or the server drains. After errRest the client is still there.
func (c *Client) serve(ctx context.Context) (err error) {
	defer func() {
		if r := recover(); r != nil {
			c.Cluster.Stats.Panics.Add(1)
			c.Logger().Error("panic in a session", "panic", r, "stack", string(debug.Stack()))
			for _, be := range c.conns {
				be.Broken = true
			}
			c.Out.SetAppended(wire.Fatalf(wire.CodeInternalError, "internal error in session %d", c.ID).Append(c.Out.Append()))
			_ = c.Out.Flush()
			err = errors.New("panic")
		}
		c.leaveSafely()
	}()
	for woken := c.mayRest.Load(); ; woken = false { // a session that has rested is idle already, and may have been roused
		if c.In.Buffered() == 0 && !woken {
			if err := c.flush(); err != nil {
				return c.goodbye(err)
			}
			if err := c.session.Pause(); err != nil {
				return c.goodbye(err)
			}
		}
		typ, body, err := c.In.Head()
		if err != nil {
			if typ, body, err = c.wakeReason(err); err == errRest && c.In.Buffered() > 0 { // the head of a message is not whole
				c.mayRest.Store(false)
				c.become(idle)
				continue
			} else if err != nil {
				return c.goodbye(err)
			}
		}
		if c.registry.hasty.Load() && c.state() == idle {
			return c.goodbye(errDrain) // the client learns by the error that nothing of its new statement was run
		}
		c.become(active)
		switch most := c.Cluster.Live().MessageBytes; {
		case body > most:
			return c.goodbye(wire.Fatalf(wire.CodeProgramLimitExceeded, "message of %d bytes is above the limit of %d", body, most))
		case typ == 'X':
			return nil
		case body > longMessage:
			c.Waiter.Task.AnnounceBlocking()
		}
		if err := c.session.Handle(ctx, typ, body); err != nil {
			return c.goodbye(c.explained(err))
		}
	}
}

// WaitInTransaction notes that the session waits for its client within a transaction.
func (c *Client) WaitInTransaction() { c.become(inTransaction) }

// BecomeIdle notes that the session waits for its client outside of a transaction. keeps says why it still has backends.
func (c *Client) BecomeIdle(betweenRounds bool, keeps Kept) {
	if may := betweenRounds && len(c.conns) == 0 && c.In.Polled(); may != c.mayRest.Load() {
		c.mayRest.Store(may)
	}
	if c.become(idle); uint32(keeps) != c.keeps.Load() {
		c.keeps.Store(uint32(keeps))
	}
}

// flush sends the client what was written for it. It waits here for a client that reads slowly, so that the session mostly holds no backend then.
func (c *Client) flush() error {
	if err := c.Out.Flush(); err != nil {
		return &output.ClientError{Err: err}
	}
	if c.socket.Slow() {
		c.become(sending)
		c.Waiter.Task.AnnounceBlocking()
		if err := c.socket.AwaitTaken(len(c.conns) == 0); err != nil {
			return &output.ClientError{Err: err}
		}
	}
	return nil
}

// longMessage is the size in bytes above which a message may take milliseconds to plan.
const longMessage = 8 << 10

// goodbye tells the client why the session ends, where that is possible.
func (c *Client) goodbye(err error) error {
	var w *wire.Error
	switch {
	case errors.Is(err, io.EOF):
		return nil
	case errors.Is(err, wire.ErrNotTaken):
		c.Cluster.Stats.Refused(cluster.LimitTaking)
		c.Logger().Info("a client was cut off that takes nothing")
		return err
	case errors.Is(err, errDrain), errors.Is(err, os.ErrDeadlineExceeded) && c.cut.Load():
		w = ErrShuttingDown()
		err = errDrain
	case errors.As(err, &w):
		w.Severity, w.SeverityText = wire.SeverityFatal, ""
	case errors.Is(err, wire.ErrMalformed), errors.Is(err, wire.ErrTooLong):
		w = wire.Fatalf(wire.CodeProtocolViolation, "%v", err)
	default:
		return err
	}
	c.Out.SetAppended(w.Append(c.Out.Append()))
	_ = c.In.Conn().SetWriteDeadline(time.Now().Add(time.Second))
	_ = c.Out.Flush()
	return err
}

// leaveSafely calls Session.Leave and recovers from a panic in it: one session must not end the process.
func (c *Client) leaveSafely() {
	defer func() {
		if r := recover(); r != nil {
			c.Cluster.Stats.Panics.Add(1)
			c.Logger().Error("panic at the end of a session", "panic", r, "stack", string(debug.Stack()))
		}
	}()
	c.session.Leave()
}

// countBytes counts the traffic of a session that is not used any more.
func (c *Client) countBytes() {
	c.Cluster.Stats.Received.Add(c.In.BytesRead)
	c.Cluster.Stats.Sent.Add(c.In.BytesWritten)
}

// explained returns XX000 for an error that would otherwise close the connection without a word, and logs it.
func (c *Client) explained(err error) error {
	is := func(known error) bool { return errors.Is(err, known) }
	if errors.As(err, new(*wire.Error)) || errors.As(err, new(*output.ClientError)) || c.cut.Load() ||
		slices.ContainsFunc([]error{wire.ErrMalformed, wire.ErrTooLong, backend.ErrHungUp, context.Canceled}, is) {
		return err
	}
	c.Logger().Warn("a session ends with an unexpected error", "error", err)
	return wire.Fatalf(wire.CodeInternalError, "internal error in session %d", c.ID).WithHint("The log of the proxy has the cause.")
}
