package catalog

import (
	"errors"
	"slices"
	"testing"
	"time"

	"shardproxy/topology"
	"shardproxy/topology/topologytest"

	"github.com/jackc/pgx/v5"
)

// TestCatalogKeepsAConnection checks that calls share a connection while Watch runs, and that they still work after the
// server has ended it, or after the catalog was restored.
func TestCatalogKeepsAConnection(t *testing.T) {
	c, conn, s := filledCatalog(t, topologytest.SmallContent())
	news := watchInto(t, c)
	await(t, news, "the first epoch", func(h heard) bool { return h.err == nil && h.epoch == 1 })
	open := func() []uint32 {
		t.Helper()
		const others = "SELECT pid::int8 FROM pg_stat_activity WHERE datname = current_database() " +
			"AND backend_type = 'client backend' AND pid <> pg_backend_pid() ORDER BY pid"
		rows, err := conn.Query(t.Context(), others)
		if err != nil {
			t.Fatal(err)
		}
		pids, err := pgx.CollectRows(rows, pgx.RowTo[uint32])
		if err != nil {
			t.Fatal(err)
		}
		return pids
	}
	loadCatalog(t, c)
	before := open()
	for end := time.Now().Add(time.Minute); len(before) > 2 && time.Now().Before(end); before = open() { // the connection of Init may not have ended yet
		time.Sleep(10 * time.Millisecond)
	}
	if len(before) != 2 {
		t.Errorf("%d connections are open, want that of the watch and that of calls", len(before))
	}
	l := takeLease(t, c, "p1")
	for range 5 {
		loadMoves(t, c, false)
		if err := c.RenewLease(t.Context(), l, leaseTest, nil); err != nil {
			t.Fatal(err)
		}
	}
	if after := open(); !slices.Equal(before, after) {
		t.Errorf("connections %v became %v", before, after)
	}

	if _, err := conn.Exec(t.Context(),
		"SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()"); err != nil {
		t.Fatal(err)
	}
	loadCatalog(t, c)

	if _, err := conn.Exec(t.Context(), "DROP SCHEMA shardproxy CASCADE"); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Load(t.Context()); !errors.Is(err, ErrMissing) {
		t.Errorf("Load without the schema: %v", err)
	}
	if _, err := c.Init(t.Context(), s, dba); err != nil {
		t.Fatal(err)
	}
	topologytest.SameContent(t, s, loadCatalog(t, c))
}

func TestCatalogTellsOfOrders(t *testing.T) {
	c, _, _ := filledCatalog(t, topologytest.SmallContent())
	news := watchInto(t, c)
	await(t, news, "the first epoch", func(h heard) bool { return h.err == nil && h.epoch == 1 })
	<-c.Ordered() // Watch says at its beginning that there may be orders
	moves := []topology.MoveRecord{record("a", "b", topology.KeyRange{Start: 0, End: 1})}
	if err := c.AddMoves(t.Context(), moves); err != nil {
		t.Fatal(err)
	}
	<-c.Ordered()
	if _, err := c.AddMoveOrder(t.Context(), moves[0].ID, "pause", dba); err != nil {
		t.Fatal(err)
	}
	<-c.Ordered()
}
