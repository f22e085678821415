package mover

import (
	"testing"

	"shardproxy/topology"
)

// TestNullKeysMove moves rows without a shard key, whose key hash is topology.NullKey, while they change.
func TestNullKeysMove(t *testing.T) {
	const schema = "CREATE TABLE orders (id int PRIMARY KEY, user_id int, total int)"
	orders := table1("public", "orders", "user_id", topology.KeyInt)
	w := newWorld(t, plainRole, schema, orders)
	w.exec(Source, "INSERT INTO orders SELECT i, nullif(i % 10, 0), i FROM generate_series(1, 200) i")
	w.copy(CopyOptions{})
	w.same()
	s := start(t, w.m, StreamOptions{})
	for _, sql := range []string{
		"INSERT INTO orders SELECT i, nullif(i % 10, 0), i FROM generate_series(201, 300) i",
		"UPDATE orders SET total = total + 1",
		"UPDATE orders SET user_id = NULL WHERE id % 7 = 0",
		"UPDATE orders SET user_id = id WHERE user_id IS NULL AND id % 3 = 0",
		"UPDATE orders SET id = -id WHERE user_id IS NULL AND id % 4 = 0",
		"DELETE FROM orders WHERE user_id IS NULL AND id % 5 = 0",
	} {
		w.exec(Source, sql)
		s.catchUp()
		if diff := w.difference(); diff != "" {
			t.Fatalf("after %s:\n%s", sql, diff)
		}
	}
	if n := w.one(Target, "SELECT count(*) FROM orders WHERE user_id IS NULL"); n == "0" {
		t.Errorf("%s rows without a key have moved", n)
	}
	checks, err := w.m.Verify(t.Context(), VerifyOptions{})
	if err != nil || len(checks) != 1 || checks[0].Rows[Source] != checks[0].Rows[Target] || len(checks[0].Differences) > 0 {
		t.Errorf("Verify = %+v, %v, want no difference", checks, err)
	}
	if err := s.stop(); err != nil {
		t.Error(err)
	}
	if err := w.m.Cleanup(t.Context(), Source, CleanupOptions{}); err != nil {
		t.Fatal(err)
	}
	if n := w.one(Source, "SELECT count(*) FROM orders WHERE user_id IS NULL"); n != "0" {
		t.Errorf("%s rows without a key are left on the source", n)
	}
}
