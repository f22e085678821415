package cluster

import (
	"testing"
	"time"

	"shardproxy/proxy/transaction"
)

// TestEndedByIsNeverEarly runs one transaction a second for a day. Transaction n ends at second n.
func TestEndedByIsNeverEarly(t *testing.T) {
	var p ParentAges
	const day = 86400
	at := func(second uint64) Moment { return Moment(second) * Moment(time.Second) }
	for n := uint64(1); n <= day; n++ {
		if got := p.EndedBy("a", n, n+1, at(n)); got != at(n) {
			t.Fatalf("EndedBy(%d) at once = %v, want %v", n, got, at(n))
		}
	}
	for age := uint64(1); age < day; age *= 2 {
		if got := p.EndedBy("a", day-age, day+1, at(day)); got < at(day-age) || got > at(day-age/2) {
			t.Errorf("EndedBy(%d) = %v, want between %v and %v", day-age, got, at(day-age), at(day-age/2))
		}
	}
	if len(p.horizons) > horizonsMax {
		t.Errorf("%d horizons are kept, want at most %d", len(p.horizons), horizonsMax)
	}
	if got := p.EndedBy("b", 5, 9, at(day+1)); got != at(day+1) {
		t.Errorf("after a failover, EndedBy(5) = %v, want %v", got, at(day+1))
	}
}

func TestHasCounted(t *testing.T) {
	var p ParentAges
	p.NoteCounted(1<<3, 10)
	for _, test := range []struct {
		with  transaction.Groups
		after Moment
		want  bool
	}{{1 << 3, 9, true}, {1 << 3, 10, false}, {1 << 4, 9, false}, {^transaction.Groups(0), 9, true}} {
		if got := p.HasCounted(test.with, test.after); got != test.want {
			t.Errorf("HasCounted(%b, %d) = %t, want %t", test.with, test.after, got, test.want)
		}
	}
}
