package session

import (
	"context"
	"crypto/rand"
	"fmt"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/sequence"
	"shardproxy/router"
	"shardproxy/topology"
)

// sequences computes the values that the proxy puts into a statement's text or parameters before it plans the statement.
// Most are numbers of sequences: see package sequence.
type sequences struct {
	*core
}

// fill draws the numbers that a statement needs, and puts them into its text.
func (s *sequences) fill(ctx context.Context, d *router.Drawing, sql string) (string, []router.Insertion, error) {
	values, err := s.runner.Draw(ctx, d)
	if err != nil {
		return "", nil, err
	}
	text, inserted := d.Fill(sql, func(i int) string {
		switch {
		case values[i] == sequence.Null:
			return "NULL"
		case d.Draws[i].Verb >= router.DrawDefault:
			return backend.Literal(values[i])
		case values[i][0] == '-':
			return "(" + values[i] + ")"
		}
		return values[i]
	})
	return text, inserted, nil
}

// Draw gives the values that d asks for: numbers from sequences, the results of currval, lastval and setval, and defaults of shard keys.
func (s *runner) Draw(ctx context.Context, d *router.Drawing) ([]string, error) {
	return s.sequences.drawWith(ctx, d, clientParams{})
}

// drawWith is Draw for a statement with parameters.
func (s *sequences) drawWith(ctx context.Context, d *router.Drawing, params clientParams) ([]string, error) {
	return s.numbers.Draw(ctx, d, func(one router.Draw) (string, error) { return s.textOf(ctx, one, params) })
}

// textOf is Draw for one value that is no number of a sequence.
func (s *sequences) textOf(ctx context.Context, d router.Draw, params clientParams) (string, error) {
	switch d.Verb {
	case router.DrawComputed:
		return s.runner.computed(ctx, d.Sequence)
	case router.DrawPrepared:
		return s.preparedStatements(ctx)
	case router.DrawTotals:
		return s.runner.totals(ctx, d.Sequence)
	case router.DrawPositions:
		return s.positions(ctx, d.Called)
	case router.DrawCreateSlot, router.DrawDropSlot:
		return s.changeSlots(ctx, d, params)
	}
	return s.defaultOf(ctx, d.Sequence)
}

// defaultOf gives the value of a default expression. It uses no row, but may depend on the session's settings, so a
// shard evaluates it. Only a random uuid is made here.
func (s *sequences) defaultOf(ctx context.Context, expression string) (string, error) {
	if expression == router.RandomUUID {
		var id [16]byte
		_, _ = rand.Read(id[:]) // never fails
		id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80
		return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:]), nil
	}
	return s.valueOn(ctx, s.branches.Home.AnyShard(), expression)
}

// defaultOnFirstShard is defaultOf for an expression that may take numbers from sequences.
func (s *sequences) defaultOnFirstShard(ctx context.Context, expression string) (string, error) {
	b, err := s.branches.Use(ctx, topology.FirstShard)
	if err != nil {
		return "", err
	}
	b.Writes(router.Keys{})
	return s.valueOn(ctx, topology.FirstShard, expression)
}

func (s *sequences) valueOn(ctx context.Context, shard topology.ShardID, expression string) (string, error) {
	rows, err := s.fanout.AskOn(ctx, shard, "SELECT v, v IS NULL FROM (SELECT ("+expression+")::pg_catalog.text AS v OFFSET 0) AS d")
	if err != nil {
		return "", err
	}
	if rows[0][1] == "t" {
		return sequence.Null, nil
	}
	return rows[0][0], nil
}
