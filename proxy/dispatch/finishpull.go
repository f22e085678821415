package dispatch

import (
	"context"
	"encoding/binary"
	"slices"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// withArrays appends the type text[] n times to a list of types: one for each parameter that arrays gives.
func withArrays(types []byte, n int) []byte {
	for range n {
		types = binary.BigEndian.AppendUint32(types, wire.OIDTextArray)
	}
	return types
}

// pull collects the rows of all shards, from at most ReadsAtOnce shards at a time.
func (s *Finisher) pull(ctx context.Context, w *Finishing) error {
	shards := w.Shards
	for len(shards) > 0 {
		n := min(s.Quota.ReadsAtOnce(), len(shards))
		held := len(s.Lanes)
		var lanes []*session.Lane
		if err := s.Backends.CatchUp(ctx, shards[:n]); err != nil {
			return err
		}
		for _, shard := range shards[:n] {
			s.several.pushBeforeWait(lanes, shard)
			l, err := s.pullFrom(ctx, w, shard)
			if err != nil {
				return w.unfinished(err)
			}
			lanes = append(lanes, l)
			if !w.T.LocksInTurn() {
				continue
			}
			if err := s.Answers.Receive(l); err != nil {
				return w.unfinished(err)
			}
		}
		s.Answers.PushAll(lanes)
		for _, l := range lanes {
			err := s.Answers.Receive(l)
			l.Pulls, l.Restore = nil, nil
			if err != nil {
				for _, other := range lanes {
					other.Restore = nil
				}
				return w.unfinished(err)
			}
		}
		if shards = shards[n:]; s.Tx.Open {
			continue
		}
		done := slices.Clone(s.Lanes[min(held, len(s.Lanes)):])
		if err := s.Answers.SyncAll(done); err != nil {
			return err
		}
		for _, l := range done {
			if !l.Pinned && l != w.First {
				w.lanes = slices.DeleteFunc(w.lanes, func(other *session.Lane) bool { return other == l })
				s.InUse.Drop(l)
			}
		}
	}
	return nil
}

// pullsOnce reports whether the statement only reads, and sends one query to each shard but the first.
func (w *Finishing) pullsOnce() bool {
	return len(w.f.Inputs) == 1 && w.into == nil && w.over == nil && !w.T.Traits.Write
}

// pullFrom gives a lane the queries for its rows of all inputs. The last query is still to be sent.
func (s *Finisher) pullFrom(ctx context.Context, w *Finishing, shard topology.ShardID) (*session.Lane, error) {
	l, err := s.Backends.Lane(ctx, shard)
	if err != nil {
		return nil, err
	}
	if !slices.Contains(w.lanes, l) {
		w.lanes = append(w.lanes, l)
	}
	l.Pulls, l.Restore = nil, noPosition
	for i := range w.f.Inputs {
		if !slices.Contains(w.inputs[i].Shards, shard) {
			continue
		}
		if l.Undrain > UndrainedMax {
			if err := s.Answers.Receive(l); err != nil {
				return nil, err
			}
		}
		if err := s.sendPull(w, l, i); err != nil {
			return nil, err
		}
	}
	if l != w.First && !s.Extended && !s.Tx.Open && w.pullsOnce() { // this saves the shard a round trip
		l.Sync()
	}
	return l, nil
}

// sendPull sends a lane the query for its rows of the i-th input.
func (s *Finisher) sendPull(w *Finishing, l *session.Lane, i int) error {
	in, params := w.f.Inputs[i], w.f.Inputs[i].Params
	var values [][]byte
	if n := w.narrowed; n != nil {
		in, params, values = n.form, n.form.Params[:len(n.form.Params)-1], [][]byte{n.values}
	}
	sql, keep, err := s.pullText(in, l.Shard)
	if err != nil {
		return err
	}
	client, _ := w.client()
	rest, err := client.WithTexts(nil, params, values, formatsOf(w.columns[i]))
	if err != nil {
		return AsProtocol(err)
	}
	st := s.statementOf(w, sql, s.typesOf(w, params), keep)
	s.Answers.SendParse(l, st, session.ParseProbe)
	l.Pulls = append(l.Pulls, &w.inputs[i])
	l.RunOwn(st.Name, rest, session.ExecutePull)
	return nil
}

// formatsOf gives the result formats for these columns, as in Bind.
func formatsOf(columns []router.FinishColumn) []byte {
	formats := binary.BigEndian.AppendUint16(nil, uint16(len(columns)))
	for _, c := range columns {
		if c.Raw {
			formats = append(formats, 0, 1)
		} else {
			formats = append(formats, 0, 0)
		}
	}
	return formats
}

// pullBind gives the Rest of the Bind message for the query of an input. formats are the result formats.
func (s *Finisher) pullBind(w *Finishing, in *router.Input, formats []byte) ([]byte, error) {
	client, _ := w.client()
	rest, err := client.With(nil, in.Params, nil, formats)
	if err != nil {
		return nil, AsProtocol(err)
	}
	return rest, nil
}
