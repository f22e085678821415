package define

import (
	"context"

	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// colocateNew makes new tables child tables of the tables to which they refer (topology.Colocation), if they may be. A table that has rows already stays a
// reference table. A new child table may in turn be the parent of others.
func (s *change) colocateNew(ctx context.Context) error {
	stay := make(map[string]bool)
	var moved []topology.TableName
	for {
		settled := false
		for _, r := range globalindex.Parentless(s.own()) {
			if stay[r.Table.String()] {
				continue
			}
			rows, err := s.QueryFirst(r.MaySettle())
			if err != nil {
				return err
			}
			if rows[0][0] != "t" {
				stay[r.Table.String()] = true
				continue
			}
			if err := s.OnShards(r.Settle(s.applied.NotValid)); err != nil {
				return err
			}
			settled, moved = true, append(moved, r.Table.TableName)
		}
		if !settled {
			return s.fencePlaced(moved)
		}
		if err := s.ChangeSchema(ctx, ""); err != nil {
			return err
		}
	}
}

// restoresRows reports whether the session restores a dump, and a reference table has got its rows already. Every dump of pg_dump begins with these two
// settings. It is false while tables cannot get another placement.
func (s *change) restoresRows(ctx context.Context, t *topology.Table) (bool, error) {
	rows, err := s.Query(ctx, 0, "SELECT NOT (pg_catalog.current_setting('check_function_bodies')::boolean OR pg_catalog.current_setting('row_security')::boolean)")
	if err != nil || rows[0][0] != "t" {
		return false, err
	}
	if filled, err := s.hasRows(ctx, 0, t); !filled {
		return false, err
	}
	if s.State().Hold == nil && s.State().Cluster.Snapshot().Rules.Holds() || s.State().Cluster.MovesNot(ctx, t.TableName) != nil {
		s.Notice("\"" + t.Name + "\" stays a reference table, as other rows are on their way; see shardctl table place")
		return false, nil
	}
	return true, nil
}

// colocateRestored adds a foreign key of a dump, which comes after the rows. The tables then get the placements that they would have got without rows.
func (s *change) colocateRestored(ctx context.Context) error {
	if err := s.holdAll(ctx, s.t.DDL.Colocates); err != nil {
		return err
	}
	return s.Transact(ctx, s.shards, false, func() (string, error) {
		if err := s.EnterAll(); err != nil {
			return "", err
		}
		for _, table := range s.t.DDL.Colocates {
			if err := s.lockTable(table.TableName, "ACCESS EXCLUSIVE"); err != nil {
				return "", err
			}
		}
		tag, err := s.apply(ctx)
		for _, was := range s.t.DDL.Colocates {
			if err != nil {
				break
			}
			own := s.own()
			if table := own.Tables[was.TableName]; own.Undecided(table) && own.ColocationColumn(table) != "" {
				err = s.place(ctx, table.TableName, topology.Placement{Parent: own.ColocationColumn(table)}, false)
			}
		}
		return tag, err
	})
}

// holdLeaving has other sessions wait for a child table that loses its parent, if it has rows.
func (s *change) holdLeaving(ctx context.Context, t *topology.Table) error {
	for _, shard := range s.shards {
		filled, err := s.hasRows(ctx, shard, t)
		if err != nil {
			return err
		}
		if filled {
			return s.beginHold(ctx, t.TableName, topology.HoldAll)
		}
	}
	return nil
}

// releaseChildren makes reference tables of the child tables whose foreign key to the parent was dropped: each shard gets all rows. before is the schema from
// before the statement.
func (s *change) releaseChildren(ctx context.Context, before *topology.Schema) error {
	list := s.own().Unsettled(before)
	if len(list) == 0 {
		return nil
	}
	for _, t := range list {
		if f := s.own().Resettled(t, before.Tables[t.TableName]); f != nil {
			if err := s.OnShards(globalindex.Settle(t, f, false)); err != nil {
				return err
			}
			continue
		}
		if err := s.unplace(t); err != nil {
			return err
		}
		if err := s.broadcastReleased(ctx, t); err != nil {
			return err
		}
		if free := globalindex.Free(s.own(), t); len(free) > 0 && t.Kind.Replicated() {
			if err := s.OnShards(free...); err != nil {
				return err
			}
		}
	}
	return s.ChangeSchema(ctx, "")
}

// broadcastReleased gives all shards the rows of a table that the others have, as it has just become a reference table.
func (s *change) broadcastReleased(ctx context.Context, t *topology.Table) error {
	refuse := func(why, hint string) error {
		return wire.Errorf(wire.CodeFeatureNotSupported, "the rows of \"%s\" would have to be stored elsewhere: %s", t.Name, why).WithHint("%s", hint)
	}
	empty := true
	for _, shard := range s.Shards() {
		filled, err := s.hasRows(ctx, shard, t)
		if err != nil {
			return err
		}
		empty = empty && !filled
	}
	switch {
	case empty:
		return nil
	case !t.Kind.Replicated():
		return refuse("they would be sharded by \""+t.KeyColumn()+"\"", "Create a new table and copy the rows.")
	case t.Triggers:
		return refuse("the table has triggers or rules for what happens to it", "Drop these first.")
	case !s.ReadsCommitted():
		return refuse("this transaction does not see the latest ones", "Use BEGIN ISOLATION LEVEL READ COMMITTED.")
	}
	if err := s.State().Cluster.MovesNot(ctx, t.TableName); err != nil {
		return err
	}
	return s.broadcastRows(ctx, t)
}
