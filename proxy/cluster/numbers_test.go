package cluster

import (
	"testing"
	"time"
)

// TestBatchSize: only a busy proxy pauses, and never for more requests than the shards make useful.
func TestBatchSize(t *testing.T) {
	for _, c := range []struct{ busy, shards, want int }{{1, 64, 0}, {15, 64, 1}, {64, 64, 8}, {512, 64, 64}, {512, 4, 16}, {100_000, 1000, batchMax}} {
		var gauge loadGauge
		start := time.Unix(0, 0)
		gauge.read(start, 0)
		busy := gauge.read(start.Add(time.Second), int64(c.busy)*int64(time.Second))
		if got := batchSize(busy, c.shards); got != c.want {
			t.Errorf("batch for %d busy sessions on %d shards = %d, want %d", c.busy, c.shards, got, c.want)
		}
	}
}
