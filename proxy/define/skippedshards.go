package define

import (
	"context"
	"slices"
	"strings"

	"shardproxy/topology"
	"shardproxy/wire"
)

// On a large cluster the transaction may skip shards that are away: see session.DDL.Replays. The skipped shards replay its steps later.
// They have no rows of a sharded table that the transaction has created.

// Transact wraps session.DDL.Transact.
// It adds the skipped shards to the transaction if the changed schema shows that the statement does not commute with writes.
func (s *change) Transact(ctx context.Context, shards []topology.ShardID, asWritten bool, steps func() (string, error)) error {
	return s.DDL.Transact(ctx, shards, asWritten, func() (string, error) {
		tag, err := steps()
		if err != nil || !s.Replays() {
			return tag, err
		}
		checked, err := s.addsDomain()
		if err == nil && (checked || s.changesLinks()) {
			err = s.InvolveAll(ctx)
		}
		return tag, err
	})
}

// addsDomain reports whether a table in use has got a column whose type is a domain. Its constraints may refuse the value that the rows get.
func (s *change) addsDomain() (bool, error) {
	var added []string
	for _, was := range s.t.Tables {
		if now := s.current().Tables[was.TableName]; now != nil && s.committed(now) {
			for _, c := range now.Columns {
				if was.ColumnIndex(c.Name) < 0 {
					added = append(added, "("+regclasses([]*topology.Table{now})+", "+topology.Literal(c.Name)+")")
				}
			}
		}
	}
	if added == nil {
		return false, nil
	}
	rows, err := s.QueryFirst("SELECT true FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_type t ON t.oid = a.atttypid" +
		" WHERE t.typtype = 'd' AND (a.attrelid, a.attname) IN (" + strings.Join(added, ", ") + ")")
	return len(rows) > 0, err
}

// changesLinks reports whether the statement has changed how the rows of a table in use depend on other shards.
func (s *change) changesLinks() bool {
	if s.own() == nil {
		return false
	}
	for name, t := range s.changedPart().Now.Tables {
		was := s.before.Tables[name]
		if was != nil && name.Schema != topology.IndexSchema && s.committed(t) &&
			(was.Placement() != t.Placement() || len(was.Uniques) != len(t.Uniques) || len(was.ForeignKeys) != len(t.ForeignKeys) ||
				!slices.Equal(was.Watches, t.Watches)) {
			return true
		}
	}
	return false
}

// noRows is the condition that a table is empty.
func noRows(t *topology.Table) string { return "NOT EXISTS (SELECT FROM " + t.SQL() + ")" }

// involveIfFilled brings all shards into the transaction, if the skipped shards may have rows of a table.
func (s *change) involveIfFilled(ctx context.Context, t *topology.Table) error {
	if !s.Replays() || !s.committed(t) {
		return nil
	}
	return s.InvolveAll(ctx)
}

// settleRows is Settle for SQL that reports the rows of some tables.
func (s *change) settleRows(ctx context.Context, sql string, reword func(*wire.Error), tables ...*topology.Table) error {
	if s.Replays() && slices.ContainsFunc(tables, s.committed) {
		if err := s.InvolveAll(ctx); err != nil {
			return err
		}
	}
	return s.Settle(ctx, sql, reword)
}
