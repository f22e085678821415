package session

import (
	"context"
	"slices"

	"shardproxy/topology"
)

// While key ranges move, ON DELETE and ON UPDATE must not change the copies of rows that a shard has:
// the mover applies the changes of the original rows to them. A trigger protects the copies while the setting shardproxy.copies is on.

// expectCascades prepares sparingCopies for a nested write of a reference table. The shards with copies may have no lane yet.
func (s *settler) expectCascades(ctx context.Context, shards []topology.ShardID) error {
	s.stmt.changes.cascades = !s.stmt.changes.sparing
	for _, shard := range shards {
		if s.hasCopies(shard) {
			if _, err := s.backends.lane(ctx, shard); err != nil {
				return err
			}
		}
	}
	return nil
}

// sparingCopies runs a statement. If it writes a reference table, the setting is on meanwhile on the shards that have copies.
func (s *settler) sparingCopies(statement func() (string, error)) (string, error) {
	if !s.stmt.changes.cascades || !s.currentSchema().ConstraintsSpanShards() {
		return statement()
	}
	s.stmt.changes.cascades = false // not for statements within this one
	lanes := slices.DeleteFunc(slices.Clone(s.lanes), func(l *lane) bool { return !s.hasCopies(l.shard) })
	set := func(value string) error {
		for _, l := range lanes {
			if err := s.backends.enter(l); err != nil {
				return err
			}
			l.query("SET LOCAL shardproxy.copies = '"+value+"'", queryHidden)
			if err := s.answers.receive(l); err != nil {
				return err
			}
		}
		return nil
	}
	if err := set("on"); err != nil {
		return "", err
	}
	s.stmt.changes.sparing = true
	tag, err := statement()
	s.stmt.changes.sparing = false
	if err != nil { // a rollback takes the setting back
		return "", err
	}
	return tag, set("")
}
