package sequence

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// All sequences are those of the first shard. The body of a function cannot be given numbers, as it draws them itself. So before the call, the shard's own
// sequence is set to numbers that were taken on the first shard for it. Until the transaction ends, a lock keeps other such calls from the same sequence there.
// How many numbers the function draws is only known afterwards. If they are not those that it was given, the statement runs again.

// Reservation has the numbers that one statement's functions are given, over all its attempts.
type Reservation []*reservedNumbers

// reservedNumbers are what a call is given of one sequence.
type reservedNumbers struct {
	of   *router.Reservation
	list []int64 // also those of an earlier attempt
	need int     // how many the earlier attempt has drawn
	last bool    // the number that was drawn last is of this sequence
}

// reservedMax bounds how many numbers are reserved for a call because an earlier call of the same statement has drawn as many.
const reservedMax = 10_000

// Reserve takes numbers for a statement. It returns the SQL that sets the sequences of the statement's shard to them.
func (s *Numbers) Reserve(ctx context.Context, r *Reservation, t *router.Template, ask Backend) (statements []string, _ error) {
	for _, of := range t.Effects.Reservations {
		if !slices.ContainsFunc(*r, func(reserved *reservedNumbers) bool { return reserved.of.Sequence == of.Sequence }) {
			*r = append(*r, &reservedNumbers{of: of, need: max(int(of.Usual.Load()), 1)})
		}
	}
	for _, reserved := range *r {
		if reserved.need > 1 && reserved.of.Step.Load() == 0 {
			rows, err := ask("SELECT seqincrement FROM pg_catalog.pg_sequence WHERE seqrelid = " +
				backend.Literal(reserved.of.Sequence) + "::pg_catalog.regclass")
			if err != nil {
				return nil, err
			}
			reserved.of.Step.Store(backend.ParseInt(rows[0][0]))
		}
		for try := 0; try == 0 || try < 10 && !reserved.inRow(reserved.of.Step.Load()); try++ { // in between, other sessions draw too
			if try > 0 {
				reserved.list = nil
			}
			if n := reserved.need - len(reserved.list); n > 0 {
				more, err := s.take(ctx, reserved.of.Draw, n)
				if err != nil {
					return nil, err
				}
				reserved.list = append(reserved.list, more...)
			}
		}
		statements = append(statements, fmt.Sprintf("SELECT pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended(%[1]s, 0)), "+
			"pg_catalog.setval(%[1]s, %[2]d, false)", backend.Literal(reserved.of.Sequence), reserved.list[0]))
	}
	return statements, nil
}

// Confirm reports whether the statement has drawn only reserved numbers on its shard. If so, they count for currval and lastval.
func (s *Numbers) Confirm(r *Reservation, ask Backend) (bool, error) {
	if enough, err := r.sufficed(ask); !enough {
		return false, err
	}
	for _, reserved := range *r {
		if reserved.need == 0 {
			continue
		}
		s.note(reserved.of.Sequence, reserved.list[reserved.need-1])
		if s.History.last == "" || reserved.last {
			s.History.last = reserved.of.Sequence
		}
		if !reserved.of.Key { // another call of the statement gets others
			reserved.list = reserved.list[reserved.need:]
		}
	}
	return true, nil
}

// ReserveKey returns the number that a function is to draw as the shard key of a new row, and reserves it for the shard of that key.
// If the next number is a key of the first shard, nothing is reserved: the function draws there by itself. Another session may draw that number first.
// If the function then gets a key of another shard, the statement runs again.
func (s *Numbers) ReserveKey(ctx context.Context, r *Reservation, snap *topology.Snapshot, of *router.Reservation) (int64, error) {
	for _, reserved := range *r {
		if reserved.of.Sequence == of.Sequence && len(reserved.list) > 0 && !onFirstShard(snap, reserved.list[0]) {
			return reserved.list[0], nil
		}
	}
	next := fmt.Sprintf("SELECT COALESCE(pg_catalog.pg_sequence_last_value(seqrelid) + seqincrement, seqstart)"+
		" FROM pg_catalog.pg_sequence WHERE seqrelid = %s::pg_catalog.regclass", backend.Literal(of.Sequence))
	for {
		list, err := s.askFirstShard(ctx, "", of.Identity, next)
		if err != nil {
			return 0, err
		}
		if onFirstShard(snap, list[0]) {
			return list[0], nil
		}
		if list, err = s.take(ctx, of.Draw, 1); err != nil {
			return 0, err
		}
		if !onFirstShard(snap, list[0]) {
			*r = append(*r, &reservedNumbers{of: of, need: 1, list: list})
			return list[0], nil
		}
	}
}

// ConfirmKeys is Confirm for a statement on the first shard, which has drawn from some sequences by itself. Its new shard keys must belong to that shard.
func (s *Numbers) ConfirmKeys(snap *topology.Snapshot, t *router.Template, sequences []string, ask Backend) (bool, error) {
	drawn, err := s.drawnOn(sequences, ask)
	if err != nil {
		return false, err
	}
	for _, of := range t.Effects.Reservations {
		if number, ok := drawn[of.Sequence]; ok && of.Key && !onFirstShard(snap, number) {
			return false, nil
		}
	}
	for name, number := range drawn {
		s.note(name, number)
	}
	return true, nil
}

// Overdrawn reports whether the duplicate value in an error 23505 may be a number beyond the reserved ones. If so, the next attempt gets more.
func (r *Reservation) Overdrawn(e *wire.Error) bool {
	_, values, _ := strings.Cut(e.Detail, ")=(")
	values = values[:max(strings.LastIndexByte(values, ')'), 0)]
	more := false
	for _, reserved := range *r {
		step := max(reserved.of.Step.Load(), 1)
		if reserved.of.Key {
			continue
		}
		for value := range strings.SplitSeq(values, ", ") {
			number, err := strconv.ParseInt(value, 10, 64)
			if err != nil || len(reserved.list) == 0 {
				continue
			}
			if at := (number - reserved.list[0]) / step; at >= int64(len(reserved.list)) && at < reservedMax {
				reserved.need, more = int(at)+1, true
			}
		}
	}
	return more
}

// sufficed reports whether the numbers that the current statement has drawn on a backend are those that it was given.
func (r *Reservation) sufficed(ask Backend) (enough bool, err error) {
	enough = true
	for _, reserved := range *r {
		// With CACHE, the last value is one that was not given out yet.
		rows, err := ask(fmt.Sprintf("SELECT CASE WHEN used THEN pg_catalog.currval(%[1]s) END, seqincrement, "+
			"CASE WHEN used THEN pg_catalog.currval(%[1]s) = pg_catalog.lastval() END "+
			"FROM (SELECT *, pg_catalog.pg_sequence_last_value(%[1]s) IS NOT NULL AS used FROM pg_catalog.pg_sequence) AS s "+
			"WHERE seqrelid = %[1]s::pg_catalog.regclass", backend.Literal(reserved.of.Sequence)))
		if err != nil {
			return false, err
		}
		step := backend.ParseInt(rows[0][1])
		if reserved.need = 0; rows[0][0] != "" {
			reserved.need = int((backend.ParseInt(rows[0][0])-reserved.list[0])/step) + 1
		}
		reserved.last = rows[0][2] == "t"
		reserved.of.Step.Store(step)
		reserved.of.Usual.Store(int32(min(reserved.need, reservedMax)))
		if !reserved.inRow(step) {
			reserved.list, enough = nil, false
		}
		enough = enough && reserved.need <= len(reserved.list)
		if reserved.of.Key && reserved.need > 1 {
			return false, wire.Errorf(wire.CodeFeatureNotSupported,
				"a function has taken several numbers from sequence %s, and they decide on which shards its rows are", reserved.of.Sequence).
				WithHint("Insert one such row in a call.")
		}
	}
	return enough, nil
}

// inRow reports whether the numbers are consecutive values of a sequence with the increment step. 0 means that the increment is not known.
func (n *reservedNumbers) inRow(step int64) bool {
	for i, number := range n.list {
		if step != 0 && number != n.list[0]+int64(i)*step {
			return false
		}
	}
	return true
}

func onFirstShard(snap *topology.Snapshot, key int64) bool {
	return snap.Owner(topology.HashInt(key)) == 0
}
