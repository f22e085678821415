package dispatch

import (
	"context"
	"math"
	"slices"
	"strconv"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// merges reports whether the proxy can merge the rows of a statement itself, provided that mergeOrder finds out how
// they compare. All shards must be able to work at the same time.
func (s *Finisher) merges(f *router.Finish, shards []topology.ShardID) bool {
	return f.Merge != nil && !f.Merge.Unfit.Load() && len(shards) <= s.Quota.ReadsAtOnce()
}

// mergeOrder finds out how the statement's rows compare. nil: only PostgreSQL can compare them, so one shard has to run
// the last step.
func (s *Finisher) mergeOrder(w *Finishing) (router.Order, error) {
	original := &backend.Statement{SQL: w.SQL}
	if w.Bound != nil {
		original = w.Bound.Statement
	}
	m := w.f.Merge
	if kept := m.Described(original.Types); kept != nil && !s.Parameters.Foreign && s.Answers.MatchesDescription(original, kept.Answer) {
		w.params, w.Answer, w.known = kept.Params, kept.Answer, true
		return kept.Order, nil
	}
	l := w.First
	s.Answers.AskDescription(l, original, session.ParseHidden)
	if err := s.Answers.Receive(l); err != nil {
		return nil, err
	}
	w.params, w.Answer = l.Params, l.Described
	fields, err := s.describePull(w, m.Input)
	if err != nil {
		return nil, err
	}
	keys, err := s.mergeKeys(w, fields)
	if err != nil {
		return nil, err
	}
	order := m.Order(keys)
	if order == nil {
		m.Unfit.Store(true)
		return nil, nil
	}
	shown, err := wire.RowDescription(w.Answer[5:])
	if err != nil {
		return nil, s.Answers.Lose(l, err)
	}
	if _, formats := w.client(); slices.Contains(formats[2:], 1) && !sameEverywhere(nil, session.OidsOf(shown)) {
		return nil, nil // in binary format an array or a row contains OIDs of types, which differ between shards
	}
	if s.Parameters.Foreign {
		for _, k := range keys {
			if router.Collated(k.OID) { // the text arrives in the client's encoding, but is ordered by the server's
				return nil, nil
			}
		}
	} else if sameEverywhere(w.params, session.OidsOf(shown)) {
		m.Keep(&router.MergeDescribed{Declared: original.Types, Params: w.params, Answer: w.Answer, Order: order})
	}
	return order, nil
}

// databaseCollation asks how texts without a COLLATE clause compare: '"C"' if by their bytes, else NULL. All locales of
// the builtin provider compare bytes. So does C.UTF-8 by its definition: it compares code points, whose order in UTF-8
// is that of the bytes.
var databaseCollation = &backend.Statement{
	Name: backend.StatementPrefix + "collation",
	SQL: `SELECT CASE COALESCE(pg_catalog.to_jsonb(d)->>'datlocprovider', 'c') WHEN 'b' THEN '"C"'
		WHEN 'c' THEN CASE WHEN d.datcollate IN ('C', 'POSIX') OR d.datcollate IN ('C.UTF-8', 'C.utf8') AND pg_catalog.pg_encoding_to_char(d.encoding) = 'UTF8' THEN '"C"' END END
		FROM pg_catalog.pg_database d WHERE d.datname = pg_catalog.current_database()`,
}

// mergeKeys finds the types and collations of the sort keys. They are the first columns in fields.
func (s *Finisher) mergeKeys(w *Finishing, fields []wire.Field) ([]router.FinishColumn, error) {
	m := w.f.Merge
	keys := make([]router.FinishColumn, len(m.Keys))
	var collated []int
	for i := range keys {
		if keys[i].OID = fields[i].Type; router.Collated(keys[i].OID) {
			collated = append(collated, i)
		}
	}
	if len(collated) == 0 {
		return keys, nil
	}
	names, err := s.collationsOf(w, m.Input, len(fields), collated)
	if err != nil {
		return nil, err
	}
	for k, i := range collated {
		keys[i].Collation = names[k]
		if names[k] != `"default"` {
			continue
		}
		s.Answers.Ask(w.First, databaseCollation, session.BindNothing)
		if err := s.Answers.Receive(w.First); err != nil {
			return nil, err
		}
		if len(w.First.Rows) == 1 {
			keys[i].Collation = w.First.Rows[0][0]
		}
	}
	return keys, nil
}

// mergeRows runs a statement by its router.Merge.
func (s *Finisher) mergeRows(ctx context.Context, w *Finishing, order router.Order) error {
	m := w.f.Merge
	s.merged++
	g := &session.Merging{
		M: m, Order: order, Left: math.MaxInt64, Portal: session.OwnPortal + strconv.Itoa(s.merged), Sequence: s.Tx.Sequence,
		Last: make([][]byte, len(m.Keys)),
	}
	w.Merging = g
	if !s.Extended && !w.told {
		s.Client.Write(w.Answer)
	}
	if err := s.mergeLimits(w, g); err != nil {
		return err
	}
	formats, err := w.mergeFormats()
	if err != nil {
		return err
	}
	client, _ := w.client()
	bind, err := client.With(nil, m.Input.Params, nil, formats)
	if err != nil {
		return AsProtocol(err)
	}
	batch := g.Batch(w.Limit, len(w.Shards))
	for _, shard := range w.Shards {
		l, err := s.Backends.Lane(ctx, shard)
		if err != nil {
			return err
		}
		if l != w.First {
			w.lanes = append(w.lanes, l)
		}
		sql, keep, err := s.pullText(m.Input, shard)
		if err != nil {
			return err
		}
		st := s.statementOf(w, sql, s.typesOf(w, m.Input.Params), keep)
		l.Restore = noPosition
		s.Answers.SendParse(l, st, session.ParseProbe)
		l.Send(func(dst []byte) []byte { return wire.AppendBind(dst, g.Portal, st.Name, bind) })
		l.Await(session.BindHidden)
		f := &session.Front{L: l, Bounds: &w.bounds, Keys: make([][]byte, len(m.Keys))}
		g.Fronts = append(g.Fronts, f)
		s.askRows(g, f, batch)
		if w.T.LocksInTurn() {
			if err := s.Answers.Receive(l); err != nil {
				return err
			}
		}
	}
	s.Answers.PushAll(w.lanes)
	return s.giveRows(g, w.Limit)
}

// mergeLimits has the first shard compute the values of LIMIT and OFFSET.
func (s *Finisher) mergeLimits(w *Finishing, g *session.Merging) error {
	if g.M.Limits == "" {
		return nil
	}
	client, _ := w.client()
	bind, err := client.With(nil, g.M.LimitsParams, nil, []byte{0, 0})
	if err != nil {
		return AsProtocol(err)
	}
	s.Answers.Ask(w.First, s.statementOf(w, g.M.Limits, s.typesOf(w, g.M.LimitsParams), true), bind)
	if err := s.Answers.Receive(w.First); err != nil {
		if e, ok := err.(*session.ServerError); ok {
			e.Position = 0
		}
		return err
	}
	if len(w.First.Rows) != 1 || len(w.First.Rows[0]) != 2 {
		return wire.Errorf(wire.CodeInternalError, "LIMIT and OFFSET have no value")
	}
	limit, offset := w.First.Rows[0][0], w.First.Rows[0][1]
	if limit != "" {
		g.Left, _ = strconv.ParseInt(limit, 10, 64)
	}
	g.Skip, _ = strconv.ParseInt(offset, 10, 64) // 0 for "", which is NULL
	switch {
	case g.Skip < 0:
		return wire.Errorf("2201X", "OFFSET must not be negative")
	case g.Left < 0:
		return wire.Errorf("2201W", "LIMIT must not be negative")
	}
	return nil
}
