package session

import (
	"context"
	"fmt"

	"shardproxy/proxy/firing"
	"shardproxy/topology"
	"shardproxy/wire"
)

// fireDeferred is the SQL that fires deferred triggers before the end of the transaction.
const fireDeferred = "SET CONSTRAINTS ALL IMMEDIATE"

// pieceLevel follows topology.DeferredPrefix in the report of announcePiece.
const pieceLevel = "PIECE "

// announcePiece puts the number of the next piece of an INSERT into a shard's report, in front of the deferred statements of that piece.
func (s *sender) announcePiece(ctx context.Context, shard topology.ShardID) error {
	l, err := s.backends.lane(ctx, shard)
	if err == nil && l.reports {
		l.execute(fmt.Sprintf("SELECT shardproxy_index.tell('%s%s%d', false, '{(0)}')",
			topology.DeferredPrefix, pieceLevel, s.stmt.triggers.fired.NumberPiece()))
	}
	return err
}

// receiveNoticed is receive. With notices, the client gets the notices of the proxy's own statements, as these fire its triggers.
func (s *answers) receiveNoticed(l *lane, notices bool) error {
	l.notices = notices
	defer func() { l.notices = false }()
	return s.receive(l)
}

// passNotice gives the client the NoticeResponse m, unless it repeats a notice of a trigger FOR EACH STATEMENT.
func (s *answers) passNotice(l *lane, m []byte) {
	if !s.repeatsNotice(l, m) {
		s.out.Write(m)
	}
}

func (s *answers) repeatsNotice(l *lane, m []byte) bool {
	if len(s.lanes) < 2 {
		return false
	}
	e, err := wire.DecodeError(m[5:])
	return err == nil && firing.IsStatementTrigger(s.currentSchema(), s.stmt.tables, e.Where) &&
		s.stmt.triggers.fired.CountNotice(s.shardName(l.shard), l.answers, string(m))
}
