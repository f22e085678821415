package define

import (
	"context"
	"slices"

	"shardproxy/router/ddl"
	"shardproxy/topology"
)

// revoke takes back a placement that the proxy has chosen, for a statement that would be refused. The table and its children count as undecided again.
func (s *change) revoke(ctx context.Context, p *ddl.PlacementChange) error {
	own := s.own()
	table := own.Tables[p.Table.TableName]
	postpone, err := s.checkDeferred(own.WithNeighbours(slices.Concat(own.WithParts(table), own.Children(table))))
	if err != nil {
		return err
	}
	if err := s.place(ctx, table.TableName, p.To, false); err != nil {
		return err
	}
	for _, was := range append([]*topology.Table{table}, p.Children...) {
		t := s.own().Tables[was.TableName]
		if err := s.recordPlacement(ctx, &ddl.PlacementComment{Table: t.TableName, Text: s.own().SuggestedComment(t, t.Placement())}); err != nil {
			return err
		}
	}
	s.Notice(`the statement cannot run with the placement that shardproxy has chosen for "` + table.Name + `", which is now: ` +
		s.own().Tables[table.TableName].Describe() + "; the way back: " + wayBack(table))
	return s.OnShards(postpone...)
}

// checkDeferred checks the deferrable constraints of some tables now, because PostgreSQL alters no table whose checks are pending.
// The result restores their modes.
func (s *change) checkDeferred(tables []*topology.Table) (restore []string, err error) {
	return s.switchOff(`SELECT command || 'IMMEDIATE', command || CASE WHEN shardproxy_index.late(c) THEN 'DEFERRED' ELSE 'IMMEDIATE' END
		FROM pg_catalog.pg_constraint c, pg_catalog.format('SET CONSTRAINTS %s.%I ', c.connamespace::pg_catalog.regnamespace, c.conname) command
		WHERE c.condeferrable AND c.contype <> 't' AND c.conparentid = 0 AND c.connamespace <> '` + topology.IndexSchema + `'::pg_catalog.regnamespace
		AND ARRAY[c.conrelid, c.confrelid]::pg_catalog.regclass[] && ARRAY[` + regclasses(tables) + `]`)
}
