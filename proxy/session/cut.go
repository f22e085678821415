package session

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"shardproxy/internal/timelimit"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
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

const snapshotSetting = "shardproxy.snapshot"

// cutPatience outlasts the recovery of a crossing whose proxy has died or hangs.
const cutPatience = 30 * time.Second

var (
	readCrossings             = &backend.Statement{Name: backend.StatementPrefix + "crossings", SQL: fence.ReadCrossings}
	readCrossingsAndOpen      = &backend.Statement{Name: backend.StatementPrefix + "open_door", SQL: fence.ReadCrossingsAndOpen}
	awaitCrossings            = &backend.Statement{Name: backend.StatementPrefix + "await_calm", SQL: fence.AwaitCrossings}
	awaitCrossingsWithJournal = &backend.Statement{Name: backend.StatementPrefix + "await_calm_journal", SQL: fence.AwaitCrossingsWithJournal}
)

// takesCuts reports whether the current statement has to see crossings whole. A read mode that allows old rows does without.
func (s *parameters) takesCuts() bool {
	return !s.ownSnapshots && s.bound == unbound && s.cluster.Snapshot().Schema.Levels.Installed >= topology.LevelCuts &&
		(s.reads.now.From == topology.ReadUnset || s.reads.now.From == topology.ReadExact)
}

// checkSnapshotSetting returns an error for a value that snapshotSetting cannot have.
func checkSnapshotSetting(value string) *wire.Error {
	if value == "exact" || value == "shard" {
		return nil
	}
	return wire.Errorf(wire.CodeInvalidParameterValue, "invalid value for parameter \"%s\": \"%s\"", snapshotSetting, value).
		WithHint("Available values: exact, shard.")
}

// snapshotting says how lanes take their snapshots. Each function adds messages to the output of the lane with that index.
type snapshotting struct {
	pin  func(i int) // takes the snapshot
	undo func(i int) // ends it
	run  func(i int) // reads from it, and ends it; may be nil

	// missed follows an attempt that has failed, and may end the cut with an error. It may be nil.
	missed func() error

	// brief says that run takes little time. It then leaves with the first attempt, which saves a round trip, and its rows are dropped if that fails.
	brief bool
}

// cut is the state of one call of takeCut.
type cut struct {
	*backends
	snapshotting
	on             []*lane
	endedCrossings []int64 // of each lane: the count of crossings at a moment when none was committing; 0: not known
	outside        []bool  // of each lane: it is in no transaction, and must get a new one for each attempt
	ahead          []int   // of each lane: how many answers it owes for run
}

// takeCut has lanes take snapshots that are a cut. Afterwards they owe the answers for how.run.
func (s *backends) takeCut(ctx context.Context, lanes []*lane, how snapshotting) error {
	n := len(lanes)
	c := cut{backends: s, snapshotting: how, on: lanes, endedCrossings: make([]int64, n), outside: make([]bool, n), ahead: make([]int, n)}
	for i, l := range lanes {
		c.brief = c.brief && l.node == nil
		l.rows = nil
		if c.endedCrossings[i], c.outside[i] = l.endedCrossings, l.synced && !l.begun; l.node == nil {
			c.endedCrossings[i] = c.remembered(i).Trusted()
		} else if l.endedCrossings == 0 {
			return errNoCutOnReplica
		}
	}
	if slices.Contains(c.endedCrossings, 0) { // there are recent crossings, which may reach any shard
		c.forgetCounts()
	}
	deadline := time.Now().Add(timelimit.Of(cutPatience))
	for again := false; ; again = true {
		busy, err := c.awaitCrossings(ctx, again)
		for i := 0; i < len(lanes) && err == nil && busy == nil; i++ { // the last attempt may have waited for a schema change that left a shard out
			err = s.awaitJournal(lanes[i])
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
					snapshotSetting)
		}
		s.cluster.Stats.Cuts[cluster.CutRepeated].Add(1)
		if c.forgetCounts(); busy == nil && c.missed != nil {
			if err := c.missed(); err != nil {
				return cmp.Or(s.answers.exchange(lanes), err)
			}
		}
	}
}

// forgetCounts has the next attempt ask all primaries.
func (c *cut) forgetCounts() {
	for i, l := range c.on {
		if l.node == nil {
			c.endedCrossings[i] = 0
		}
	}
}

// errNoCutOnReplica has the statement run on the primaries. A replica does not know of the crossings that it has yet to replay.
var errNoCutOnReplica = &replicaError{
	wire.Errorf(wire.CodeSerializationFailure, "the replicas may show a part of a transaction over several shards").WithHint("Try again."),
}

// remembered returns what the proxy remembers of a lane's shard.
func (c *cut) remembered(i int) *cluster.EndedCrossings {
	return &c.replicas.writtenOn(c.on[i].shard).EndedCrossings
}

// awaitCrossings waits until no crossing is committing on the shards whose counts are not known, and sets these counts.
// It returns a lane on which the wait timed out, or nil. A crossing that has passed one commit gate may reach another shard after that shard has answered.
// So the shards are asked a second time if one had to wait, or if twice is set.
func (c *cut) awaitCrossings(ctx context.Context, twice bool) (busy *lane, err error) {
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
	question, applied := awaitCrossings, int64(0)
	if c.cluster.WorksInWaves() && c.cluster.Journal.Installed() {
		question = awaitCrossingsWithJournal
	}
	for round := 0; busy == nil && (round == 0 || round == 1 && twice); round++ {
		for _, i := range asked {
			c.ask(i, question, "t", strconv.Itoa(c.on[i].gateKey))
			c.endOutside(i)
		}
		rows, err := c.exchange()
		for i, row := range rows {
			if row != nil {
				c.endedCrossings[i], c.on[i].gateKey, twice = int64(parseUint(row[0])), int(parseUint(row[1])), twice || row[2] == "t"
			}
			if len(row) > 3 {
				applied = max(applied, parseInt(row[3]))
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
		if err := c.refreshJournal(ctx); err != nil {
			return nil, err
		}
	}
	for _, i := range asked {
		c.remembered(i).Note(c.endedCrossings[i])
	}
	return busy, nil
}

// exchange returns the row of each lane's last question, nil where none has come. It leaves the answers for run unread, unless there is an error.
func (c *cut) exchange() (rows [][]string, err error) {
	c.answers.pushAll(c.on)
	for i := 0; i < len(c.on) && err == nil; i++ {
		err = c.answers.receiveEach(c.on[i], c.ahead[i], nil)
	}
	if err != nil {
		muted := c.stmt.attempt.muted
		c.stmt.attempt.muted = true
		_ = c.dropRows()
		c.stmt.attempt.muted = muted
	}
	for _, l := range c.on {
		rows = append(rows, l.lastRow())
	}
	return rows, err
}

// dropRows reads the answers for run. The client gets only an error.
func (c *cut) dropRows() error {
	for _, l := range c.on {
		l.buffers = nil
		for i := l.next; i < len(l.expect); i++ {
			switch l.expect[i] {
			case executeTag:
				l.expect[i] = executeCollect
			case describeRows:
				l.expect[i] = describeCompared
			}
		}
	}
	clear(c.ahead)
	return c.answers.exchange(c.on)
}

// attempt takes the snapshots, and reports whether they are a cut. Otherwise it ends them.
func (c *cut) attempt(ctx context.Context) (whole bool, err error) {
	for i, l := range c.on {
		if c.pin(i); l.node == nil {
			c.askCount(i)
		}
		if c.brief {
			owed := len(l.expect)
			c.run(i)
			c.ahead[i] = len(l.expect) - owed
		}
	}
	rows, err := c.exchange()
	whole = true
	for i, row := range rows {
		if row == nil { // of a replica, or after an error
			continue
		}
		if c.on[i].gateKey = 0; int64(parseUint(row[0])) != c.endedCrossings[i] {
			whole = false
			c.remembered(i).Note(0)
		}
	}
	if err == nil && whole {
		err = c.confirmOnPrimaries(ctx)
	}
	for i := 0; i < len(c.on) && err == nil; i++ {
		switch {
		case !whole && c.brief:
			c.endOutside(i)
		case !whole:
			c.undo(i)
			c.endOutside(i)
		case !c.brief && c.run != nil:
			c.run(i)
		}
	}
	if err == nil && !whole && c.brief {
		c.brief, err = false, c.dropRows()
	}
	return whole, err
}

// confirmOnPrimaries reads the counts for the lanes of replicas.
// catchUp has read the earlier counts, while no crossing was committing, before it asked for the end of the WAL.
func (c *cut) confirmOnPrimaries(ctx context.Context) error {
	if !slices.ContainsFunc(c.on, func(l *lane) bool { return l.node != nil }) {
		return nil
	}
	asked := make([]*cluster.WALEndRequest, len(c.on))
	for i, l := range c.on {
		if to := c.routeTo(l.shard); l.node != nil {
			asked[i] = to.Written.End.Ask(to.Pool, true)
		}
	}
	for i, l := range c.on {
		if end, err := c.replicas.awaitWALEnd(ctx, asked[i]); err != nil {
			return err
		} else if l.node != nil && (end == nil || asked[i].EndedCrossings != c.endedCrossings[i]) {
			return errNoCutOnReplica
		}
	}
	return nil
}

// standBack opens the commit gates, and waits for a shard whose crossing is in doubt. Other crossings go on meanwhile.
func (c *cut) standBack(busy *lane) error {
	for i, l := range c.on {
		if l.gateKey != 0 {
			c.askCount(i)
		}
		if l == busy {
			c.ask(i, awaitCrossings, "f", "0")
		}
		c.endOutside(i)
	}
	rows, err := c.exchange()
	for i, row := range rows {
		if row != nil {
			c.on[i].gateKey = 0
		}
	}
	return err
}

// openCommitGates opens the commit gates that an error has left closed. No transaction is open.
func (s *control) openCommitGates() {
	for _, l := range slices.Clone(s.lanes) {
		if l.gateKey != 0 && l.synced && !l.pending() {
			s.answers.ask(l, readCrossingsAndOpen, bindTexts(strconv.Itoa(l.gateKey)))
			if l.sync(); s.answers.receive(l) == nil {
				l.gateKey = 0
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
	c.answers.askBehind(c.on[i], st, bindTexts(params...), executeHidden)
}

func (c *cut) endOutside(i int) {
	if c.outside[i] {
		c.on[i].sync()
	}
}
