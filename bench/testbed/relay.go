package testbed

import (
	"net"
	"sync"
	"time"
)

// countDelay holds answers back during a count, so that a busy machine has sent all parallel requests before the first answer arrives.
const countDelay = 5 * time.Millisecond

// Relay passes TCP connections on to servers, and counts round trips in a row. A request gets the number after the highest one that has been answered,
// on any connection. So parallel and pipelined requests share a number. Background work counts only while no other request is under way.
type Relay struct {
	listeners []net.Listener

	mu       sync.Mutex
	answered int // the highest number
	delay    time.Duration
}

// Trips returns the round trips in a row that work waits for. No other client may work meanwhile.
func (r *Relay) Trips(work func() error) (int, error) {
	before := r.setDelay(countDelay)
	err := work()
	return r.setDelay(0) - before, err
}

func (r *Relay) setDelay(d time.Duration) (answered int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.delay = d
	return r.answered
}

// listen returns a new address that leads to a server.
func (r *Relay) listen(server string) (*net.TCPAddr, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	r.listeners = append(r.listeners, l)
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			go r.serve(client, server)
		}
	}()
	return l.Addr().(*net.TCPAddr), nil
}

// stop closes the listeners. A connection lasts until its client or its server closes it.
func (r *Relay) stop() {
	for _, l := range r.listeners {
		l.Close()
	}
}

func (r *Relay) serve(client net.Conn, address string) {
	server, err := net.Dial("tcp", address)
	if err != nil {
		client.Close()
		return
	}
	latest := 0 // the number of this connection's latest request; r.mu guards it
	go forward(server, client, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		latest = r.answered + 1
	})
	forward(client, server, func() {
		r.mu.Lock()
		number, delay := latest, r.delay
		r.mu.Unlock()
		time.Sleep(delay)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.answered = max(r.answered, number)
	})
}

// forward copies src to dst until one of them fails, and then closes dst.
func forward(dst, src net.Conn, beforeWrite func()) {
	defer dst.Close()
	buf := make([]byte, 32<<10)
	for {
		n, err := src.Read(buf)
		if err != nil {
			return
		}
		beforeWrite()
		if _, err := dst.Write(buf[:n]); err != nil {
			return
		}
	}
}
