package backend

import (
	"context"
	"errors"
	"math"
	"os"
	"sync/atomic"
	"time"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
)

const (
	// askTime is how long a node may take to answer, including the time for a new connection.
	askTime = 2 * time.Second
	// askTries is how many times in a row a node must fail to answer in time before it counts as down.
	// One timeout proves nothing on a busy machine, unless sessions have trouble with the node too.
	askTries = 2
)

// Node is one PostgreSQL server of a shard. The same Node stays for as long as the map lists the server, whatever its
// role becomes.
type Node struct {
	topology.Node // Role is what the map said at first; the place in the View tells the present role

	trouble  atomic.Uint32 // a Trouble
	fresh    atomic.Pointer[freshness]
	suspect  atomic.Bool // a session has had trouble with the node since it was last asked
	refusals refusals
	load

	asking atomic.Bool // the node is being asked; the goroutine that set it owns conn
	conn   *Conn

	sight           // what judge compares; guarded by the shard's mu, like the fields below
	asked time.Time // when the last answer was asked for
	since time.Time // when the connection was opened on which the last answer came
	err   error
	gone  bool
	heard time.Time // when the node was last asked something that it answered, even if it only refused our login
	mute  int       // how many times in a row it has not answered in time

	reach  reach                // how far the node's data was when it was last known to be sound
	sound  atomic.Pointer[life] // the run of the database that has passed the check for a restore; nil: the check is due
	older  *RestoredError       // why the last check found the node restored from a backup; nil: it did not
	proven time.Time            // when the Watch's connection that last checked the node was opened; owned by the goroutine that set asking

	lag    time.Duration // about how old the node's data is; 0: it has all, or nothing is known
	behind uint64        // bytes of the WAL that the node has not replayed
}

// Up reports whether the node answers and has the role that its place in the View says: the primary, or a replica
// that follows it.
func (n *Node) Up() bool { return n.Trouble() == Fine }

// Trouble returns why the node is not Up.
func (n *Node) Trouble() Trouble { return Trouble(n.trouble.Load()) }

// freshness is what the last answer of a node has shown: all that was committed on its shard up to the time upTo is
// on the node.
type freshness struct {
	upTo, asked, since time.Time
	lag                time.Duration
	timeline           uint32 // of the shard
}

// Fresh returns a time, by the clock of this process. The node has all that had been committed on its shard by then. It is zero where no such time is known.
// It holds only on connections for which Covers is true.
func (n *Node) Fresh() time.Time {
	if f := n.fresh.Load(); f != nil {
		return f.upTo
	}
	return time.Time{}
}

// Since returns a time since which the node's server has not restarted. From then on, the node's data has only moved
// forward.
func (n *Node) Since() time.Time {
	if f := n.fresh.Load(); f != nil {
		return f.since
	}
	return time.Now()
}

// Lag returns about how old the node's data was when the node was last asked.
func (n *Node) Lag() time.Duration {
	if f := n.fresh.Load(); f != nil {
		return f.lag
	}
	return math.MaxInt64
}

// Follows reports whether the shard was on this timeline when the node was last asked. WAL positions of another
// timeline cannot be compared with the node's.
func (n *Node) Follows(timeline uint32) bool {
	f := n.fresh.Load()
	return f != nil && f.timeline == timeline
}

// Covers reports whether Fresh holds for the connection c. A replica that restarts may begin with older data than it
// had before, so a connection that was made after the node was last asked is not covered until the next look.
func (n *Node) Covers(c *Conn) bool {
	f := n.fresh.Load()
	return f != nil && c.born.Before(f.asked)
}

// answer is the result of asking a node.
type answer struct {
	inspect.Standing
	at    time.Time // before it was asked
	since time.Time // when the connection was made by which the node was asked
	err   error

	restored *RestoredError // its data is older than it was
	refusal  string         // what is to be logged of a refused login; "" for nothing new
}

// ask asks a node for its standing, over a connection that is kept. If that connection breaks, ask tries a new one
// once: an administrator may have ended only the old one.
func (n *Node) ask(ctx context.Context, cfg *WatchConfig) (a answer) {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	for again := true; ; again = false {
		a.at = time.Now()
		if n.conn == nil {
			n.conn, a.err = dialAlone(ctx, cfg.Dialer, Key{Address: n.Address(), Database: n.Database, User: cfg.User()})
			a.refusal += n.refusals.note(cfg.User(), a.err)
		}
		if a.err == nil {
			a.at = time.Now()
			a.Standing, a.err = inspect.AskStanding(ctx, n.conn.rowsPrepared)
		}
		if a.err == nil {
			a.since = n.conn.born
			return a
		}
		n.hangUp()
		if _, pooled := errors.AsType[*PoolerError](a.err); !again || pooled || ctx.Err() != nil {
			return a
		}
	}
}

// dialAlone makes a connection that belongs to no pool.
func dialAlone(ctx context.Context, dialer Dialer, key Key) (*Conn, error) {
	sc, err := dialer.Dial(ctx, key)
	if err != nil {
		return nil, err
	}
	return alone(sc), nil
}

func alone(sc *wire.ServerConn) *Conn {
	return &Conn{Stream: wire.NewStream(sc.Conn), Key: sc.Key, Params: sc.Params, Status: 'I', born: time.Now()}
}

func (n *Node) hangUp() {
	if n.conn != nil {
		n.conn.close()
		n.conn = nil
	}
}

// noteAnswer notes the result of asking the node. The caller holds the shard's mu.
func (n *Node) noteAnswer(a answer) {
	n.err = a.err
	suspect := n.suspect.Swap(false)
	if n.gone {
		n.hangUp()
		return
	}
	var refused *wire.Error
	heard := n.heard
	n.heard = a.at
	_, n.pooled = errors.AsType[*PoolerError](a.err)
	switch {
	case a.err == nil:
		if n.conn != nil && a.System == n.System && a.Replica && n.Replica {
			a.Timeline = max(a.Timeline, n.Timeline) // a replica does not report the timeline of its WAL receiver any more once the receiver has ended
		}
		n.noteReach(&a)
		n.Standing, n.asked, n.since, n.silent, n.mute = a.Standing, a.at, a.since, false, 0
	case errors.Is(a.err, os.ErrDeadlineExceeded), errors.Is(a.err, context.DeadlineExceeded):
		n.heard = heard
		n.mute++
		n.silent = n.silent || suspect || n.mute >= askTries
	case errors.As(a.err, &refused) && !unavailable(refused):
		n.mute = 0 // the node works and only refuses our login: its last answer holds
	default:
		n.heard = heard
		n.silent = true
	}
}

// unavailable reports whether a server that refuses a connection with e refuses every client.
func unavailable(e *wire.Error) bool {
	return e.Code == wire.CodeInvalidCatalogName || len(e.Code) == 5 && e.Code[:3] == "57P"
}

// drop closes the connection to a node that the map does not list any more. The caller holds the shard's mu.
func (n *Node) drop() {
	n.gone = true
	if n.asking.CompareAndSwap(false, true) { // else noteAnswer hangs up
		n.hangUp()
	}
}
