package sequence

import (
	"context"
	"slices"

	"shardproxy/proxy/cluster"
	"shardproxy/router"
	"shardproxy/topology"
)

// takeOrDraw gives at least one of n numbers: from the proxy's block, or else from the first shard. Numbers beyond n are for the session's own block.
func (s *Numbers) takeOrDraw(ctx context.Context, of router.Draw, n int) (*cluster.Drawn, error) {
	shared := s.session.ProxyBlocks()
	if shared == nil {
		return s.drawNumbers(ctx, of, n)
	}
	version, left, asked := shared.Peek(of.Sequence)
	if left > 0 {
		valid, err := s.confirmVersion(ctx, of, version)
		if err != nil {
			return nil, err
		}
		if valid {
			if list := shared.Take(of.Sequence, version, n); len(list) > 0 {
				s.session.Refill(of)
				return &cluster.Drawn{Numbers: list}, nil
			}
		}
	}
	drawn, err := s.drawNumbers(ctx, of, n)
	if err != nil {
		return nil, err
	}
	if s.session.DrawsInTransaction() { // a rollback or a crash may undo this draw
		shared.End(of.Sequence)
		return drawn, nil
	}
	drawn.Numbers = shared.Exchange(of.Sequence, drawn, asked, n)
	s.session.Refill(of)
	return drawn, nil
}

// endBlocks drops the session's and the proxy's block of a sequence.
func (s *Numbers) endBlocks(sequence string) {
	delete(s.History.blocks, sequence)
	if shared := s.session.ProxyBlocks(); shared != nil {
		shared.End(sequence)
	}
}

// sharedSQL lists the sequences of which a proxy may have a block.
const sharedSQL = "SELECT n.nspname, c.relname FROM pg_catalog.pg_sequence AS s JOIN pg_catalog.pg_class AS c ON c.oid = s.seqrelid" +
	" JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace WHERE s.seqcache > 1 AND NOT s.seqcycle"

// AnnounceSetval tells the other proxies of a setval, if they may have a block of one of these sequences. The news costs them all their blocks.
func (s *Numbers) AnnounceSetval(sequences []string, ask Backend) error {
	if s.session.ProxyBlocks() == nil {
		return nil
	}
	rows, err := ask(sharedSQL)
	if err != nil || slices.ContainsFunc(rows, func(row []string) bool {
		return slices.Contains(sequences, topology.TableName{Schema: row[0], Name: row[1]}.SQL())
	}) {
		s.session.EndPeerBlocks()
	}
	return err
}
