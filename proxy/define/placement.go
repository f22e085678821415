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
	if err := errLooseExclusion(p.Table, p.To); err != nil && !p.Runs {
		return err
	}
	alone := standsAlone(s.planned(), p.Table) && !p.Runs && !p.Revokes
	hold := topology.HoldAll
	if alone { // then clients read it while its rows are copied
		hold = topology.HoldWrites
	}
	if err := s.holdUnlessEmpty(ctx, p, hold); err != nil {
		return err
	}
	return s.Transact(ctx, s.shards, false, func() (string, error) {
		if err := s.EnterAll(); err != nil {
			return "", err
		}
		restore, err := s.QueryFirst(restoreLockSettings)
		if err != nil {
			return "", err
		}
		if err := s.lockPlaced(ctx, p, alone); err != nil {
			return "", err
		}
		tag, err := s.placeLocked(ctx, p, alone)
		if err != nil {
			return "", err
		}
		if err := s.refitTriggers(ctx); err != nil {
			return "", err
		}
		return tag, s.OnShards(restore[0][0])
	})
}

// placeLocked does the work of changePlacement, and returns the command tag.
func (s *change) placeLocked(ctx context.Context, p *ddl.PlacementChange, alone bool) (string, error) {
	switch {
	case p.Returns:
		return s.retypeKey(ctx, p)
	case p.Revokes:
		return "ALTER TABLE", s.revoke(ctx, p)
	}
	if err := s.place(ctx, p.Table.TableName, p.To, alone); err != nil {
		return "", err
	}
	s.notePlacement(p)
	if !p.Runs {
		s.Notice("the rows of \"" + p.Table.Name + "\" are at their new place; the way back: " + wayBack(p.Table))
		return "ALTER TABLE", nil
	}
	s.PlanAnew() // the statement finds the rows at their new placements
	tag, err := s.apply(ctx)
	if e := s.t.DDL.Extends; err == nil && e != nil {
		err = s.alignColumns(ctx, e, s.own().Tables[e.Table.TableName])
	}
	return tag, err
}

// wayBack returns the statement that gives a table the placement again that it has in t.
func wayBack(t *topology.Table) string { return t.Placement().AlterTable(t.SQL()) }

// notePlacement arranges that a rule which names the table is updated to the new placement after the commit. It adds no rule, which would outlive the table.
func (s *change) notePlacement(p *ddl.PlacementChange) {
	rule := topology.SetTable{Table: p.Table.TableName, Column: p.Then}
	if !p.Runs {
		rule.Column, rule.Reference = p.To.Key, p.To.Kind().Replicated()
	}
	if s.planned().Rules.Names(rule.Table) {
		s.NotePlacement(rule)
	}
}

// retypeKey runs a statement that gives other values to a column which places rows. The rows stay where they are meanwhile, and then go to the shards of
// their new values.
func (s *change) retypeKey(ctx context.Context, change *ddl.PlacementChange) (string, error) {
	p, err := s.beginPlacing(ctx, change.Table.TableName, change.Table.Placement(), false)
	if err != nil {
		return "", err
	}
	if err := p.loosen(nil); err != nil {
		return "", err
	}
	if err := s.ReadSchema(ctx); err != nil {
		return "", err
	}
	s.PlanAnew()
	tag, err := s.apply(ctx)
	if err != nil {
		return "", err
	}
	s.applied = new(ddl.Change) // all that follows from the statement is done
	if change.Then != "" {
		if err := p.settle(ctx, p.tables[0], topology.Placement{Key: change.Then}); err != nil {
			return "", err
		}
	}
	return tag, p.finish(ctx, "its parent is sharded and their keys have one type")
}

// lockPlaced locks a table and its children, which must still be as the statement was planned. With alone, clients can still read.
func (s *change) lockPlaced(ctx context.Context, p *ddl.PlacementChange, alone bool) error {
	if s.revisesUnknown(p) {
		return nil
	}
	mode := "ACCESS EXCLUSIVE"
	if alone {
		mode = "EXCLUSIVE"
	}
	tables := append([]*topology.Table{p.Table}, p.Children...)
	for _, t := range tables {
		if err := s.lockTable(t.TableName, mode); err != nil {
			return err
		}
	}
	if !s.alone && p.To.Kind().Replicated() { // an earlier statement may have locked the tables
		if err := s.refuseWaitingWrites(tables); err != nil {
			return err
		}
	}
	if err := s.seesAllRows(ctx, p); err != nil {
		return err
	}
	if err := s.ReadSchema(ctx); err != nil {
		return err
	}
	own := s.own()
	for _, was := range tables {
		if !sameTable(was, own.Tables[was.TableName]) {
			return justChanged(was)
		}
	}
	now := own.Tables[p.Table.TableName]
	if len(own.Children(now)) != len(p.Children) || alone && !standsAlone(own, now) {
		return justChanged(p.Table)
	}
	if !alone || !now.Triggers && !slices.ContainsFunc(own.WithParts(now), func(t *topology.Table) bool { return t.Policies }) {
		return nil
	}
	rows, err := s.QueryFirst(
		"SELECT true FROM pg_catalog.pg_class WHERE (relhasrules OR relforcerowsecurity) AND oid IN (" + regclasses(own.WithParts(now)) + ")")
	if err != nil || len(rows) == 0 {
		return err
	}
	return s.excludeReaders(ctx, now.TableName) // disabling rules or forced row security takes a lock that would block readers
}

// seesAllRows returns an error if the transaction's snapshot may lack rows of a locked table.
// A migration may revise the choice for a table that never had rows.
func (s *change) seesAllRows(ctx context.Context, p *ddl.PlacementChange) error {
	if s.ReadsCommitted() {
		return nil
	}
	if s.revises(p) {
		if empty, err := s.isEmpty(ctx, p.Table, true); empty || err != nil {
			return err
		}
	}
	return wire.Errorf(wire.CodeFeatureNotSupported, "the rows of \"%s\" cannot get another place in a transaction that does not see the latest rows",
		p.Table.Name).
		WithHint("Use BEGIN ISOLATION LEVEL READ COMMITTED.")
}

// excludeReaders extends the hold and the lock of a table from writers to all statements.
func (s *change) excludeReaders(ctx context.Context, name topology.TableName) error {
	if err := s.HoldTable(ctx, name, topology.HoldAll); err != nil {
		return err
	}
	return s.lockTable(name, "ACCESS EXCLUSIVE")
}

// sameTable reports whether now, which may be nil, has the placement, the columns and the foreign keys of was.
func sameTable(was, now *topology.Table) bool {
	return now != nil && now.Kind == was.Kind && now.Key == was.Key && now.Triggers == was.Triggers &&
		slices.Equal(now.Columns, was.Columns) && slices.Equal(now.Parts, was.Parts) &&
		slices.EqualFunc(now.ForeignKeys, was.ForeignKeys, func(a, b topology.ForeignKey) bool { return reflect.DeepEqual(a, b) })
}

func justChanged(t *topology.Table) error {
	return wire.Errorf(wire.CodeSerializationFailure, "table \"%s\" has just been changed", t.Name).WithHint("Nothing was changed. Try again.")
}

// unplace drops the row triggers of a table's fence, so that each shard accepts any row. It also removes the comments that make it a child table.
func (s *change) unplace(t *topology.Table) error {
	sql := []string{fence.Unplace(t.TableName)}
	if t.PlacementComment == topology.ParentComment {
		sql = append(sql, fence.CommentSQL(t.TableName, ""))
	}
	for i := range t.ForeignKeys {
		if f := &t.ForeignKeys[i]; f.Colocation {
			sql = append(sql, globalindex.Unsettle(t, f))
		}
	}
	return s.OnShards(sql...)
}

// standsAlone reports whether no foreign keys lead from a table or to it.
func standsAlone(schema *topology.Schema, t *topology.Table) bool {
	return len(linksOf(schema, schema.WithParts(t))) == 0
}
