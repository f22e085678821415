package dispatch

import (
	"context"
	"slices"

	"shardproxy/proxy/session"
	"shardproxy/topology"
)

// While key ranges move, ON DELETE and ON UPDATE must not change the copies of rows that a shard has: the mover brings to them what has happened to their rows.
// A trigger sees to that, as long as the setting shardproxy.copies is on.

// expectCascades prepares sparingCopies for a nested write of a reference table. The shards with copies may have no lane yet.
func (s *settler) expectCascades(ctx context.Context, shards []topology.ShardID) error {
	s.Stmt.Cascades = !s.Stmt.Sparing
	for _, shard := range shards {
		if s.HasCopies(shard) {
			if _, err := s.Backends.Lane(ctx, shard); err != nil {
				return err
			}
		}
	}
	return nil
}

// sparingCopies runs a statement. If it writes a reference table, the setting is on meanwhile on the shards that have copies.
func (s *settler) sparingCopies(statement func() (string, error)) (string, error) {
	if !s.Stmt.Cascades || !s.CurrentSchema().ConstraintsSpanShards() {
		return statement()
	}
	s.Stmt.Cascades = false // not for statements within this one
	lanes := slices.DeleteFunc(slices.Clone(s.Lanes), func(l *session.Lane) bool { return !s.HasCopies(l.Shard) })
	set := func(value string) error {
		for _, l := range lanes {
			if err := s.Backends.Enter(l); err != nil {
				return err
			}
			l.Query("SET LOCAL shardproxy.copies = '"+value+"'", session.QueryHidden)
			if err := s.Answers.Receive(l); err != nil {
				return err
			}
		}
		return nil
	}
	if err := set("on"); err != nil {
		return "", err
	}
	s.Stmt.Sparing = true
	tag, err := statement()
	s.Stmt.Sparing = false
	if err != nil { // a rollback takes the setting back
		return "", err
	}
	return tag, set("")
}
