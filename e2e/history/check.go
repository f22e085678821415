package history

import (
	"fmt"
	"maps"
	"slices"
)

// Level is an isolation level. Each forbids all that the levels before it forbid.
type Level uint8

const (
	// ReadCommitted demands that each statement sees each transaction whole or not at all, and forbids cycles of ww and wr dependencies.
	ReadCommitted Level = iota
	// RepeatableRead demands the same of all statements of a transaction together.
	RepeatableRead
	// Serializable also forbids cycles with rw dependencies. A cycle through two transactions that only read is exempt: two readers that take their cuts
	// at the same moment may disagree about the order of two writers.
	Serializable
)

// String gives the level's name in SQL.
func (l Level) String() string {
	return [...]string{"READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"}[l]
}

// Kind is a class of anomalies.
type Kind string

// The kinds of anomalies.
const (
	LostAppend       Kind = "lost append"       // a transaction has committed, and a final list lacks its number
	DoubledAppend    Kind = "doubled append"    // a final list has a number twice
	StrayAppend      Kind = "stray append"      // a final list has a number that was aborted, or was never appended to it
	DirtyWrite       Kind = "dirty write"       // a transaction's numbers in a list are not neighbours, in their order
	AbortedRead      Kind = "aborted read"      // a read has a number of an aborted transaction
	IntermediateRead Kind = "intermediate read" // a read has only the first of a transaction's numbers in a list
	OtherOrder       Kind = "other order"       // a read is no prefix of the final list
	MissedOwnAppend  Kind = "missed own append" // a read does not end with the numbers that its transaction has appended
	FracturedRead    Kind = "fractured read"    // a transaction is seen in one list, and not in another
	UnrepeatableRead Kind = "unrepeatable read" // a transaction has read, or appended to, two states of a list
	Cycle            Kind = "cycle"
)

// Anomaly is one thing that the level forbids.
type Anomaly struct {
	Kind Kind
	Text string
}

// anomaliesMax of each kind are reported. One fault usually causes many.
const anomaliesMax = 3

// node is a transaction, with what the final lists say of it.
type node struct {
	*Transaction
	committed bool
	appended  Lists
	starts    view // where its numbers begin in the final lists

	edges []edge
}

// view says how many numbers of each final list somebody has seen.
type view map[List]int

type checker struct {
	level   Level
	final   Lists
	nodes   []*node
	writers map[int64]*node // by the numbers
	found   []Anomaly
	counts  map[Kind]int
}

// Check returns the anomalies that level forbids. final has the lists after all transactions have ended. All lists were empty at the start.
// Reads of aborted transactions are checked too, but are part of no cycle.
func Check(level Level, transactions []Transaction, final Lists) []Anomaly {
	c := &checker{level: level, final: final, writers: make(map[int64]*node), counts: make(map[Kind]int)}
	for i := range transactions {
		c.add(&transactions[i])
	}
	if c.checkAppends(); len(c.found) > 0 {
		return c.found // the other checks rely on the final lists
	}
	for _, n := range c.nodes {
		c.checkReads(n)
	}
	c.checkCycles()
	return c.found
}

func (c *checker) report(kind Kind, format string, args ...any) {
	if c.counts[kind]++; c.counts[kind] <= anomaliesMax {
		c.found = append(c.found, Anomaly{kind, fmt.Sprintf(format, args...)})
	}
}

func (c *checker) add(t *Transaction) {
	n := &node{Transaction: t, committed: t.Outcome == Committed, appended: make(Lists), starts: make(view)}
	for _, s := range t.Statements {
		if s.Read == nil {
			n.appended[s.List], c.writers[s.Number] = append(n.appended[s.List], s.Number), n
		}
	}
	c.nodes = append(c.nodes, n)
}

// checkAppends compares the final lists with the outcomes. It decides the unknown outcomes, and adds the ww dependencies.
func (c *checker) checkAppends() {
	places := make(map[int64]int)
	for _, list := range slices.Sorted(maps.Keys(c.final)) {
		for i, number := range c.final[list] {
			n := c.writers[number]
			switch _, twice := places[number]; {
			case twice:
				c.report(DoubledAppend, "list %d has %d twice", list, number)
			case n == nil || n.Outcome == Aborted || !slices.Contains(n.appended[list], number):
				c.report(StrayAppend, "list %d has %d, which no committed transaction has appended to it", list, number)
			default:
				n.committed, places[number] = true, i
			}
		}
	}
	for _, n := range c.nodes {
		if !n.committed {
			continue
		}
		for _, list := range slices.Sorted(maps.Keys(n.appended)) {
			numbers := n.appended[list]
			start := places[numbers[0]]
			for i, number := range numbers {
				if place, there := places[number]; !there {
					c.report(LostAppend, "list %d lacks %d of %v", list, number, n)
					break
				} else if place != start+i {
					c.report(DirtyWrite, "list %d does not have the numbers of %v side by side", list, n)
				}
			}
			n.starts[list] = start
			depend(c.writerAt(list, start-1), "ww", n)
		}
	}
}

// writerAt returns the writer of a place in a final list, or nil if the list has no such place.
func (c *checker) writerAt(list List, place int) *node {
	if place < 0 || place >= len(c.final[list]) {
		return nil
	}
	return c.writers[c.final[list][place]]
}

// checkReads checks what a transaction has seen, and adds its wr and rw dependencies.
func (c *checker) checkReads(n *node) {
	own, snapshot := make(Lists), maps.Clone(n.starts) // an append above READ COMMITTED fails unless its snapshot has the whole list
	for _, s := range n.Statements {
		if s.Read == nil {
			own[s.List] = append(own[s.List], s.Number)
			continue
		}
		seen := make(view)
		for _, list := range slices.Sorted(maps.Keys(s.Read)) {
			length, valid := c.prefix(n, list, s.Read[list], own[list])
			if !valid {
				continue
			}
			if before, again := snapshot[list]; again && before != length && c.level >= RepeatableRead {
				c.report(UnrepeatableRead, "%v has seen list %d with %d and with %d numbers of others", n, list, before, length)
			}
			seen[list], snapshot[list] = length, length
			depend(c.writerAt(list, length-1), "wr", n)
			if c.level == Serializable {
				depend(n, "rw", c.writerAt(list, length))
			}
		}
		if c.level == ReadCommitted {
			c.checkWhole(n, seen)
		}
	}
	if c.level >= RepeatableRead {
		c.checkWhole(n, snapshot)
	}
}

// prefix returns how many numbers of the final list a read has, without the reader's own. It reports a read that is not valid.
func (c *checker) prefix(reader *node, list List, read, own []int64) (length int, valid bool) {
	length = len(read) - len(own)
	if length < 0 || !slices.Equal(read[length:], own) {
		c.report(MissedOwnAppend, "%v does not see its own numbers at the end of list %d", reader, list)
		return 0, false
	}
	final := c.final[list]
	for i, number := range read[:length] {
		if i < len(final) && final[i] == number {
			continue
		}
		if n := c.writers[number]; n != nil && !n.committed {
			c.report(AbortedRead, "%v sees %d of %v in list %d", reader, number, n, list)
		} else {
			c.report(OtherOrder, "%v sees %d at place %d of list %d, unlike the final list", reader, number, i, list)
		}
		return 0, false
	}
	if n := c.writerAt(list, length); n != nil && n == c.writerAt(list, length-1) {
		c.report(IntermediateRead, "%v sees a part of %v in list %d", reader, n, list)
		return 0, false
	}
	return length, true
}

// checkWhole reports a transaction that a view has in one list, and lacks in another.
func (c *checker) checkWhole(reader *node, seen view) {
	if len(seen) < 2 {
		return
	}
	for _, list := range slices.Sorted(maps.Keys(seen)) {
		for _, number := range c.final[list][:seen[list]] {
			n := c.writers[number]
			for other, start := range n.starts {
				if length, read := seen[other]; read && length <= start {
					c.report(FracturedRead, "%v sees %v in list %d, but not in list %d", reader, n, list, other)
					return
				}
			}
		}
	}
}
