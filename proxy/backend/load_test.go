package backend

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func nodes(n int) []*Node {
	list := make([]*Node, n)
	for i := range list {
		list[i] = &Node{}
	}
	return list
}

func anyNode(*Node) bool { return true }

// TestPickAvoidsTheSlow: a node that takes long gets little to do, and gets its share again when it is quick. It runs
// in virtual time, because a busy machine could make any node slow.
func TestPickAvoidsTheSlow(t *testing.T) { synctest.Test(t, avoidsTheSlow) }

func avoidsTheSlow(t *testing.T) {
	list := nodes(3)
	share := func(took func(at int) time.Duration) (slow int) {
		for range 3000 {
			at := Pick(list, time.Now(), anyNode)
			list[at].Begin()
			list[at].End(time.Now().Add(-took(at)))
			if at == 0 {
				slow++
			}
		}
		return slow
	}
	quick := func(int) time.Duration { return time.Millisecond }
	if n := share(quick); n < 700 || n > 1300 {
		t.Errorf("one of three equal nodes gets %d of 3000 reads, want about 1000", n)
	}
	if n := share(func(at int) time.Duration { return time.Duration(1+99*(at&1^1)*(1-at/2)) * time.Millisecond }); n > 300 {
		t.Errorf("a node that takes 100 times as long gets %d of 3000 reads, want at most 300", n)
	}
	for _, n := range list { // as if an hour had passed
		n.paced.Add(-int64(time.Hour))
	}
	if n := share(quick); n < 700 || n > 1300 {
		t.Errorf("a node that is quick again gets %d of 3000 reads, want about 1000", n)
	}
}

// TestPickLeastOutstanding: a node that has not ended its read gets no other one while a second node is free.
func TestPickLeastOutstanding(t *testing.T) {
	list := nodes(2)
	list[0].Begin()
	for range 100 {
		if at := Pick(list, time.Now(), anyNode); at != 1 {
			t.Fatalf("Pick = %d, want 1, the node without a read", at)
		}
	}
	if at := Pick(list, time.Now(), func(n *Node) bool { return n == list[0] }); at != 0 {
		t.Errorf("Pick = %d, want 0, the only node that fits", at)
	}
	if at := Pick(list, time.Now(), func(*Node) bool { return false }); at != -1 {
		t.Errorf("Pick = %d, want -1, as no node fits", at)
	}
	if at := Pick(nil, time.Now(), anyNode); at != -1 {
		t.Errorf("Pick(nil) = %d, want -1", at)
	}
}

// TestPickByWeight: nodes get reads in proportion to their weights, whether they run few reads at the same time or
// many.
func TestPickByWeight(t *testing.T) {
	for _, inHand := range []int{0, 20} {
		list := nodes(3)
		list[0].Weigh(25)
		var busy []*Node
		light := 0
		for range 9000 {
			at := Pick(list, time.Now(), anyNode)
			if at == 0 {
				light++
			}
			list[at].Begin()
			if busy = append(busy, list[at]); len(busy) > inHand {
				busy[0].End(time.Time{})
				busy = busy[1:]
			}
		}
		if light < 800 || light > 1400 {
			t.Errorf("with %d reads under way, a node of weight 25 beside two of weight 100 gets %d of 9000 reads, want about 1000", inHand, light)
		}
	}
	light := nodes(1)
	light[0].Weigh(1)
	for range 100 {
		if Pick(light, time.Now(), anyNode) != 0 {
			t.Fatal("Pick passed over the only node, because of its low weight")
		}
	}
}

func BenchmarkPick(b *testing.B) {
	for _, size := range []int{1, 2, 100} {
		b.Run(strconv.Itoa(size), func(b *testing.B) {
			list := nodes(size)
			wrote := time.Now()
			for _, n := range list {
				n.fresh.Store(&freshness{upTo: wrote.Add(time.Second), asked: wrote})
			}
			b.ReportAllocs()
			for b.Loop() {
				at := Pick(list, wrote, func(n *Node) bool { return n.Up() && n.Fresh().After(wrote) })
				list[at].Begin()
				list[at].End(wrote)
			}
		})
	}
}
