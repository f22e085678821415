package proxy

import (
	"context"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"shardproxy/backend"
	"shardproxy/fence"
	"shardproxy/globalindex"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// The rows of a table get another place in one transaction over all shards: first every shard gets all rows, as of a reference table. If it is to be sharded, each
// then keeps those that it owns. What the shards need for the place (indexes, foreign keys, fences) is made by the same means as for new tables.

// changePlace runs a statement that gives the rows of a table another place.
func (s *writer) changePlace(ctx context.Context, t *router.Template, shards []topology.ShardID, sql string, bind *boundPortal) error {
	p := t.Places
	if p.There() {
		s.complete("ALTER TABLE")
		return nil
	}
	alone := standsAlone(s.stmt.snap.Schema, p.Table) && !p.Runs
	hold := topology.HoldAll
	if alone { // then clients read it while its rows are copied
		hold = topology.HoldWrites
	}
	if err := s.beginHold(ctx, p.Table.TableName, hold); err != nil {
		return err
	}
	return s.inSteps(ctx, &finishing{t: t, sql: sql, bound: bind}, shards, func() (string, error) {
		if err := s.several.replace(ctx, p, alone); err != nil {
			return "", err
		}
		if !p.Runs {
			s.sendNotice(wire.SeverityNotice, "00000", "the rows of \""+p.Table.Name+"\" are at their new place; the way back: "+p.Back())
			return "ALTER TABLE", nil
		}
		s.stmt.mark = t.Mark
		if err := s.several.freeColumns(t); err != nil {
			return "", err
		}
		parts, err := s.several.parts(t, shards, sql, bind)
		if err != nil {
			return "", err
		}
		return s.several.define(ctx, parts)
	})
}

// beginHold has others wait for a table that is to get another place, if the user may change it.
func (s *writer) beginHold(ctx context.Context, table topology.TableName, hold topology.TableHold) error {
	l, err := s.backends.lane(ctx, 0)
	if err != nil {
		return err
	}
	owned, err := s.answers.run(l, "SELECT pg_catalog.pg_has_role(relowner, 'USAGE') FROM pg_catalog.pg_class WHERE oid OPERATOR(pg_catalog.=) pg_catalog.to_regclass("+topology.Literal(table.SQL())+")")
	if err != nil {
		return err
	}
	if len(owned) > 0 && owned[0][0] != "t" {
		return wire.Errorf(wire.CodeInsufficientPrivilege, "must be owner of table %s", table.Name)
	}
	if err := s.cluster.movesNot(ctx, table); err != nil {
		return err
	}
	err = s.holdTable(ctx, table, hold)
	s.stmt.snap = s.planner.adoptLatestMap() // which has the hold
	if err != nil {
		return err
	}
	return s.cluster.movesNot(ctx, table) // one that was planned meanwhile; others do not begin while a table is held
}

// movesNot returns an error if a move of key ranges has not ended: it goes by the place that the rows of a table had when it began.
func (s *Cluster) movesNot(ctx context.Context, table topology.TableName) error {
	if s.cfg.Moves == nil {
		return nil
	}
	underWay, err := s.cfg.Moves(ctx)
	switch {
	case err != nil:
		return wire.Errorf(wire.CodeCannotConnectNow, "nobody knows whether key ranges move: %v", err).WithHint("Nothing was changed. Try again.")
	case underWay:
		return wire.Errorf(wire.CodeObjectNotInPrerequisite, "the rows of \"%s\" cannot get another place while key ranges move", table.Name).
			WithHint("Try again when shardctl moves shows no move under way.")
	}
	return nil
}

// standsAlone reports whether no foreign keys lead from a table or to it.
func standsAlone(schema *topology.Schema, t *topology.Table) bool {
	return len(t.ForeignKeys) == 0 && len(schema.Referring([]*topology.Table{t})) == 1
}

// asPlanned returns an error if others have changed a table before the transaction could lock it.
func (s *definer) asPlanned(ctx context.Context, was *topology.Table, alone bool) error {
	if !s.backends.readsCommitted(s.control.firstBegun()) {
		return wire.Errorf(wire.CodeFeatureNotSupported, "the rows of \"%s\" cannot get another place in a transaction that does not see the latest rows", was.Name).
			WithHint("Use BEGIN ISOLATION LEVEL READ COMMITTED.")
	}
	if err := s.control.readOwnSchema(ctx); err != nil {
		return err
	}
	schema := s.tx.own.Schema
	now := schema.Tables[was.TableName]
	if now != nil && now.Kind == was.Kind && now.Key == was.Key && now.Triggers == was.Triggers && slices.Equal(now.Columns, was.Columns) &&
		slices.EqualFunc(now.ForeignKeys, was.ForeignKeys, func(a, b topology.ForeignKey) bool { return reflect.DeepEqual(a, b) }) && (!alone || standsAlone(schema, now)) {
		return nil
	}
	return wire.Errorf(wire.CodeSerializationFailure, "table \"%s\" has just been changed", was.Name).WithHint("Nothing was changed. Try again.")
}

// replace does the work of changePlace. alone says that no foreign keys lead from the table or to it: then its rows are copied first, while clients read.
func (s *definer) replace(ctx context.Context, p *router.Place, alone bool) error {
	table, name := p.Table, p.Table.TableName
	if err := s.enterAll(); err != nil {
		return err
	}
	lock := func(mode string) error {
		sql := "SET LOCAL lock_timeout = '" + lockTableTime + "'; SET LOCAL row_security = off; LOCK TABLE " + name.SQL() + " IN " + mode + " MODE"
		first := s.control.firstBegun()
		first.query(sql, queryHidden) // all sessions lock on the first shard first
		if err := s.answers.receive(first); err != nil {
			return err
		}
		return s.onBegun(sql)
	}
	rows := func() error { // every shard gets all of them
		if table.Kind == topology.Reference {
			return nil
		}
		return s.spreadRows(table)
	}
	mode := "ACCESS EXCLUSIVE"
	if alone {
		mode = "EXCLUSIVE"
	}
	if err := lock(mode); err != nil {
		return err
	}
	if err := s.asPlanned(ctx, table, alone); err != nil {
		return err
	}
	awake, err := s.quietTriggers(table)
	if err != nil {
		return err
	}
	if alone {
		if err := rows(); err != nil {
			return err
		}
		if p.Key != "" {
			if err := s.onBegun(globalindex.KeepOwned(s.schema(), shardedBy(table, p.Key))); err != nil {
				return err
			}
		}
		if err := s.holdTable(ctx, name, topology.HoldAll); err != nil {
			return err
		}
		if err := lock("ACCESS EXCLUSIVE"); err != nil {
			return err
		}
		rows = func() error { return nil }
	}
	if table.Kind == topology.Sharded {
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
	s.stmt.ownRead = true
	s.tx.placed = &topology.SetTable{Table: name, Column: p.Key, Reference: p.Key == "" && p.Home == ""}
	if p.Runs {
		s.tx.placed = &topology.SetTable{Table: name}
	}
	if err := s.freeNames(); err != nil {
		return err
	}
	return s.tx.tableHold.holds()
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

// unplace has each shard take any row of a table again, and forget by which foreign key the rows lived with others.
func (s *definer) unplace(t *topology.Table) error {
	sql := []string{fence.Unplace(t.TableName)}
	for i := range t.ForeignKeys {
		if f := &t.ForeignKeys[i]; f.Home {
			sql = append(sql, globalindex.Unsettle(t, f))
		}
	}
	return s.onBegun(strings.Join(sql, ";"))
}

// becomeReference makes a sharded table a reference table. rows gives each shard the rows of all.
func (s *definer) becomeReference(ctx context.Context, t *topology.Table, rows func() error) error {
	if err := s.unplace(t); err != nil {
		return err
	}
	if err := s.mark(ctx, &router.TableMark{Table: t.TableName, Text: topology.MarkOf("")}); err != nil {
		return err
	}
	if err := s.followPlace(ctx, rows); err != nil {
		return err
	}
	free := globalindex.Free(s.tx.own.Schema, s.tx.own.Schema.Tables[t.TableName])
	if len(free) == 0 {
		return nil
	}
	if err := s.onBegun(strings.Join(free, ";")); err != nil {
		return err
	}
	if err := s.control.readOwnSchema(ctx); err != nil {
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
	return s.followPlace(ctx, func() error {
		return s.onBegun(globalindex.KeepOwned(s.tx.own.Schema, s.tx.own.Schema.Tables[m.Table]))
	})
}

// becomeGuest has the rows of a reference table live with those to which they refer by a column.
func (s *definer) becomeGuest(ctx context.Context, name topology.TableName, column string) error {
	schema := s.schema()
	t := schema.Tables[name]
	f := schema.HomeKey(t, column)
	free, err := s.answers.run(s.control.firstBegun(), globalindex.FreeUnchecked(schema, t, f))
	if err != nil {
		return err
	}
	if len(free) == 0 {
		return wire.Errorf(wire.CodeFeatureNotSupported, "the foreign key \"%s\" is DEFERRABLE", f.Name).WithHint("Make it anew without that.")
	}
	if err := s.onBegun(free[0][0] + ";" + globalindex.Settle(t, f, true) + ";" + fence.Mark(name, "")); err != nil {
		return err
	}
	if err := s.control.readOwnSchema(ctx); err != nil {
		return err
	}
	if now := s.tx.own.Schema.Tables[name]; !now.Settled {
		return wire.Errorf(wire.CodeFeatureNotSupported, "the rows of \"%s\" cannot live with those to which they refer by \"%s\"", name.Name, column)
	}
	if err := s.fencePlaced([]topology.TableName{name}); err != nil {
		return err
	}
	return s.followPlace(ctx, func() error {
		return s.onBegun(globalindex.KeepOwned(s.tx.own.Schema, s.tx.own.Schema.Tables[name]) + ";" + globalindex.Settle(t, f, false))
	})
}

// followPlace makes what the shards need for the new place of a table, and calls rows when its foreign keys and those to it hold wherever the rows are.
func (s *definer) followPlace(ctx context.Context, rows func() error) error {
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
	if err := s.bindReferences(ctx, references); err != nil {
		return err
	}
	if err := rows(); err != nil {
		return err
	}
	return s.fillIndexes(ctx, made)
}

// quietTriggers keeps the triggers of users from firing for rows that only change their place. The result is the SQL that wakes them again.
func (s *definer) quietTriggers(t *topology.Table) (awake string, err error) {
	if !t.Triggers {
		return "", nil
	}
	rows, err := s.answers.run(s.control.firstBegun(), `SELECT pg_catalog.string_agg(pg_catalog.format('ALTER TABLE %s DISABLE TRIGGER %I', t.tgrelid::regclass, t.tgname), ';'),
		pg_catalog.string_agg(pg_catalog.format('ALTER TABLE %s ENABLE %s TRIGGER %I', t.tgrelid::regclass, CASE t.tgenabled WHEN 'A' THEN 'ALWAYS' WHEN 'R' THEN 'REPLICA' END, t.tgname), ';')
		FROM pg_catalog.pg_trigger t JOIN pg_catalog.pg_proc p ON p.oid = t.tgfoid
		WHERE t.tgrelid = `+topology.Literal(t.SQL())+`::regclass AND NOT t.tgisinternal AND t.tgenabled <> 'D' AND p.pronamespace::regnamespace::text NOT LIKE 'shardproxy%'`)
	if err != nil || rows[0][0] == "" {
		return "", err
	}
	return rows[0][1], s.onBegun(rows[0][0])
}

const (
	spreadStep  = 1000            // how many rows of a shard are copied at a time
	spreadNotes = 2 * time.Second // how often the client hears how far that is
)

// spreadRows gives all shards the rows of a table that the others have. The transaction has locked the table.
func (s *definer) spreadRows(t *topology.Table) error {
	lanes := slices.DeleteFunc(slices.Clone(s.lanes), func(l *lane) bool { return !l.begun })
	s.answers.ask(lanes[0], roundTripSettings, bindNothing)
	if err := s.answers.receive(lanes[0]); err != nil {
		return err
	}
	if err := checkRoundTrips(lanes[0].rows, nil); err != nil {
		return err
	}
	const cursor = "shardproxy_rows"
	err := s.onBegun("SET LOCAL " + fence.MoveSetting + " = 'copy'; DECLARE " + cursor + " NO SCROLL CURSOR FOR " + globalindex.RowsAsText(t)) // no trigger of ours has to know
	if err != nil {
		return err
	}
	insert, fetch := s.cluster.schema.statement(globalindex.InsertText(t)), &backend.Statement{SQL: "FETCH " + strconv.Itoa(spreadStep) + " FROM " + cursor}
	copied, noted := 0, time.Now()
	for from, open := 0, len(lanes); open > 0; from = (from + 1) % len(lanes) {
		bounds := s.quota.pullBounds()
		rows := pulledRows{bounds: &bounds, gives: "rows of \"" + t.Name + "\", which every shard gets"}
		if err := s.sendOwn(lanes[from], part{statement: fetch, bind: bindNothing, restore: noPosition}, &rows); err != nil {
			return err
		}
		if err := s.drainOwn(lanes[from]); err != nil {
			return err
		}
		if rows.rows == 0 {
			open--
			continue
		}
		open = len(lanes)
		bind, err := (&wire.Bind{}).With(nil, nil, rows.arrays(1), plainResult)
		if err != nil {
			return asProtocol(err)
		}
		for to, l := range lanes {
			if to != from {
				s.answers.ask(l, insert, bind)
				_ = l.be.Flush() // so that all shards work at the same time; receive reports a failure
			}
		}
		if err := s.answers.receiveAll(); err != nil {
			return err
		}
		if copied += rows.rows; time.Since(noted) > spreadNotes {
			noted = time.Now()
			s.sendNotice(wire.SeverityNotice, "00000", strconv.Itoa(copied)+" rows of \""+t.Name+"\" are copied")
			if err := s.client.Flush(); err != nil {
				return &clientError{err}
			}
		}
	}
	return s.onBegun("CLOSE " + cursor + "; SET LOCAL " + fence.MoveSetting + " = ''")
}
