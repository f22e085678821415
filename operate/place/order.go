package place

import (
	"cmp"
	"slices"

	"shardproxy/topology"
)

// urgency says how important it is that one step comes before another.
type urgency uint8

const (
	cheaper  urgency = iota + 1 // else a foreign key leads to other shards for a while
	copyOnce                    // else rows are copied twice
	needed                      // else the proxy refuses the step
)

// order sorts steps so that each one is possible, and moves few rows. Entries of ids are switched off first and on last, so that none are written in vain.
func (s *state) order(steps []Step) (ordered []Step) {
	var on, left []Step
	for _, step := range slices.SortedFunc(slices.Values(steps), func(a, b Step) int { return a.Table.Compare(b.Table) }) {
		switch step.IDs {
		case topology.IDEntriesOff:
			ordered = append(ordered, step)
		case topology.IDEntriesOn:
			on = append(on, step)
		default:
			left = append(left, step)
		}
	}
	waits := s.waits(left)
	for len(left) > 0 {
		next := slices.MinFunc(left, func(a, b Step) int { return cmp.Compare(most(waits[a.Table]), most(waits[b.Table])) })
		ordered, left = append(ordered, next), slices.DeleteFunc(left, func(step Step) bool { return step == next })
		for _, others := range waits {
			delete(others, next.Table)
		}
	}
	return append(ordered, on...)
}

func most(waits map[topology.TableName]urgency) (m urgency) {
	for _, u := range waits {
		m = max(m, u)
	}
	return m
}

// waits returns, for the table of each step, the tables whose steps should come before it.
func (s *state) waits(steps []Step) map[topology.TableName]map[topology.TableName]urgency {
	waits, to := make(map[topology.TableName]map[topology.TableName]urgency), make(map[topology.TableName]topology.Placement)
	for _, step := range steps {
		waits[step.Table], to[step.Table] = make(map[topology.TableName]urgency), step.To
	}
	before := func(first, then topology.TableName, u urgency) {
		if waits[first] != nil && waits[then] != nil && first != then {
			waits[then][first] = max(waits[then][first], u)
		}
	}
	for _, step := range steps {
		for _, g := range s.cluster.withChildren(step.Table) { // a child that leaves need not follow its parent first
			before(g.Table, step.Table, copyOnce)
		}
		for _, f := range s.tables[step.Table].Parents {
			parent := f.TableName
			switch was := s.cluster.placement(parent).Kind(); {
			case f.Column == step.To.Parent && !was.ByKey(), was.OnFirstShard():
				before(parent, step.Table, needed)
			case f.Column == step.To.Parent:
				before(parent, step.Table, copyOnce)
				for _, g := range s.cluster.withChildren(step.Table) { // the new parent may be below the table so far
					if g.Table == parent {
						before(parent, step.Table, needed)
					}
				}
			case to[parent].Kind().OnFirstShard():
				before(step.Table, parent, needed)
			case to[parent].Kind().Replicated():
				before(parent, step.Table, cheaper)
			default:
				before(step.Table, parent, cheaper)
			}
		}
	}
	return waits
}
