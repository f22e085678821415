package cluster

import (
	"slices"
	"testing"
)

// TestProxyBlocksExchange: a session has drawn three numbers and needs one, while the block has 4, 6 and 8.
func TestProxyBlocksExchange(t *testing.T) {
	type list = []int64
	for _, c := range []struct {
		name             string
		overtaken        bool // the block got its numbers during the draw
		meanwhile        func(*ProxyBlocks)
		drawn, own, left list
	}{
		{"behind the block", true, nil, list{9, 10, 11}, list{4}, list{6, 8, 9, 10, 11}},
		{"overtaken", true, nil, list{1, 2, 3}, list{1, 2, 3}, list{4, 6, 8}},
		{"interleaved", true, nil, list{3, 5, 7}, list{3, 5, 7}, list{8}},
		{"set back unnoticed", false, nil, list{4, 5, 6}, list{4}, list{5, 6}},
		{"setval", false, func(p *ProxyBlocks) { p.End("s") }, list{9, 10, 11}, list{9, 10, 11}, nil},
		{"news of a peer", false, (*ProxyBlocks).EndAll, list{9, 10, 11}, list{9, 10, 11}, nil},
	} {
		for _, sign := range []int64{1, -1} {
			signed := func(numbers list) (out list) {
				for _, number := range numbers {
					out = append(out, sign*number)
				}
				return out
			}
			var p ProxyBlocks
			_, _, asked := p.Peek("s")
			exchange := func(numbers list, n int) list {
				return p.Exchange("s", &Drawn{Numbers: signed(numbers), Version: "v", cache: 3, descends: sign < 0}, asked, n)
			}
			if exchange(list{4, 6, 8}, 0); !c.overtaken {
				_, _, asked = p.Peek("s")
			}
			if c.meanwhile != nil {
				c.meanwhile(&p)
			}
			if own, left := exchange(c.drawn, 1), p.Take("s", "v", 100); !slices.Equal(own, signed(c.own)) || !slices.Equal(left, signed(c.left)) {
				t.Errorf("%s: the session gets %v and %v are left, want %v and %v", c.name, own, left, signed(c.own), signed(c.left))
			}
		}
	}
}
