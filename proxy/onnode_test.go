package proxy

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"shardproxy/proxy/cluster"
	"shardproxy/topology/inspect"
)

// TestOnNode holds that nothing stays behind, also where the work is given up.
func TestOnNode(t *testing.T) {
	k := newKit(t)
	s := k.srv
	node := s.Snapshot().Shards[1].Nodes[0]
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() {
		done <- s.OnNode(ctx, node, func(query inspect.Query) error {
			rows, err := query(ctx, "SELECT current_database()")
			if err != nil || rows[0][0] != node.Database {
				return fmt.Errorf("%v, %w", rows, err)
			}
			if _, err := query(ctx, "SELECT 1/0"); err == nil {
				return errors.New("1/0 is no error")
			}
			_, err = query(ctx, "SELECT pg_sleep(60)")
			return err
		})
	}()
	waitFor(t, "the statement runs", func() bool { return k.running("pg_sleep(60)") == 1 })
	cancel()
	if err := <-done; err == nil || !strings.Contains(err.Error(), "timeout") {
		t.Errorf("%v", err)
	}
	waitFor(t, "the statement is cancelled", func() bool { return k.running("pg_sleep(60)") == 0 })
}

// TestMayOpen holds that the budget bounds the sessions, and that the proxy's own work comes on top.
func TestMayOpen(t *testing.T) {
	s := newKit(t, func(c *cluster.Config) { c.Pools.Max, c.Pools.Total = 10, 45 }).srv
	// Each shard also has three connections that sessions share.
	for shards, want := range map[int]int{1: 23 + 4 + 1, 2: 45 + 8 + 2, 3: 45 + 12 + 3, 100: 45 + 32 + 100} { // two roles: the superuser's and plain
		if got := s.MayOpen(shards); got != want {
			t.Errorf("%d shards: %d, want %d", shards, got, want)
		}
	}
}
