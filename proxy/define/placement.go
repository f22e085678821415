package define

import (
	"context"
	"reflect"
	"slices"

	"shardproxy/router/ddl"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// The rows of a table get another placement in one transaction over all shards: first every shard gets all rows, as of a reference table. If it is to be sharded, each
// then keeps those that it owns. What the shards need for the placement (indexes, foreign keys, fences) is made by the same means as for new tables.

// changePlacement runs a statement that gives the rows of a table another placement.
func (s *change) changePlacement(ctx context.Context) error {
	p := s.t.DDL.Placement
	if p.Holds != nil {
		return s.holdTables(ctx)
	}
	if !p.Runs && p.Table.Placement() == p.To {
		if s.State().Hold != nil { // another table may have taken its name
			s.notePlacement(p)
		}
		return s.confirmPlacement(ctx, p.Table)
	}
	alone := standsAlone(s.planned(), p.Table) && !p.Runs
	hold := topology.HoldAll
	if alone { // then clients read it while its rows are copied
		hold = topology.HoldWrites
	}
	if err := s.holdUnlessEmpty(ctx, p, hold); err != nil {
		return err
	}
	return s.Transact(ctx, s.shards, false, func() (string, error) {
		if err := s.placeWithChildren(ctx, p, alone); err != nil {
			return "", err
		}
		s.notePlacement(p)
		if !p.Runs {
			s.Notice("the rows of \"" + p.Table.Name + "\" are at their new place; the way back: " + wayBack(p.Table))
			return "ALTER TABLE", nil
		}
		s.PlanAnew() // the statement finds the rows at their new placements
		tag, err := s.apply(ctx)
		if err == nil && p.Then != "" {
			err = s.shardAgain(ctx, p)
		}
		if err == nil && p.Returns {
			err = s.colocateAgain(ctx, append([]*topology.Table{p.Table}, p.Children...), "its parent is sharded and their keys have one type")
		}
		return tag, err
	})
}

// wayBack returns the statement that gives a table the placement again that it has in t.
func wayBack(t *topology.Table) string { return t.Placement().AlterTable(t.SQL()) }

// notePlacement has a rule that names the table follow its new placement, once the transaction has committed. It adds no rule, which would outlive the table.
func (s *change) notePlacement(p *ddl.PlacementChange) {
	rule := topology.SetTable{Table: p.Table.TableName, Column: p.Then}
	if !p.Runs {
		rule.Column, rule.Reference = p.To.Key, p.To.Kind().Replicated()
	}
	if s.planned().Rules.Names(rule.Table) {
		s.NotePlacement(rule)
	}
}

// shardAgain shards a table that was a reference table while its shard key got another type.
func (s *change) shardAgain(ctx context.Context, p *ddl.PlacementChange) error {
	name := p.Table.TableName
	table := s.own().Tables[name]
	rules := topology.KeyRules{Explicit: map[topology.TableName]string{name: p.Then}}
	if _, _, _, err := rules.Place(name, table.Columns); err != nil {
		return wire.Errorf(wire.CodeFeatureNotSupported, "the rows of \"%s\" cannot get another place: %v", name.Name, err).WithHint("Choose another type.")
	}
	return s.place(ctx, name, topology.Placement{Key: p.Then}, false)
}

// placeWithChildren is place for a table that may have child tables. The children are reference tables meanwhile, and stay so if the parent becomes one.
func (s *change) placeWithChildren(ctx context.Context, p *ddl.PlacementChange, alone bool) error {
	if err := s.EnterAll(); err != nil {
		return err
	}
	mode := "ACCESS EXCLUSIVE"
	if alone {
		mode = "EXCLUSIVE"
	}
	for _, t := range append([]*topology.Table{p.Table}, p.Children...) {
		if err := s.lockTable(t.TableName, mode); err != nil {
			return err
		}
		if err := s.asPlanned(ctx, t, alone); err != nil {
			return err
		}
	}
	if own := s.own(); len(own.Children(own.Tables[p.Table.TableName])) != len(p.Children) {
		return justChanged(p.Table)
	}
	for _, t := range slices.Backward(p.Children) {
		if err := s.place(ctx, t.TableName, topology.Placement{}, false); err != nil {
			return err
		}
	}
	if err := s.place(ctx, p.Table.TableName, p.To, alone); err != nil || p.Returns {
		return err
	}
	return s.colocateAgain(ctx, p.Children, "its parent is sharded")
}

// colocateAgain makes child tables again of the tables that were so before the statement. A table that cannot be one stays a reference table; lacks says what
// it would need.
func (s *change) colocateAgain(ctx context.Context, tables []*topology.Table, lacks string) error {
	for _, t := range tables {
		if !t.Settled {
			continue
		}
		if own := s.own(); own.ColocationKey(own.Tables[t.TableName], t.KeyColumn()) == nil {
			s.Notice("table \"" + t.Name + "\" is a reference table now, too; the way back, once " + lacks + ": " + wayBack(t))
		} else if err := s.place(ctx, t.TableName, t.Placement(), false); err != nil {
			return err
		}
	}
	return nil
}

// asPlanned returns an error if others have changed a table before the transaction could lock it.
func (s *change) asPlanned(ctx context.Context, was *topology.Table, alone bool) error {
	if !s.ReadsCommitted() {
		return wire.Errorf(wire.CodeFeatureNotSupported, "the rows of \"%s\" cannot get another place in a transaction that does not see the latest rows", was.Name).
			WithHint("Use BEGIN ISOLATION LEVEL READ COMMITTED.")
	}
	if err := s.ReadSchema(ctx); err != nil {
		return err
	}
	schema := s.own()
	now := schema.Tables[was.TableName]
	if now != nil && now.Kind == was.Kind && now.Key == was.Key && now.Triggers == was.Triggers && slices.Equal(now.Columns, was.Columns) &&
		slices.EqualFunc(now.ForeignKeys, was.ForeignKeys, func(a, b topology.ForeignKey) bool { return reflect.DeepEqual(a, b) }) && (!alone || standsAlone(schema, now)) {
		return nil
	}
	return justChanged(was)
}

func justChanged(t *topology.Table) error {
	return wire.Errorf(wire.CodeSerializationFailure, "table \"%s\" has just been changed", t.Name).WithHint("Nothing was changed. Try again.")
}

// place brings the rows of one table to their new placement. The transaction has locked it. alone says that no foreign keys lead from the table or to it: then its
// rows are copied first, while clients read.
func (s *change) place(ctx context.Context, name topology.TableName, to topology.Placement, alone bool) error {
	table := s.own().Tables[name]
	rows := func() error { // every shard gets all of them
		if table.Kind.Replicated() {
			return nil
		}
		if err := s.Progress("\"" + name.Name + "\": each shard gets a copy of all rows"); err != nil {
			return err
		}
		return s.broadcastRows(ctx, table)
	}
	awake, err := s.quietTriggers(table)
	if err != nil {
		return err
	}
	if alone {
		if err := rows(); err != nil {
			return err
		}
		if to.Key != "" && to.Kind().ByKey() {
			if err := s.keepOwned(shardedBy(table, to.Key)); err != nil {
				return err
			}
		}
		if err := s.HoldTable(ctx, name, topology.HoldAll); err != nil {
			return err
		}
		if err := s.lockTable(name, "ACCESS EXCLUSIVE"); err != nil {
			return err
		}
		rows = func() error { return nil }
	}
	if !table.Kind.Replicated() {
		if err := s.becomeReference(ctx, table, rows); err != nil {
			return err
		}
	}
	switch {
	case to.Key != "":
		err = s.becomeSharded(ctx, &ddl.TableMark{Table: name, Text: topology.MarkOf(to.Key)})
	case to.Parent != "":
		err = s.becomeChild(ctx, name, to.Parent)
	case table.Kind.Replicated():
		err = s.mark(ctx, &ddl.TableMark{Table: name, Text: topology.MarkOf("")})
	}
	if err != nil {
		return err
	}
	if awake != "" {
		if err := s.OnShards(awake); err != nil {
			return err
		}
	}
	s.schemaRead = true
	if err := s.guardCopies(); err != nil {
		return err
	}
	if err := s.freeNames(); err != nil {
		return err
	}
	return s.State().Hold.Holds()
}

// shardedBy gives a table as it will be with another shard key.
func shardedBy(t *topology.Table, key string) *topology.Table {
	next := *t
	next.Kind, next.Colocation, next.Settled = topology.Sharded, nil, false
	next.Key = slices.IndexFunc(t.Columns, func(c topology.Column) bool { return c.Name == key })
	next.KeyType = topology.KeyTypeOf(t.Columns[next.Key].Type)
	return &next
}

// becomeReference makes a sharded table a reference table. rows gives each shard the rows of all.
func (s *change) becomeReference(ctx context.Context, t *topology.Table, rows func() error) error {
	if err := s.unplace(t); err != nil {
		return err
	}
	if err := s.mark(ctx, &ddl.TableMark{Table: t.TableName, Text: topology.MarkOf("")}); err != nil {
		return err
	}
	if err := s.followPlacement(ctx, t.TableName, rows); err != nil {
		return err
	}
	free := globalindex.Free(s.own(), s.own().Tables[t.TableName])
	if len(free) == 0 {
		return nil
	}
	if err := s.OnShards(free...); err != nil {
		return err
	}
	if err := s.ReadSchema(ctx); err != nil {
		return err
	}
	if _, err := s.followReferences(ctx); err != nil { // its keys are not needed any more
		return err
	}
	return s.followReferrers(ctx, nil)
}

// becomeSharded makes a reference table a sharded one: each shard keeps the rows that it owns.
func (s *change) becomeSharded(ctx context.Context, m *ddl.TableMark) error {
	if err := s.mark(ctx, m); err != nil {
		return err
	}
	return s.followPlacement(ctx, m.Table, func() error { return s.keepOwned(s.own().Tables[m.Table]) })
}

// keepOwned has each shard delete the rows of a table that it does not own.
func (s *change) keepOwned(t *topology.Table) error {
	if err := s.Progress("\"" + t.Name + "\": each shard keeps only its own rows"); err != nil {
		return err
	}
	if t.Kind.OnFirstShard() {
		return s.OnShards("DELETE FROM " + t.SQL() + " WHERE (SELECT shard FROM shardproxy.fence) <> " + topology.Literal(s.State().Map.Shards[0].Name))
	}
	return s.OnShards(globalindex.KeepOwned(s.own(), t))
}

// becomeChild makes a reference table a child of the table to which it refers by a column.
func (s *change) becomeChild(ctx context.Context, name topology.TableName, column string) error {
	schema := s.current()
	t := schema.Tables[name]
	f := schema.ColocationKey(t, column)
	free, err := s.QueryFirst(globalindex.FreeUnchecked(schema, t, f))
	if err != nil {
		return err
	}
	if len(free) == 0 {
		return wire.Errorf(wire.CodeFeatureNotSupported, "the foreign key \"%s\" is DEFERRABLE", f.Name).WithHint("Make it anew without that.")
	}
	if err := s.OnShards(free[0][0] + ";" + globalindex.Settle(t, f, true) + ";" + fence.Mark(name, "")); err != nil {
		return err
	}
	if err := s.ReadSchema(ctx); err != nil {
		return err
	}
	if now := s.own().Tables[name]; !now.Settled {
		return wire.Errorf(wire.CodeFeatureNotSupported, "the rows of \"%s\" cannot live with those to which they refer by \"%s\"", name.Name, column)
	}
	if err := s.fencePlaced([]topology.TableName{name}); err != nil {
		return err
	}
	return s.followPlacement(ctx, name, func() error {
		if err := s.keepOwned(s.own().Tables[name]); err != nil {
			return err
		}
		return s.OnShards(globalindex.Settle(t, f, false))
	})
}

// followPlacement makes what the shards need for the new placement of a table, and calls rows when its foreign keys and those to it hold wherever the rows are.
func (s *change) followPlacement(ctx context.Context, name topology.TableName, rows func() error) error {
	if err := s.keepReferredIDs(ctx); err != nil {
		return err
	}
	made, err := s.followIndexes(ctx)
	if err != nil {
		return err
	}
	references, err := s.followReferences(ctx)
	if err != nil {
		return err
	}
	if err := s.fenceNew(); err != nil {
		return err
	}
	if len(references) > 0 {
		if err := s.Progress("\"" + name.Name + "\": each shard gets the keys to which its rows refer"); err != nil {
			return err
		}
	}
	if err := s.bindReferences(ctx, references); err != nil {
		return err
	}
	if err := rows(); err != nil {
		return err
	}
	if len(made) > 0 {
		if err := s.Progress("\"" + name.Name + "\": each shard gets its entries of the global indexes"); err != nil {
			return err
		}
	}
	return s.fillIndexes(ctx, made)
}

// unplace has each shard accept any row of a table again, and forget the foreign key to its parent.
func (s *change) unplace(t *topology.Table) error {
	sql := []string{fence.Unplace(t.TableName)}
	for i := range t.ForeignKeys {
		if f := &t.ForeignKeys[i]; f.Colocation {
			sql = append(sql, globalindex.Unsettle(t, f))
		}
	}
	return s.OnShards(sql...)
}

// standsAlone reports whether no foreign keys lead from a table or to it.
func standsAlone(schema *topology.Schema, t *topology.Table) bool {
	return len(t.ForeignKeys) == 0 && len(schema.Referring([]*topology.Table{t})) == 1
}
