package define

import (
	"context"
	"slices"

	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// restoresDump reports whether the session restores a dump. Every dump of pg_dump begins with these two settings.
func (s *change) restoresDump(ctx context.Context) (bool, error) {
	rows, err := s.Query(ctx, 0,
		"SELECT NOT (pg_catalog.current_setting('check_function_bodies')::boolean OR pg_catalog.current_setting('row_security')::boolean)")
	return err == nil && rows[0][0] == "t", err
}

// placeRestored adds a foreign key of a dump, which comes after the rows. The tables then get the placements that they would have got without rows.
func (s *change) placeRestored(ctx context.Context) error {
	return s.Transact(ctx, s.shards, false, func() (string, error) {
		tag, err := s.apply(ctx)
		if err != nil {
			return "", err
		}
		tried := make(map[topology.TableName]bool)
		for {
			list := slices.DeleteFunc(s.wishes(), func(w wish) bool { return tried[w.table.TableName] })
			if len(list) == 0 {
				return tag, nil
			}
			tried[list[0].table.TableName] = true
			if err := s.placeFilled(ctx, list[0]); err != nil {
				return "", err
			}
		}
	})
}

// placeFilled gives a restored table with rows its suggested placement, if that is possible now.
func (s *change) placeFilled(ctx context.Context, w wish) error {
	t := w.table
	if may, err := s.mayPlace(t); !may || len(s.own().Children(t)) > 0 {
		return err
	}
	if s.othersMoveRows(ctx, t) {
		s.Notice("\"" + t.Name + "\" stays a " + t.Kind.String() + " table, as other rows are on their way; see shardctl table place")
		return nil
	}
	if err := s.beginHold(ctx, t.TableName, topology.HoldAll); err != nil {
		return err
	}
	if err := s.lockTable(t.TableName, "ACCESS EXCLUSIVE"); err != nil {
		return err
	}
	return s.placeAs(ctx, t.TableName, w.to, s.own().SuggestedComment(t, w.to))
}

// othersMoveRows reports whether key ranges move, or another transaction changes a placement.
func (s *change) othersMoveRows(ctx context.Context, t *topology.Table) bool {
	state := s.State()
	return state.Hold == nil && state.Cluster.Snapshot().Rules.Holds() || state.Cluster.MovesNot(ctx, t.TableName) != nil
}

// holdLeaving begins the hold of a child table that loses its parent.
// It does nothing if the table is new in this transaction, or during a move or another transaction's hold.
func (s *change) holdLeaving(ctx context.Context, t *topology.Table) error {
	if !s.committed(t) || s.othersMoveRows(ctx, t) {
		return nil
	}
	return s.HoldTable(ctx, t.TableName, topology.HoldAll)
}

// holdBeforeLeaving begins the hold of a child table with rows before the statement locks it. Writes then wait in the proxies, not on a shard.
func (s *change) holdBeforeLeaving(ctx context.Context, t *topology.Table) error {
	if empty, err := s.isEmpty(ctx, t, false); empty || err != nil || !s.committed(t) {
		return err
	}
	return s.beginHold(ctx, t.TableName, topology.HoldAll)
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
		if err := s.holdLeaving(ctx, t); err != nil {
			return err
		}
		if err := s.refuseWaitingWrites([]*topology.Table{t}); err != nil {
			return err
		}
		if err := s.unplace(t); err != nil {
			return err
		}
		hide, err := s.showAllRows([]*topology.Table{t})
		if err != nil {
			return err
		}
		if err := s.broadcastReleased(ctx, t); err != nil {
			return err
		}
		if err := s.OnShards(hide...); err != nil {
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

// broadcastReleased copies the rows of a former child table to all shards, because it has just become a reference table.
func (s *change) broadcastReleased(ctx context.Context, t *topology.Table) error {
	refuse := func(why, hint string) error {
		return wire.Errorf(wire.CodeFeatureNotSupported, "the rows of \"%s\" would have to be stored elsewhere: %s", t.Name, why).WithHint("%s", hint)
	}
	if err := s.involveIfFilled(ctx, t); err != nil {
		return err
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
