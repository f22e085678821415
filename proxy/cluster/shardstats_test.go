package cluster

import (
	"testing"
	"time"
)

func TestRankOfShards(t *testing.T) {
	var all shardStats
	a, b, c := all.of("a"), all.of("b"), all.of("c")
	now := time.Now()
	want := func(when, want string) {
		t.Helper()
		list := []*ShardStats{a, b, c}
		all.rank(list, now)
		if got := list[0].Name + list[1].Name + list[2].Name; got != want {
			t.Errorf("the order %s = %s, want %s", when, got, want)
		}
	}
	b.Alone.Observe(time.Hour)
	want("after much work on b", "bac")
	a.Alone.Observe(time.Second)
	c.Errors[FaultLost].Add(1)
	want("before the next ranking", "bac")
	now = now.Add(rankEvery)
	want("after a failure on c and some work on a", "cab")
}
