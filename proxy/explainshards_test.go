package proxy

import (
	"strings"
	"testing"
)

// TestExplainOfSeveralShards has each shard's plan below one line, and ANALYZE writes each row once.
func TestExplainOfSeveralShards(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	for i := range kitShards {
		c.want("INSERT INTO t VALUES ("+itoa(k.keyOn(i, 0))+", 'a')", "C:INSERT 0 1 Z:I")
	}
	got := c.query("EXPLAIN (ANALYZE, COSTS off, TIMING off, SUMMARY off) UPDATE t SET v = v || 'b'")
	if !strings.HasPrefix(got, "T D:Append D:") || strings.Count(got, "->  Update on t") != kitShards || strings.Count(got, "Shard: ") != kitShards {
		t.Errorf("EXPLAIN gave %s", got)
	}
	if got := c.value("SELECT string_agg(v, ',') FROM t"); got != "ab"+strings.Repeat(",ab", kitShards-1) {
		t.Errorf("the rows have %s, want %v", got, "ab"+strings.Repeat(",ab", kitShards-1))
	}
	if got := c.query("EXPLAIN SELECT nothing FROM t"); !strings.Contains(got, "E:42703") {
		t.Errorf("an error gave %s, want an answer that contains E:42703", got)
	}
}
