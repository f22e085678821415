package lane

import (
	"fmt"

	"shardproxy/wire"
)

// CopyIn runs a prepared COPY … FROM STDIN with all its data. A server that refuses the statement ignores the data.
func (l *Lane) CopyIn(statement string, data []byte) {
	l.send(func(dst []byte) []byte {
		return wire.AppendHead(wire.AppendExecute(wire.AppendBind(dst, OwnPortal, statement, BindNothing), OwnPortal, 0), 'd', len(data))
	})
	l.Conn.Write(data)
	l.send(func(dst []byte) []byte { return wire.AppendEmpty(dst, 'c') })
	l.Await(BindHidden)
	l.Await(ExecuteHidden)
	l.CloseOwn(OwnPortal)
}

// RefusedEarly gives the error by which a server has ended a COPY while the client still sends data; nil if there is
// none.
func (l *Lane) RefusedEarly() error {
	if !l.Conn.Spoke() {
		return nil
	}
	if typ, err := l.Conn.Forward(nil, stopsRows); err != nil {
		return l.StreamError(err)
	} else if typ != 'E' {
		return nil // a notice: it waits for the end
	}
	return l.Receive()
}

// ReachCopy sends the COPY that a lane has got last, and reads the answers that come before that of the COPY.
func (l *Lane) ReachCopy() error {
	if err := l.Push(); err != nil {
		return err
	}
	for l.Pending() && l.expect[l.next].Reply != QueryTag && l.expect[l.next].Reply != ExecuteTag {
		if err := l.answer(); err != nil {
			return err
		}
	}
	return nil
}

// BeginCopy sends COPY FROM STDIN, and returns the CopyInResponse. The message is valid until the lane reads again.
func (l *Lane) BeginCopy(sql string) ([]byte, error) {
	l.Query(sql, QueryTag)
	if err := l.ReachCopy(); err != nil {
		return nil, err
	}
	typ, err := l.Conn.Forward(nil, stopsRows)
	if err != nil {
		return nil, l.StreamError(err)
	}
	if typ != 'G' {
		if err := l.Receive(); err != nil {
			return nil, err
		}
		return nil, l.Lose(fmt.Errorf("message %q instead of CopyInResponse", typ))
	}
	m, err := l.Conn.Next(ErrorMax)
	if err != nil {
		return nil, l.Lose(err)
	}
	return m, nil
}

// EndCopy is Receive for a COPY that has got its CopyDone. take gets the notices, unless it is nil.
func (l *Lane) EndCopy(take func(notice []byte)) error {
	l.copied = take
	defer func() { l.copied = nil }()
	return l.Receive()
}

// HasRefused reports whether the server has sent an error while it gets COPY data.
func (l *Lane) HasRefused() bool {
	if !l.Conn.Spoke() {
		return false
	}
	typ, err := l.Conn.Forward(nil, stopsRows)
	return err == nil && typ == 'E'
}
