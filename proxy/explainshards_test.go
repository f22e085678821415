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

// TestExplainOfSteps has the true number of rows for statements that the proxy runs in steps, and none of the rows themselves.
func TestExplainOfSteps(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	for _, test := range []struct{ sql, rows, plan string }{
		{"INSERT INTO t VALUES (" + itoa(k.keyOn(0, 0)) + ", 'own'), (" + itoa(k.keyOn(1, 0)) + ", 'own') RETURNING v || 'row'", "rows=2 ", "Plan: scattered"},
		{"SELECT a.v || 'row' FROM t a JOIN t b ON a.v = b.v", "rows=4 ", "Plan: gathered"},
	} {
		got := c.query("EXPLAIN ANALYZE " + test.sql)
		if !strings.HasPrefix(got, "T D:Shardproxy") || !strings.Contains(got, test.rows) ||
			!strings.Contains(got, test.plan) || strings.Contains(got, "ownrow") {
			t.Errorf("EXPLAIN ANALYZE %s gave %s, want %s and %s", test.sql, got, test.rows, test.plan)
		}
	}
}
