package proxy

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// middleman passes bytes between the proxy and a shard and can do harm on the way.
type middleman struct {
	target   string
	listener net.Listener
	wg       sync.WaitGroup
	ended    <-chan struct{} // closed when the test ends, also by a failure

	mu      sync.Mutex // guards the fields below
	links   map[*link]struct{}
	rules   []*midRule
	refuse  bool
	stalled chan struct{} // not nil: nothing passes until it is closed
	delay   time.Duration // of every chunk from the shard

	asked      atomic.Int64 // how often the proxy has written to the shard, but for looks and recovery
	statements atomic.Int64 // how many Query and Execute messages these writes had: the lines of log_statement
}

type link struct{ near, far net.Conn }

func (l *link) cut() {
	_ = l.near.Close()
	_ = l.far.Close()
}

// midRule acts once, on the first bytes to the shard that contain text.
type midRule struct {
	text string
	skip int // so many times that its text passes unharmed
	act  harm
	with []*middleman  // whose connections break, too
	done chan struct{} // closed when it has acted
	pass chan struct{}
}

type harm int

const (
	cutBefore harm = iota // the bytes do not reach the shard
	cutAfter              // they do, its answer does not reach the proxy
	holdBack              // they do once midRule.pass is closed
)

func newMiddleman(t *testing.T, target string) *middleman {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	m := &middleman{target: target, listener: l, ended: t.Context().Done(), links: make(map[*link]struct{})}
	m.wg.Go(m.serve)
	return m
}

func (m *middleman) port() int { return m.listener.Addr().(*net.TCPAddr).Port }

func (m *middleman) close() {
	_ = m.listener.Close()
	m.resume()
	m.cut()
	m.wg.Wait()
}

func (m *middleman) serve() {
	for {
		near, err := m.listener.Accept()
		if err != nil {
			return
		}
		m.mu.Lock()
		refuse := m.refuse
		m.mu.Unlock()
		far, err := net.Dial("tcp", m.target)
		if err != nil || refuse {
			_ = near.Close()
			if err == nil {
				_ = far.Close()
			}
			continue
		}
		l := &link{near, far}
		m.mu.Lock()
		m.links[l] = struct{}{}
		m.mu.Unlock()
		m.wg.Go(func() { m.up(l) })
		m.wg.Go(func() { m.down(l) })
	}
}

func (m *middleman) gone(l *link) {
	l.cut()
	m.mu.Lock()
	delete(m.links, l)
	m.mu.Unlock()
}

// slow delays all that the shard says from now on.
func (m *middleman) slow(by time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.delay = by
}

func (m *middleman) pause() time.Duration {
	m.mu.Lock()
	stalled, delay := m.stalled, m.delay
	m.mu.Unlock()
	if stalled != nil {
		<-stalled
	}
	return delay
}

// recoveryRound matches the statements of a round of recovery. They follow each other, so on a slow machine one falls into each run of leastCost.
var recoveryRound = regexp.MustCompile(`SELECT gid\b|to_regclass\('shardproxy.commits'\)|[^(]DELETE FROM shardproxy.commits`)

// up carries what the proxy says.
func (m *middleman) up(l *link) {
	defer m.gone(l)
	buf := make([]byte, 256<<10)
	readsFence := false // the proxy does so when it likes, and a rule for COMMIT must not take that one
	for {
		n, err := l.near.Read(buf)
		if err != nil {
			return
		}
		look := bytes.Contains(buf[:n], []byte("pg_is_in_recovery")) // which comes when it likes
		if !look && !recoveryRound.Match(buf[:min(n, 200)]) {
			m.asked.Add(1)
			m.statements.Add(statementsIn(buf[:n]))
		}
		m.pause()
		var r *midRule
		ends := bytes.HasSuffix(buf[:n], []byte("COMMIT\x00"))
		if !look && (!readsFence || !ends) {
			r = m.match(buf[:n])
		}
		readsFence = readsFence && !ends || bytes.Contains(buf[:n], []byte("READ ONLY; SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL jit"))
		if r != nil {
			for _, other := range r.with {
				other.cut()
			}
		}
		if r != nil && r.act == holdBack {
			close(r.done)
			select {
			case <-r.pass:
			case <-m.ended:
			}
			r = nil
		}
		if r != nil && r.act == cutBefore {
			l.cut()
			close(r.done)
			return
		}
		if r != nil { // its answer must not pass: down sees a closed connection
			_ = l.near.Close()
		}
		if _, err := l.far.Write(buf[:n]); err != nil {
			return
		}
		if r != nil {
			_ = l.far.(*net.TCPConn).CloseWrite() // the shard does what it was told, then sees the end
			_ = l.far.SetReadDeadline(time.Now().Add(patience))
			_, _ = io.Copy(io.Discard, l.far)
			close(r.done)
			return
		}
	}
}

// statementsIn counts Query and Execute in a write that begins with a message.
func statementsIn(p []byte) (n int64) {
	for ; len(p) >= 5; p = p[min(1+int(binary.BigEndian.Uint32(p[1:])), len(p)):] {
		if p[0] == 'Q' || p[0] == 'E' {
			n++
		}
	}
	return n
}

// down carries what the shard says.
func (m *middleman) down(l *link) {
	buf := make([]byte, 64<<10)
	for {
		n, err := l.far.Read(buf)
		if err != nil {
			_ = l.near.Close()
			return
		}
		if d := m.pause(); d > 0 {
			time.Sleep(d)
		}
		if _, err := l.near.Write(buf[:n]); err != nil {
			return
		}
	}
}

func (m *middleman) match(p []byte) *midRule {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, r := range m.rules {
		if !bytes.Contains(p, []byte(r.text)) {
			continue
		}
		if r.skip--; r.skip < 0 {
			m.rules = append(m.rules[:i:i], m.rules[i+1:]...)
			return r
		}
	}
	return nil
}

// on arms a rule.
func (m *middleman) on(text string, act harm) *midRule {
	r := &midRule{text: text, act: act, done: make(chan struct{}), pass: make(chan struct{})}
	m.mu.Lock()
	m.rules = append(m.rules, r)
	m.mu.Unlock()
	return r
}

// atStep arms a rule for what the proxy sends next but so many, whatever it is. A look at the node does not count.
func (m *middleman) atStep(step int, act harm, with []*middleman) *midRule {
	r := &midRule{skip: step, act: act, with: with, done: make(chan struct{})}
	m.mu.Lock()
	m.rules = append(m.rules, r)
	m.mu.Unlock()
	return r
}

// disarm takes a rule away, and reports whether it has acted before.
func (m *middleman) disarm(r *midRule) bool {
	m.mu.Lock()
	at := slices.Index(m.rules, r)
	if at >= 0 {
		m.rules = slices.Delete(m.rules, at, at+1)
	}
	m.mu.Unlock()
	if at < 0 {
		<-r.done
	}
	return at < 0
}

// cut ends all connections.
func (m *middleman) cut() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for l := range m.links {
		l.cut()
	}
}

// refuseAll lets no new connection come about.
func (m *middleman) refuseAll(refuse bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.refuse = refuse
}

func (m *middleman) stall() {
	m.mu.Lock()
	m.stalled = make(chan struct{})
	m.mu.Unlock()
}

func (m *middleman) resume() {
	m.mu.Lock()
	if m.stalled != nil {
		close(m.stalled)
		m.stalled = nil
	}
	m.mu.Unlock()
}
