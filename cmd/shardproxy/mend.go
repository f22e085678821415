package main

import (
	"context"
	"slices"
	"time"

	"shardproxy/shard/globalindex"
)

// mendAfter is the delay between a failover and the check of the global indexes. By then, recovery has ended the
// transactions that the failover left prepared. A failed check is repeated after three times this delay.
const mendAfter = 20 * time.Second

// mendAfterFailovers mends the global indexes after each failover that this proxy has put into the map, until ctx ends. A replica that was behind
// lacks the last commits: rows whose entries are on other shards, and entries of their rows.
func (s *service) mendAfterFailovers(ctx context.Context) error {
	var due <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.failedOver:
			due = time.After(mendAfter)
		case <-due:
			if err := s.mendEntries(ctx); err != nil && ctx.Err() == nil {
				s.log.Warn("the global indexes could not be compared with the rows after a failover", "error", err, "again in", 3*mendAfter)
				due = time.After(3 * mendAfter)
			}
		}
	}
}

// mendEntries mends the global indexes if they differ from the rows.
func (s *service) mendEntries(ctx context.Context) error {
	builder := s.server.Uniques()
	found, err := builder.Check(ctx)
	if i := slices.IndexFunc(found, func(d globalindex.Difference) bool { return d.Err != nil }); i >= 0 {
		return found[i].Err
	}
	if err != nil || !slices.ContainsFunc(found, func(d globalindex.Difference) bool { return d.Missing+d.Orphans > 0 }) {
		return err
	}
	results, err := builder.Mend(ctx)
	for _, r := range results {
		if r.Err != nil {
			return r.Err
		}
		if r.Added+r.Removed > 0 || len(r.Problems) > 0 {
			s.log.Warn("a global index is mended after a failover",
				"index", r.Unique.Name, "added", r.Added, "removed", r.Removed, "duplicates", len(r.Problems))
		}
	}
	return err
}
