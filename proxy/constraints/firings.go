package constraints

import (
	"context"
	"fmt"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/firing"
	"shardproxy/topology"
	"shardproxy/wire"
)

// pieceLevel follows topology.DeferredPrefix in the report of AnnouncePiece.
const pieceLevel = "PIECE "

// AnnouncePiece puts the number of the next piece of an INSERT into a shard's report, in front of the deferred statements of that piece.
func (s *Settler) AnnouncePiece(ctx context.Context, shard topology.ShardID) error {
	b, err := s.branches.Use(ctx, shard)
	if err == nil && b.Reports {
		b.Execute(fmt.Sprintf("SELECT shardproxy_index.tell('%s%s%d', false, '{(0)}')",
			topology.DeferredPrefix, pieceLevel, s.triggers.fired.NumberPiece()))
	}
	return err
}

// RepeatsNotice reports whether the NoticeResponse m is of a trigger FOR EACH STATEMENT, and another shard has given it already.
func (s *Settler) RepeatsNotice(b *branch.Branch, m []byte) bool {
	if len(s.branches.All) < 2 {
		return false
	}
	e, err := wire.DecodeError(m[5:])
	return err == nil && firing.IsStatementTrigger(s.branches.Schema.Current(), s.stmt.Tables, e.Where) &&
		s.triggers.fired.CountNotice(s.client.ShardName(b.Shard), b.Answers, string(m))
}

// CountPiece notes that a shard runs a further piece of an INSERT or COPY.
func (s *Settler) CountPiece(shard topology.ShardID) {
	s.triggers.fired.CountPiece(s.client.ShardName(shard))
}
