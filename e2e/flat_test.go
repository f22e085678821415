package e2e

import (
	"fmt"
	"strings"
	"testing"

	"shardproxy/e2e/flat"
)

// TestFlatCost checks that everyday statements reach a few shards of many.
func TestFlatCost(t *testing.T) {
	needCluster(t)
	shards := 32
	if testing.Short() {
		shards = 12
	}
	costs, err := flat.Measure(t.Context(), proxyBin, shards)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range costs {
		var executed strings.Builder
		for _, s := range c.Executed {
			fmt.Fprintf(&executed, "\n%3d %.200s", s.Shard, s.Text)
		}
		if c.Reached == 0 || c.Reached > c.ShardsMax {
			t.Errorf("%s reaches %d of %d shards, want 1 to %d:%s", c.Name, c.Reached, shards, c.ShardsMax, &executed)
		} else if c.StatementsMax > 0 && len(c.Executed) > c.StatementsMax {
			t.Errorf("%s is %d statements, want at most %d:%s", c.Name, len(c.Executed), c.StatementsMax, &executed)
		}
	}
}
