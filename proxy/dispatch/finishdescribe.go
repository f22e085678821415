package dispatch

import (
	"encoding/binary"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/wire"
)

// describeFinish finds the types of the client's statement and of its inputs. They are either kept with the plan from
// an earlier run, or the first shard is asked. In that case the shard also reports what is wrong with the statement.
func (s *Finisher) describeFinish(w *Finishing) error {
	l := w.First
	original := &backend.Statement{SQL: w.SQL}
	if w.Bound != nil {
		original = w.Bound.Statement
	}
	if w.declare != "" {
		original = &backend.Statement{SQL: InPlace(w.SQL, w.T.Utility.Prepare.Body), Types: original.Types}
	}
	kept := w.f.Described(original.Types)
	if w.known = kept != nil && !s.Parameters.Foreign && s.Answers.MatchesDescription(original, kept.Answer); w.known {
		w.params, w.Answer, w.columns = kept.Params, kept.Answer, kept.Columns
		if kept.Finish != w.f {
			w.f = kept.Finish
			if err := s.placeInputs(w); err != nil {
				return err
			}
		}
	} else {
		s.Answers.AskDescription(l, original, session.ParseHidden)
	}
	s.Answers.Ask(l, roundTripSettings, session.BindNothing)
	if !w.known {
		if err := s.describeAnew(w); err != nil {
			return err
		}
	}
	if !s.Extended && !w.told && w.Answer[0] == 'T' && w.into == nil && w.copied == nil && w.declare == "" {
		s.Client.Write(w.Answer)
	}
	return nil
}

// describeAnew asks the first shard for the types, since none are kept with the plan.
func (s *Finisher) describeAnew(w *Finishing) error {
	l := w.First
	if err := s.Answers.Receive(l); err != nil {
		return err
	}
	settings := l.Rows
	w.params, w.Answer = l.Params, l.Described
	if w.Answer[0] == 'T' {
		var err error
		if w.fields, err = wire.RowDescription(l.Described[5:]); err != nil {
			return s.Answers.Lose(l, err)
		}
	}
	if err := s.describeInputs(w); err != nil {
		return err
	}
	return checkRoundTrips(settings, w.pulled())
}

// datedOutput are the types whose text reads back as the same value with every datestyle. For a time with a time zone
// that is true with ISO only: other styles write the zone's abbreviation, which may stand for several zones.
var datedOutput = []uint32{
	16, 17, 20, 21, 23, 25, 26, 700, 701, 1042, 1043, 1700, 2950, // bool, bytea, numbers, texts, uuid
	114, 3802, 1082, 1083, 1114, // json, jsonb, date, time, timestamp
}

// exactStyles are the values of datestyle besides ISO by which a date reads back as the same date. German writes the day first, whatever order is set for reading,
// and YMD reads no other style's output.
var exactStyles = []string{"SQL, DMY", "SQL, MDY", "Postgres, DMY", "Postgres, MDY", "German, DMY"}

// checkRoundTrips gives an error if, by these settings, a value of one of the types may read back from its text as
// another value. settings is the answer to roundTripSettings. Without types it assumes that any type may occur.
func checkRoundTrips(settings [][]string, types []uint32) error {
	dated := len(types) > 0 && !slices.ContainsFunc(types, func(oid uint32) bool { return !slices.Contains(datedOutput, oid) })
	if len(settings) != 1 || !strings.HasPrefix(settings[0][0], "ISO") && !(dated && slices.Contains(exactStyles, settings[0][0])) || strings.HasPrefix(settings[0][1], "-") || settings[0][1] == "0" {
		return wire.Errorf(wire.CodeFeatureNotSupported, "the rows of several shards are put together as text, which is not exact with these settings").
			WithHint("SET datestyle = ISO and extra_float_digits = 1.")
	}
	return nil
}

// keepDescription keeps the types that were found with the plan, if they are the same for all sessions and shards.
func (s *Finisher) keepDescription(w *Finishing, plan *router.Finish) {
	oids := session.OidsOf(w.fields)
	for _, columns := range w.columns {
		for _, c := range columns {
			oids = append(oids, c.OID)
		}
	}
	if s.Parameters.Foreign || !sameEverywhere(w.params, oids) {
		return
	}
	d := &router.Described{Params: w.params, Answer: w.Answer, Finish: w.f, Columns: w.columns}
	if w.Bound != nil {
		d.Declared = w.Bound.Statement.Types
	}
	plan.Keep(d)
}

// sameEverywhere reports whether all types come with PostgreSQL, so that their OIDs are the same on every shard. params
// has 4 bytes for each.
func sameEverywhere(params []byte, columns []uint32) bool {
	for i := 0; i+4 <= len(params); i += 4 {
		if binary.BigEndian.Uint32(params[i:]) >= cluster.FirstOwn {
			return false
		}
	}
	return !slices.ContainsFunc(columns, func(oid uint32) bool { return oid >= cluster.FirstOwn })
}

// describeInputs finds the columns of all inputs. If their types need another Finish than w.f (see router.Finish.Fit),
// that one replaces it.
func (s *Finisher) describeInputs(w *Finishing) error {
	for {
		fields := make([][]wire.Field, len(w.f.Inputs))
		oids := make([][]uint32, len(w.f.Inputs))
		for i, in := range w.f.Inputs {
			var err error
			if fields[i], err = s.describePull(w, in); err != nil {
				return err
			}
			oids[i] = session.OidsOf(fields[i])
		}
		fit := w.f.Fit(oids)
		if fit == w.f {
			return s.nameColumns(w, fields)
		}
		if w.f = fit; fit == nil {
			return session.ErrUnfinished("an average of this type needs all rows")
		}
		if err := s.placeInputs(w); err != nil {
			return err
		}
	}
}

// nameColumns sets w.columns: names, types and collations of all inputs' columns.
func (s *Finisher) nameColumns(w *Finishing, fields [][]wire.Field) error {
	w.columns = make([][]router.FinishColumn, len(fields))
	for i, in := range w.f.Inputs {
		var err error
		if w.columns[i], err = s.columnsOf(w, in, fields[i]); err != nil {
			return err
		}
	}
	return nil
}

// describePull has the first shard parse the query of an input, and gives the columns of its result.
func (s *Finisher) describePull(w *Finishing, in *router.Input) ([]wire.Field, error) {
	sql, _, err := s.pullText(in, w.First.Shard)
	if err != nil {
		return nil, err
	}
	s.Answers.AskDescription(w.First, s.statementOf(w, sql, s.typesOf(w, in.Params), false), session.ParseProbe)
	if err := s.Answers.Receive(w.First); err != nil {
		return nil, w.unfinished(err)
	}
	fields, err := wire.RowDescription(w.First.Described[5:])
	if err != nil {
		return nil, s.Answers.Lose(w.First, err)
	}
	return fields, nil
}

// checkLastStep has the first shard parse the last step, and gives an error unless its columns have the types of the
// client's statement.
func (s *Finisher) checkLastStep(w *Finishing, st *backend.Statement) error {
	s.Answers.AskDescription(w.First, st, session.ParseProbe)
	if err := s.Answers.Receive(w.First); err != nil {
		return w.unfinished(err)
	}
	last, err := wire.RowDescription(w.First.Described[5:])
	if err != nil {
		return s.Answers.Lose(w.First, err)
	}
	if !slices.Equal(session.OidsOf(last), session.OidsOf(w.fields)) {
		return session.ErrUnfinished("the last step would give it columns of other types")
	}
	return nil
}

// roundTripSettings asks for the settings by which checkRoundTrips decides.
var roundTripSettings = &backend.Statement{
	Name: backend.StatementPrefix + "roundtrip",
	SQL:  "SELECT pg_catalog.current_setting('datestyle'), pg_catalog.current_setting('extra_float_digits')",
}

// columnsOf gives the names, types and collations of an input's columns. A type whose text cannot be read back is an
// error.
func (s *Finisher) columnsOf(w *Finishing, in *router.Input, fields []wire.Field) ([]router.FinishColumn, error) {
	columns, collated, err := s.Answers.TypedColumns(w.First, fields)
	if err != nil || len(collated) == 0 {
		return columns, err
	}
	names, err := s.collationsOf(w, in, len(columns), collated)
	if err != nil {
		return nil, err
	}
	for k, i := range collated {
		if columns[i].Collation = names[k]; names[k] == "" {
			return nil, session.ErrUnfinished("the collation of a column is not known")
		}
	}
	return columns, nil
}

// collationsOf asks the first shard for the collations of the input's columns with the numbers in of. columns says how
// many the input has. "" is a collation that the shard does not know.
func (s *Finisher) collationsOf(w *Finishing, in *router.Input, columns int, of []int) ([]string, error) {
	sql, keep, err := s.pullText(in, w.First.Shard)
	if err != nil {
		return nil, err
	}
	rest, err := s.pullBind(w, in, []byte{0, 0})
	if err != nil {
		return nil, err
	}
	s.Answers.Ask(w.First, s.statementOf(w, router.Collations(sql, columns, of), s.typesOf(w, in.Params), keep), rest)
	if err := s.Answers.Receive(w.First); err != nil {
		return nil, err
	}
	if len(w.First.Rows) != 1 {
		return make([]string, len(of)), nil
	}
	return w.First.Rows[0], nil
}
