package wire

import (
	"bytes"
	"io"
	"net"
	"testing"
	"testing/iotest"

	"shardproxy/internal/weight"
)

// recorded is a connection from which a recording is read.
type recorded struct {
	net.Conn
	from io.Reader
}

func (r recorded) Read(p []byte) (int, error) { return r.from.Read(p) }

func TestCompleted(t *testing.T) {
	var answers []byte
	for _, tag := range []string{
		"BEGIN", "SET", "SELECT 1", "SET CONSTRAINTS", "PREPARE TRANSACTION", "COMMIT PREPARED", "START TRANSACTION", "DO", "COMMIT", "INSERT 0 1", "PREPARE",
	} {
		answers = AppendCommandComplete(AppendEmpty(answers, '2'), tag)
	}
	answers = AppendReadyForQuery(Errorf(CodeSyntaxError, "no").Append(answers), 'I')
	const want, wantCost = 7, 4*weight.Read + weight.Write + 2*weight.Phase
	for name, take := range map[string]func(*Stream) error{
		"Next": func(s *Stream) error {
			_, err := s.Next(100)
			return err
		},
		"Forward": func(s *Stream) error {
			_, err := s.Forward(nil, TypesOf(""))
			return err
		},
		"Forward and Next": func(s *Stream) error {
			_, err := s.Forward(nil, TypesOf("CZ"))
			if err == nil {
				_, err = s.Next(100)
			}
			return err
		},
	} {
		for _, from := range []io.Reader{bytes.NewReader(answers), iotest.OneByteReader(bytes.NewReader(answers))} {
			s := NewStream(recorded{from: from})
			s.Completed = new(Tally)
			var err error
			for err == nil {
				err = take(s)
			}
			if got, cost := s.Completed.Statements.Load(), s.Completed.Cost.Load(); got != want || cost != wantCost {
				t.Errorf("%s from a %T counts %d statements that cost %d, want %d and %d", name, from, got, cost, want, wantCost)
			}
		}
	}
}
