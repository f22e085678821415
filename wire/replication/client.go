package replication

import (
	"cmp"
	"errors"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/wire"
)

const (
	// SenderTimeout is the wal_sender_timeout for a Client's connection. A server may have a shorter one, but a client that waits for its own
	// receiver must not lose the connection.
	SenderTimeout = "60s"
	reportEvery   = 5 * time.Second // longest pause between two reports
	messageMax    = 1 << 30         // PostgreSQL's own limit
)

var (
	// ErrCopyDone says that the server sends no more data: it shuts down, or Report has asked it to end the stream.
	ErrCopyDone = errors.New("the server ends the stream")
	// ErrReady says that the stream is over, and the connection is ready for the next command.
	ErrReady = errors.New("the stream is over")
)

// Client is the receiving end of a stream. One goroutine calls Receive, and another one runs Report. A deadline of the connection interrupts both.
type Client struct {
	stream *wire.Stream
	due    chan struct{} // has an element when a report is due
}

// Start sends a command made by StartSQL, and waits until the stream begins. A refusal is a *wire.Error; the server's ReadyForQuery is then still unread.
func Start(stream *wire.Stream, sql string) (*Client, error) {
	stream.SetAppended(wire.AppendQuery(stream.Append(), sql))
	if err := stream.Flush(); err != nil {
		return nil, err
	}
	c := &Client{stream: stream, due: make(chan struct{}, 1)}
	for {
		if m, err := c.next(); err != nil {
			return nil, err
		} else if m[0] == 'W' {
			return c, nil
		}
	}
}

// Receive returns the next message, which is valid until the next call. If the server asks for a report, Report sends one. An error of the
// server is a *wire.Error.
func (c *Client) Receive() (Message, error) {
	for {
		m, err := c.next()
		if err != nil {
			return Message{}, err
		}
		switch m[0] {
		case 'c', 'C':
			return Message{}, ErrCopyDone
		case 'd':
			message, err := parseMessage(m[5:])
			if message.ReplyRequested {
				c.ReportSoon()
			}
			return message, err
		}
	}
}

// next reads a message. It returns ErrorResponse and ReadyForQuery as errors.
func (c *Client) next() ([]byte, error) {
	m, err := c.stream.Next(messageMax)
	switch {
	case err != nil:
		return nil, err
	case m[0] == 'Z':
		return nil, ErrReady
	case m[0] == 'E':
		refusal, err := wire.DecodeError(m[5:])
		return nil, cmp.Or(err, error(refusal))
	}
	return m, nil
}

// ReportSoon makes Report send a status at once. It does not wait.
func (c *Client) ReportSoon() {
	sleep.Wake(c.due)
}

// Report sends the result of status periodically, and after ReportSoon. When end is closed, it sends a last status and asks the server to end the stream.
func (c *Client) Report(end <-chan struct{}, status func(periodic bool) Status) error {
	tick := time.NewTicker(reportEvery)
	defer tick.Stop()
	for {
		var out []byte
		select {
		case <-c.due:
			out = status(false).append(nil)
		case <-tick.C:
			out = status(true).append(nil)
		case <-end:
			_, err := c.stream.Conn().Write(wire.AppendEmpty(status(false).append(nil), 'c'))
			return err
		}
		if _, err := c.stream.Conn().Write(out); err != nil { // the stream itself belongs to the goroutine of Receive
			return err
		}
	}
}
