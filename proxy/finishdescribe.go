package proxy

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"shardproxy/backend"
	"shardproxy/router"
	"shardproxy/wire"
)

// describeFinish finds the types of the client's statement and of its inputs. They are either kept with the plan from
// an earlier run, or the first shard is asked. In that case the shard also reports what is wrong with the statement.
func (s *finisher) describeFinish(w *finishing) error {
	l := w.first
	original := &backend.Statement{SQL: w.sql}
	if w.bound != nil {
		original = w.bound.statement
	}
	if w.declare != "" {
		original = &backend.Statement{SQL: inPlace(w.sql, w.t.Prepare.Body), Types: original.Types}
	}
	kept := w.f.Described(original.Types)
	if w.known = kept != nil && !s.parameters.foreign && s.answers.matchesDescription(original, kept.Answer); w.known {
		w.params, w.answer, w.columns = kept.Params, kept.Answer, kept.Columns
		if kept.Finish != w.f {
			w.f = kept.Finish
			if err := s.placeInputs(w); err != nil {
				return err
			}
		}
	} else {
		s.answers.askDescription(l, original, parseHidden)
	}
	s.answers.ask(l, roundTripSettings, bindNothing)
	if !w.known {
		if err := s.describeAnew(w); err != nil {
			return err
		}
	}
	if !s.extended && !w.told && w.answer[0] == 'T' && w.into == nil && w.copied == nil && w.declare == "" {
		s.client.Write(w.answer)
	}
	return nil
}

// describeAnew asks the first shard for the types, since none are kept with the plan.
func (s *finisher) describeAnew(w *finishing) error {
	l := w.first
	if err := s.answers.receive(l); err != nil {
		return err
	}
	settings := l.rows
	w.params, w.answer = l.params, l.described
	if w.answer[0] == 'T' {
		var err error
		if w.fields, err = wire.RowDescription(l.described[5:]); err != nil {
			return s.answers.lose(l, err)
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

// pulled gives the types of all columns of all inputs.
func (w *finishing) pulled() []uint32 {
	var types []uint32
	for _, columns := range w.columns {
		for _, c := range columns {
			types = append(types, c.OID)
		}
	}
	return types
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
func (s *finisher) keepDescription(w *finishing, plan *router.Finish) {
	oids := oidsOf(w.fields)
	for _, columns := range w.columns {
		for _, c := range columns {
			oids = append(oids, c.OID)
		}
	}
	if s.parameters.foreign || !sameEverywhere(w.params, oids) {
		return
	}
	d := &router.Described{Params: w.params, Answer: w.answer, Finish: w.f, Columns: w.columns}
	if w.bound != nil {
		d.Declared = w.bound.statement.Types
	}
	plan.Keep(d)
}

// sameEverywhere reports whether all types come with PostgreSQL, so that their OIDs are the same on every shard. params
// has 4 bytes for each.
func sameEverywhere(params []byte, columns []uint32) bool {
	for i := 0; i+4 <= len(params); i += 4 {
		if binary.BigEndian.Uint32(params[i:]) >= firstOwn {
			return false
		}
	}
	return !slices.ContainsFunc(columns, func(oid uint32) bool { return oid >= firstOwn })
}

// describeInputs finds the columns of all inputs. If their types need another Finish than w.f (see router.Finish.Fit),
// that one replaces it.
func (s *finisher) describeInputs(w *finishing) error {
	for {
		fields := make([][]wire.Field, len(w.f.Inputs))
		oids := make([][]uint32, len(w.f.Inputs))
		for i, in := range w.f.Inputs {
			var err error
			if fields[i], err = s.describePull(w, in); err != nil {
				return err
			}
			oids[i] = oidsOf(fields[i])
		}
		fit := w.f.Fit(oids)
		if fit == w.f {
			return s.nameColumns(w, fields)
		}
		if w.f = fit; fit == nil {
			return errUnfinished("an average of this type needs all rows")
		}
		if err := s.placeInputs(w); err != nil {
			return err
		}
	}
}

// nameColumns sets w.columns: names, types and collations of all inputs' columns.
func (s *finisher) nameColumns(w *finishing, fields [][]wire.Field) error {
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
func (s *finisher) describePull(w *finishing, in *router.Input) ([]wire.Field, error) {
	sql, _, err := s.pullText(in, w.first.shard)
	if err != nil {
		return nil, err
	}
	s.answers.askDescription(w.first, s.statementOf(w, sql, s.typesOf(w, in.Params), false), parseProbe)
	if err := s.answers.receive(w.first); err != nil {
		return nil, w.unfinished(err)
	}
	fields, err := wire.RowDescription(w.first.described[5:])
	if err != nil {
		return nil, s.answers.lose(w.first, err)
	}
	return fields, nil
}

// checkLastStep has the first shard parse the last step, and gives an error unless its columns have the types of the
// client's statement.
func (s *finisher) checkLastStep(w *finishing, st *backend.Statement) error {
	s.answers.askDescription(w.first, st, parseProbe)
	if err := s.answers.receive(w.first); err != nil {
		return w.unfinished(err)
	}
	last, err := wire.RowDescription(w.first.described[5:])
	if err != nil {
		return s.answers.lose(w.first, err)
	}
	if !slices.Equal(oidsOf(last), oidsOf(w.fields)) {
		return errUnfinished("the last step would give it columns of other types")
	}
	return nil
}

// roundTripSettings asks for the settings by which checkRoundTrips decides.
var roundTripSettings = &backend.Statement{
	Name: backend.StatementPrefix + "roundtrip",
	SQL:  "SELECT pg_catalog.current_setting('datestyle'), pg_catalog.current_setting('extra_float_digits')",
}

// typeInfo is what pg_type says of a type.
type typeInfo struct {
	name     string
	collated bool // its values have a collation
	pseudo   bool // a pseudo-type such as record: its text cannot be read back
}

func errUnread(of typeInfo) *wire.Error {
	return errUnfinished(fmt.Sprintf("a column of type %s cannot be read again from its text", of.name))
}

// columnsOf gives the names, types and collations of an input's columns. A type whose text cannot be read back is an
// error.
func (s *finisher) columnsOf(w *finishing, in *router.Input, fields []wire.Field) ([]router.FinishColumn, error) {
	columns, collated, err := s.answers.typedColumns(w.first, fields)
	if err != nil || len(collated) == 0 {
		return columns, err
	}
	names, err := s.collationsOf(w, in, len(columns), collated)
	if err != nil {
		return nil, err
	}
	for k, i := range collated {
		if columns[i].Collation = names[k]; names[k] == "" {
			return nil, errUnfinished("the collation of a column is not known")
		}
	}
	return columns, nil
}

// collationsOf asks the first shard for the collations of the input's columns with the numbers in of. columns says how
// many the input has. "" is a collation that the shard does not know.
func (s *finisher) collationsOf(w *finishing, in *router.Input, columns int, of []int) ([]string, error) {
	sql, keep, err := s.pullText(in, w.first.shard)
	if err != nil {
		return nil, err
	}
	rest, err := s.pullBind(w, in, []byte{0, 0})
	if err != nil {
		return nil, err
	}
	s.answers.ask(w.first, s.statementOf(w, router.Collations(sql, columns, of), s.typesOf(w, in.Params), keep), rest)
	if err := s.answers.receive(w.first); err != nil {
		return nil, err
	}
	if len(w.first.rows) != 1 {
		return make([]string, len(of)), nil
	}
	return w.first.rows[0], nil
}

// typedColumns gives the columns of a result with their types, and the numbers of those that have a collation. The collations themselves are not in the columns:
// values that are only stored need none. A type whose text cannot be read back is an error.
func (s *answers) typedColumns(l *lane, fields []wire.Field) (columns []router.FinishColumn, collated []int, err error) {
	types, err := s.typesNamed(l, oidsOf(fields))
	if err != nil {
		return nil, nil, err
	}
	columns = make([]router.FinishColumn, len(fields))
	for i, f := range fields {
		of := types[f.Type]
		if of.pseudo || of.name == "" {
			return nil, nil, errUnread(of)
		}
		columns[i] = router.FinishColumn{Name: f.Name, OID: f.Type, Type: of.name}
		if of.collated {
			collated = append(collated, i)
		}
	}
	return columns, collated, nil
}

// typesNamed gives the types with these OIDs. The lane's shard is asked; for types that come with PostgreSQL only once
// in the life of the proxy.
func (s *answers) typesNamed(l *lane, oids []uint32) (map[uint32]typeInfo, error) {
	types := map[uint32]typeInfo{}
	var unknown []string
	for _, oid := range oids {
		if known, ok := s.cluster.types.Load(oid); ok {
			types[oid] = known.(typeInfo)
		} else {
			unknown = append(unknown, strconv.FormatUint(uint64(oid), 10))
		}
	}
	if len(unknown) == 0 {
		return types, nil
	}
	const name = "CASE WHEN t.typnamespace = 'pg_catalog'::pg_catalog.regnamespace THEN 'pg_catalog.' || pg_catalog.quote_ident(t.typname) ELSE pg_catalog.format_type(t.oid, -1) END"
	sql := "SELECT t.oid, " + name + ", t.typcollation <> 0, t.typtype = 'p' FROM pg_catalog.pg_type t WHERE t.oid IN (" + strings.Join(unknown, ", ") + ")"
	s.ask(l, &backend.Statement{SQL: sql}, bindNothing)
	if err := s.receive(l); err != nil {
		return nil, err
	}
	for _, row := range l.rows {
		oid := uint32(parseUint(row[0]))
		types[oid] = typeInfo{name: row[1], collated: row[2] == "t", pseudo: row[3] == "t"}
		if oid < firstOwn {
			s.cluster.types.Store(oid, types[oid])
		}
	}
	return types, nil
}
