package coordinator

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"shardproxy/internal/pgtest"
	"shardproxy/rebalance"
	"shardproxy/rebalance/mover"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
)

// replicated is a server with a synchronous replica, which has all acknowledged commits.
func replicated(t *testing.T) *pgtest.Server {
	t.Helper()
	return pgtest.Start(t, pgtest.Options{Settings: map[string]string{"synchronous_commit": "on"}})
}

// standby gives a shard a synchronous replica. synchronous_standby_names has the name of the replica: with '*', the stream
// of a mover would count as a replica, too.
func (c *cluster) standby(shard int) topology.Node {
	c.t.Helper()
	of := c.on(shard)
	replica := of.Replica(c.t, pgtest.Options{Settings: map[string]string{"synchronous_commit": "on"}})
	conn := of.Connect(c.t, "postgres")
	var name string
	c.until("the replica streams", func() bool {
		return conn.QueryRow(c.t.Context(), "SELECT application_name FROM pg_stat_replication WHERE application_name LIKE 'replica%'").Scan(&name) == nil
	})
	of.Exec(c.t, "postgres", "ALTER SYSTEM SET synchronous_standby_names = "+name)
	of.Exec(c.t, "postgres", "SELECT pg_reload_conf()")
	c.until("the replica is synchronous", func() bool {
		var state string
		row := conn.QueryRow(c.t.Context(), "SELECT sync_state FROM pg_stat_replication WHERE application_name = $1", name)
		return row.Scan(&state) == nil && state == "sync"
	})
	node := topology.Node{Host: replica.Host, Port: replica.Port, Database: c.db[shard], Role: topology.Replica}
	c.servers.Store(node.Port, replica)
	c.apply(topology.AddNode{Shard: fmt.Sprintf("s%d", shard+1), Node: node})
	return node
}

// failover kills the primary of a shard, promotes the replica, and tells the map, as an operator does.
func (c *cluster) failover(shard int, to topology.Node) {
	c.t.Helper()
	if err := c.on(shard).Kill(); err != nil {
		c.t.Fatal(err)
	}
	c.server(to).Exec(c.t, "postgres", "SELECT pg_promote()")
	c.apply(topology.SetPrimary{Shard: fmt.Sprintf("s%d", shard+1), Node: to})
}

// apply changes the map as an operator does. It tries again if a move has changed the map at the same time.
func (c *cluster) apply(change topology.Change) {
	c.t.Helper()
	for tries := 0; ; tries++ {
		_, err := c.keeper.Apply(c.t.Context(), change, catalog.Actor{User: "dba"})
		if err == nil {
			return
		}
		if tries == 20 {
			c.t.Fatal(err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

func (c *cluster) until(what string, is func() bool) {
	c.t.Helper()
	for end := time.Now().Add(time.Minute); !is(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			c.t.Fatalf("it does not come to this: %s", what)
		}
	}
}

// move reads a move from the journal.
func (c *cluster) move(id int64) (m rebalance.Move) {
	c.t.Helper()
	records, err := c.catalog.LoadMoves(c.t.Context(), true)
	if err != nil {
		c.t.Fatal(err)
	}
	for _, r := range records {
		if r.ID == id {
			if m, err = rebalance.FromRecord(r); err != nil {
				c.t.Fatal(err)
			}
		}
	}
	return m
}

// busy holds a lock that keeps the change of a shard's fence waiting, until release is called. lookForBlockers does not find this lock.
func (c *cluster) busy(shard int) (release func()) {
	c.t.Helper()
	config, err := pgx.ParseConfig(c.on(shard).DSN(c.db[shard]))
	if err != nil {
		c.t.Fatal(err)
	}
	config.RuntimeParams["application_name"] = mover.NamePrefix + "test"
	conn, err := pgx.ConnectConfig(c.t.Context(), config)
	if err == nil {
		_, err = conn.Exec(c.t.Context(), "BEGIN; LOCK TABLE users IN ROW SHARE MODE")
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return sync.OnceFunc(func() { _ = conn.Close(context.Background()) })
}

// TestMoveSurvivesFailovers kills the primary of one side again and again while rows move and clients write. Before the flip, the copy must begin
// anew. After it, the ranges must stay where they are, without a way back. No acknowledged write may be lost, and the move must leave nothing.
func TestMoveSurvivesFailovers(t *testing.T) {
	for side := range rebalance.Side(2) {
		t.Run(side.String(), func(t *testing.T) {
			t.Parallel()
			failovers(t, side)
		})
	}
}

func failovers(t *testing.T, side rebalance.Side) {
	on := [2]*pgtest.Server{pgtest.Shared(t), pgtest.Shared(t)}
	on[side] = replicated(t)
	c := newClusterOn(t, on)
	c.fill(2000)
	shard := int(side)
	next := c.standby(shard)
	w := c.write()
	defer c.coordinate("p1")()
	id := c.add(quarter(t))
	c.await(id, rebalance.Prepared)
	c.order(id, rebalance.OrderPause) // the copy begins, and is then paused
	c.await(id, rebalance.Copying)
	again := func(then func()) {
		t.Helper()
		before := c.move(id)
		c.failover(shard, next)
		then()
		c.until("the copy begins anew", func() bool { return c.move(id).Attempt > before.Attempt })
		next = c.standby(shard)
	}
	again(func() {})

	blocker := pgtest.Shared(t).Connect(t, c.db[side.Other()]) // keeps the cutover from beginning
	if _, err := blocker.Exec(t.Context(), "BEGIN; LOCK TABLE plans IN SHARE UPDATE EXCLUSIVE MODE"); err != nil {
		t.Fatal(err)
	}
	c.order(id, rebalance.OrderResume)
	c.await(id, rebalance.Streaming)
	again(func() {})

	c.await(id, rebalance.Streaming)
	release := c.busy(0) // lets the cutover begin, but not end
	defer release()
	if _, err := blocker.Exec(t.Context(), "ROLLBACK"); err != nil {
		t.Fatal(err)
	}
	c.await(id, rebalance.Hold)
	again(release)

	c.await(id, rebalance.Soak)
	c.failover(shard, next)
	c.until("the way back is given up, and the fence is as it must be", func() bool {
		m := c.move(id)
		return m.State == rebalance.Soak && m.ReverseLost && m.Alarmed && m.Refence == [2]bool{}
	})
	next = c.standby(shard)
	c.order(id, rebalance.OrderFinish)
	c.await(id, rebalance.Cleaning)
	c.failover(shard, next)
	if m := c.await(id, rebalance.Cleaned); m.Primaries[side].Timeline != 6 {
		t.Errorf("primaries: %+v", m.Primaries)
	}
	w.check()
	c.leftovers()
}

// TestMoveOutlivesARestart checks that a server that was restarted after a crash does not count as another server.
func TestMoveOutlivesARestart(t *testing.T) {
	on := [2]*pgtest.Server{replicated(t), pgtest.Shared(t)}
	c := newClusterOn(t, on)
	c.fill(2000)
	defer c.coordinate("p1")()
	id := c.add(quarter(t))
	c.await(id, rebalance.Soak)
	if err := on[0].Kill(); err != nil {
		t.Fatal(err)
	}
	if err := on[0].Restart(); err != nil {
		t.Fatal(err)
	}
	c.order(id, rebalance.OrderReverse)
	if m := c.await(id, rebalance.Reversed); m.ReverseLost || m.Attempt != 1 {
		t.Errorf("the restart was taken for a failover: %+v", m)
	}
	c.leftovers()
}

// TestMoveForgetsAnOldError: the error of the stream back is shown while the new owner is down, and no longer.
func TestMoveForgetsAnOldError(t *testing.T) {
	on := [2]*pgtest.Server{pgtest.Shared(t), replicated(t)}
	c := newClusterOn(t, on)
	coordinator, stop := c.coordinator("p1")
	defer stop()
	id := c.add(quarter(t))
	c.await(id, rebalance.Soak)
	c.untilMove(coordinator, "it soaks", func(m *rebalance.Move) bool { return m.Task == rebalance.TaskSoak })
	if err := on[1].Kill(); err != nil {
		t.Fatal(err)
	}
	c.untilMove(coordinator, "it shows an error", func(m *rebalance.Move) bool { return m.Error != "" })
	if err := on[1].Restart(); err != nil {
		t.Fatal(err)
	}
	c.untilMove(coordinator, "the error has gone", func(m *rebalance.Move) bool { return m.State == rebalance.Soak && m.Error == "" })
	c.order(id, rebalance.OrderFinish)
	c.await(id, rebalance.Cleaned)
}

// TestMoveIsVerifiedOnTheWayBack ends the coordinator as soon as the ranges are back. The next one must still compare both sides, although it only has the
// journal.
func TestMoveIsVerifiedOnTheWayBack(t *testing.T) {
	c := newCluster(t)
	c.fill(2000)
	w := c.write()
	stop := c.coordinate("p1")
	id := c.add(quarter(t))
	c.await(id, rebalance.Soak)
	c.order(id, rebalance.OrderReverse)
	c.until("the ranges are back", func() bool { return c.move(id).Flips == 2 })
	stop()
	at := c.move(id)
	defer c.coordinate("p2")()
	m := c.await(id, rebalance.Reversed)
	if m.Unverified || m.Alarmed {
		t.Errorf("it was not compared: %+v", m)
	}
	t.Logf("the first coordinator has ended in %v", &at)
	w.check()
	c.leftovers()
}
