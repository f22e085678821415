package cluster

import "testing"

func TestEndedCrossings(t *testing.T) {
	trust := func(c *EndedCrossings, count int64) {
		for range trustedAfter + 1 {
			c.Note(count)
		}
	}
	for name, test := range map[string]struct {
		steps func(*EndedCrossings)
		want  int64
	}{
		"nothing":          {func(*EndedCrossings) {}, 7},
		"an own commit":    {func(c *EndedCrossings) { c.Begin()(true) }, 8},
		"two at once":      {func(c *EndedCrossings) { defer c.Begin()(true); c.Begin()(true) }, 9},
		"one is under way": {func(c *EndedCrossings) { c.Begin(); c.Begin()(true) }, 0},
		"one is in doubt":  {func(c *EndedCrossings) { c.Begin()(false) }, 0},
		"another count":    {func(c *EndedCrossings) { c.Note(8) }, 0},
		"no count":         {func(c *EndedCrossings) { trust(c, 0); c.Begin()(true) }, 0},
		"counted already":  {func(c *EndedCrossings) { defer c.Begin()(true); trust(c, 8) }, 0},
	} {
		var c EndedCrossings
		trust(&c, 7)
		test.steps(&c)
		if got, _ := c.Trusted(); got != test.want {
			t.Errorf("%s: Trusted() = %d, want %d", name, got, test.want)
		}
	}
}
