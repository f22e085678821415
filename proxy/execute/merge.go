package execute

import (
	"context"
	"encoding/binary"
	"math"
	"slices"
	"strconv"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/router/shardkey"
	"shardproxy/wire"
)

// merge runs a router.Merge. merged is false if only PostgreSQL can compare the rows: then nothing has run.
func (g *gathering) merge(ctx context.Context, op *router.Merge, out *Sink) (merged bool, err error) {
	defer func() {
		if err != nil {
			op.Keep(nil)
			err = g.explained(err)
		}
	}()
	m := Merging{Op: op, Bounds: &g.bounds}
	if m.Order, err = g.orderOf(ctx, op, out); m.Order == nil {
		return false, err
	}
	if err := g.shards.Answer(out, nil); err != nil {
		return false, err
	}
	if m.Offset, m.Limit, err = g.limitsOf(ctx, op); err != nil {
		return false, err
	}
	given, columns := g.formats(), g.returned()
	if n := int(binary.BigEndian.Uint16(given)); n > 1 && n != columns {
		return false, wire.Errorf(wire.CodeProtocolViolation, "bind message has %d result formats but query has %d columns", n, columns)
	}
	formats := binary.BigEndian.AppendUint16(nil, uint16(len(op.Keys)+columns))
	formats = appendFormats(append(formats, slices.Repeat([]byte{0, 1}, len(op.Keys))...), given, columns) // the sort keys are binary
	m.Fragments = make([]Fragment, len(g.needs.Shards))
	for i, shard := range g.needs.Shards {
		if m.Fragments[i], err = g.scanFragment(op.From, shard, formats); err != nil {
			return false, err
		}
	}
	return true, g.shards.Merge(ctx, m, out)
}

// orderOf finds out how the rows compare. The result is nil if the proxy cannot merge them.
func (g *gathering) orderOf(ctx context.Context, op *router.Merge, out *Sink) (router.Order, error) {
	if kept, err := g.describeOrReuse(ctx, &op.Kept, out); err != nil {
		return nil, err
	} else if kept != nil {
		return kept.Order, nil
	}
	keys, err := g.sortKeys(ctx, op)
	if err != nil {
		return nil, err
	}
	order := op.Order(keys)
	switch {
	case order == nil:
		op.Unfit.Store(true)
	case g.mayAnswerWithOIDs():
		return nil, nil
	case g.shards.State().ForeignEncoding && slices.ContainsFunc(keys, func(k router.Column) bool { return router.Collated(k.OID) }):
		return nil, nil // the text arrives in the client's encoding, but is ordered by the server's
	default:
		g.keep(&op.Kept, &router.Described{Order: order}, nil)
	}
	return order, nil
}

// databaseCollation asks how texts without a COLLATE clause compare: '"C"' if by their bytes, else NULL. All locales of
// the builtin provider compare bytes. So does C.UTF-8 by its definition: it compares code points, whose order in UTF-8
// is that of the bytes.
var databaseCollation = &backend.Statement{
	Name: backend.StatementPrefix + "collation",
	SQL: `SELECT CASE COALESCE(pg_catalog.to_jsonb(d)->>'datlocprovider', 'c') WHEN 'b' THEN '"C"'
		WHEN 'c' THEN CASE WHEN d.datcollate IN ('C', 'POSIX') OR d.datcollate IN ('C.UTF-8', 'C.utf8')` +
		` AND pg_catalog.pg_encoding_to_char(d.encoding) = 'UTF8' THEN '"C"' END END
		FROM pg_catalog.pg_database d WHERE d.datname = pg_catalog.current_database()`,
}

// sortKeys returns the types and collations of the sort keys, which are the first columns of the scan.
func (g *gathering) sortKeys(ctx context.Context, op *router.Merge) ([]router.Column, error) {
	query, err := g.scanFragment(op.From, g.first, asText)
	if err != nil {
		return nil, err
	}
	fields, err := g.fieldsOf(ctx, query.Prepared)
	if err != nil {
		return nil, err
	}
	keys := make([]router.Column, len(op.Keys))
	var collated []int
	for i := range keys {
		if keys[i].OID = fields[i].Type; router.Collated(keys[i].OID) {
			collated = append(collated, i)
		}
	}
	err = g.collate(ctx, query, len(fields), keys, collated)
	for i := 0; i < len(keys) && err == nil; i++ {
		if keys[i].Collation != `"default"` {
			continue
		}
		var rows [][]string
		if rows, err = g.ask(ctx, Fragment{Shard: g.first, Prepared: databaseCollation, Bind: noParams}); len(rows) == 1 {
			keys[i].Collation = rows[0][0]
		}
	}
	return keys, err
}

// valueOf returns the value of a LIMIT or OFFSET. ok is false for a parameter that is not plainly an integer from 0 on.
func (g *gathering) valueOf(l router.PlainLimit) (value int64, ok bool) {
	if l.Param == 0 {
		return l.Value, true
	}
	var size int
	switch binary.BigEndian.Uint32(subset(g.params, []int{l.Param - 1})) {
	case shardkey.OIDInt2:
		size = 2
	case shardkey.OIDInt4:
		size = 4
	case shardkey.OIDInt8:
		size = 8
	default:
		return 0, false
	}
	given, isBinary, _, _ := g.client().Param(l.Param - 1) // NULL is empty
	if !isBinary {
		n, err := strconv.ParseUint(string(given), 10, 8*size-1)
		return int64(n), err == nil
	}
	for _, b := range given {
		value = value<<8 | int64(b)
	}
	return value, len(given) == size && given[0] < 0x80
}

// limitsOf returns the values of OFFSET and LIMIT. The first shard computes those that are not plain.
func (g *gathering) limitsOf(ctx context.Context, op *router.Merge) (offset, limit int64, err error) {
	if op.Plain != nil {
		limit, hasLimit := g.valueOf(op.Plain[0])
		if offset, hasOffset := g.valueOf(op.Plain[1]); hasLimit && hasOffset {
			return offset, limit, nil
		}
	}
	rows, err := g.askText(ctx, g.first, &op.Limits, true)
	if err != nil {
		return 0, 0, err
	}
	if len(rows) != 1 || len(rows[0]) != 2 {
		return 0, 0, wire.Errorf(wire.CodeInternalError, "LIMIT and OFFSET have no value")
	}
	if limit = math.MaxInt64; rows[0][0] != "" {
		limit, _ = strconv.ParseInt(rows[0][0], 10, 64)
	}
	offset, _ = strconv.ParseInt(rows[0][1], 10, 64) // 0 for "", which is NULL
	switch {
	case offset < 0:
		return 0, 0, wire.Errorf("2201X", "OFFSET must not be negative")
	case limit < 0:
		return 0, 0, wire.Errorf("2201W", "LIMIT must not be negative")
	}
	return offset, limit, nil
}
