package session

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/router/sqltext"
	"shardproxy/topology"
	"shardproxy/wire"
)

// evaluateArguments has one shard compute the arguments of SQL EXECUTE. The request then runs as if the client had sent these values by Bind.
func (s *runner) evaluateArguments(ctx context.Context, r *request, shard topology.ShardID) error {
	use := r.command.template.Effects.Time
	if use == nil && slices.ContainsFunc(r.command.arguments(), namesTime) {
		use = &router.TimeUse{Transaction: true}
	}
	b, err := s.branches.ClaimOne(ctx, shard)
	if err == nil {
		err = s.branches.Clock.Share(ctx, use, shard, true)
	}
	if err != nil {
		return err
	}
	message, err := s.argumentsOn(b, r)
	if b.InUse {
		b.Sync()
		err = cmp.Or(err, b.Receive())
	}
	if err != nil {
		return err
	}
	if use == nil { // else a further attempt may have another time
		s.stmt.History.Evaluated = &attempt.EvaluatedArguments{SQL: r.command.sql, Message: message}
	}
	r.bindTo(&dispatch.Bound{Message: message, Statement: r.prepared.statement})
	return nil
}

func namesTime(a router.Argument) bool { return sqltext.MovingTime(a.Value) }

// columnsMax is PostgreSQL's limit for a select list.
const columnsMax = 1664

// inexactAsText are the types whose text may lose digits or a time zone, by extra_float_digits or datestyle:
// floats, geometric types, date and timestamps, and the usual arrays and ranges of these.
var inexactAsText = []uint32{700, 701, 1021, 1022, 600, 601, 602, 603, 604, 628, 718, 1082, 1114, 1184, 1182, 1115, 1185, 3908, 3910, 3912}

// argumentsOn executes "SELECT $1, $2, …" with the arguments. So PostgreSQL converts and checks them as for the statement itself.
func (s *runner) argumentsOn(b *branch.Branch, r *request) (wire.Bind, error) {
	b.AskDescription(r.prepared.statement, lane.ParseHidden)
	if err := b.Receive(); err != nil {
		return wire.Bind{}, err
	}
	types, n := b.Params, len(b.Params)/4
	if n > 0 && n != len(r.command.arguments()) { // without parameters, PostgreSQL ignores the arguments
		return wire.Bind{}, wrongArguments(r.command.template, n)
	}
	list, formats, err := s.argumentColumns(b, r.command, types)
	if err != nil {
		return wire.Bind{}, err
	}
	width := n
	if r.command.isConstant() { // constants can be evaluated several times
		width = columnsMax
	}
	count := func(n int) []byte { return binary.BigEndian.AppendUint16(nil, uint16(n)) }
	body := slices.Concat([]byte{0, 0}, count(n), formats, count(n)) // a Bind without names, up to its values
	sql, renamed := r.command.renamed(lane.OnceStatement, nil)
	for from := 0; from < n; from += width {
		to := min(from+width, n)
		row := &rowbuf.Buffer{Bounds: &rowbuf.Bounds{BytesMax: s.cluster.Live().QueryBytes, RowsMax: 1}}
		b.ParseOnce("SELECT "+strings.Join(list[from:to], ", "), types)
		b.Restore = renamed.Restore
		b.SendParse(&backend.Statement{SQL: sql}, lane.ParseHidden)
		b.Bind(lane.OwnPortal, "", slices.Concat(count(0), count(0), count(to-from), formats[2*from:2*to]), lane.BindHidden)
		b.Collect(lane.OwnPortal, row)
		err := b.ReceiveNoticed(true)
		if b.Restore = nil; err != nil {
			return wire.Bind{}, err
		}
		body = append(body, slices.Concat(row.Columns...)...)
	}
	message, err := wire.ParseBind(append(body, count(0)...))
	if err != nil {
		return wire.Bind{}, wire.AsProtocol(err)
	}
	message.Types = types
	return message, nil
}

// argumentColumns returns an expression for each parameter, and 2 bytes for the format in which its value stays exact.
func (s *runner) argumentColumns(b *branch.Branch, c *executeCommand, types []byte) (list []string, formats []byte, _ error) {
	var asText []uint32
	for i := range len(types) / 4 {
		oid, column := binary.BigEndian.Uint32(types[4*i:]), "$"+strconv.Itoa(i+1)
		if a := c.arguments()[i]; namesTime(a) { // branch.Clock only knows 'now' with a type
			named, err := s.fanout.TypesNamed(b, []uint32{oid})
			if err != nil {
				return nil, nil, err
			}
			column = topology.Literal(a.Value) + "::" + named[oid].Name
		}
		if list = append(list, column); slices.Contains(inexactAsText, oid) {
			formats = append(formats, 0, 1)
		} else {
			formats, asText = append(formats, 0, 0), append(asText, oid)
		}
	}
	if len(asText) == 0 || execute.ReadsBack(asText, s.settings.HasISODates()) {
		return list, formats, nil
	}
	settings, err := b.Run(execute.RoundTripSettings.SQL)
	for i := 0; i < len(list) && err == nil; i++ {
		oid := binary.BigEndian.Uint32(types[4*i:])
		if inexact := execute.CheckRoundTrips(settings, []uint32{oid}); inexact != nil && formats[2*i+1] == 0 {
			formats[2*i+1], err = exactFormat(b, oid, inexact)
		}
	}
	return list, formats, err
}

// typePartsSQL lists the types of which the values of a type are made, without domains. Each row has the OID, and whether the type has an output function
// of an extension that may write numbers or dates.
const typePartsSQL = `WITH RECURSIVE parts(id) AS (SELECT %d::pg_catalog.oid UNION
	SELECT pg_catalog.unnest(ARRAY[typbasetype, typelem] || ARRAY(SELECT rngsubtype FROM pg_catalog.pg_range WHERE id IN (rngtypid, rngmultitypid))
		|| ARRAY(SELECT atttypid FROM pg_catalog.pg_attribute WHERE attrelid = typrelid AND attnum > 0)) FROM parts JOIN pg_catalog.pg_type ON oid = id)
SELECT id, id >= 16384 AND typtype = 'b' AND typcategory NOT IN ('A', 'S') FROM parts JOIN pg_catalog.pg_type ON oid = id WHERE typtype <> 'd'`

// exactFormat returns the format in which values of a type reach other shards unchanged under any settings. If there is none, the error is inexact.
func exactFormat(b *branch.Branch, oid uint32, inexact error) (format byte, _ error) {
	parts, err := b.Run(fmt.Sprintf(typePartsSQL, oid))
	var lossy, own bool
	for _, row := range parts {
		part := uint32(backend.ParseUint(row[0]))
		lossy, own = lossy || row[1] == "t" || slices.Contains(inexactAsText, part), own || part >= wire.OIDFirstOwn
	}
	switch {
	case err != nil, !lossy:
		return 0, err
	case own && len(parts) > 1: // the binary format of an array or a row has OIDs, which differ between shards
		return 0, inexact
	}
	return 1, nil
}
