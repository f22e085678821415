package router

import (
	"testing"
	"time"
)

// TestPace: what a statement takes by itself counts, not what it has waited for others now and then.
func TestPace(t *testing.T) {
	const light = 2 * time.Millisecond
	for _, test := range []struct {
		what     string
		took     []time.Duration // again and again
		from, to time.Duration
	}{
		{"a report", []time.Duration{80 * time.Millisecond, 120 * time.Millisecond}, 75 * time.Millisecond, 110 * time.Millisecond},
		{
			"a read by key that waits at times",
			[]time.Duration{time.Millisecond, time.Millisecond, time.Millisecond, 15 * time.Millisecond},
			0,
			4 * time.Millisecond,
		},
		{"a read by key that was slow at first", append([]time.Duration{time.Second}, make([]time.Duration, 99)...), 0, light},
	} {
		var p Pace
		for i := range 200 {
			p.Took(int64(test.took[i%len(test.took)]), int64(light))
		}
		if got := time.Duration(p.Usual()); got < test.from || got > test.to {
			t.Errorf("%s takes %v, not %v to %v", test.what, got, test.from, test.to)
		}
	}
	var p Pace
	if p.Took(int64(time.Minute), int64(light)); p.Usual() != int64(time.Minute) {
		t.Errorf("the first time is %v", time.Duration(p.Usual()))
	}
}
