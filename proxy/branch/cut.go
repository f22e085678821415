package branch

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"shardproxy/internal/timelimit"
	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/parameters"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

// A cut is a set of snapshots on several shards in which each crossing, a transaction with rows on several shards, is whole or missing.
// Each shard counts the crossings that begin to commit.
// The snapshots are a cut if no count has changed since a moment, before the first snapshot, when no crossing was committing on that shard:
//
//	                 all shards have been quiet: the proxy remembers their counts
//	each shard       close the gate, wait for crossings ─────► take the snapshot, read the count, open the gate ──► equal on all?
//	                 ▲                                                                                                │ no
//	                 └────────────────────────────────────────────────────────────────────────────────────────────────┘
//
// The counts alone make the cut exact. The commit gate only keeps new crossings back, so that an attempt succeeds. See docs/decisions/0061-reads-take-a-cut.md.

// Cuts has the snapshots of several shards agree: those of one statement, and those of a transaction above READ COMMITTED.
type Cuts struct{ *parts }

// cutPatience outlasts the recovery of a crossing whose proxy has died or hangs.
const cutPatience = 30 * time.Second

var (
	readCrossings             = &backend.Statement{Name: backend.StatementPrefix + "crossings", SQL: fence.ReadCrossings}
	readCrossingsAndOpen      = &backend.Statement{Name: backend.StatementPrefix + "open_door", SQL: fence.ReadCrossingsAndOpen}
	awaitCrossings            = &backend.Statement{Name: backend.StatementPrefix + "await_calm", SQL: fence.AwaitCrossings}
	awaitCrossingsWithJournal = &backend.Statement{Name: backend.StatementPrefix + "await_calm_journal", SQL: fence.AwaitCrossingsWithJournal}
)

// Snapshotting says how branches take their snapshots. Each function adds messages to the output of the branch with that index.
type Snapshotting struct {
	Pin  func(i int) // takes the snapshot
	Undo func(i int) // ends it
	Run  func(i int) // reads from it, and ends it; may be nil

	// Missed follows an attempt that has failed, and may end the cut with an error. It may be nil.
	Missed func() error

	// Plain says that the statement reads by these snapshots alone: it waits for no row, and calls no code that takes newer ones.
	Plain bool

	// Lasts is about how long Run takes; 0 if that is not known, or if Run must not be repeated.
	// A brief Run leaves with the first attempt, which saves a round trip, and its rows are dropped if that attempt fails.
	Lasts time.Duration
}

// The more often the remembered counts have been right, the longer a Run may be that risks being in vain.
const (
	AlwaysBrief    = 5 * time.Millisecond
	briefPerStreak = AlwaysBrief / 8
	streakMax      = 128
)

// cut is the state of one call of Take.
type cut struct {
	*Cuts
	Snapshotting
	on             []*Branch
	endedCrossings []int64 // of each branch: the count of crossings at a moment when none was committing; 0: not known
	outside        []bool  // of each branch: it is in no transaction, and must get a new one for each attempt
	ahead          []int   // of each branch: how many answers it owes for Run
	brief          bool    // Run leaves with the attempt
	held           bool    // the shards have been asked for endedCrossings
}

// BindsEach reports whether each query takes its own snapshots, and these have to be a cut.
func (s *Cuts) BindsEach() bool { return s.reads.TakesCuts() && !s.tx.Snapshots.Kept }

// Take has branches take snapshots that are a cut. Afterwards they owe the answers for how.Run.
func (s *Cuts) Take(ctx context.Context, branches []*Branch, how Snapshotting) error {
	n := len(branches)
	c := cut{Cuts: s, Snapshotting: how, on: branches, endedCrossings: make([]int64, n), outside: make([]bool, n), ahead: make([]int, n)}
	streak := streakMax
	for i, b := range branches {
		b.Rows = nil
		if c.endedCrossings[i], c.outside[i] = b.endedCrossings, b.Synced && !b.Begun; b.Node == nil {
			count, right := c.remembered(i).Trusted()
			c.endedCrossings[i], streak = count, min(streak, right)
		} else if b.endedCrossings == 0 {
			return ErrNoCutOnReplica
		}
	}
	c.brief = how.Lasts > 0 && how.Lasts <= max(AlwaysBrief, time.Duration(streak)*briefPerStreak) && !c.onReplicas()
	if slices.Contains(c.endedCrossings, 0) { // there are recent crossings, which may reach any shard
		c.forgetCounts()
	}
	deadline := time.Now().Add(timelimit.Of(cutPatience))
	for {
		busy, err := c.awaitCrossings(ctx)
		for i := 0; i < len(branches) && err == nil && busy == nil; i++ { // the last attempt may have waited for a schema change that left a shard out
			err = s.set.Schema.awaitJournal(branches[i])
		}
		if err != nil {
			return err
		}
		if busy == nil {
			if whole, err := c.attempt(ctx); whole || err != nil {
				return err
			}
		} else if err := c.standBack(busy); err != nil {
			return err
		}
		if time.Now().After(deadline) {
			return wire.Errorf(wire.CodeCannotConnectNow, "a transaction over several shards is being committed, and does not end").
				WithHint("Try again; shardctl doctor names such transactions. SET %s = shard reads without waiting, but may show a part of one.",
					parameters.SnapshotSetting)
		}
		s.cluster.Stats.Cuts[cluster.CutRepeated].Add(1)
		if c.forgetCounts(); busy == nil && c.Missed != nil {
			if err := c.Missed(); err != nil {
				return cmp.Or(s.set.exchange(branches), err)
			}
		}
	}
}

// CountAfterRead returns a shard's count of crossings, all of which had ended, from after the statement's last snapshot there. 0: not known.
func (s *Cuts) CountAfterRead(shard topology.ShardID) int64 {
	if b := s.set.On(shard); b != nil {
		return b.cutAt
	}
	return 0
}

func (c *cut) onReplicas() bool {
	return slices.ContainsFunc(c.on, func(b *Branch) bool { return b.Node != nil })
}

// forgetCounts has the next attempt ask all primaries.
func (c *cut) forgetCounts() {
	for i, b := range c.on {
		if b.Node == nil {
			c.endedCrossings[i] = 0
		}
	}
}

// ErrNoCutOnReplica has the statement run on the primaries. A replica does not know of the crossings that it has yet to replay.
var ErrNoCutOnReplica = &attempt.ReplicaError{
	Err: wire.Errorf(wire.CodeSerializationFailure, "the replicas may show a part of a transaction over several shards").WithHint("Try again."),
}

// remembered returns what the proxy remembers of a branch's shard.
func (c *cut) remembered(i int) *cluster.EndedCrossings {
	return &c.reads.WrittenOn(c.on[i].Shard).EndedCrossings
}

// awaitCrossings waits until no crossing is committing on the shards whose counts are not known, and sets these counts.
// It returns a branch on which the wait timed out, or nil. A crossing that has passed one commit gate may reach another shard after that shard has answered.
// So the shards are asked a second time if one had to wait, or if an attempt behind closed gates has failed.
func (c *cut) awaitCrossings(ctx context.Context) (busy *Branch, err error) {
	var asked []int
	for i := range c.on {
		if c.endedCrossings[i] == 0 {
			asked = append(asked, i)
		}
	}
	if asked == nil {
		c.cluster.Stats.Cuts[cluster.CutQuiet].Add(1)
		return nil, nil
	}
	c.cluster.Stats.Cuts[cluster.CutHeld].Add(1)
	twice := c.held
	c.held = true
	question, applied := awaitCrossings, int64(0)
	if c.cluster.WorksInWaves() && c.cluster.Journal.Installed() {
		question = awaitCrossingsWithJournal
	}
	for round := 0; busy == nil && (round == 0 || round == 1 && twice); round++ {
		for _, i := range asked {
			c.ask(i, question, "t", strconv.Itoa(c.on[i].gateKey))
			c.endOutside(i)
		}
		rows, err := c.exchangeRows()
		for i, row := range rows {
			if row != nil {
				c.endedCrossings[i], c.on[i].gateKey, twice = int64(backend.ParseUint(row[0])), int(backend.ParseUint(row[1])), twice || row[2] == "t"
			}
			if len(row) > 3 {
				applied = max(applied, backend.ParseInt(row[3]))
			}
			if c.endedCrossings[i] == 0 {
				busy = c.on[i]
			}
		}
		if err != nil {
			return nil, err
		}
	}
	if applied > c.cluster.Journal.State().Head { // before other sessions rely on the counts
		if err := c.set.Schema.RefreshJournal(ctx); err != nil {
			return nil, err
		}
	}
	for _, i := range asked {
		c.remembered(i).Note(c.endedCrossings[i])
	}
	return busy, nil
}

// exchangeRows returns the row of each branch's last question, nil where none has come. It leaves the answers for Run unread, unless there is an error.
func (c *cut) exchangeRows() (rows [][]string, err error) {
	c.set.PushAll(c.on)
	for i := 0; i < len(c.on) && err == nil; i++ {
		err = c.on[i].ReceiveEach(c.ahead[i], nil)
	}
	if err != nil {
		defer c.out.Mute()()
		_ = c.dropRows()
	}
	for _, b := range c.on {
		rows = append(rows, b.LastRow())
	}
	return rows, err
}

// dropRows reads the answers for Run. The client gets only an error.
func (c *cut) dropRows() error {
	for _, b := range c.on {
		b.DropRows()
	}
	clear(c.ahead)
	return c.set.exchange(c.on)
}

// attempt takes the snapshots, and reports whether they are a cut. Otherwise it ends them.
func (c *cut) attempt(ctx context.Context) (whole bool, err error) {
	for i, b := range c.on {
		if c.Pin(i); b.Node == nil {
			c.askCount(i)
		}
		if c.brief {
			before := b.Owing()
			c.Run(i)
			c.ahead[i] = b.Owing() - before
		}
	}
	rows, err := c.exchangeRows()
	whole = true
	for i, row := range rows {
		if row == nil { // of a replica, or after an error
			continue
		}
		if c.on[i].gateKey = 0; int64(backend.ParseUint(row[0])) != c.endedCrossings[i] {
			whole = false
			c.remembered(i).Note(0)
		} else if !c.held {
			c.remembered(i).Confirm()
		}
	}
	if err == nil && whole {
		err = c.confirmOnPrimaries(ctx)
	}
	for i := 0; i < len(c.on) && err == nil; i++ {
		if whole && c.Plain && c.on[i].Node == nil {
			c.on[i].cutAt = c.endedCrossings[i]
		}
		switch {
		case !whole && c.brief:
			c.endOutside(i)
		case !whole:
			c.Undo(i)
			c.endOutside(i)
		case !c.brief && c.Run != nil:
			c.Run(i)
		}
	}
	if err == nil && !whole && c.brief {
		c.brief, err = false, c.dropRows()
	}
	return whole, err
}

// confirmOnPrimaries reads the counts for the branches of replicas.
// catchUp has read the earlier counts, while no crossing was committing, before it asked for the end of the WAL.
func (c *cut) confirmOnPrimaries(ctx context.Context) error {
	if !c.onReplicas() {
		return nil
	}
	asked := make([]*cluster.WALEndRequest, len(c.on))
	for i, b := range c.on {
		if to := c.client.RouteTo(b.Shard); b.Node != nil {
			asked[i] = to.Written.End.Ask(to.Pool, true)
		}
	}
	for i, b := range c.on {
		if end, err := c.reads.AwaitWALEnd(ctx, asked[i]); err != nil {
			return err
		} else if b.Node != nil && (end == nil || asked[i].EndedCrossings != c.endedCrossings[i]) {
			return ErrNoCutOnReplica
		}
	}
	return nil
}

// standBack opens the commit gates, and waits for a shard whose crossing is in doubt. Other crossings go on meanwhile.
func (c *cut) standBack(busy *Branch) error {
	for i, b := range c.on {
		if b.gateKey != 0 {
			c.askCount(i)
		}
		if b == busy {
			c.ask(i, awaitCrossings, "f", "0")
		}
		c.endOutside(i)
	}
	rows, err := c.exchangeRows()
	for i, row := range rows {
		if row != nil {
			c.on[i].gateKey = 0
		}
	}
	return err
}

// openCommitGates opens the commit gates that an error has left closed. No transaction is open.
func (s *Cuts) openCommitGates() {
	for _, b := range slices.Clone(s.set.All) {
		if b.gateKey != 0 && b.Synced && !b.Pending() {
			b.Ask(readCrossingsAndOpen, lane.BindTexts(strconv.Itoa(b.gateKey)))
			if b.Sync(); b.Receive() == nil {
				b.gateKey = 0
			}
		}
	}
}

func (c *cut) askCount(i int) {
	if gateKey := c.on[i].gateKey; gateKey != 0 {
		c.ask(i, readCrossingsAndOpen, strconv.Itoa(gateKey))
	} else {
		c.ask(i, readCrossings)
	}
}

func (c *cut) ask(i int, st *backend.Statement, params ...string) {
	c.on[i].AskBehind(st, lane.BindTexts(params...), lane.ExecuteHidden)
}

func (c *cut) endOutside(i int) {
	if c.outside[i] {
		c.on[i].Sync()
	}
}
