package coordinator

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"shardproxy/rebalance"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
)

// fenced returns a runner that does not run, for a move between two shards with fences.
func (c *cluster) fenced(t *testing.T) *runner {
	t.Helper()
	m := quarter(t)
	m.ID = 1
	r := newRunner(New(Config{
		Name: "p", Cluster: "c", Catalog: c.catalog, Keeper: c.keeper, Schema: func() *topology.Schema { return c.schema }, DSN: c.dsn, Log: c.log(),
	}), catalog.Lease{}, m)
	t.Cleanup(r.cleanUp)
	if err := r.ensureMovers(); err != nil {
		t.Fatal(err)
	}
	for at := range rebalance.Side(2) {
		st, err := r.worker.owned(at)
		if err == nil {
			err = fence.Install(t.Context(), r.worker.on(at).query, st, r.worker.tables())
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return r
}

// begin opens another session on a shard, and begins a transaction there.
func (c *cluster) begin(shard int, sql string) *pgx.Conn {
	c.t.Helper()
	conn := c.on(shard).Connect(c.t, c.db[shard])
	if _, err := conn.Exec(c.t.Context(), "BEGIN; "+sql); err != nil {
		c.t.Fatal(err)
	}
	return conn
}

// TestPreparedFenceHasGone ends the sessions with the prepared changes of fences, and checks that the cutover makes the changes all the same. The change on the
// shard that gains ranges must still not wait for a writer, because that writer may wait for the end of the hold.
func TestPreparedFenceHasGone(t *testing.T) {
	c := newCluster(t)
	r := c.fenced(t)
	ctx, epoch := t.Context(), c.keeper.Snapshot().Epoch+2
	if err := r.worker.warm(ctx, rebalance.Source, epoch); err != nil {
		t.Fatal(err)
	}
	for at, p := range r.worker.fences {
		if _, err := p.side.query(ctx, "SET LOCAL idle_in_transaction_session_timeout = 1"); err != nil {
			t.Fatal(err)
		}
		c.until("the server has ended what is idle", func() bool {
			return c.one(at, "SELECT count(*)::text FROM pg_stat_activity WHERE datname = current_database() "+
				"AND state = 'idle in transaction' AND backend_xid IS NOT NULL") == "0"
		})
	}
	c.begin(1, "SET shardproxy.epoch = 1; INSERT INTO plans VALUES (1)")
	for at := range rebalance.Side(2) {
		if err := r.worker.fenceTo(ctx, at, at == rebalance.Target, epoch); err != nil {
			t.Errorf("%v: %v", at, err)
		}
		st, _, err := fence.Read(ctx, r.worker.on(at).query)
		if want, _ := r.worker.wanted(at, at == rebalance.Target, epoch); err != nil || st.Epoch != epoch ||
			len(st.Owned) != len(want.Owned) || st.Owned[0] != want.Owned[0] {
			t.Errorf("%v: %v, %v", at, st, err)
		}
	}
}

// TestHalfPreparedFences checks that if the change of one fence cannot be prepared, no prepared change is left on the other shard.
func TestHalfPreparedFences(t *testing.T) {
	c := newCluster(t)
	r := c.fenced(t)
	maker := c.begin(0, fence.Triggers(fence.Table{})[0])
	epoch := c.keeper.Snapshot().Epoch + 2
	if err := r.worker.warm(t.Context(), rebalance.Source, epoch); !errors.Is(err, fence.ErrBusy) {
		t.Errorf("beside one that makes a table: %v", err)
	}
	if r.worker.fences != [2]*prepared{} {
		t.Errorf("prepared: %v", r.worker.fences)
	}
	_ = maker.Close(context.Background())
	if err := r.worker.fenceTo(t.Context(), rebalance.Target, true, epoch); err != nil {
		t.Error(err)
	}
}
