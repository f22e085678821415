package cluster

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/wire"
	"shardproxy/wire/loop"
)

// Numbers draws numbers from the sequences of the first shard, with one statement for all sessions that wait. Each role has a line with at most one
// statement under way. The next statement takes the requests that came meanwhile, so a number is always drawn after it was asked for.
//
//	Ask ─► the role's line ── an error ─► a line for each sequence ── an error ─► no answer: the session asks by itself
//	          ▲       └─► the answer           │      └─► the answer
//	          └──── it was locked, and is free ┘
//
// See docs/decisions/0014-sequences-live-on-the-first-shard.md.
type Numbers struct {
	Blocks ProxyBlocks

	service *backend.Service
	watch   *backend.Watch
	inForce *InForce
	stats   *Stats

	lockWaits chan struct{}             // has an element for each connection that waits for a locked sequence
	silent    atomic.Pointer[time.Time] // when the first shard last failed to renew a lease in time

	mu     sync.Mutex // guards the fields below, and those of lines and requests
	lines  map[lineKey]*numberLine
	leases map[sequenceAs]blockLease
	sent   time.Time // when the last statement left
	load   loadGauge
}

// Drawer is the role with whose privileges numbers are drawn.
type Drawer struct {
	User     string // logs in on the server
	Preamble string // SQL in front of the query, such as SET LOCAL role
}

type sequenceAs struct {
	Drawer
	sequence string
}

// NumberRequest is one session's request. Drawn and Err are valid once Done is closed.
type NumberRequest struct {
	Done  chan struct{}
	Drawn *Drawn // nil without Err: the session has to ask the shard itself, and so gets PostgreSQL's own error or waits for a primary
	Err   error

	of    sequenceAs
	count int
	task  *loop.Task
	line  *numberLine // nil once it is done or withdrawn
}

type lineKey struct {
	sequenceAs      // the sequence is "" for the line of all sequences
	leases     bool // see serveLeases
}

// numberLine exists while it has members. One goroutine serves it.
type numberLine struct {
	key     lineKey
	waiting []*NumberRequest // not sent yet
	members int              // requests that wait or were sent
	stop    context.CancelFunc

	enough int           // the pause ends when this many requests wait; 0: there is no pause
	full   chan struct{} // closed when enough requests wait
}

const (
	// batchMax and SharedNumbersMax bound the answer to one statement.
	batchMax = 256
	// SharedNumbersMax is how many numbers a request may ask for. For more, a round trip of their own costs little.
	SharedNumbersMax = 1000

	// pauseMax is the longest time after a statement for which the next one is delayed, so that more requests share it.
	pauseMax = 5 * time.Millisecond
	// A pause ends when one in pausedShare of the busy sessions waits.
	// So pauses cost at most that share of the throughput, and a proxy with few sessions never pauses.
	pausedShare = 8
	// batchPerShard times the number of shards is a batch that is large enough:
	// the first shard then runs one extra statement for each batchPerShard INSERTs that it gets.
	batchPerShard = 4

	// lockWaitsMax leaves one connection of a role's pool to the sequences that are not locked.
	lockWaitsMax = 3
)

func newNumbers(s *Cluster) *Numbers {
	return &Numbers{
		service: s.Service, watch: s.Watch, inForce: s.InForce, stats: &s.Stats, lockWaits: make(chan struct{}, lockWaitsMax),
		lines: make(map[lineKey]*numberLine), leases: make(map[sequenceAs]blockLease),
	}
}

// Ask asks for count numbers, at most SharedNumbersMax. With 0 it only asks for Drawn.Version. A caller that stops waiting must call Withdraw.
// task, if not nil, is woken when the request is done.
func (n *Numbers) Ask(as Drawer, sequence string, count int, task *loop.Task) *NumberRequest {
	return n.ask(sequenceAs{as, sequence}, count, task, count == 0 && n.Witnessed(sequence))
}

// ask is Ask. Unless witnessed is set, only the first shard answers.
func (n *Numbers) ask(of sequenceAs, count int, task *loop.Task, witnessed bool) *NumberRequest {
	r := &NumberRequest{Done: make(chan struct{}), of: of, count: count, task: task}
	n.mu.Lock()
	defer n.mu.Unlock()
	if witnessed {
		n.join(lineKey{of, true}, r)
	} else {
		n.enqueue(r)
	}
	n.stats.NumberRequests.Add(1)
	return r
}

// Withdraw gives a request up. If it was sent already, its numbers are lost.
func (n *Numbers) Withdraw(r *NumberRequest) {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := r.line
	if !r.leave() {
		return
	}
	l.waiting = slices.DeleteFunc(l.waiting, func(other *NumberRequest) bool { return other == r })
	if l.members == 0 {
		n.remove(l)
	}
}

// leave takes r out of its line, and reports whether it was in one. The caller holds Numbers.mu.
func (r *NumberRequest) leave() bool {
	if r.line == nil {
		return false
	}
	r.line.members--
	r.line = nil
	return true
}

// finish wakes the session of r. The caller holds Numbers.mu.
func (r *NumberRequest) finish(err error) {
	if r.leave() {
		r.Err = err
		close(r.Done)
		r.task.Wake()
	}
}

// enqueue puts r into the line of its sequence if there is one, else into that of its role. The caller holds mu.
func (n *Numbers) enqueue(r *NumberRequest) {
	key := lineKey{sequenceAs: r.of}
	if n.lines[key] == nil {
		key.sequence = ""
	}
	n.join(key, r)
}

// join puts r into a line, which it starts if necessary. The caller holds mu.
func (n *Numbers) join(key lineKey, r *NumberRequest) {
	l := n.lines[key]
	if l == nil {
		ctx, stop := context.WithCancel(context.Background())
		l = &numberLine{key: key, stop: stop}
		switch n.lines[key] = l; {
		case key.leases:
			go n.serveLeases(ctx, l)
		case key.sequence == "":
			go n.serve(ctx, l)
		default:
			go n.serveSequence(ctx, l)
		}
	}
	r.line, l.waiting = l, append(l.waiting, r)
	if l.members++; len(l.waiting) == l.enough {
		l.enough = 0
		close(l.full)
	}
}

// remove ends a line, and what is under way for it. The caller holds mu.
func (n *Numbers) remove(l *numberLine) {
	if l.stop(); n.lines[l.key] == l {
		delete(n.lines, l.key)
	}
}

// serve serves the line of a role until it is empty.
func (n *Numbers) serve(ctx context.Context, l *numberLine) {
	for more := true; more; {
		n.pause(ctx, l)
		batch := n.take(l)
		err := n.draw(ctx, l.key.Drawer, batch)
		refused := sqlState(err) != ""
		n.mu.Lock()
		if err != nil && !refused { // the shard may be away: each session has its own limit for that wait
			batch, l.waiting = append(batch, l.waiting...), nil
		}
		for _, r := range batch {
			if !refused {
				r.finish(nil)
			} else if r.leave() {
				n.join(lineKey{sequenceAs: r.of}, r)
			}
		}
		if more = len(l.waiting) > 0; !more {
			n.remove(l)
		}
		n.mu.Unlock()
	}
}

// serveSequence retries the requests for one sequence after a shared statement has failed. Later requests for that sequence wait in its line meanwhile.
func (n *Numbers) serveSequence(ctx context.Context, l *numberLine) {
	batch := n.take(l)
	var timedOut error // a timeout of the role has ended the wait for the lock
	again := false
	if sqlState(n.draw(ctx, l.key.Drawer, batch)) == wire.CodeLockNotAvailable {
		err := n.awaitUnlocked(ctx, l.key.sequenceAs)
		if code := sqlState(err); code == wire.CodeLockNotAvailable || code == wire.CodeQueryCanceled {
			timedOut = err
		}
		again = err == nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.remove(l)
	for i, r := range append(batch, l.waiting...) {
		if i < len(batch) && !again {
			r.finish(timedOut)
		} else if r.leave() {
			n.enqueue(r)
		}
	}
}

// take takes the requests for the next statement out of a line's queue.
func (n *Numbers) take(l *numberLine) []*NumberRequest {
	n.mu.Lock()
	defer n.mu.Unlock()
	size := min(len(l.waiting), batchMax)
	batch := l.waiting[:size:size]
	l.waiting, l.enough, n.sent = l.waiting[size:], 0, time.Now()
	return batch
}

// pause waits for more requests, if the proxy is busy and the last statement has just left.
func (n *Numbers) pause(ctx context.Context, l *numberLine) {
	n.mu.Lock()
	now := time.Now()
	left := pauseMax - now.Sub(n.sent)
	enough := batchSize(n.load.read(now, n.stats.Latency.Nanos.Load()), len(n.inForce.Load().Shards))
	if left <= 0 || len(l.waiting) >= enough {
		n.mu.Unlock()
		return
	}
	l.enough, l.full = enough, make(chan struct{})
	n.mu.Unlock()
	select {
	case <-l.full:
	case <-time.After(left):
	case <-ctx.Done():
	}
}

// batchSize returns the number of waiting requests that ends a pause, given the number of busy sessions.
func batchSize(busy, shards int) int { return min(busy/pausedShare, batchPerShard*shards, batchMax) }

// loadGauge estimates how many sessions wait for an answer, by Little's law. So no statement has to count itself.
type loadGauge struct {
	at    time.Time
	nanos int64
	busy  int
}

// loadPeriod is the least time over which a loadGauge averages.
const loadPeriod = 100 * time.Millisecond

// read returns the estimate. nanos is the time that all rounds so far have taken.
func (g *loadGauge) read(now time.Time, nanos int64) int {
	if passed := now.Sub(g.at); passed >= loadPeriod {
		*g = loadGauge{at: now, nanos: nanos, busy: int((nanos - g.nanos) / int64(passed))}
	}
	return g.busy
}

// sqlState returns the code with which a server has refused a statement, "" for any other error.
func sqlState(err error) string {
	if refused, ok := errors.AsType[*wire.Error](err); ok && !refused.Fatal() {
		return refused.Code
	}
	return ""
}
