package giveback

import (
	"sync"
	"testing"
)

const mb = 1 << 20

func TestDue(t *testing.T) {
	small, large := reading{held: 10 * mb, goroutines: 50}, reading{held: 800 * mb, goroutines: 10_000}
	for name, test := range map[string]struct {
		base  reading
		looks []reading
		want  int // the first look that is due; -1: none
	}{
		"idle":                 {small, []reading{small, {11 * mb, 0, mb / 100, 50}}, -1},
		"after a burst":        {small, []reading{{90 * mb, 0, 200 * mb, 60}, {90 * mb, 0, 300 * mb, 60}, {90 * mb, 0, 301 * mb, 50}}, 2},
		"a steady load":        {small, []reading{{20 * mb, 0, 10 * mb, 60}, {20 * mb, 5 * mb, 11 * mb, 60}, {20 * mb, 0, 12 * mb, 60}}, -1},
		"goroutines end":       {reading{100 * mb, 0, 0, 10_000}, []reading{{100 * mb, 0, 0, 9_900}, {100 * mb, 0, mb, 50}}, 1},
		"Go has collected":     {large, []reading{large, {800 * mb, 500 * mb, 0, 10_000}}, 1},
		"Go has given back":    {large, []reading{{20 * mb, 0, 99 * mb, 10_000}, {60 * mb, 0, 100 * mb, 10_000}}, 1},
		"little of large heap": {large, []reading{{850 * mb, 0, 0, 9_000}}, -1},
	} {
		var j judge
		j.begin(test.base)
		got := -1
		for i, now := range test.looks {
			if j.due(now) && got < 0 {
				got = i
			}
		}
		if got != test.want {
			t.Errorf("%s: look %d is the first that is due, want %d", name, got, test.want)
		}
	}
}

// What a burst has left in a sync.Pool goes back with one release, and then nothing is due.
func TestRelease(t *testing.T) {
	limitMalloc()
	gauges := newGauges()
	var j judge
	j.begin(gauges.read())
	pool := new(sync.Pool)
	for range 64 {
		pool.Put(new([mb]byte))
	}
	if j.due(gauges.read()) || !j.due(gauges.read()) {
		t.Error("want nothing due at the look that sees the burst, and a release at the next")
	}
	release()
	if grown := gauges.read().held - j.base.held; grown > 8*mb {
		t.Errorf("%d MB of 64 are still held", grown/mb)
	}
	if j.begin(gauges.read()); j.due(gauges.read()) {
		t.Error("a release is due right after the last")
	}
	pool.Get() // the pool itself has lived until here
}
