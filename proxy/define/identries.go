package define

import (
	"context"
	"slices"
	"strings"

	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// fillIDs runs ALTER TABLE … SET (shardproxy.id_entries = on) outside of a transaction. Clients write the table meanwhile, as with CREATE INDEX CONCURRENTLY.
func (s *change) fillIDs(ctx context.Context, t *topology.Table) error {
	tag, errs := s.Alone(ctx, s.t.DDL.Instead, s.shards[0])
	err := errs[0]
	s.Release()
	if err != nil {
		return err
	}
	parts := s.planned().WithPartitions(t)
	err = s.buildBare(ctx, s.t.DDL.After, func(x globalindex.Index) bool {
		_, drawn := x.Table.DrawnBy(x.Unique)
		return drawn && slices.ContainsFunc(parts, func(part *topology.Table) bool { return part.TableName == x.Table.TableName })
	})
	if err == nil {
		s.Complete(tag)
	}
	return err
}

// keepReferredIDs switches shardproxy.id_entries on again for tables to whose ids a foreign key now refers. The caller must call followIndexes afterwards.
func (s *change) keepReferredIDs(ctx context.Context) error {
	own := s.own()
	var statements []string
	for _, t := range own.Tables {
		if !slices.Contains(t.Watches, topology.SpareTrigger) || !slices.ContainsFunc(own.WithPartitions(t), own.RefersToIDs) {
			continue
		}
		s.Notice("table \"" + t.Name + "\" has shardproxy.id_entries = on again, as a foreign key refers to its ids")
		statements = append(statements, own.UnspareIDEntries(t)...)
	}
	if len(statements) == 0 {
		return nil
	}
	slices.Sort(statements)
	return s.ChangeSchema(ctx, strings.Join(slices.Compact(statements), ";"))
}
