package session

import (
	"context"
	"crypto/rand"
	"fmt"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/sequence"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// sequences computes the values that the proxy puts into a statement's text or parameters before it plans the statement.
// Most are numbers of sequences: see package sequence.
type sequences struct {
	*core
	streams Streams

	// computed is runner.computed, the only call to a higher layer: it runs a nested statement.
	computed func(context.Context, string) (value string, err error)
}

// fill draws the numbers that a statement needs, and puts them into its text.
func (s *sequences) fill(ctx context.Context, d *router.Drawing, sql string) (string, []router.Insertion, error) {
	values, err := s.draw(ctx, d)
	if err != nil {
		return "", nil, err
	}
	text, inserted := d.Fill(sql, func(i int) string {
		switch {
		case values[i] == drawnNull:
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

// drawnNull stands for NULL among the values that are drawn.
const drawnNull = sequence.Null

// parameterType is the type of the parameter for a number, or for another value that was drawn.
func parameterType(d router.Draw) uint32 {
	switch {
	case d.Verb >= router.DrawPrepared:
		return wire.OIDText
	case d.Verb < router.DrawDefault:
		return wire.OIDInt8
	case d.Type >= wire.OIDFirstOwn: // each shard may have another OID for it
		return 0
	}
	return d.Type
}

// draw gives the values that d asks for: numbers from sequences, the results of currval, lastval and setval, and
// defaults of shard keys.
func (s *sequences) draw(ctx context.Context, d *router.Drawing) ([]string, error) {
	return s.drawWith(ctx, d, clientParams{})
}

// drawWith is draw for a statement with parameters.
func (s *sequences) drawWith(ctx context.Context, d *router.Drawing, params clientParams) ([]string, error) {
	return s.numbers.Draw(ctx, d, func(one router.Draw) (string, error) { return s.textOf(ctx, one, params) })
}

// textOf is draw for one value that is no number of a sequence.
func (s *sequences) textOf(ctx context.Context, d router.Draw, params clientParams) (string, error) {
	switch d.Verb {
	case router.DrawComputed:
		return s.computed(ctx, d.Sequence)
	case router.DrawPrepared:
		return s.preparedStatements(ctx)
	case router.DrawTotals:
		return s.planner.totals(ctx, d.Sequence)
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
	return s.valueOn(ctx, s.backends.anyShard(), expression)
}

// defaultOnFirstShard is defaultOf for an expression that may take numbers from sequences.
func (s *sequences) defaultOnFirstShard(ctx context.Context, expression string) (string, error) {
	l, err := s.backends.lane(ctx, firstShard)
	if err != nil {
		return "", err
	}
	l.writes(router.Keys{})
	return s.valueOn(ctx, firstShard, expression)
}

func (s *sequences) valueOn(ctx context.Context, shard topology.ShardID, expression string) (string, error) {
	rows, err := s.askOn(ctx, shard, "SELECT v, v IS NULL FROM (SELECT ("+expression+")::pg_catalog.text AS v OFFSET 0) AS d")
	if err != nil {
		return "", err
	}
	if rows[0][1] == "t" {
		return drawnNull, nil
	}
	return rows[0][0], nil
}

// askOn runs a query of the proxy's own on a shard, with the settings of the session.
func (s *sequences) askOn(ctx context.Context, shard topology.ShardID, sql string) ([][]string, error) {
	if err := s.answers.receiveAll(); err != nil {
		return nil, err
	}
	l, err := s.backends.lane(ctx, shard)
	if err != nil {
		return nil, err
	}
	rows, err := s.answers.run(l, sql)
	if server, ok := err.(*serverError); ok {
		server.Position = 0
		err = (*wire.Error)(server)
	}
	return rows, err
}
