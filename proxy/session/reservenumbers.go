package session

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// All sequences are those of the first shard. The body of a function cannot be given numbers, as it draws them itself. So before the call, the shard's own
// sequence is set to numbers that were taken on the first shard for it. Until the transaction ends, a lock keeps other such calls from the same sequence there.
// How many numbers the function draws is only known afterwards. If they are not those that it was given, the statement runs again.

// reserve sets the sequences from which the statement's functions draw on a lane.
func (s *settler) reserve(ctx context.Context, l *lane, t *router.Template) error {
	if l.shard == firstShard { // a function takes them itself
		s.stmt.guessed, s.stmt.reserved = true, nil
		return nil
	}
	if l.shard == firstShard+1 && s.routes.Snap.MayHandOver(firstShard) { // after a handover, setval would turn back the sequence of all
		first, err := s.backends.lane(ctx, firstShard)
		if err == nil {
			_, err = s.answers.run(first, "SELECT")
		}
		if err != nil {
			return err
		}
	} else if s.shardName(l.shard) == s.cluster.Snapshot().Shards[firstShard].Name {
		return &staleError{shard: s.shardName(l.shard), ours: s.stampEpoch()}
	}
	for _, of := range t.Effects.Reservations {
		if !slices.ContainsFunc(s.stmt.reserved, func(reserved *reservedNumbers) bool { return reserved.of.Sequence == of.Sequence }) {
			s.stmt.reserved = append(s.stmt.reserved, &reservedNumbers{of: of, need: max(int(of.Usual.Load()), 1)})
		}
	}
	for _, reserved := range s.stmt.reserved {
		if reserved.need > 1 && reserved.of.Step.Load() == 0 {
			rows, err := s.answers.run(l, "SELECT seqincrement FROM pg_catalog.pg_sequence WHERE seqrelid = "+backend.Literal(reserved.of.Sequence)+"::pg_catalog.regclass")
			if err != nil {
				return err
			}
			reserved.of.Step.Store(parseInt(rows[0][0]))
		}
		for try := 0; try == 0 || try < 10 && !reserved.inRow(reserved.of.Step.Load()); try++ { // in between, other sessions draw too
			if try > 0 {
				reserved.list = nil
			}
			if n := reserved.need - len(reserved.list); n > 0 {
				more, err := s.sequences.takeNumbers(ctx, reserved.of.Draw, n)
				if err != nil {
					return err
				}
				reserved.list = append(reserved.list, more...)
			}
		}
		l.writes(router.Keys{})
		l.execute(fmt.Sprintf("SELECT pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended(%[1]s, 0)), pg_catalog.setval(%[1]s, %[2]d, false)", backend.Literal(reserved.of.Sequence), reserved.list[0]))
	}
	return nil
}

// reserving runs a statement that is part of the client's, and whose functions draw numbers.
func (s *settler) reserving(ctx context.Context, t *router.Template, parts []execute.Fragment) (string, error) {
	if len(parts) > 1 {
		return "", wire.Errorf(wire.CodeFeatureNotSupported, "a function that takes numbers from sequence %s would run on several shards", t.Effects.Reservations[0].Sequence).
			WithHint("Give the function the shard key.")
	}
	l, err := s.backends.lane(ctx, parts[0].Shard)
	if err != nil {
		return "", err
	}
	s.stmt.reserves = s.reserves(t, l.shard)
	return s.withNumbersReserved(ctx, l, t, parts, false)
}

// withNumbersReserved runs a statement on one lane. If its functions borrow numbers (statementState.reserves), the lane is given these before. first says that the client
// still needs the RowDescription.
func (s *settler) withNumbersReserved(ctx context.Context, l *lane, t *router.Template, parts []execute.Fragment, first bool) (string, error) {
	s.beforeNumbers(l, t)
	if !s.stmt.reserves {
		return s.scatter(ctx, parts, t.Traits.Write, first)
	}
	if err := s.reserve(ctx, l, t); err != nil {
		return "", err
	}
	tag, err := s.scatter(ctx, parts, t.Traits.Write, first)
	if err == nil {
		err = s.takeBack(l, t)
	}
	return tag, err
}

// keyNumber gives the number that a function is to take from a sequence, as the shard key of a new row. The function's shard is given the number. Only where the
// next number is a key of the first shard, nothing is taken: the function itself takes the next one there. If somebody else has taken that meanwhile, and what
// the function got is a key of another shard, the statement runs again.
func (s *sequences) keyNumber(ctx context.Context, of *router.Reservation) (int64, error) {
	for _, reserved := range s.stmt.reserved {
		if reserved.of.Sequence == of.Sequence && len(reserved.list) > 0 && s.stmt.snap.Owner(topology.HashInt(reserved.list[0])) != firstShard {
			return reserved.list[0], nil
		}
	}
	reserves := s.stmt.reserves
	s.stmt.reserves = true // see conversation.rewordDenied
	defer func() { s.stmt.reserves = reserves }()
	next := fmt.Sprintf("SELECT COALESCE(pg_catalog.pg_sequence_last_value(seqrelid) + seqincrement, seqstart) FROM pg_catalog.pg_sequence WHERE seqrelid = %s::pg_catalog.regclass", backend.Literal(of.Sequence))
	for {
		list, err := s.askFirstShard(ctx, "", of.Identity, next)
		if err != nil {
			return 0, err
		}
		if s.stmt.snap.Owner(topology.HashInt(list[0])) == firstShard {
			return list[0], nil
		}
		if list, err = s.takeNumbers(ctx, of.Draw, 1); err != nil {
			return 0, err
		}
		if s.stmt.snap.Owner(topology.HashInt(list[0])) != firstShard {
			s.stmt.reserved = append(s.stmt.reserved, &reservedNumbers{of: of, need: 1, list: list})
			return list[0], nil
		}
	}
}

// guessedRight reports whether the number that a function has taken on the first shard is a shard key of that shard.
func (s *settler) guessedRight(t *router.Template) (bool, error) {
	before := s.sequences.current
	s.sequences.current = nil
	err := s.learnNumbers(t)
	taken := s.sequences.current
	if s.sequences.current = before; err != nil {
		return false, err
	}
	for _, of := range t.Effects.Reservations {
		if number, ok := taken[of.Sequence]; ok && of.Key && s.stmt.snap.Owner(topology.HashInt(number)) != firstShard {
			return false, nil
		}
	}
	for sequence, number := range taken {
		s.sequences.note(sequence, number)
	}
	return true, nil
}

// takeBack finds out which numbers a statement has drawn, and notes them for the session.
func (s *settler) takeBack(l *lane, t *router.Template) error {
	var enough bool
	var err error
	if l.shard == firstShard {
		enough, err = s.guessedRight(t)
	} else {
		enough, err = s.enoughReserved(l)
	}
	if err != nil {
		return err
	}
	if !enough {
		if again := s.missed(); again != nil {
			return again
		}
		return wire.Errorf(wire.CodeSerializationFailure, "a function has drawn other numbers from a sequence than it was to have").WithHint("Run the transaction again.")
	}
	for _, reserved := range s.stmt.reserved {
		if reserved.need == 0 {
			continue
		}
		s.sequences.note(reserved.of.Sequence, reserved.list[reserved.need-1])
		if s.sequences.last == "" || reserved.last {
			s.sequences.last = reserved.of.Sequence
		}
		if !reserved.of.Key { // another call of the statement gets others
			reserved.list = reserved.list[reserved.need:]
		}
	}
	return nil
}

// enoughReserved reports whether the numbers that the current statement has drawn on a lane are those that it was given.
func (s *settler) enoughReserved(l *lane) (enough bool, err error) {
	enough = true
	for _, reserved := range s.stmt.reserved {
		// With CACHE, the last value is one that was not given out yet.
		rows, err := s.answers.run(l, fmt.Sprintf("SELECT CASE WHEN used THEN pg_catalog.currval(%[1]s) END, seqincrement, CASE WHEN used THEN pg_catalog.currval(%[1]s) = pg_catalog.lastval() END "+
			"FROM (SELECT *, pg_catalog.pg_sequence_last_value(%[1]s) IS NOT NULL AS used FROM pg_catalog.pg_sequence) AS s WHERE seqrelid = %[1]s::pg_catalog.regclass", backend.Literal(reserved.of.Sequence)))
		if err != nil {
			return false, err
		}
		step := parseInt(rows[0][1])
		if reserved.need = 0; rows[0][0] != "" {
			reserved.need = int((parseInt(rows[0][0])-reserved.list[0])/step) + 1
		}
		reserved.last = rows[0][2] == "t"
		reserved.of.Step.Store(step)
		reserved.of.Usual.Store(int32(min(reserved.need, reservedMax)))
		if !reserved.inRow(step) {
			reserved.list, enough = nil, false
		}
		enough = enough && reserved.need <= len(reserved.list)
		if reserved.of.Key && reserved.need > 1 {
			return false, wire.Errorf(wire.CodeFeatureNotSupported, "a function has taken several numbers from sequence %s, and they decide on which shards its rows are", reserved.of.Sequence).
				WithHint("Insert one such row in a call.")
		}
	}
	return enough, nil
}

// parseInt reads a bigint that PostgreSQL has written.
func parseInt(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}

// firstShard is the first shard, whose sequences serve all shards.
const firstShard topology.ShardID = 0

// reservedMax is how many numbers are taken ahead for a call, as another one of the same statement has drawn so many.
const reservedMax = 10_000

// reservedNumbers are what a call is given of one sequence.
type reservedNumbers struct {
	of   *router.Reservation
	list []int64 // also those of an earlier attempt
	need int     // how many the earlier attempt has drawn
	last bool    // the number that was drawn last is of this sequence
}

// reserves reports whether a statement needs numbers that its shard has to be given.
func (s *conversation) reserves(t *router.Template, shard topology.ShardID) bool {
	return len(t.Effects.Reservations) > 0 && (shard != firstShard || slices.ContainsFunc(t.Effects.Reservations, func(l *router.Reservation) bool { return l.Key }))
}

// findNumbers finds the numbers that functions are to take as shard keys.
func (s *planner) findNumbers(ctx context.Context) error {
	e := &s.stmt.entries
	for _, of := range e.Lacking {
		number, err := s.keyNumber(ctx, of)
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

// inRow reports whether the numbers are those that a sequence gives which counts by step. A step of 0 is not known.
func (n *reservedNumbers) inRow(step int64) bool {
	for i, number := range n.list {
		if step != 0 && number != n.list[0]+int64(i)*step {
			return false
		}
	}
	return true
}

// overdrawn is called with a shard's error 23505. If the value that is there already may be a number that the function has drawn without having been given it,
// overdrawn gives the error by which the statement runs again, with more numbers.
func (s *conversation) overdrawn(e *wire.Error) error {
	if !s.stmt.reserves || s.stmt.muted {
		return nil
	}
	_, values, _ := strings.Cut(e.Detail, ")=(")
	values = values[:max(strings.LastIndexByte(values, ')'), 0)]
	more := false
	for _, reserved := range s.stmt.reserved {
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
	if !more {
		return nil
	}
	return s.missed()
}
