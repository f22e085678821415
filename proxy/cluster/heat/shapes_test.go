package heat

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"shardproxy/router"
)

func TestShapesOfAll(t *testing.T) {
	var own, peer Shapes
	read := &router.Template{Kind: router.Keyed}
	for range 3 {
		own.Note(read, "SELECT * FROM t /* why */ WHERE a = 'secret' AND b = $1", true)
	}
	peer.Note(&router.Template{Kind: router.Keyed}, "SELECT * FROM t WHERE a = 'other' AND b = $1;", true)
	own.Note(&router.Template{Kind: router.Set}, "SET a = 1", true)
	own.Note(&router.Template{Kind: router.Keyed}, "/* shardproxy: shard=s1 */ SELECT * FROM t", true)
	gather := func(_ context.Context, topic string) ([][]byte, int) {
		return [][]byte{peer.Answer(topic), []byte("?")}, 1
	}
	for _, calls := range []int64{4, 0} {
		got, missing := own.OfAll(t.Context(), gather, true)
		if want := []Shape{{"SELECT * FROM t WHERE a = $2 AND b = $1", calls}}; !slices.Equal(got, want) || missing != 2 {
			t.Errorf("OfAll = %v, %d, want %v, 2", got, missing, want)
		}
	}
}

func TestShapesAge(t *testing.T) {
	var s Shapes
	now := time.Unix(0, 0)
	tally := s.tallyOf("weekly", now)
	tally.Calls.Add(8)
	if got := s.list(now.Add(2*halfLife), false); !slices.Equal(got, []Shape{{"weekly", 2}}) {
		t.Errorf("after two half-lives, list = %v, want 2 calls", got)
	}
	if got := s.list(now.Add((2+idleMax)*halfLife), false); len(got) > 0 || !tally.Dropped.Load() {
		t.Errorf("list = %v, want the idle statement to be dropped", got)
	}
}

func TestShapesKeepFrequentStatements(t *testing.T) {
	var s Shapes
	now := time.Unix(0, 0)
	frequent := s.tallyOf("frequent", now)
	frequent.Calls.Add(100)
	for i := range 2 * talliesMax {
		s.tallyOf(fmt.Sprint(i), now).Calls.Add(1)
	}
	if len(s.tallies) != talliesMax || frequent.Dropped.Load() {
		t.Errorf("%d statements are kept, the frequent one is dropped: %t; want %d, false", len(s.tallies), frequent.Dropped.Load(), talliesMax)
	}
}
