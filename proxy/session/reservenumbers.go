package session

import (
	"context"
	"slices"
	"strconv"

	"shardproxy/proxy/execute"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// This file gives the functions of a statement their numbers: see sequence.Reservation.

// reserve sets the sequences from which the statement's functions draw on a lane.
func (s *settler) reserve(ctx context.Context, l *lane, t *router.Template) error {
	if l.shard == firstShard { // a function takes them itself
		s.stmt.attempt.guessed, s.stmt.history.reserved = true, nil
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
	statements, err := s.numbers.Reserve(ctx, &s.stmt.history.reserved, t, s.asking(l))
	for _, sql := range statements {
		l.writes(router.Keys{})
		l.execute(sql)
	}
	return err
}

// reserving runs a statement that is part of the client's, and whose functions draw numbers.
func (s *settler) reserving(ctx context.Context, t *router.Template, parts []execute.Fragment) (string, error) {
	if len(parts) > 1 {
		return "", wire.Errorf(wire.CodeFeatureNotSupported, "a function that takes numbers from sequence %s would run on several shards",
			t.Effects.Reservations[0].Sequence).
			WithHint("Give the function the shard key.")
	}
	l, err := s.backends.lane(ctx, parts[0].Shard)
	if err != nil {
		return "", err
	}
	s.stmt.attempt.reserves = s.reserves(t, l.shard)
	return s.withNumbersReserved(ctx, l, t, parts, false)
}

// withNumbersReserved runs a statement on one lane. If its functions borrow numbers (attempt.reserves), the lane is given these before.
// first says that the client still needs the RowDescription.
func (s *settler) withNumbersReserved(ctx context.Context, l *lane, t *router.Template, parts []execute.Fragment, first bool) (string, error) {
	s.beforeNumbers(l, t)
	if !s.stmt.attempt.reserves {
		return s.scatter(ctx, parts, t.Traits.Write, first)
	}
	if err := s.reserve(ctx, l, t); err != nil {
		return "", err
	}
	tag, err := s.scatter(ctx, parts, t.Traits.Write, first)
	if err == nil {
		err = s.confirmNumbers(l, t)
	}
	return tag, err
}

// confirmNumbers finds out which numbers a statement has drawn, and notes them for the session.
func (s *settler) confirmNumbers(l *lane, t *router.Template) error {
	var enough bool
	var err error
	if l.shard == firstShard {
		enough, err = s.numbers.ConfirmKeys(s.stmt.snap, t, s.sequencesOf(t), s.asking(l))
	} else {
		enough, err = s.numbers.Confirm(&s.stmt.history.reserved, s.asking(l))
	}
	if err != nil {
		return err
	}
	if !enough {
		if again := s.missed(); again != nil {
			return again
		}
		return wire.Errorf(wire.CodeSerializationFailure, "a function has drawn other numbers from a sequence than it was to have").
			WithHint("Run the transaction again.")
	}
	return nil
}

// parseInt reads a bigint that PostgreSQL has written.
func parseInt(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}

// firstShard is the first shard, whose sequences serve all shards.
const firstShard topology.ShardID = 0

// reserves reports whether a statement needs numbers that its shard has to be given.
func (s *conversation) reserves(t *router.Template, shard topology.ShardID) bool {
	return len(t.Effects.Reservations) > 0 &&
		(shard != firstShard || slices.ContainsFunc(t.Effects.Reservations, func(l *router.Reservation) bool { return l.Key }))
}

// findNumbers finds the numbers that functions are to take as shard keys.
func (s *planner) findNumbers(ctx context.Context) error {
	e, reserves := &s.stmt.entries, s.stmt.attempt.reserves
	s.stmt.attempt.reserves = true // see conversation.rewordDenied
	defer func() { s.stmt.attempt.reserves = reserves }()
	for _, of := range e.Lacking {
		number, err := s.numbers.ReserveKey(ctx, &s.stmt.history.reserved, s.stmt.snap, of)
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

// overdrawn handles a shard's error 23505. The duplicate may be a number that a function has drawn beyond its reservation.
// If so, overdrawn returns the error that has the statement run again with more numbers.
func (s *conversation) overdrawn(e *wire.Error) error {
	if !s.stmt.attempt.reserves || s.stmt.attempt.muted || !s.stmt.history.reserved.Overdrawn(e) {
		return nil
	}
	return s.missed()
}
