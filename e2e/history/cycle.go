package history

import "fmt"

// edge says that from comes before to in every serial order.
type edge struct {
	from, to *node
	kind     string // ww, wr or rw
}

// depend adds an edge, if from and to are two committed transactions.
func depend(from *node, kind string, to *node) {
	if from != nil && to != nil && from != to && from.committed && to.committed {
		from.edges = append(from.edges, edge{from, to, kind})
	}
}

func (c *checker) checkCycles() {
	blocked, reported := c.blocked(), make(map[*node]bool)
	for _, n := range c.nodes {
		if blocked[n] == 0 || reported[n] || c.counts[Cycle] >= anomaliesMax {
			continue
		}
		text := ""
		for _, e := range shortestCycle(n) {
			text += fmt.Sprintf("\n%v -%s->", e.from, e.kind)
			reported[e.from] = true
		}
		if text != "" {
			c.report(Cycle, "%s %s", text, n.Name)
		}
	}
}

// blocked sorts the nodes topologically, and returns how many edges then still lead to each. Only nodes on a cycle, or behind one, have any.
func (c *checker) blocked() map[*node]int {
	incoming := make(map[*node]int)
	for _, n := range c.nodes {
		for _, e := range n.edges {
			incoming[e.to]++
		}
	}
	var sorted []*node
	for _, n := range c.nodes {
		if incoming[n] == 0 {
			sorted = append(sorted, n)
		}
	}
	for i := 0; i < len(sorted); i++ {
		for _, e := range sorted[i].edges {
			if incoming[e.to]--; incoming[e.to] == 0 {
				sorted = append(sorted, e.to)
			}
		}
	}
	return incoming
}

// shortestCycle returns a cycle through start whose other nodes all append, or nil.
func shortestCycle(start *node) []edge {
	reached := make(map[*node]edge)
	for queue := []*node{start}; len(queue) > 0; queue = queue[1:] {
		for _, e := range queue[0].edges {
			if e.to == start {
				cycle := []edge{e}
				for cycle[0].from != start {
					cycle = append([]edge{reached[cycle[0].from]}, cycle...)
				}
				return cycle
			}
			if _, known := reached[e.to]; !known && len(e.to.appended) > 0 {
				reached[e.to], queue = e, append(queue, e.to)
			}
		}
	}
	return nil
}
