package session

import (
	"context"
	"slices"

	"shardproxy/internal/sleep"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
)

// cachedSQL gives a text for each sequence with CACHE. The text changes if the sequence gets another version (see cluster.Drawn) or another name.
const cachedSQL = "SELECT pg_catalog.concat_ws(' ', seqrelid, pg_catalog.pg_relation_filenode(seqrelid), seqrelid::pg_catalog.regclass)" +
	" FROM pg_catalog.pg_sequence WHERE seqcache > 1"

// outwaitBlocks runs a statement that may drop, restart or alter sequences. If it has done that to a sequence with CACHE, outwaitBlocks then waits
// until no proxy has a lease for the old blocks. No proxy gets a new lease meanwhile, because the transaction has locked the sequence.
func (s *sequences) outwaitBlocks(ctx context.Context, statement func() (string, error)) (string, error) {
	before, err := s.fanout.AskOn(ctx, topology.FirstShard, cachedSQL)
	if err != nil {
		return "", err
	}
	tag, err := statement()
	if err != nil || len(before) == 0 {
		return tag, err
	}
	after, err := s.fanout.AskOn(ctx, topology.FirstShard, cachedSQL)
	if err != nil {
		return "", err
	}
	stays := make(map[string]bool, len(after))
	for _, row := range after {
		stays[row[0]] = true
	}
	if !slices.ContainsFunc(before, func(row []string) bool { return !stays[row[0]] }) {
		return tag, nil
	}
	s.cluster.Numbers.EndLeases()
	s.client.Waiter.Task.AnnounceBlocking()
	return tag, sleep.For(ctx, cluster.BlockLeaseTime)
}
