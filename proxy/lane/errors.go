package lane

import (
	"errors"
	"fmt"
	"io"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/output"
	"shardproxy/wire"
)

// LostError is the loss of a backend: its connection broke, or its answers made no sense.
type LostError struct {
	Shard  string
	Err    error
	Undone bool // the lost work was part of a transaction that is not committed
}

func (e *LostError) Error() string {
	if errors.Is(e.Err, backend.ErrAway) { // there was no connection yet
		return e.Err.Error()
	}
	return fmt.Sprintf("shard %s: connection lost: %v", e.Shard, e.Err)
}

func (e *LostError) Unwrap() error { return e.Err }

// ErrSent is the error of a statement whose failure was already reported to the client.
var ErrSent = errors.New("statement failed on the shard")

// ServerError is a shard's error for a statement of the proxy's own.
type ServerError wire.Error

func (e *ServerError) Error() string { return (*wire.Error)(e).Error() }

// Reported returns the error as the shard has reported it.
func (e *ServerError) Reported() *wire.Error { return (*wire.Error)(e) }

// StreamError finds out whose connection has failed, after a call that reads from the backend and writes to the client.
func (l *Lane) StreamError(err error) error {
	if w, ok := err.(*wire.WriteError); ok {
		return &output.ClientError{Err: w.Err}
	}
	if l.Conn.Partial() {
		l.Conn.Broken = true
		return &output.ClientError{Err: err}
	}
	return l.Lose(err)
}

// Restored changes a shard's error about a fragment into one about the client's text, by execute.Fragment.Restore.
func Restored(err error, restore func(*wire.Error)) error {
	if e, ok := errors.AsType[*ServerError](err); ok && restore != nil {
		restore(e.Reported())
	}
	return err
}

// Lose ends the lane after its connection has failed with err, or its answers have made no sense. It returns the statement's error.
func (l *Lane) Lose(err error) error {
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		err = errors.New("the server closed the connection unexpectedly")
	}
	l.Conn.Broken = true
	l.expect, l.next, l.parsing = l.expect[:0], 0, l.parsing[:0]
	return l.owner.Lose(err)
}

// dropToSync removes from expect the answers that will not come, as the server ignores all messages up to the next Sync.
func (l *Lane) dropToSync() error {
	l.Failed = true
	l.Conn.Unnamed = 0
	l.skipRepeated()
	for l.Pending() {
		if l.expect[l.next].endsReady() {
			break
		}
		if l.expect[l.next].Reply == executeMerged {
			l.front.Done = true
		}
		l.pop()
	}
	l.forgetParsing()
	for l.Owes(syncReply) && l.expect[l.next].Reply != syncReply { // the server ignores a simple Query before the Sync, too
		l.pop()
	}
	if !l.Pending() || l.Owes(syncReply) {
		return nil
	}
	// The server ignores a simple Query behind a failed BEGIN, too. A Sync brings the ReadyForQuery that it would have given.
	for i := l.next; i < len(l.expect) && l.expect[i].endsReady(); i++ {
		l.Conn.SetAppended(wire.AppendEmpty(l.Conn.Append(), 'S'))
	}
	if err := l.Conn.Flush(); err != nil {
		return l.Lose(err)
	}
	l.Failed = false
	return nil
}

// takeError takes an ErrorResponse.
func (l *Lane) takeError(m []byte, want Reply) error {
	e, err := wire.DecodeError(m[5:])
	if err != nil {
		return l.Lose(err)
	}
	if e.Severity == "FATAL" || e.Severity == "PANIC" {
		return l.Lose(e)
	}
	if want == QueryBegin { // the client's statement may have run without a transaction
		l.Begun = false
		return l.Lose(e)
	}
	l.Probed = false
	if timed := l.expect[l.next].timed; timed != nil {
		timed.Restore(e)
		m = e.Append(nil)
	}
	return l.client.TakeError(e, m, want)
}
