package dispatch

import (
	"context"
	"reflect"
	"slices"
	"strings"
	"time"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// The rows of a table get another place in one transaction over all shards: first every shard gets all rows, as of a reference table. If it is to be sharded, each
// then keeps those that it owns. What the shards need for the place (indexes, foreign keys, fences) is made by the same means as for new tables.

// changePlace runs a statement that gives the rows of a table another place.
func (s *Writer) changePlace(ctx context.Context, t *router.Template, shards []topology.ShardID, sql string, bind *session.BoundPortal) error {
	p := t.Places
	if p.Holds != nil {
		return s.holdTables(ctx, t, shards, sql, bind)
	}
	if p.There() {
		if s.Tx.TableHold != nil { // another table may have taken its name
			s.notePlace(p)
		}
		s.Complete("ALTER TABLE")
		return nil
	}
	alone := standsAlone(s.Stmt.Snap.Schema, p.Table) && !p.Runs
	hold := topology.HoldAll
	if alone { // then clients read it while its rows are copied
		hold = topology.HoldWrites
	}
	if err := s.beginHold(ctx, p.Table.TableName, hold); err != nil {
		return err
	}
	if err := s.holdAll(ctx, p.Guests); err != nil {
		return err
	}
	return s.inSteps(ctx, &Finishing{T: t, SQL: sql, Bound: bind}, shards, func() (string, error) {
		if err := s.several.replaceWithGuests(ctx, p, alone); err != nil {
			return "", err
		}
		s.notePlace(p)
		if !p.Runs {
			s.SendNotice(wire.SeverityNotice, "00000", "the rows of \""+p.Table.Name+"\" are at their new place; the way back: "+p.Back())
			return "ALTER TABLE", nil
		}
		s.Stmt.Snap = s.Stmt.Snap.WithSchema(s.Tx.Own.Schema) // the statement finds the rows at their new places
		tag, err := s.several.defineAs(ctx, t, shards, sql, bind)
		if err == nil && p.Then != "" {
			err = s.several.shardAgain(ctx, p)
		}
		if err == nil && p.Returns {
			err = s.several.returnHome(ctx, append([]*topology.Table{p.Table}, p.Guests...), "its parent is sharded and their keys have one type")
		}
		return tag, err
	})
}

// notePlace has the map get a rule for the new place, once the transaction has committed.
func (s *Writer) notePlace(p *router.Place) {
	rule := topology.SetTable{Table: p.Table.TableName, Column: p.Then}
	if !p.Runs {
		rule.Column, rule.Reference = p.Key, p.Key == "" && p.Home == ""
	}
	if rule.Table.Schema != topology.PlaceSchema { // such a table is soon gone
		s.Tx.Placed = append(slices.Clip(s.Tx.Placed), rule)
	}
}

// shardAgain shards a table that was a reference table while its shard key got another type.
func (s *definer) shardAgain(ctx context.Context, p *router.Place) error {
	name := p.Table.TableName
	table := s.Tx.Own.Schema.Tables[name]
	rules := topology.KeyRules{Explicit: map[topology.TableName]string{name: p.Then}}
	if _, _, _, err := rules.Place(name, table.Columns); err != nil {
		return wire.Errorf(wire.CodeFeatureNotSupported, "the rows of \"%s\" cannot get another place: %v", name.Name, err).WithHint("Choose another type.")
	}
	return s.replace(ctx, &router.Place{Table: table, Key: p.Then}, false)
}

// holdAll has all statements wait that use these tables.
func (s *Writer) holdAll(ctx context.Context, tables []*topology.Table) error {
	for _, t := range tables {
		if err := s.beginHold(ctx, t.TableName, topology.HoldAll); err != nil {
			return err
		}
	}
	return nil
}

// defineAs runs the client's ALTER TABLE as one step among others.
func (s *Several) defineAs(ctx context.Context, t *router.Template, shards []topology.ShardID, sql string, bind *session.BoundPortal) (string, error) {
	s.Stmt.Mark, s.Stmt.Loose = t.Mark, t.Loose
	if err := s.freeColumns(t); err != nil {
		return "", err
	}
	parts, err := s.parts(t, shards, sql, bind)
	if err != nil {
		return "", err
	}
	return s.define(ctx, parts)
}

// replaceWithGuests is replace for a table with which others may live. These are reference tables meanwhile, and stay so if the table becomes one.
func (s *definer) replaceWithGuests(ctx context.Context, p *router.Place, alone bool) error {
	if err := s.enterAll(); err != nil {
		return err
	}
	mode := "ACCESS EXCLUSIVE"
	if alone {
		mode = "EXCLUSIVE"
	}
	for _, t := range append([]*topology.Table{p.Table}, p.Guests...) {
		if err := s.lockTable(t.TableName, mode); err != nil {
			return err
		}
		if err := s.asPlanned(ctx, t, alone); err != nil {
			return err
		}
	}
	if own := s.Tx.Own.Schema; len(own.Guests(own.Tables[p.Table.TableName])) != len(p.Guests) {
		return justChanged(p.Table)
	}
	for _, t := range slices.Backward(p.Guests) {
		if err := s.replace(ctx, &router.Place{Table: t}, false); err != nil {
			return err
		}
	}
	if err := s.replace(ctx, p, alone); err != nil || p.Returns {
		return err
	}
	return s.returnHome(ctx, p.Guests, "its parent is sharded")
}

// returnHome has tables live with others again that did so before the statement. A table that cannot stays a reference table; lacks says what it would need.
func (s *definer) returnHome(ctx context.Context, tables []*topology.Table, lacks string) error {
	for _, t := range tables {
		if !t.Settled {
			continue
		}
		if own := s.Tx.Own.Schema; own.HomeKey(own.Tables[t.TableName], t.KeyColumn()) == nil {
			s.SendNotice(wire.SeverityNotice, "00000", "table \""+t.Name+"\" is a reference table now, too; the way back, once "+lacks+": "+(&router.Place{Table: t}).Back())
		} else if err := s.replace(ctx, &router.Place{Table: t, Home: t.KeyColumn()}, false); err != nil {
			return err
		}
	}
	return nil
}

// lockTable locks a table on all shards, on the first one first, as all sessions do.
func (s *definer) lockTable(name topology.TableName, mode string) error {
	sql := "SET LOCAL row_security = off; LOCK TABLE " + name.SQL() + " IN " + mode + " MODE"
	if name.Schema != topology.PlaceSchema { // shardctl table place has a shorter limit, by which it gives way before a client is the victim of a deadlock
		sql = "SET LOCAL lock_timeout = '" + lockTableTime + "'; " + sql
	}
	first := s.Control.FirstBegun()
	first.Query(sql, session.QueryHidden)
	if err := s.Answers.Receive(first); err != nil {
		return err
	}
	return s.onBegun(sql)
}

// progress tells the client at once what is being done.
func (s *definer) progress(text string) error {
	s.SendNotice(wire.SeverityNotice, "00000", text)
	if err := s.Client.Flush(); err != nil {
		return &session.ClientError{Err: err}
	}
	return nil
}

// asPlanned returns an error if others have changed a table before the transaction could lock it.
func (s *definer) asPlanned(ctx context.Context, was *topology.Table, alone bool) error {
	if !s.Backends.ReadsCommitted(s.Control.FirstBegun()) {
		return wire.Errorf(wire.CodeFeatureNotSupported, "the rows of \"%s\" cannot get another place in a transaction that does not see the latest rows", was.Name).
			WithHint("Use BEGIN ISOLATION LEVEL READ COMMITTED.")
	}
	if err := s.Control.ReadOwnSchema(ctx); err != nil {
		return err
	}
	schema := s.Tx.Own.Schema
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

// replace brings the rows of one table to their new place. The transaction has locked it. alone says that no foreign keys lead from the table or to it: then its
// rows are copied first, while clients read.
func (s *definer) replace(ctx context.Context, p *router.Place, alone bool) error {
	name := p.Table.TableName
	table := s.Tx.Own.Schema.Tables[name]
	rows := func() error { // every shard gets all of them
		if table.Kind == topology.Reference {
			return nil
		}
		if err := s.progress("\"" + name.Name + "\": each shard gets a copy of all rows"); err != nil {
			return err
		}
		return s.spreadRows(table)
	}
	awake, err := s.quietTriggers(table)
	if err != nil {
		return err
	}
	if alone {
		if err := rows(); err != nil {
			return err
		}
		if p.Key != "" && p.Key != topology.SingleKey {
			if err := s.keepOwned(shardedBy(table, p.Key)); err != nil {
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
	if table.Kind != topology.Reference {
		if err := s.becomeReference(ctx, table, rows); err != nil {
			return err
		}
	}
	switch {
	case p.Key != "":
		err = s.becomeSharded(ctx, &router.TableMark{Table: name, Text: topology.MarkOf(p.Key)})
	case p.Home != "":
		err = s.becomeGuest(ctx, name, p.Home)
	case table.Kind == topology.Reference:
		err = s.mark(ctx, &router.TableMark{Table: name, Text: topology.MarkOf("")})
	}
	if err != nil {
		return err
	}
	if awake != "" {
		if err := s.onBegun(awake); err != nil {
			return err
		}
	}
	s.Stmt.OwnRead = true
	if err := s.guardCopies(); err != nil {
		return err
	}
	if err := s.freeNames(); err != nil {
		return err
	}
	return s.Tx.TableHold.Holds()
}

// lockTableTime is how long a change of the place waits for a lock on each shard: clients wait behind it.
const lockTableTime = "10s"

// shardedBy gives a table as it will be with another shard key.
func shardedBy(t *topology.Table, key string) *topology.Table {
	next := *t
	next.Kind, next.Home, next.Settled = topology.Sharded, nil, false
	next.Key = slices.IndexFunc(t.Columns, func(c topology.Column) bool { return c.Name == key })
	next.KeyType = topology.KeyTypeOf(t.Columns[next.Key].Type)
	return &next
}

// becomeReference makes a sharded table a reference table. rows gives each shard the rows of all.
func (s *definer) becomeReference(ctx context.Context, t *topology.Table, rows func() error) error {
	if err := s.unplace(t); err != nil {
		return err
	}
	if err := s.mark(ctx, &router.TableMark{Table: t.TableName, Text: topology.MarkOf("")}); err != nil {
		return err
	}
	if err := s.followPlace(ctx, t.TableName, rows); err != nil {
		return err
	}
	free := globalindex.Free(s.Tx.Own.Schema, s.Tx.Own.Schema.Tables[t.TableName])
	if len(free) == 0 {
		return nil
	}
	if err := s.onBegun(strings.Join(free, ";")); err != nil {
		return err
	}
	if err := s.Control.ReadOwnSchema(ctx); err != nil {
		return err
	}
	_, err := s.followReferences(ctx) // its keys are not needed any more
	return err
}

// becomeSharded makes a reference table a sharded one: each shard keeps the rows that it owns.
func (s *definer) becomeSharded(ctx context.Context, m *router.TableMark) error {
	if err := s.mark(ctx, m); err != nil {
		return err
	}
	return s.followPlace(ctx, m.Table, func() error { return s.keepOwned(s.Tx.Own.Schema.Tables[m.Table]) })
}

// keepOwned has each shard delete the rows of a table that it does not own.
func (s *definer) keepOwned(t *topology.Table) error {
	if err := s.progress("\"" + t.Name + "\": each shard keeps only its own rows"); err != nil {
		return err
	}
	if t.Kind == topology.Single {
		return s.onBegun("DELETE FROM " + t.SQL() + " WHERE (SELECT shard FROM shardproxy.fence) <> " + topology.Literal(s.ShardName(session.SequenceHome)))
	}
	return s.onBegun(globalindex.KeepOwned(s.Tx.Own.Schema, t))
}

// becomeGuest has the rows of a reference table live with those to which they refer by a column.
func (s *definer) becomeGuest(ctx context.Context, name topology.TableName, column string) error {
	schema := s.CurrentSchema()
	t := schema.Tables[name]
	f := schema.HomeKey(t, column)
	free, err := s.Answers.Run(s.Control.FirstBegun(), globalindex.FreeUnchecked(schema, t, f))
	if err != nil {
		return err
	}
	if len(free) == 0 {
		return wire.Errorf(wire.CodeFeatureNotSupported, "the foreign key \"%s\" is DEFERRABLE", f.Name).WithHint("Make it anew without that.")
	}
	if err := s.onBegun(free[0][0] + ";" + globalindex.Settle(t, f, true) + ";" + fence.Mark(name, "")); err != nil {
		return err
	}
	if err := s.Control.ReadOwnSchema(ctx); err != nil {
		return err
	}
	if now := s.Tx.Own.Schema.Tables[name]; !now.Settled {
		return wire.Errorf(wire.CodeFeatureNotSupported, "the rows of \"%s\" cannot live with those to which they refer by \"%s\"", name.Name, column)
	}
	if err := s.fencePlaced([]topology.TableName{name}); err != nil {
		return err
	}
	return s.followPlace(ctx, name, func() error {
		if err := s.keepOwned(s.Tx.Own.Schema.Tables[name]); err != nil {
			return err
		}
		return s.onBegun(globalindex.Settle(t, f, false))
	})
}

// followPlace makes what the shards need for the new place of a table, and calls rows when its foreign keys and those to it hold wherever the rows are.
func (s *definer) followPlace(ctx context.Context, name topology.TableName, rows func() error) error {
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
		if err := s.progress("\"" + name.Name + "\": each shard gets the keys to which its rows refer"); err != nil {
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
		if err := s.progress("\"" + name.Name + "\": each shard gets its entries of the global indexes"); err != nil {
			return err
		}
	}
	return s.fillIndexes(ctx, made)
}

const (
	spreadStep  = 1000            // how many rows of a shard are copied at a time
	spreadNotes = 2 * time.Second // how often the client hears how far that is
)
