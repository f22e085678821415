package replication

import (
	"encoding/binary"
	"errors"
	"time"

	"shardproxy/wire"
	"shardproxy/wire/wal"
)

// Sizes of the bodies of CopyData, in bytes.
const (
	dataHeadSize  = 1 + 3*8
	keepaliveSize = 1 + 2*8 + 1
	statusSize    = 1 + 4*8 + 1
)

// Message is a message of the server: XLogData, or a keepalive.
type Message struct {
	Data           []byte  // a message of pgoutput; nil in a keepalive
	Start          wal.LSN // of Data
	End            wal.LSN // the server has sent everything up to here
	ReplyRequested bool
}

func parseMessage(body []byte) (Message, error) {
	switch {
	case len(body) > dataHeadSize && body[0] == 'w':
		return Message{Data: body[dataHeadSize:], Start: lsnAt(body, 1), End: lsnAt(body, 9)}, nil
	case len(body) == keepaliveSize && body[0] == 'k':
		return Message{End: lsnAt(body, 1), ReplyRequested: body[keepaliveSize-1] != 0}, nil
	}
	return Message{}, errors.New("it sends what is not part of the replication protocol")
}

// AppendDataHead begins XLogData. The caller appends size bytes of pgoutput. clock is a result of Now.
func AppendDataHead(dst []byte, at wal.LSN, clock uint64, size int) []byte {
	return appendNumbers(append(wire.AppendHead(dst, 'd', dataHeadSize+size), 'w'), uint64(at), uint64(at), clock)
}

// AppendKeepalive appends a keepalive of a server.
func AppendKeepalive(dst []byte, end wal.LSN, replyRequested bool) []byte {
	dst = appendNumbers(append(wire.AppendHead(dst, 'd', keepaliveSize), 'k'), uint64(end), Now())
	if replyRequested {
		return append(dst, 1)
	}
	return append(dst, 0)
}

// Status is a client's report of its progress.
type Status struct {
	Written wal.LSN
	Flushed wal.LSN // the server may delete the WAL before this position
	Applied wal.LSN
}

// ParseStatus reads the body of a client's CopyData. ok is false for another message than a status.
func ParseStatus(body []byte) (s Status, replyRequested, ok bool) {
	if len(body) != statusSize || body[0] != 'r' {
		return s, false, false
	}
	return Status{lsnAt(body, 1), lsnAt(body, 9), lsnAt(body, 17)}, body[statusSize-1] != 0, true
}

func (s Status) append(dst []byte) []byte {
	dst = append(wire.AppendHead(dst, 'd', statusSize), 'r')
	return append(appendNumbers(dst, uint64(s.Written), uint64(s.Flushed), uint64(s.Applied), Now()), 0)
}

// Now returns the time as the protocol has it: microseconds since the year 2000.
func Now() uint64 { return uint64(time.Now().UnixMicro() - 946_684_800_000_000) }

func lsnAt(body []byte, offset int) wal.LSN { return wal.LSN(binary.BigEndian.Uint64(body[offset:])) }

func appendNumbers(dst []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		dst = binary.BigEndian.AppendUint64(dst, n)
	}
	return dst
}
