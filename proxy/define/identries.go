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

// spareForCommits takes the entries of their ids from tables that a procedure which commits has come to write, if the role owns them. followIndexes has to follow.
func (s *change) spareForCommits(ctx context.Context) error {
	own := s.own()
	tables := own.WrittenBetweenCommits()
	if len(tables) == 0 || own.Levels.Needed < topology.LevelFlat {
		return nil
	}
	before := s.planned().WrittenBetweenCommits()
	var statements []string
	for _, t := range tables {
		if t.SparesIDEntries() || slices.ContainsFunc(before, func(was *topology.Table) bool { return was.TableName == t.TableName }) {
			continue
		}
		owned, err := s.QueryFirst("SELECT true FROM pg_catalog.pg_class WHERE oid OPERATOR(pg_catalog.=) " + topology.Literal(t.SQL()) + "::pg_catalog.regclass AND pg_catalog.pg_has_role(relowner, 'USAGE')")
		if err != nil {
			return err
		}
		if len(owned) > 0 {
			s.Notice(t.SparedForCommits())
			statements = append(statements, t.SpareIDEntries())
		}
	}
	if len(statements) == 0 {
		return nil
	}
	return s.ChangeSchema(ctx, strings.Join(statements, ";"))
}

// keepReferredIDs gives tables the entries of their ids back if a foreign key refers to these now. followIndexes has to follow.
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
