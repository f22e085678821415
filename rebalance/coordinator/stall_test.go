package coordinator

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/rebalance"
)

// TestStallsShowOnAnotherProxy puts one obstacle after the other in the way of a move, and asks a proxy that does not coordinate.
func TestStallsShowOnAnotherProxy(t *testing.T) {
	c := newCluster(t)
	c.fill(200)
	id := c.add(quarter(t))
	other := New(Config{Catalog: c.catalog})
	await := func(want string, holds func(got string) bool) {
		t.Helper()
		for end := time.Now().Add(5 * time.Minute); ; time.Sleep(100 * time.Millisecond) {
			stalls, err := other.Stalls(t.Context())
			if err == nil && strings.Contains(stalls[id], want) && (holds == nil || holds(stalls[id])) {
				t.Log("stalled:", stalls[id])
				return
			}
			if time.Now().After(end) {
				t.Fatalf("Stalls = %v, %v, want %q", stalls, err, want)
			}
		}
	}
	await("no proxy coordinates moves", nil)

	holder := c.pg.Connect(t, c.db[1])
	c.query(holder, "BEGIN; LOCK TABLE users IN SHARE MODE")
	leader, stop := c.coordinator("p1")
	defer stop()
	await("step preflight is repeated after failure", nil)
	c.query(holder, "ROLLBACK")

	c.pg.Exec(t, c.catalogDB, "ALTER DATABASE "+c.db[0]+" ALLOW_CONNECTIONS false")
	await("cannot use shard s1", func(string) bool { return leader.Stalled() == 1 })
	c.pg.Exec(t, c.catalogDB, "ALTER DATABASE "+c.db[0]+" ALLOW_CONNECTIONS true")
	c.await(id, rebalance.Soak)
	await("", func(got string) bool { return got == "" && leader.Stalled() == 0 })

	holder = c.pg.Connect(t, c.db[0])
	held := fmt.Sprintf("waits for a lock on shard s1: notes, held by pid %d, user", holder.PgConn().PID())
	c.query(holder, "BEGIN; LOCK TABLE notes IN SHARE MODE")
	c.order(id, rebalance.OrderFinish)
	await(held, nil)
	c.query(holder, "ROLLBACK")
	c.await(id, rebalance.Cleaned)
}

func TestStallsByTheReport(t *testing.T) {
	c := newCluster(t)
	id := c.add(quarter(t))
	lease, err := c.catalog.TakeLease(t.Context(), "p1", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		report []byte
		want   string
	}{
		{nil, "the coordinator, proxy p1, has not taken up the move yet"},
		{fmt.Appendf(nil, `[{"id": %d}]`, id), ""}, // of an older proxy
		{fmt.Appendf(nil, `[{"id": %d, "lease": %d}]`, id, 2*time.Hour), "the coordinator, proxy p1, has been silent"},
	} {
		renewed := c.catalog.RenewLease(t.Context(), lease, time.Hour, test.report)
		stalls, err := New(Config{Catalog: c.catalog}).Stalls(t.Context())
		if got, _, _ := strings.Cut(stalls[id], " for "); got != test.want || err != nil || renewed != nil {
			t.Errorf("Stalls after the report %s = %q, %v, want %q", test.report, got, errors.Join(renewed, err), test.want)
		}
	}
}

func TestStallByLostLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &runner{assignment: assignment{c: New(Config{})}}
		check := func(when string, m rebalance.Move, want bool) {
			if got := r.stall(&Status{Move: m}); (got != "") != want {
				t.Errorf("stall %s = %q, want a reason: %t", when, got, want)
			}
		}
		r.c.pace.noteLoss()
		check("after one loss", rebalance.Move{}, false)
		r.c.pace.noteLoss()
		check("after two losses", rebalance.Move{}, true)
		check("of a paused move", rebalance.Move{Paused: true}, false)
		_ = sleep.For(t.Context(), 2*leaseTimeMax)
		check("once the lease lasts", rebalance.Move{}, false)
	})
}
