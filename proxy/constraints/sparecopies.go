package constraints

import (
	"context"
	"slices"

	"shardproxy/proxy/branch"
	"shardproxy/topology"
)

// While key ranges move, ON DELETE and ON UPDATE must not change the copies of rows that a shard has:
// the mover applies the changes of the original rows to them. A trigger protects the copies while the setting shardproxy.copies is on.

// ExpectCascades prepares SparingCopies for a nested write of a reference table. The shards with copies may have no branch yet.
func (s *Settler) ExpectCascades(ctx context.Context, shards []topology.ShardID) error {
	s.changes.cascades = !s.changes.sparing
	for _, shard := range shards {
		if s.stmt.HasCopies(shard) {
			if _, err := s.branches.Use(ctx, shard); err != nil {
				return err
			}
		}
	}
	return nil
}

// SparingCopies runs a statement. If it writes a reference table, the setting is on meanwhile on the shards that have copies.
func (s *Settler) SparingCopies(statement func() (string, error)) (string, error) {
	if !s.changes.cascades {
		return statement()
	}
	s.changes.cascades = false // not for statements within this one
	branches := slices.DeleteFunc(slices.Clone(s.branches.All), func(b *branch.Branch) bool { return !s.stmt.HasCopies(b.Shard) })
	set := func(value string) error {
		for _, b := range branches {
			if err := s.branches.Enter(b); err != nil {
				return err
			}
			if err := b.QueryNow("SET LOCAL shardproxy.copies = '" + value + "'"); err != nil {
				return err
			}
		}
		return nil
	}
	if err := set("on"); err != nil {
		return "", err
	}
	s.changes.sparing = true
	tag, err := statement()
	s.changes.sparing = false
	if err != nil { // a rollback takes the setting back
		return "", err
	}
	return tag, set("")
}
