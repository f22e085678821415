package dispatch

import (
	"context"
	"encoding/binary"
	"math"
	"slices"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/rowbuf"
	"shardproxy/proxy/sequence"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// A statement may call sequence functions more than once, or not at all, for instance within CASE. It then runs on the first shard as it is
// written (router.Effects.Numbers). Afterwards the session asks that backend for currval and lastval: the next statement may use another one.

// BeforeNumbers makes the first shard's backend forget the numbers that it drew for other sessions. It must come before
// the Parse of an unnamed statement, since it may itself use the unnamed statement.
func (s *Dispatcher) BeforeNumbers(b *branch.Branch, t *router.Template) {
	if len(t.Effects.Numbers) == 0 || b.Shard != topology.FirstShard {
		return
	}
	b.Writes(router.Keys{})
	if b.Synced {
		b.Query("DISCARD SEQUENCES", lane.QueryHidden)
	} else {
		b.Execute("DISCARD SEQUENCES")
	}
}

// LearnNumbers asks the first shard which numbers a statement has drawn, and notes them for the session.
func (s *Dispatcher) LearnNumbers(t *router.Template) error {
	b := s.branches.On(topology.FirstShard)
	if len(t.Effects.Numbers) == 0 || b == nil {
		return nil
	}
	sequences := s.sequencesOf(t)
	if err := s.numbers.Learn(sequences, s.asking(b)); err != nil || !t.Effects.SetsNumbers {
		return err
	}
	return s.numbers.AnnounceSetval(sequences, s.asking(b))
}

// asking returns a branch as package sequence uses it.
func (s *Dispatcher) asking(b *branch.Branch) sequence.Backend {
	return b.Run
}

// sequencesOf returns the sequences from which a statement may draw by itself.
func (s *Dispatcher) sequencesOf(t *router.Template) (names []string) {
	if !slices.Contains(t.Effects.Numbers, "") {
		return t.Effects.Numbers
	}
	for name, table := range s.stmt.Snap.Schema.Tables {
		if table.Kind == topology.Other && table.Sequence {
			names = append(names, name.SQL())
		}
	}
	return names
}

// numberedAtOnce is the number of rows for which numbers are drawn from sequences by one request.
const numberedAtOnce = 10_000

// Number implements execute.Shards.
func (s *statement) Number(ctx context.Context, shard topology.ShardID, draws []router.Draw, rows *rowbuf.Buffer) ([]router.Column, error) {
	numbers := make([][]byte, len(draws))
	for left := rows.Rows; left > 0; left -= numberedAtOnce {
		drawn, err := s.session.Draw(ctx, &router.Drawing{Draws: slices.Repeat(draws, min(left, numberedAtOnce))})
		if err != nil {
			return nil, err
		}
		for i, text := range drawn {
			if c := &numbers[i%len(draws)]; text == sequence.Null {
				*c = binary.BigEndian.AppendUint32(*c, math.MaxUint32) // a length of -1
			} else {
				*c = append(binary.BigEndian.AppendUint32(*c, uint32(len(text))), text...)
			}
		}
	}
	rows.Columns = append(rows.Columns, numbers...)
	columns := make([]router.Column, len(draws))
	for i, d := range draws {
		columns[i] = router.Column{Name: router.NumberName(i), OID: ParameterType(d)}
		on, oid := shard, columns[i].OID
		if oid == 0 {
			on, oid = topology.FirstShard, d.Type // an OID of that shard
		}
		b, err := s.branches.Use(ctx, on)
		if err != nil {
			return nil, err
		}
		types, err := s.fanout.TypesNamed(b, []uint32{oid})
		if err != nil {
			return nil, err
		}
		columns[i].Type = types[oid].Name
	}
	return columns, nil
}

// ParameterType is the type of the parameter for a number, or for another value that was drawn.
func ParameterType(d router.Draw) uint32 {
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
