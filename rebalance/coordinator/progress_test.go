package coordinator

import (
	"testing"
	"time"

	"shardproxy/rebalance"

	"github.com/google/go-cmp/cmp"
)

// TestStatusOfAnother asks a proxy for the status of moves that another proxy coordinates.
func TestStatusOfAnother(t *testing.T) {
	c := newCluster(t)
	leader := New(Config{Name: "leader", Catalog: c.catalog, Keeper: c.keeper, Log: c.log()})
	other := New(Config{Name: "other", Catalog: c.catalog, Keeper: c.keeper, Log: c.log()})
	lease, err := c.catalog.TakeLease(t.Context(), "leader", leaseTime)
	if err != nil {
		t.Fatal(err)
	}
	status := func(of *Coordinator) []Status {
		t.Helper()
		list, err := of.Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return list
	}
	if got := status(other); len(got) != 0 {
		t.Errorf("before anything was told: %+v", got)
	}
	r := newRunner(leader, lease, rebalance.Move{
		ID: 3, Rev: 5, State: rebalance.Copying, Source: "s1", Target: "s2", Rows: 100, Bytes: 2000,
		Task: rebalance.TaskCopy, Error: "it waits", Blockers: []string{"pid 1"}, Alarmed: true,
	})
	r.worker.chunks.Store(1)
	r.worker.chunksTotal.Store(4)
	r.worker.copyBegan.Store(time.Now().UnixNano())
	reason := "a replica lags"
	r.worker.lagging.Store(&reason)
	leader.runners[3] = r
	if err := c.catalog.RenewLease(t.Context(), lease, time.Hour, leader.progress(leaseTime)); err != nil {
		t.Fatal(err)
	}
	if got := status(leader); len(got) != 1 || got[0].Move.Source != "s1" {
		t.Errorf("the leader: %+v", got)
	}
	got := status(other)
	want := []Status{
		{
			Move: rebalance.Move{
				ID: 3, Rev: 5, Task: rebalance.TaskCopy, Error: "it waits", Blockers: []string{"pid 1"}, Alarmed: true, Rows: 100, Bytes: 2000,
			}, Remote: true, Lag: -1, Copied: 1, Chunks: 4, Throttle: reason, Stalled: "waits for pid 1",
		},
	}
	if len(got) == 1 && got[0].Copying > 0 {
		want[0].Copying = got[0].Copying
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("another one: %s", diff)
	}
}
