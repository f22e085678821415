package dispatch

import (
	"context"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// This file gives the functions of a statement their numbers: see sequence.Reservation.

// reserve sets the sequences from which the statement's functions draw on a branch.
func (s *Dispatcher) reserve(ctx context.Context, b *branch.Branch, t *router.Template) error {
	if b.Shard == topology.FirstShard { // a function takes them itself
		s.stmt.Attempt.Guessed, s.stmt.History.Reserved = true, nil
		return nil
	}
	if b.Shard == topology.FirstShard+1 && s.client.Routes.Snap.MayHandOver(topology.FirstShard) {
		// after a handover, setval would turn back the sequence of all
		first, err := s.branches.Use(ctx, topology.FirstShard)
		if err == nil {
			_, err = first.Run("SELECT")
		}
		if err != nil {
			return err
		}
	} else if s.client.ShardName(b.Shard) == s.cluster.Snapshot().Shards[topology.FirstShard].Name {
		return &attempt.StaleError{Shard: s.client.ShardName(b.Shard), Ours: s.client.StampEpoch()}
	}
	statements, err := s.numbers.Reserve(ctx, &s.stmt.History.Reserved, t, s.asking(b))
	for _, sql := range statements {
		b.Writes(router.Keys{})
		b.Execute(sql)
	}
	return err
}

// reserving runs a statement that is part of the client's, and whose functions draw numbers.
func (s *Dispatcher) reserving(ctx context.Context, t *router.Template, parts []execute.Fragment) (string, error) {
	if len(parts) > 1 {
		return "", wire.Errorf(wire.CodeFeatureNotSupported, "a function that takes numbers from sequence %s would run on several shards",
			t.Effects.Reservations[0].Sequence).
			WithHint("Give the function the shard key.")
	}
	b, err := s.branches.Use(ctx, parts[0].Shard)
	if err != nil {
		return "", err
	}
	s.stmt.Attempt.Reserves = s.locate.Reserves(t, b.Shard)
	return s.withNumbersReserved(ctx, b, t, parts, false)
}

// withNumbersReserved runs a statement on one branch. If its functions borrow numbers (attempt.Attempt.Reserves), the branch is given these before.
// first says that the client still needs the RowDescription.
func (s *Dispatcher) withNumbersReserved(ctx context.Context, b *branch.Branch, t *router.Template, parts []execute.Fragment, first bool) (string, error) {
	s.BeforeNumbers(b, t)
	if !s.stmt.Attempt.Reserves {
		return s.fanout.Scatter(ctx, parts, t.Traits.Write, first)
	}
	if err := s.reserve(ctx, b, t); err != nil {
		return "", err
	}
	tag, err := s.fanout.Scatter(ctx, parts, t.Traits.Write, first)
	if err == nil {
		err = s.confirmNumbers(b, t)
	}
	return tag, err
}

// confirmNumbers finds out which numbers a statement has drawn, and notes them for the session.
func (s *Dispatcher) confirmNumbers(b *branch.Branch, t *router.Template) error {
	var enough bool
	var err error
	if b.Shard == topology.FirstShard {
		enough, err = s.numbers.ConfirmKeys(s.stmt.Snap, t, s.sequencesOf(t), s.asking(b))
	} else {
		enough, err = s.numbers.Confirm(&s.stmt.History.Reserved, s.asking(b))
	}
	if err != nil {
		return err
	}
	if !enough {
		if again := s.stmt.Missed(); again != nil {
			return again
		}
		return wire.Errorf(wire.CodeSerializationFailure, "a function has drawn other numbers from a sequence than it was to have").
			WithHint("Run the transaction again.")
	}
	return nil
}
