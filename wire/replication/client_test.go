package replication

import (
	"errors"
	"net"
	"testing"

	"github.com/google/go-cmp/cmp"

	"shardproxy/wire"
)

// start runs Start against a server that answers with the script.
func start(t *testing.T, script []byte) (c *Client, server *wire.Stream, err error) {
	near, far := net.Pipe()
	server = wire.NewStream(far)
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		if _, err := server.Next(1 << 10); err == nil {
			far.Write(script)
		}
	}()
	t.Cleanup(func() { near.Close() })
	c, err = Start(wire.NewStream(near), StartSQL("a", 0, nil))
	<-answered
	return c, server, err
}

func copyBoth() []byte { return append(wire.AppendHead(nil, 'W', 3), 0, 0, 0) }

func TestClientReceivesAndReports(t *testing.T) {
	script := append(AppendDataHead(copyBoth(), 7, Now(), 2), "hi"...)
	script = wire.AppendEmpty(AppendKeepalive(script, 9, true), 'c')
	c, server, err := start(t, append(wire.AppendHead(script, 'Z', 1), 'I'))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []Message{{Data: []byte("hi"), Start: 7, End: 7}, {End: 9, ReplyRequested: true}} {
		if got, err := c.Receive(); err != nil || !cmp.Equal(got, want) {
			t.Fatalf("Receive() = %+v, %v, want %+v", got, err, want)
		}
	}
	for _, want := range []error{ErrCopyDone, ErrReady} {
		if _, err := c.Receive(); err != want {
			t.Fatalf("Receive() = %v, want %v", err, want)
		}
	}

	want, end, reported := Status{Written: 9, Flushed: 5, Applied: 7}, make(chan struct{}), make(chan error)
	go func() { reported <- c.Report(end, func(bool) Status { return want }) }()
	wantStatus := func(when string) {
		m, err := server.Next(1 << 10)
		if err != nil {
			t.Fatal(err)
		}
		if got, _, ok := ParseStatus(m[5:]); !ok || got != want {
			t.Errorf("status %s = %+v, %v, want %+v", when, got, ok, want)
		}
	}
	wantStatus("after the request")
	close(end)
	wantStatus("at the end")
	if m, err := server.Next(1 << 10); err != nil || m[0] != 'c' {
		t.Errorf("last message = %q, %v, want CopyDone", m, err)
	}
	if err := <-reported; err != nil {
		t.Errorf("Report() = %v, want nil", err)
	}
}

func TestStartReturnsTheRefusal(t *testing.T) {
	_, _, err := start(t, wire.Errorf(wire.CodeUndefinedObject, "no such slot").Append(nil))
	if e, ok := errors.AsType[*wire.Error](err); !ok || e.Code != wire.CodeUndefinedObject {
		t.Errorf("Start() = %v, want the server's 42704", err)
	}
}

func TestReceiveRefusesACutMessage(t *testing.T) {
	for _, body := range []string{"", "k123", "w123", "x"} {
		c, _, err := start(t, wire.AppendCopyData(copyBoth(), []byte(body)))
		if err != nil {
			t.Fatal(err)
		}
		if m, err := c.Receive(); err == nil {
			t.Errorf("Receive() of %q = %+v, want an error", body, m)
		}
	}
}
