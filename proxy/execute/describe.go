package execute

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/router/sqltext"
	"shardproxy/wire"
)

// Rows travel between shards as text. So the proxy has to know their types, and that each text reads back as the same value.

// original returns the statement as the client wrote it. Of DECLARE it is the query.
func (x *executor) original() *backend.Statement {
	original := x.Prepared
	if original == nil {
		original = &backend.Statement{SQL: x.SQL}
	}
	if x.Template.State.Cursor != "" {
		return &backend.Statement{SQL: x.Template.Utility.Prepare.Body.InPlace(x.SQL), Types: original.Types}
	}
	return original
}

// describe has the first shard parse the statement. The shard reports errors in its text, and gives x.params and x.answer.
func (x *executor) describe(ctx context.Context, out *Sink) (err error) {
	if x.params, x.answer, err = x.shards.Describe(ctx, x.first, x.original(), true); err == nil {
		out.describe(x.answer)
	}
	return err
}

// describeWrite is describe for a write, whose rows may have any type.
func (x *executor) describeWrite(ctx context.Context, out *Sink) error {
	settings, err := x.askSettings(ctx)
	if err == nil {
		err = x.describe(ctx, out)
	}
	if err != nil {
		return err
	}
	return checkRoundTrips(settings, nil)
}

// returned is the number of the statement's columns.
func (x *executor) returned() int {
	if x.answer[0] != 'T' {
		return 0
	}
	return int(binary.BigEndian.Uint16(x.answer[5:]))
}

// fieldsOf returns the columns of a text of the proxy's own.
func (x *executor) fieldsOf(ctx context.Context, text *backend.Statement) ([]wire.Field, error) {
	_, answer, err := x.shards.Describe(ctx, x.first, text, false)
	if err != nil {
		return nil, notCombinable(err)
	}
	return wire.RowDescription(answer[5:])
}

// columnsOf returns the names and types of a query's columns. If their values are compared, it adds the collations.
func (x *executor) columnsOf(ctx context.Context, query Fragment, fields []wire.Field, compared bool) ([]router.Column, error) {
	columns, collated, err := x.shards.Columns(ctx, x.first, fields)
	if err != nil || !compared {
		return columns, err
	}
	if err := x.collate(ctx, query, len(fields), columns, collated); err != nil {
		return nil, err
	}
	if slices.ContainsFunc(collated, func(i int) bool { return columns[i].Collation == "" }) {
		return nil, router.NotCombinable("the collation of a column is not known")
	}
	return columns, nil
}

// collate sets the collations of the columns with the numbers in collated. width is the number of the query's columns.
func (x *executor) collate(ctx context.Context, query Fragment, width int, columns []router.Column, collated []int) error {
	if len(collated) == 0 {
		return nil
	}
	query.Prepared = &backend.Statement{SQL: router.Collations(query.Prepared.SQL, width, collated), Types: query.Prepared.Types}
	key := sqltext.WholeShape(query.Prepared.SQL, true) + string(query.Prepared.Types) // no literal changes a collation
	names, known := x.Template.Habits().Collations.Load(key)
	if !known || x.shards.State().ForeignEncoding {
		rows, err := x.ask(ctx, query)
		if len(rows) != 1 || err != nil {
			return err
		}
		if names = rows[0]; !x.Template.Traits.Temporary && !x.shards.State().ForeignEncoding {
			x.Template.Habits().Collations.Store(key, names)
		}
	}
	for k, name := range names.([]string) {
		columns[collated[k]].Collation = name
	}
	return nil
}

// notCombinable converts a shard's error about a text that the proxy has made. Class 42 (syntax, names, types) means that the plan does not work,
// although the statement is correct.
func notCombinable(err error) error {
	var shard interface{ Reported() *wire.Error }
	if errors.As(err, &shard) && strings.HasPrefix(shard.Reported().Code, "42") {
		return router.NotCombinable(shard.Reported().Message)
	}
	return err
}

// exceedPrivileges is for plans whose texts need other privileges than the statement. A shard checks the statement's own privileges. If a text is
// denied afterwards, PostgreSQL would have answered, so the client gets refusal. The caller must call undo.
func (x *executor) exceedPrivileges(ctx context.Context, refusal *wire.Error) (undo func(), err error) {
	const explain = "EXPLAIN "
	original, params := x.original(), make([]int, x.client().Count())
	for i := range params {
		params[i] = i
	}
	bind, err := x.client().With(nil, params, nil, asText)
	if err != nil {
		return nil, wire.AsProtocol(err)
	}
	_, err = x.ask(ctx, Fragment{
		Shard: x.first, Prepared: &backend.Statement{SQL: explain + original.SQL, Types: original.Types}, Bind: bind,
		Restore: func(e *wire.Error) { e.Position = max(e.Position-len(explain), 0) },
	})
	if err != nil {
		return nil, err
	}
	return x.shards.Deny(refusal), nil
}

// noParams is the Rest of a Bind without parameters, for a result in text.
var noParams = []byte{0, 0, 0, 0, 0, 0}

// RoundTripSettings asks for the settings that CheckRoundTrips needs.
var RoundTripSettings = &backend.Statement{
	Name: backend.StatementPrefix + "roundtrip",
	SQL:  "SELECT pg_catalog.current_setting('datestyle'), pg_catalog.current_setting('extra_float_digits')",
}

// askSettings queues RoundTripSettings. The result is filled by the next answer of the first shard.
func (x *executor) askSettings(ctx context.Context) (*rowbuf.Buffer, error) {
	settings := rowbuf.Small()
	return settings, x.shards.Queue(ctx, Fragment{Shard: x.first, Prepared: RoundTripSettings, Bind: noParams, Into: settings})
}

// plainTypes have a text that reads back as the same value with all settings: bool, bytea, exact numbers, texts, uuid, JSON and void.
var plainTypes = []uint32{16, 17, 19, 20, 21, 23, 25, 26, 1042, 1043, 1700, 2950, 114, 3802, 2278}

// isoTypes have a text that reads back as the same value with datestyle ISO.
var isoTypes = append([]uint32{1082, 1083, 1114, 1184}, plainTypes...) // date, time, timestamp, timestamptz

// ReadsBack reports whether values of all these types survive the conversion to text and back under any settings.
// isoDates says that datestyle is known to be ISO.
func ReadsBack(types []uint32, isoDates bool) bool {
	return allOf(types, plainTypes) || isoDates && allOf(types, isoTypes)
}

func allOf(types, set []uint32) bool {
	return len(types) > 0 && !slices.ContainsFunc(types, func(oid uint32) bool { return !slices.Contains(set, oid) })
}

// datedOutput are the types whose text reads back as the same value with every datestyle. For a time with a time zone
// that is true with ISO only: other styles write the zone's abbreviation, which may stand for several zones.
var datedOutput = append([]uint32{700, 701, 1082, 1083, 1114}, plainTypes...) // floats, date, time, timestamp

// exactStyles are the values of datestyle besides ISO by which a date reads back as the same date.
// German writes the day first, whatever order is set for reading, and YMD reads no other style's output.
var exactStyles = []string{"SQL, DMY", "SQL, MDY", "Postgres, DMY", "Postgres, MDY", "German, DMY"}

func checkRoundTrips(settings *rowbuf.Buffer, types []uint32) error {
	return CheckRoundTrips(settings.Strings(), types)
}

// CheckRoundTrips returns an error if a value of one of the types may read back from its text as another value. settings is the answer to
// RoundTripSettings. Without types, any type may occur.
func CheckRoundTrips(settings [][]string, types []uint32) error {
	if len(settings) == 1 {
		style, digits := settings[0][0], settings[0][1]
		iso, allDigits := strings.HasPrefix(style, "ISO"), !strings.HasPrefix(digits, "-") && digits != "0"
		if ReadsBack(types, iso) || allDigits && (iso || allOf(types, datedOutput) && slices.Contains(exactStyles, style)) {
			return nil
		}
	}
	return wire.Errorf(wire.CodeFeatureNotSupported, "the rows of several shards are put together as text, which is not exact with these settings").
		WithHint("SET datestyle = ISO and extra_float_digits = 1.")
}

// sameEverywhere reports whether all types come with PostgreSQL, so that their OIDs are the same on every shard. params has 4 bytes for each.
func sameEverywhere(params []byte, columns []uint32) bool {
	return slices.Equal(params, wire.Portable(params)) && !slices.ContainsFunc(columns, func(oid uint32) bool { return oid >= wire.OIDFirstOwn })
}
