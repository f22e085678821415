package fence

import (
	"testing"

	"shardproxy/internal/pgtest"
	"shardproxy/internal/sqlstate"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// TestNullKeys holds that rows without a shard key pass until they have a place, and that a fence keeps what it knows of that.
func TestNullKeys(t *testing.T) {
	server := pgtest.Shared(t)
	conn := server.Connect(t, server.CreateDatabase(t))
	query := inspect.Over(conn.PgConn())
	exec := func(want, sql string) {
		t.Helper()
		if _, err := query(t.Context(), sql); sqlstate.Of(err) != want {
			t.Fatalf("%s = %v, want SQLSTATE %q", sql, err, want)
		}
	}
	exec("", "CREATE TABLE guests (user_id int)")
	tables := []Table{{TableName: topology.TableName{Schema: "public", Name: "guests"}, Key: "user_id", KeyType: topology.KeyInt}}
	lower, upper := []topology.KeyRange{{End: topology.NullKey}}, []topology.KeyRange{{Start: topology.NullKey}}
	st := State{Shard: "s1", Epoch: 1, Owned: lower}
	if err := untilFree(func() error { return Install(t.Context(), query, st, tables) }); err != nil {
		t.Fatal(err)
	}
	const insert = "SET shardproxy.epoch = 9; INSERT INTO guests VALUES (NULL)"
	exec("", insert)
	st.PlacesNull = true
	if err := untilFree(func() error { return Install(t.Context(), query, st, tables) }); err != nil {
		t.Fatal(err)
	}
	exec("23514", insert)
	exec("23514", "DELETE FROM guests")
	for _, change := range []State{{Shard: "s1", Epoch: 2, Owned: upper}, {Shard: "s1", Epoch: 3, Owned: lower}} {
		if err := untilFree(func() error { return Set(t.Context(), query, change, tables) }); err != nil {
			t.Fatal(err)
		}
		if list, err := Check(t.Context(), query, change, tables); err != nil || len(list) > 0 {
			t.Errorf("Check at epoch %d = %v, %v, want no problem", change.Epoch, list, err)
		}
		exec(map[topology.Epoch]string{3: "23514"}[change.Epoch], insert)
	}
	if err := untilFree(func() error { return Raise(t.Context(), query, 4, tables) }); err != nil {
		t.Fatal(err)
	}
	exec("23514", insert)
}
