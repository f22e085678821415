package wire

import (
	"bytes"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"shardproxy/wire/loop"
)

// pair returns the two ends of a TCP connection, the first one as a ClientConn.
func pair(t *testing.T, bounds *Backlogs) (*ClientConn, net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	conn, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	c := NewClientConn(conn, bounds)
	if err := JoinLoop(c, new(loop.Loop)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close(); _ = client.Close() })
	return c, client
}

// TestClientConn: the client gets all bytes in order, however slowly it reads. Writes do not block while there is
// room in memory.
func TestClientConn(t *testing.T) {
	var bounds Backlogs
	bounds.Each.Store(64 << 20)
	bounds.All.Store(64 << 20)
	c, client := pair(t, &bounds)
	var want []byte
	for i := range 300 {
		p := bytes.Repeat([]byte{byte(i), byte(i >> 8), 'x'}, 1+i*i%40_000)
		want = append(want, p...)
		if n, err := c.Write(p); n != len(p) || err != nil {
			t.Fatalf("Write of %d bytes = %d, %v", len(p), n, err)
		}
	}
	if !c.Slow() || bounds.Held() == 0 {
		t.Fatal("the kernel has buffered all data, so the test needs more of it")
	}
	got := make(chan []byte)
	go func() {
		p := make([]byte, len(want)+4)
		_, _ = io.ReadFull(client, p)
		got <- p
	}()
	if err := c.AwaitTaken(true); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Write([]byte("last")); err != nil || c.Slow() {
		t.Errorf("Write after Taken = %v, Slow() = %v, want nil, false", err, c.Slow())
	}
	if !bytes.Equal(<-got, append(want, "last"...)) {
		t.Error("the client did not get the bytes that were written")
	}
	if bounds.Held() != 0 {
		t.Errorf("Held() = %d after the client has read everything, want 0", bounds.Held())
	}
}

// TestClientConnFull: when there is no room left, Write waits for the client, but not for longer than
// Backlogs.Timeout.
func TestClientConnFull(t *testing.T) {
	for _, room := range []int64{1 << 20, 0} {
		var bounds Backlogs
		bounds.Each.Store(room)
		bounds.All.Store(room)
		bounds.Timeout.Store(int64(100 * time.Millisecond))
		c, _ := pair(t, &bounds)
		var err error
		for range 1000 {
			if _, err = c.Write(make([]byte, 100<<10)); err != nil {
				break
			}
		}
		if !errors.Is(err, ErrNotTaken) {
			t.Errorf("Write without room = %v, want ErrNotTaken", err)
		}
		for _, patient := range []bool{false, true} { // there is no room left, so patient makes no difference
			if err := c.AwaitTaken(patient); !errors.Is(err, ErrNotTaken) {
				t.Errorf("AwaitTaken(%v) = %v, want ErrNotTaken", patient, err)
			}
		}
		c.Finish(0)
		<-c.slow.ended
		if _, err := c.Write([]byte("x")); err == nil || bounds.Held() != 0 {
			t.Errorf("Write after Finish = %v, want an error; Held() = %d, want 0", err, bounds.Held())
		}
	}
}

// TestClientConnBeforeLoop: during the login, a write that the socket accepts does not depend on a deadline, which a busy machine may let pass.
func TestClientConnBeforeLoop(t *testing.T) {
	conn, client := tcpPair(t)
	c := NewClientConn(conn, new(Backlogs))
	if sent, err := c.writeSome([]byte("abc"), false); sent != 3 || err != nil {
		t.Fatalf("writeSome = %d, %v, want 3, nil", sent, err)
	}
	_ = c.Close()
	if got, err := io.ReadAll(client); string(got) != "abc" || err != nil {
		t.Errorf("the client gets %q, %v, want \"abc\", nil", got, err)
	}
}
