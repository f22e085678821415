package e2e

import (
	"slices"
	"sync/atomic"
	"testing"

	"shardproxy/e2e/history"
	"shardproxy/internal/pgtest"
)

// calmBook is a book for clients of the shared cluster, where nothing moves or fails.
func calmBook(t *testing.T) *book {
	t.Helper()
	b := newBook(&ledgerTest{
		faultCluster: &faultCluster{proxies: []*faultProxy{{name: "of the shared cluster"}}},
		seed:         pgtest.Seed(t), dsns: []string{proxyDSN}, lives: make([]atomic.Int64, 1),
	})
	t.Cleanup(func() {
		for _, text := range b.failed {
			t.Error(text)
		}
	})
	return b
}

// calmLists creates lists that end with the test.
func calmLists(t *testing.T, level history.Level) *lists {
	t.Helper()
	l, s := calmBook(t).newLists(t, "history", level), connect(t, proxyDSN)
	t.Cleanup(func() { s.mustf(t, "DROP TABLE %s", l.table) })
	return l
}

// connectedClient returns a client whose session ends with the test.
func (l *lists) connectedClient(t *testing.T, number int, settings string) *listClient {
	t.Helper()
	c := l.newClient(number, settings)
	if c.connect(t.Context()); c.conn == nil {
		t.Fatalf("%s cannot connect: %v", c.name, l.first)
	}
	t.Cleanup(func() { _ = c.conn.Conn().Close() })
	return c
}

// TestHistories runs the ledger's clients of lists without faults and without pauses, so that their transactions overlap more often.
func TestHistories(t *testing.T) {
	const clients = 4
	rounds := 500
	if testing.Short() {
		rounds = 60
	}
	for level := range history.Serializable + 1 {
		t.Run(level.String(), func(t *testing.T) {
			l := calmLists(t, level)
			for i := range clients {
				c := l.connectedClient(t, i, "")
				l.wg.Go(func() {
					for range rounds {
						c.transact(t.Context())
					}
				})
			}
			l.wg.Wait()
			l.check(t)
		})
	}
}

// TestHistoriesShowAnomalies proves that the clients and the checker together see an anomaly. Each script has one if every shard takes its own snapshot,
// and none by default.
func TestHistoriesShowAnomalies(t *testing.T) {
	a, b := int64(keyOn(t, needCluster(t), 0, 0)), int64(keyOn(t, cluster, 1, 0))
	ctx := t.Context()
	for _, test := range []struct {
		name   string
		level  history.Level
		want   history.Kind
		script func(one, two *listClient)
	}{
		{"read skew", history.RepeatableRead, history.FracturedRead, func(one, two *listClient) {
			one.begin(ctx, "BEGIN READ ONLY")
			one.readOne(ctx, a)
			two.begin(ctx, "BEGIN")
			two.append(ctx, a)
			two.append(ctx, b)
			two.end(ctx, "appends", "COMMIT")
			one.readOne(ctx, b)
			one.end(ctx, readOnlyKind, "COMMIT")
		}},
		{"write skew", history.Serializable, history.Cycle, func(one, two *listClient) {
			one.begin(ctx, "BEGIN")
			one.readOne(ctx, a)
			two.begin(ctx, "BEGIN")
			two.readOne(ctx, b)
			one.append(ctx, b)
			two.append(ctx, a)
			one.end(ctx, "appends", "COMMIT")
			two.end(ctx, "appends", "COMMIT")
		}},
		{"a single statement closes a cycle", history.Serializable, history.Cycle, func(one, two *listClient) {
			one.begin(ctx, "BEGIN")
			one.readOne(ctx, b)
			one.append(ctx, a)
			two.begin(ctx, "")
			two.append(ctx, b)
			two.end(ctx, "an append by itself", "")
			two.begin(ctx, "")
			two.read(ctx, 2, "SELECT user_id, numbers FROM %s WHERE user_id IN ($1, $2)", a, b)
			two.end(ctx, "a read by itself", "")
			one.end(ctx, "appends", "COMMIT")
		}},
	} {
		for _, snapshot := range []string{"shard", "exact"} {
			t.Run(test.name+"/"+snapshot, func(t *testing.T) {
				l, setting := calmLists(t, test.level), "-c shardproxy.snapshot="+snapshot
				test.script(l.connectedClient(t, 0, setting), l.connectedClient(t, 1, setting))
				if snapshot == "exact" {
					l.check(t)
				} else if got := l.anomalies(t); !slices.ContainsFunc(got, func(a history.Anomaly) bool { return a.Kind == test.want }) {
					t.Errorf("anomalies = %v, want: %s", got, test.want)
				}
			})
		}
	}
}
