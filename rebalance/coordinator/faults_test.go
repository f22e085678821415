package coordinator

import (
	"context"
	"strings"
	"testing"
	"time"

	"shardproxy/rebalance"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
)

// loose returns a runner that does not run, for a move whose shards do not answer.
func (c *cluster) loose(t *testing.T, m rebalance.Move) *runner {
	t.Helper()
	r := newRunner(New(Config{
		Name: "p", Cluster: "c", Catalog: c.catalog, Keeper: c.keeper, Schema: func() *topology.Schema { return c.schema },
		DSN: func(topology.Node) string { return "host=127.0.0.1 port=1 user=nobody connect_timeout=1" }, Log: c.log(),
	}), catalog.Lease{}, m)
	t.Cleanup(r.cleanUp)
	return r
}

// TestMoveStreamEndsBeforeItIsTold checks that a stream counts as ended before the move gets StreamLost, so that a new one can begin then. It also
// checks that nothing waits for a stream that has never run.
func TestMoveStreamEndsBeforeItIsTold(t *testing.T) {
	c := newCluster(t)
	m := quarter(t)
	m.ID, m.State, m.Task, m.Seq, m.Flips = 1, rebalance.Verified, rebalance.TaskStreamBack, 7, 1
	r := c.loose(t, m)
	r.events = make(chan taken)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r.begin(ctx, rebalance.Stream{Seq: 0, Back: true})
	f := r.flow
	select {
	case <-f.over:
	case <-time.After(time.Minute):
		t.Fatal("the stream is not over before somebody has heard of it")
	}
	if err := f.catchUp(ctx, 1); err == nil {
		t.Error("a stream that never ran has caught up")
	}
	if e, is := (<-r.events).event.(rebalance.StreamLost); !is || e.Final {
		t.Errorf("the end of the stream is %+v", e)
	}
	r.begin(ctx, rebalance.Stream{Seq: 0, Back: true})
	if r.flow == f {
		t.Error("no other stream was begun")
	}
}

// TestMoveCopiesAfterAPause checks that a copy runs although the copy before it was suspended.
func TestMoveCopiesAfterAPause(t *testing.T) {
	c := newCluster(t)
	m := quarter(t)
	m.ID, m.State, m.Task, m.Seq = 1, rebalance.Copying, rebalance.TaskCopy, 7
	r := c.loose(t, m)
	r.worker.suspended.Store(true)
	r.begin(t.Context(), rebalance.Copy{Seq: 7})
	if r.worker.suspended.Load() {
		t.Error("the copy of a move that is not paused stands still")
	}
}

// TestMoveWhoseShardHasGone checks that a move ends if its shard is gone, or if its target may get no ranges.
func TestMoveWhoseShardHasGone(t *testing.T) {
	c := newCluster(t)
	defer c.coordinate("p1")()
	m := quarter(t)
	m.Target = "s9"
	id := c.add(m)
	c.await(id, rebalance.Aborted)
	if _, err := c.keeper.Apply(t.Context(), topology.SetShardState{Name: "s2", State: topology.ShardDraining}, catalog.Actor{User: "dba"}); err != nil {
		t.Fatal(err)
	}
	if m := c.await(c.add(quarter(t)), rebalance.Aborted); m.Cutovers != 0 {
		t.Errorf("clients were kept waiting %d times", m.Cutovers)
	}
}

// TestMoveIsGivenBackToADrainingShard checks that there is no hold, in which clients wait, if the map would refuse the flip.
func TestMoveIsGivenBackToADrainingShard(t *testing.T) {
	c := newCluster(t)
	m := quarter(t)
	m.ID, m.State, m.Task, m.Flips = 1, rebalance.Reversing, rebalance.TaskGrant, 1
	r := c.loose(t, m)
	for _, change := range []topology.Change{m.Change(), topology.SetShardState{Name: "s1", State: topology.ShardDraining}} {
		if _, err := c.keeper.Apply(t.Context(), change, catalog.Actor{User: "dba"}); err != nil {
			t.Fatal(err)
		}
	}
	if done, err := r.worker.grant(t.Context(), &m); err == nil {
		t.Errorf("epoch %d was granted", done.Epoch)
	}
}

// TestMoveIsPausedBeforeItBegan checks that an order to pause a move does not begin it.
func TestMoveIsPausedBeforeItBegan(t *testing.T) {
	c := newCluster(t)
	id := c.add(quarter(t))
	order, err := c.catalog.AddMoveOrder(t.Context(), id, rebalance.OrderPause.String(), catalog.Actor{User: "dba"})
	if err != nil {
		t.Fatal(err)
	}
	stop := c.coordinate("p1")
	defer stop()
	c.answered(order)
	if m := c.await(id, rebalance.Planned); m.Begun() || !m.Paused {
		t.Errorf("the move has begun: %t, it is paused: %t", m.Begun(), m.Paused)
	}
	c.order(id, rebalance.OrderResume)
	c.await(id, rebalance.Prepared)
	c.order(id, rebalance.OrderAbort)
	c.await(id, rebalance.Aborted)
	c.leftovers()
}

func (c *cluster) answered(order int64) {
	c.t.Helper()
	for end := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		answered, refusal, err := c.catalog.MoveOrderAnswer(c.t.Context(), order)
		if err != nil || refusal != "" || time.Now().After(end) {
			c.t.Fatalf("order %d: answered: %t, refused: %q, %v", order, answered, refusal, err)
		}
		if answered {
			return
		}
	}
}

// TestMoveOutlivesTheJournalAndATable changes the journal without the runner, as after a flip whose answer was lost, and drops a table. The
// coordinator must continue the move under the same lease, so that it can be aborted.
func TestMoveOutlivesTheJournalAndATable(t *testing.T) {
	c := newCluster(t)
	c.fill(500)
	defer c.coordinate("p1")()
	id := c.add(quarter(t))
	for end := time.Now().Add(time.Minute); len(c.keeper.Snapshot().Moving()) == 0 ||
		c.one(1, "SELECT epoch::text FROM shardproxy.fence") == "1"; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the move is not announced")
		}
	}
	blocker := c.pg.Connect(t, c.db[0]) // keeps the cutover from beginning; it has not written, so a new slot does not wait for it
	if _, err := blocker.Exec(t.Context(), "BEGIN; LOCK TABLE plans IN SHARE UPDATE EXCLUSIVE MODE"); err != nil {
		t.Fatal(err)
	}
	before := c.await(id, rebalance.Streaming)
	c.pg.Exec(t, c.catalogDB, "UPDATE shardproxy.moves SET rev = rev + 5")
	for i := range c.db {
		c.pg.Exec(t, c.db[i], "DROP TABLE notes")
	}
	c.order(id, rebalance.OrderAbort)
	after := c.await(id, rebalance.Aborted)
	if after.Token != before.Token {
		t.Errorf("the coordinator has changed: %d, then %d", before.Token, after.Token)
	}
	if n := c.one(1, "SELECT count(*)::text FROM users WHERE NOT shardproxy.owns(hashint8extended(user_id, 8816678312871386365))"); n != "0" {
		t.Errorf("%s copied users are left", n)
	}
}

// TestCutoverWaitsForOtherMovers checks that a cutover waits until another move has copied its piece, because of the lock of that copy. It must do so
// before clients wait.
func TestCutoverWaitsForOtherMovers(t *testing.T) {
	c := newCluster(t)
	c.fill(200)
	coordinator, stop := c.coordinator("p1")
	defer stop()
	id := c.add(quarter(t))
	other := c.pg.Connect(t, c.db[1])
	exec := func(sql string) {
		t.Helper()
		if _, err := other.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	until := func(what string, holds func(m *rebalance.Move) bool) {
		t.Helper()
		c.untilMove(coordinator, what, holds)
	}
	until("the target has its fence", func(m *rebalance.Move) bool { return m.Task == rebalance.TaskSettle })
	exec("SET application_name = 'shardproxy_move_c_7'; BEGIN; LOCK TABLE users IN ROW EXCLUSIVE MODE")
	until("it waits", func(m *rebalance.Move) bool {
		return strings.Contains(m.Error, "waits for shardproxy_move_c_7 on shard s2")
	})
	exec("ROLLBACK")
	if m := c.await(id, rebalance.Soak); m.Pause == 0 || m.PauseAll != m.Pause {
		t.Errorf("clients waited in vain: %v in all cutovers, %v in the last", m.PauseAll, m.Pause)
	}
}

// TestMoveTellsWhatItsSlotWaitsFor checks that the status of a move names the transactions for which a new replication
// slot waits: all that have written, in any table.
func TestMoveTellsWhatItsSlotWaitsFor(t *testing.T) {
	c := newCluster(t)
	c.fill(200)
	other := c.pg.Connect(t, c.db[0])
	if _, err := other.Exec(t.Context(), "SET application_name = 'nightly'; BEGIN; SELECT pg_current_xact_id()"); err != nil {
		t.Fatal(err)
	}
	coordinator, stop := c.coordinator("p1")
	defer stop()
	id := c.add(quarter(t))
	c.untilMove(coordinator, "the transaction is named", func(m *rebalance.Move) bool {
		return m.State == rebalance.Prepared && len(m.Blockers) == 1 && strings.HasPrefix(m.Blockers[0],
			"shard s1: ") && strings.Contains(m.Blockers[0], "nightly")
	})
	if _, err := other.Exec(t.Context(), "ROLLBACK"); err != nil {
		t.Fatal(err)
	}
	c.untilMove(coordinator, "the copy goes on, and nothing is named any more",
		func(m *rebalance.Move) bool { return m.State > rebalance.Prepared && len(m.Blockers) == 0 })
	c.await(id, rebalance.Soak)
}

// untilMove waits until the only move of a coordinator fits a condition.
func (c *cluster) untilMove(coordinator *Coordinator, what string, holds func(m *rebalance.Move) bool) {
	c.t.Helper()
	for end := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		list := coordinator.Own()
		if len(list) == 1 && holds(&list[0].Move) {
			return
		}
		if time.Now().After(end) {
			c.t.Fatalf("%s: %+v", what, list)
		}
	}
}

// TestCutoverIsGivenBackUnderALock begins a cutover while another session, such as a VACUUM, has a lock that is in its way.
// Clients may only wait for as long as the cutover's budget. Then the ranges must go back, although the lock is still there.
func TestCutoverIsGivenBackUnderALock(t *testing.T) {
	c := newCluster(t)
	c.fill(200)
	coordinator, stop := c.coordinator("p1")
	defer stop()
	// Neither blockersSQL nor moversSQL finds this lock, so the cutover begins.
	other := c.pg.Connect(t, c.db[0])
	if _, err := other.Exec(t.Context(), "SET application_name = 'shardproxy_move_c_7'"); err != nil {
		t.Fatal(err)
	}
	id := c.add(quarter(t))
	c.untilMove(coordinator, "the copy", func(m *rebalance.Move) bool { return m.State == rebalance.Copying || m.State == rebalance.Streaming })
	if _, err := other.Exec(t.Context(), "BEGIN; LOCK TABLE users IN SHARE MODE"); err != nil {
		t.Fatal(err)
	}
	c.untilMove(coordinator, "the cutover is given back", func(m *rebalance.Move) bool { return m.Cutovers > 0 && m.State == rebalance.Streaming })
	if _, err := other.Exec(t.Context(), "ROLLBACK"); err != nil {
		t.Fatal(err)
	}
	c.await(id, rebalance.Soak)
}
