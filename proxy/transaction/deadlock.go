package transaction

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/proxy/backend"
	"shardproxy/topology"
	"shardproxy/topology/gossip"
)

// PostgreSQL ends deadlocks within one server. Of a deadlock over several servers, each server sees only a piece, without a cycle:
//
//	session 1 ─waits on shard a─► session 2 ─waits on shard b─► session 1
//
// So Deadlocks looks at a session that works with several shards and has had no answer for a while. Which processes keep the session waiting, what else do the
// sessions of those processes work with, and which processes keep those waiting? If that leads back to the session, twice, one session of the circle must give
// way: the one with the highest number, which all proxies find by themselves. A circle that one server sees whole is left to that server: it may end by a
// lock_timeout, or by a reordering of the lock queue.

const (
	// deadlockEvery is the least time that a session waits before it is checked. A deadlock ends after two to three times as long.
	deadlockEvery = 400 * time.Millisecond
	// Bounds of one look.
	deadlockSessions = 16
	deadlockHops     = 16
	deadlockTime     = 2 * time.Second
)

// WavesApplication is the application_name of connections on which a proxy of the previous release replays a transaction. These belong to no session, nor
// do the parts that they have prepared. So a session gives way if it waits for a lock, and keeps such a connection waiting.
const WavesApplication = "shardproxy: waves"

// Sessions are those of this proxy, by their numbers.
type Sessions interface {
	// Await waits until there are sessions. It gives false when ctx ends.
	Await(ctx context.Context) bool
	// AtSeveral returns the sessions that work with several shards and wait for an answer. The value of each is a number that changes with every
	// answer it gets.
	AtSeveral() map[uint32]uint64
	// Ties returns the sessions that use at least one of these server processes, each with all the processes that it uses.
	Ties(of []gossip.Process) []gossip.Tie
	// Tie returns the server processes that one session uses.
	Tie(session uint32) gossip.Tie
	// GiveWay cancels the statement that a session waits for, so that the other sessions of the deadlock can go on. It does nothing if the session has
	// got an answer since AtSeveral returned the number round for it.
	GiveWay(ctx context.Context, session uint32, round uint64)
}

// DeadlocksConfig has what Deadlocks needs.
type DeadlocksConfig struct {
	Sessions Sessions
	Others   func(ctx context.Context, of []gossip.Process) []gossip.Tie // is Ties of the other proxies; nil: there are none
	Service  *backend.Service
	Watch    *backend.Watch
	Snapshot func() *topology.Snapshot
	Log      *slog.Logger
}

// Deadlocks finds sessions that wait for each other on several servers, and has one of them give way.
type Deadlocks struct{ cfg DeadlocksConfig }

// NewDeadlocks makes Deadlocks that look for nothing before Run.
func NewDeadlocks(cfg DeadlocksConfig) *Deadlocks { return &Deadlocks{cfg} }

// Run looks for sessions of this proxy that are in deadlocks, until ctx ends.
func (d *Deadlocks) Run(ctx context.Context) error {
	var waiting, found map[uint32]uint64 // sessions at the last look: those that waited, and those that were the last of a circle
	for d.cfg.Sessions.Await(ctx) {
		if err := sleep.For(ctx, deadlockEvery); err != nil {
			return err
		}
		was := waiting
		waiting = d.cfg.Sessions.AtSeveral()
		suspects := slices.DeleteFunc(slices.Collect(maps.Keys(waiting)), func(session uint32) bool {
			round, there := was[session]
			return !there || round != waiting[session]
		})
		if len(suspects) == 0 {
			continue
		}
		rand.Shuffle(len(suspects), func(i, j int) { suspects[i], suspects[j] = suspects[j], suspects[i] })
		limited, cancel := context.WithTimeout(ctx, deadlockTime)
		w := d.waits()
		before := found
		found = make(map[uint32]uint64)
		for _, session := range suspects[:min(len(suspects), deadlockSessions)] {
			round := waiting[session]
			if !w.isLast(limited, session) && !w.holdsUpWaves(limited, session) {
				continue
			}
			found[session] = round
			if last, twice := before[session]; twice && last == round {
				d.cfg.Sessions.GiveWay(limited, session, round)
			}
		}
		cancel()
		w.log(ctx)
	}
	return ctx.Err()
}

// waits says which server process waits for which others. It covers the servers that were asked so far.
type waits struct {
	*Deadlocks
	snap *topology.Snapshot
	on   map[string]map[uint32][]uint32 // by server: the processes that keep one waiting
	ties map[gossip.Process]gossip.Tie
	errs map[string]error

	inWay map[gossip.Process]bool // the processes that keep WavesApplication waiting
}

func (d *Deadlocks) waits() *waits {
	return &waits{
		Deadlocks: d, snap: d.cfg.Snapshot(), on: map[string]map[uint32][]uint32{}, ties: map[gossip.Process]gossip.Tie{}, errs: map[string]error{},
		inWay: map[gossip.Process]bool{},
	}
}

// isLast reports whether a session is in a deadlock over several servers, and has the highest number of the sessions in it that work with several.
func (w *waits) isLast(ctx context.Context, session uint32) bool {
	start := w.cfg.Sessions.Tie(session)
	from := map[gossip.Process]uint32{}          // for each process: the highest session number on the path to it
	plain := map[gossip.Process]gossip.Process{} // for each process: the session's process that waits for it within one server, if any
	level := start.Processes
	for _, p := range level {
		from[p], plain[p] = start.Session, p
	}
	for range deadlockHops {
		var next []gossip.Process
		for _, p := range level {
			for _, pid := range w.blockers(ctx, p) {
				by := gossip.Process{Address: p.Address, PID: pid}
				if slices.Contains(start.Processes, by) {
					if from[p] == start.Session && plain[p] != by {
						return true
					}
					continue
				}
				if _, seen := from[by]; !seen && pid != 0 {
					from[by], plain[by] = from[p], plain[p]
					next = append(next, by)
				}
			}
		}
		level = w.tied(ctx, next, from)
		if len(level) == 0 {
			return false
		}
	}
	return false
}

// holdsUpWaves reports whether a session must give way to WavesApplication.
func (w *waits) holdsUpWaves(ctx context.Context, session uint32) bool {
	waits, inWay := false, false
	for _, p := range w.cfg.Sessions.Tie(session).Processes {
		waits = w.blockers(ctx, p) != nil || waits
		inWay = inWay || w.inWay[p]
	}
	return waits && inWay
}

// tied returns list with all other processes that the same sessions use.
func (w *waits) tied(ctx context.Context, list []gossip.Process, from map[gossip.Process]uint32) []gossip.Process {
	var unknown []gossip.Process
	for _, p := range list {
		if _, known := w.ties[p]; !known {
			unknown = append(unknown, p)
		}
	}
	if len(unknown) > 0 {
		ties := w.cfg.Sessions.Ties(unknown)
		if w.cfg.Others != nil {
			ties = append(ties, w.cfg.Others(ctx, unknown)...)
		}
		for _, p := range unknown {
			w.ties[p] = gossip.Tie{Processes: []gossip.Process{p}} // not of a proxy
		}
		for _, t := range ties {
			for _, p := range t.Processes {
				w.ties[p] = t
			}
		}
	}
	all := list
	for _, p := range list {
		t := w.ties[p]
		if len(t.Processes) > 1 {
			from[p] = max(from[p], t.Session)
		}
		for _, other := range t.Processes {
			if _, seen := from[other]; !seen {
				from[other] = from[p]
				all = append(all, other)
			}
		}
	}
	return all
}

// blockers returns the processes for which a process waits; 0 stands for a prepared transaction.
func (w *waits) blockers(ctx context.Context, p gossip.Process) []uint32 {
	on, asked := w.on[p.Address]
	if !asked {
		on = map[uint32][]uint32{}
		w.on[p.Address] = on
		if err := w.read(ctx, p.Address, on); err != nil {
			w.errs[p.Address] = err
		}
	}
	return on[p.PID]
}

// read asks a server that is the primary of some shard.
func (w *waits) read(ctx context.Context, address string, on map[uint32][]uint32) error {
	shard := slices.IndexFunc(w.snap.Shards, func(sh topology.Shard) bool { return w.cfg.Watch.Primary(&sh).Address() == address })
	if shard < 0 {
		return fmt.Errorf("no shard has its primary at %s", address)
	}
	return w.cfg.Service.On(ctx, &w.snap.Shards[shard], func(c *backend.Conn) error {
		rows, err := c.Rows(ctx, "SELECT DISTINCT l.pid, b, (SELECT application_name FROM pg_catalog.pg_stat_get_activity(l.pid))"+
			" FROM pg_catalog.pg_locks l, pg_catalog.unnest(pg_catalog.pg_blocking_pids(l.pid)) b WHERE NOT l.granted")
		for _, row := range rows {
			pid, _ := strconv.ParseUint(row[0], 10, 32) // PostgreSQL writes numbers
			by, _ := strconv.ParseUint(row[1], 10, 32)
			on[uint32(pid)] = append(on[uint32(pid)], uint32(by))
			if row[2] == WavesApplication {
				w.inWay[gossip.Process{Address: address, PID: uint32(by)}] = true
			}
		}
		return err
	})
}

func (w *waits) log(ctx context.Context) {
	for address, err := range w.errs {
		if ctx.Err() == nil {
			w.cfg.Log.Debug("a server was not asked for deadlocks", "server", address, "error", err)
		}
	}
}
