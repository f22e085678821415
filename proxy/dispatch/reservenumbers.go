package dispatch

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// All sequences are those of the first shard. The body of a function cannot be given numbers, as it draws them itself. So before the call, the shard's own
// sequence is set to numbers that were taken on the first shard for it. Until the transaction ends, a lock keeps other such calls from the same sequence there.
// How many numbers the function draws is only known afterwards. If they are not those that it was given, the statement runs again.

// reserve sets the sequences from which the statement's functions draw on a lane.
func (s *settler) reserve(ctx context.Context, l *session.Lane, t *router.Template) error {
	if l.Shard == session.FirstShard { // a function takes them itself
		s.Stmt.Guessed, s.Stmt.Reserved = true, nil
		return nil
	}
	for _, of := range t.Effects.Reservations {
		if !slices.ContainsFunc(s.Stmt.Reserved, func(reserved *session.ReservedNumbers) bool { return reserved.Of.Sequence == of.Sequence }) {
			s.Stmt.Reserved = append(s.Stmt.Reserved, &session.ReservedNumbers{Of: of, Need: max(int(of.Usual.Load()), 1)})
		}
	}
	for _, reserved := range s.Stmt.Reserved {
		if reserved.Need > 1 && reserved.Of.Step.Load() == 0 {
			rows, err := s.Answers.Run(l, "SELECT seqincrement FROM pg_catalog.pg_sequence WHERE seqrelid = "+backend.Literal(reserved.Of.Sequence)+"::pg_catalog.regclass")
			if err != nil {
				return err
			}
			reserved.Of.Step.Store(parseInt(rows[0][0]))
		}
		for try := 0; try == 0 || try < 10 && !reserved.InRow(reserved.Of.Step.Load()); try++ { // in between, other sessions draw too
			if try > 0 {
				reserved.List = nil
			}
			if n := reserved.Need - len(reserved.List); n > 0 {
				more, err := s.sequences.takeNumbers(ctx, reserved.Of.Draw, n)
				if err != nil {
					return err
				}
				reserved.List = append(reserved.List, more...)
			}
		}
		l.Writes(router.Keys{})
		l.Execute(fmt.Sprintf("SELECT pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended(%[1]s, 0)), pg_catalog.setval(%[1]s, %[2]d, false)", backend.Literal(reserved.Of.Sequence), reserved.List[0]))
	}
	return nil
}

// reserving runs a statement that is part of the client's, and whose functions draw numbers.
func (s *settler) reserving(ctx context.Context, t *router.Template, parts []execute.Fragment) (string, error) {
	if len(parts) > 1 {
		return "", wire.Errorf(wire.CodeFeatureNotSupported, "a function that takes numbers from sequence %s would run on several shards", t.Effects.Reservations[0].Sequence).
			WithHint("Give the function the shard key.")
	}
	l, err := s.Backends.Lane(ctx, parts[0].Shard)
	if err != nil {
		return "", err
	}
	s.Stmt.Reserves = s.Reserves(t, l.Shard)
	return s.withNumbersReserved(ctx, l, t, parts, false)
}

// withNumbersReserved runs a statement on one lane. If its functions borrow numbers (Statement.Reserves), the lane is given these before. first says that the client
// still needs the RowDescription.
func (s *settler) withNumbersReserved(ctx context.Context, l *session.Lane, t *router.Template, parts []execute.Fragment, first bool) (string, error) {
	s.BeforeNumbers(l, t)
	if !s.Stmt.Reserves {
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
func (s *Sequences) keyNumber(ctx context.Context, of *router.Reservation) (int64, error) {
	for _, reserved := range s.Stmt.Reserved {
		if reserved.Of.Sequence == of.Sequence && len(reserved.List) > 0 && s.Stmt.Snap.Owner(topology.HashInt(reserved.List[0])) != session.FirstShard {
			return reserved.List[0], nil
		}
	}
	reserves := s.Stmt.Reserves
	s.Stmt.Reserves = true // see session.Conversation.RewordDenied
	defer func() { s.Stmt.Reserves = reserves }()
	next := fmt.Sprintf("SELECT COALESCE(pg_catalog.pg_sequence_last_value(seqrelid) + seqincrement, seqstart) FROM pg_catalog.pg_sequence WHERE seqrelid = %s::pg_catalog.regclass", backend.Literal(of.Sequence))
	for {
		list, err := s.askFirstShard(ctx, "", of.Identity, next)
		if err != nil {
			return 0, err
		}
		if s.Stmt.Snap.Owner(topology.HashInt(list[0])) == session.FirstShard {
			return list[0], nil
		}
		if list, err = s.takeNumbers(ctx, of.Draw, 1); err != nil {
			return 0, err
		}
		if s.Stmt.Snap.Owner(topology.HashInt(list[0])) != session.FirstShard {
			s.Stmt.Reserved = append(s.Stmt.Reserved, &session.ReservedNumbers{Of: of, Need: 1, List: list})
			return list[0], nil
		}
	}
}

// guessedRight reports whether the number that a function has taken on the first shard is a shard key of that shard.
func (s *settler) guessedRight(t *router.Template) (bool, error) {
	before := s.sequences.current
	s.sequences.current = nil
	err := s.LearnNumbers(t)
	taken := s.sequences.current
	if s.sequences.current = before; err != nil {
		return false, err
	}
	for _, of := range t.Effects.Reservations {
		if number, ok := taken[of.Sequence]; ok && of.Key && s.Stmt.Snap.Owner(topology.HashInt(number)) != session.FirstShard {
			return false, nil
		}
	}
	for sequence, number := range taken {
		s.sequences.note(sequence, number)
	}
	return true, nil
}

// takeBack finds out which numbers a statement has drawn, and notes them for the session.
func (s *settler) takeBack(l *session.Lane, t *router.Template) error {
	var enough bool
	var err error
	if l.Shard == session.FirstShard {
		enough, err = s.guessedRight(t)
	} else {
		enough, err = s.enoughReserved(l)
	}
	if err != nil {
		return err
	}
	if !enough {
		if again := s.Missed(); again != nil {
			return again
		}
		return wire.Errorf(wire.CodeSerializationFailure, "a function has drawn other numbers from a sequence than it was to have").WithHint("Run the transaction again.")
	}
	for _, reserved := range s.Stmt.Reserved {
		if reserved.Need == 0 {
			continue
		}
		s.sequences.note(reserved.Of.Sequence, reserved.List[reserved.Need-1])
		if s.sequences.Last == "" || reserved.Last {
			s.sequences.Last = reserved.Of.Sequence
		}
		if !reserved.Of.Key { // another call of the statement gets others
			reserved.List = reserved.List[reserved.Need:]
		}
	}
	return nil
}

// enoughReserved reports whether the numbers that the current statement has drawn on a lane are those that it was given.
func (s *settler) enoughReserved(l *session.Lane) (enough bool, err error) {
	enough = true
	for _, reserved := range s.Stmt.Reserved {
		// With CACHE, the last value is one that was not given out yet.
		rows, err := s.Answers.Run(l, fmt.Sprintf("SELECT CASE WHEN used THEN pg_catalog.currval(%[1]s) END, seqincrement, CASE WHEN used THEN pg_catalog.currval(%[1]s) = pg_catalog.lastval() END "+
			"FROM (SELECT *, pg_catalog.pg_sequence_last_value(%[1]s) IS NOT NULL AS used FROM pg_catalog.pg_sequence) AS s WHERE seqrelid = %[1]s::pg_catalog.regclass", backend.Literal(reserved.Of.Sequence)))
		if err != nil {
			return false, err
		}
		step := parseInt(rows[0][1])
		if reserved.Need = 0; rows[0][0] != "" {
			reserved.Need = int((parseInt(rows[0][0])-reserved.List[0])/step) + 1
		}
		reserved.Last = rows[0][2] == "t"
		reserved.Of.Step.Store(step)
		reserved.Of.Usual.Store(int32(min(reserved.Need, session.ReservedMax)))
		if !reserved.InRow(step) {
			reserved.List, enough = nil, false
		}
		enough = enough && reserved.Need <= len(reserved.List)
		if reserved.Of.Key && reserved.Need > 1 {
			return false, wire.Errorf(wire.CodeFeatureNotSupported, "a function has taken several numbers from sequence %s, and they decide on which shards its rows are", reserved.Of.Sequence).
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
