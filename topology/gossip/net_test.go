package gossip

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"shardproxy/internal/pgtest"
	"shardproxy/internal/sleep"
)

// simNet is a network in memory, for synctest. Packets are delayed, and may get lost. Streams are delayed, too, and as slow as
// the sender's line. It counts all bytes, those of headers included.
type simNet struct {
	latency time.Duration
	rate    float64 // bytes a second that a peer can send, 0 for no limit
	random  *rand.Rand

	mu    sync.Mutex
	loss  float64
	ports map[string]*simPort
	apart func(a, b string) bool // reports whether packets between two addresses get lost; nil: none do
	next  int
}

const (
	headersUDP = 28 // IP and UDP
	headersTCP = 52 // IP and TCP with timestamps, each 1,448 bytes
	segmentTCP = 1448
)

// newSimNet must be called before the peers are made. Then its cleanup runs after theirs. It waits for the probes and timers of
// memberlist for which memberlist's Shutdown does not wait.
func newSimNet(t testing.TB) *simNet {
	t.Cleanup(func() { time.Sleep(time.Minute) })
	return &simNet{latency: 500 * time.Microsecond, rate: 125e6, random: pgtest.Random(t), ports: map[string]*simPort{}}
}

// simPort is the end of the network at one peer.
type simPort struct {
	net     *simNet
	addr    string
	port    int
	packets chan *memberlist.Packet
	streams chan net.Conn
	done    chan struct{}
	once    sync.Once

	udp, tcp atomic.Int64 // bytes sent
	packetsN atomic.Int64 // packets sent
	full     atomic.Int64 // packets that were dropped because the receiver was too slow

	mu   sync.Mutex
	busy time.Time // until then the line is busy with earlier bytes
}

type simAddr string

func (simAddr) Network() string  { return "sim" }
func (a simAddr) String() string { return string(a) }

// open returns the end of the network for a new peer.
func (n *simNet) open() (network, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.next++
	p := &simPort{
		net: n, addr: fmt.Sprintf("10.0.%d.%d:%d", n.next/200, n.next%200+1, DefaultPort), port: DefaultPort,
		packets: make(chan *memberlist.Packet, 4096), streams: make(chan net.Conn), done: make(chan struct{}),
	}
	n.ports[p.addr] = p
	return p, nil
}

func (n *simNet) cut(apart func(a, b string) bool) {
	n.mu.Lock()
	n.apart = apart
	n.mu.Unlock()
}

func (n *simNet) lose(share float64) {
	n.mu.Lock()
	n.loss = share
	n.mu.Unlock()
}

// reach returns the other end, nil if it does not exist or is cut off. lost says that this packet gets lost.
func (n *simNet) reach(from, to string) (p *simPort, lost bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.apart != nil && n.apart(from, to) {
		return nil, true
	}
	return n.ports[to], n.random.Float64() < n.loss
}

func (p *simPort) GetAutoBindPort() int { return p.port }

func (p *simPort) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	host, _, err := net.SplitHostPort(p.addr)
	return net.ParseIP(host).To4(), p.port, err
}

func (p *simPort) WriteTo(b []byte, addr string) (time.Time, error) {
	return p.WriteToAddress(b, memberlist.Address{Addr: addr})
}

func (p *simPort) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	now := time.Now()
	p.udp.Add(int64(len(b) + headersUDP))
	p.packetsN.Add(1)
	other, lost := p.net.reach(p.addr, to.Addr)
	if other == nil || lost {
		return now, nil
	}
	packet := &memberlist.Packet{Buf: append([]byte(nil), b...), From: simAddr(p.addr)}
	time.AfterFunc(p.net.latency, func() {
		packet.Timestamp = time.Now()
		select {
		case other.packets <- packet:
		default:
			other.full.Add(1)
		}
	})
	return now, nil
}

func (p *simPort) PacketCh() <-chan *memberlist.Packet { return p.packets }
func (p *simPort) StreamCh() <-chan net.Conn           { return p.streams }

func (p *simPort) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return p.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

func (p *simPort) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return p.DialContext(ctx, to.Addr)
}

func (p *simPort) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	if sleep.For(ctx, 2*p.net.latency) != nil {
		return nil, ctx.Err()
	}
	other, _ := p.net.reach(p.addr, addr)
	if other == nil {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	a, b := net.Pipe()
	ours, theirs := &simConn{Conn: a, from: p, to: other}, &simConn{Conn: b, from: other, to: p}
	select {
	case other.streams <- theirs:
		return ours, nil
	case <-other.done:
		return nil, errors.New("connection refused")
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (p *simPort) Shutdown() error {
	p.once.Do(func() {
		close(p.done)
		p.net.mu.Lock()
		delete(p.net.ports, p.addr)
		p.net.mu.Unlock()
	})
	return nil
}

// simConn limits the speed at which from writes.
type simConn struct {
	net.Conn
	from, to *simPort
}

func (c *simConn) RemoteAddr() net.Addr { return simAddr(c.to.addr) }
func (c *simConn) LocalAddr() net.Addr  { return simAddr(c.from.addr) }

func (c *simConn) Write(b []byte) (int, error) {
	size := int64(len(b) + (len(b)/segmentTCP+1)*headersTCP)
	c.from.tcp.Add(size)
	if other, _ := c.from.net.reach(c.from.addr, c.to.addr); other == nil {
		_ = c.Close()
		return 0, io.ErrClosedPipe
	}
	time.Sleep(c.from.net.latency + c.from.queue(size))
	return c.Conn.Write(b)
}

// queue returns how long the line needs until it has sent size more bytes.
func (p *simPort) queue(size int64) time.Duration {
	if p.net.rate == 0 {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if p.busy.Before(now) {
		p.busy = now
	}
	p.busy = p.busy.Add(time.Duration(float64(size) / p.net.rate * float64(time.Second)))
	return p.busy.Sub(now)
}
