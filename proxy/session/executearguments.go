package session

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/router/sqltext"
	"shardproxy/topology"
	"shardproxy/wire"
)

// evaluateArguments has one shard compute the arguments of SQL EXECUTE. The request then runs as if the client had sent these values by Bind.
func (s *runner) evaluateArguments(ctx context.Context, r *request, shard topology.ShardID) error {
	use := r.command.template.Effects.Time
	if slices.ContainsFunc(r.command.arguments(), func(a router.Argument) bool { return sqltext.MovingTime(a.Value) }) {
		// Only the shard that gives the transaction its time reads 'now' correctly.
		if err := s.beginNesting(); err != nil {
			return err
		}
		if source := s.backends.timeSource(); source != nil && !r.template.Traits.Temporary {
			shard = source.shard
		}
		use, s.stmt.attempt.onlyStatement = cmp.Or(use, &router.TimeUse{Transaction: true}), false
	}
	l, err := s.planner.claimLane(ctx, shard)
	if err == nil {
		err = s.backends.shareTime(ctx, use, shard, true)
	}
	if err != nil {
		return err
	}
	message, err := s.argumentsOn(l, r)
	if slices.Contains(s.lanes, l) {
		l.sync()
		err = cmp.Or(err, s.answers.receive(l))
	}
	if err == nil {
		r.bindTo(&boundPortal{message: message, statement: r.prepared.statement})
	}
	return err
}

// inexactAsText are the types whose text may lose digits or a time zone, by extra_float_digits or datestyle:
// floats, geometric types, date and timestamps, and the usual arrays and ranges of these.
var inexactAsText = []uint32{700, 701, 1021, 1022, 600, 601, 602, 603, 604, 628, 718, 1082, 1114, 1184, 1182, 1115, 1185, 3908, 3910, 3912}

// argumentsOn executes "SELECT $1, $2, …" with the arguments. So PostgreSQL converts and checks them as for the statement itself.
func (s *runner) argumentsOn(l *lane, r *request) (wire.Bind, error) {
	s.answers.askDescription(l, r.prepared.statement, parseHidden)
	if err := s.answers.receive(l); err != nil {
		return wire.Bind{}, err
	}
	types := l.params
	list := make([]string, len(types)/4)
	count := binary.BigEndian.AppendUint16(nil, uint16(len(list)))
	formats := slices.Clone(count)
	for i := range list {
		list[i], formats = "$"+strconv.Itoa(i+1), append(formats, 0, 0)
		if slices.Contains(inexactAsText, binary.BigEndian.Uint32(types[4*i:])) {
			formats[len(formats)-1] = 1
		}
	}
	row := &rowbuf.Buffer{Bounds: &rowbuf.Bounds{BytesMax: s.cluster.Live().QueryBytes, RowsMax: 1}}
	if len(list) > 0 { // else PostgreSQL ignores the arguments
		if len(list) != len(r.command.arguments()) {
			return wire.Bind{}, wrongArguments(r.command.template, len(list))
		}
		sql, renamed := r.command.renamed(onceStatement, nil)
		l.parseOnce("SELECT "+strings.Join(list, ", "), types)
		l.buffers, l.restore = append(l.buffers[:0], row), renamed.restore
		s.answers.sendParse(l, &backend.Statement{SQL: sql}, parseHidden)
		l.runOwn("", append([]byte{0, 0, 0, 0}, formats...), executeCollect)
		err := s.answers.receive(l)
		if l.restore, l.buffers = nil, nil; err != nil {
			return wire.Bind{}, err
		}
	}
	none := []byte{0, 0} // no names of portal and statement; no formats of the result
	message, err := wire.ParseBind(slices.Concat(none, formats, count, slices.Concat(row.Columns...), none))
	if err != nil {
		return wire.Bind{}, wire.AsProtocol(err)
	}
	message.Types = types
	return message, nil
}
