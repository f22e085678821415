package proxy

import (
	"context"
	"testing"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/topology"
)

// TestHoldersApart has two transactions hold a table: only the first one does, and the second cannot end that.
func TestHoldersApart(t *testing.T) {
	k := newKit(t)
	table := topology.TableName{Schema: "public", Name: "t"}
	first, second := k.srv.NewTableHold(table), k.srv.NewTableHold(table)
	for _, hold := range []topology.TableHold{topology.HoldWrites, topology.HoldAll} {
		if err := first.Renew(t.Context(), hold); err != nil {
			t.Fatal(err)
		}
		if err := second.Renew(t.Context(), topology.HoldAll); err == nil {
			t.Error("a second transaction holds the table, too")
		}
		if over, _ := second.Release(t.Context()); !over || k.srv.Snapshot().Schema.Held[table] != hold {
			t.Errorf("behind the end of the second hold, the table has hold %d, want %d", k.srv.Snapshot().Schema.Held[table], hold)
		}
	}
	if over, err := first.Release(t.Context()); !over || k.srv.Snapshot().Schema.Held != nil {
		t.Errorf("behind the end of the hold, these are held: %v, %v", k.srv.Snapshot().Schema.Held, err)
	}
}

// TestHoldOfTheDead has a proxy die that holds a table. Another one ends the hold when it has not been renewed for long enough, and those who wait go on.
func TestHoldOfTheDead(t *testing.T) {
	var proxies []*kit
	share := func(c *cluster.Config) {
		c.SetRule = func(_ context.Context, change func(*topology.KeyRules) topology.SetTable) error {
			now := proxies[0].srv.Snapshot()
			next, err := now.Apply(change(&now.Rules))
			if err != nil {
				return err
			}
			for _, k := range proxies {
				k.srv.Publish(next)
			}
			return nil
		}
	}
	k := placing(t, share)
	other := k.beside(share)
	proxies = []*kit{k, other}
	table := topology.TableName{Schema: "public", Name: "orders"}
	dead := k.srv.NewTableHold(table)
	watch := other.srv.NewHoldWatch()
	now := time.Now()
	look := func(after time.Duration) {
		now = now.Add(after)
		watch.EndStale(t.Context(), now)
	}
	for _, hold := range []topology.TableHold{topology.HoldWrites, topology.HoldAll} { // it is renewed once
		if err := dead.Renew(t.Context(), hold); err != nil {
			t.Fatal(err)
		}
		look(topology.TableHoldTime * 3 / 4)
	}
	waiting := other.connect().ask("SELECT count(*) FROM orders")
	look(topology.TableHoldTime * 3 / 4)
	if got := other.srv.Snapshot().Schema.Held[table]; got != topology.HoldAll || len(waiting) > 0 {
		t.Errorf("the table has hold %d before the proxy is taken for dead, and %d answers have come", got, len(waiting))
	}
	look(topology.TableHoldTime / 4)
	if got := <-waiting; got != "T D:100 C:SELECT 1 Z:I" {
		t.Errorf("who has waited got %s", got)
	}
	if rules := k.srv.Snapshot().Rules; rules.Holds() || len(rules.Explicit) > 0 {
		t.Errorf("the rules are %v, want none", rules.Explicit)
	}
}
