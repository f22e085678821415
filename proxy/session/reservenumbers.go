package session

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// FirstShard is the first shard, whose sequences serve all shards.
const FirstShard topology.ShardID = 0

// ReservedMax is how many numbers are taken ahead for a call, as another one of the same statement has drawn so many.
const ReservedMax = 10_000

// ReservedNumbers are what a call is given of one sequence.
type ReservedNumbers struct {
	Of   *router.Reservation
	List []int64 // also those of an earlier attempt
	Need int     // how many the earlier attempt has drawn
	Last bool    // the number that was drawn last is of this sequence
}

// Reserves reports whether a statement needs numbers that its shard has to be given.
func (s *Conversation) Reserves(t *router.Template, shard topology.ShardID) bool {
	return len(t.Effects.Reservations) > 0 && (shard != FirstShard || slices.ContainsFunc(t.Effects.Reservations, func(l *router.Reservation) bool { return l.Key }))
}

// findNumbers finds the numbers that functions are to take as shard keys.
func (s *Planner) findNumbers(ctx context.Context) error {
	e := &s.Stmt.Entries
	for _, of := range e.Lacking {
		number, err := s.KeyNumber(ctx, of)
		if err != nil {
			return err
		}
		if e.Numbers == nil {
			e.Numbers = make(map[string]int64)
		}
		e.Numbers[of.Sequence] = number
	}
	e.Lacking = nil
	return nil
}

// InRow reports whether the numbers are those that a sequence gives which counts by step. A step of 0 is not known.
func (n *ReservedNumbers) InRow(step int64) bool {
	for i, number := range n.List {
		if step != 0 && number != n.List[0]+int64(i)*step {
			return false
		}
	}
	return true
}

// overdrawn is called with a shard's error 23505. If the value that is there already may be a number that the function has drawn without having been given it,
// overdrawn gives the error by which the statement runs again, with more numbers.
func (s *Conversation) overdrawn(e *wire.Error) error {
	if !s.Stmt.Reserves || s.Stmt.Muted {
		return nil
	}
	_, values, _ := strings.Cut(e.Detail, ")=(")
	values = values[:max(strings.LastIndexByte(values, ')'), 0)]
	more := false
	for _, reserved := range s.Stmt.Reserved {
		step := max(reserved.Of.Step.Load(), 1)
		if reserved.Of.Key {
			continue
		}
		for value := range strings.SplitSeq(values, ", ") {
			number, err := strconv.ParseInt(value, 10, 64)
			if err != nil || len(reserved.List) == 0 {
				continue
			}
			if at := (number - reserved.List[0]) / step; at >= int64(len(reserved.List)) && at < ReservedMax {
				reserved.Need, more = int(at)+1, true
			}
		}
	}
	if !more {
		return nil
	}
	return s.Missed()
}
