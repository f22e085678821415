package dispatch

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/session"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/shard/mark"
	"shardproxy/topology"
	"shardproxy/wire"
)

// spreadRows gives all shards the rows of a table that the others have. The transaction has locked the table.
func (s *definer) spreadRows(t *topology.Table) error {
	lanes := slices.DeleteFunc(slices.Clone(s.Lanes), func(l *session.Lane) bool { return !l.Begun })
	s.Answers.Ask(lanes[0], roundTripSettings, session.BindNothing)
	if err := s.Answers.Receive(lanes[0]); err != nil {
		return err
	}
	if err := checkRoundTrips(lanes[0].Rows, nil); err != nil {
		return err
	}
	const cursor = "shardproxy_rows"
	err := s.onBegun(mark.Hide.Before(s.CurrentSchema()) + "SET LOCAL " + fence.MoveSetting + " = 'copy'; DECLARE " + cursor + " NO SCROLL CURSOR FOR " + globalindex.RowsAsText(t)) // no trigger of ours has to know
	if err != nil {
		return err
	}
	insert, fetch := s.Cluster.Schema.Statement(globalindex.InsertText(t)), &backend.Statement{SQL: "FETCH " + strconv.Itoa(spreadStep) + " FROM " + cursor}
	copied, noted := 0, time.Now()
	for from, open := 0, len(lanes); open > 0; from = (from + 1) % len(lanes) {
		bounds := s.Quota.PullBounds()
		rows := session.PulledRows{Bounds: &bounds, Gives: "rows of \"" + t.Name + "\", which every shard gets"}
		if err := s.sendOwn(lanes[from], Part{statement: fetch, bind: session.BindNothing, Restore: noPosition}, &rows); err != nil {
			return err
		}
		if err := s.drainOwn(lanes[from]); err != nil {
			return err
		}
		if rows.Rows == 0 {
			open--
			continue
		}
		open = len(lanes)
		bind, err := (&wire.Bind{}).With(nil, nil, rows.Arrays(1), session.PlainResult)
		if err != nil {
			return AsProtocol(err)
		}
		for to, l := range lanes {
			if to != from {
				s.Answers.Ask(l, insert, bind)
				_ = l.Conn.Flush() // so that all shards work at the same time; receive reports a failure
			}
		}
		if err := s.Answers.ReceiveAll(); err != nil {
			return err
		}
		if copied += rows.Rows; time.Since(noted) > spreadNotes {
			noted = time.Now()
			if err := s.progress(strconv.Itoa(copied) + " rows of \"" + t.Name + "\" are copied"); err != nil {
				return err
			}
		}
	}
	return s.onBegun(mark.Show.Before(s.CurrentSchema()) + "CLOSE " + cursor + "; SET LOCAL " + fence.MoveSetting + " = ''")
}

// quietTriggers keeps the triggers of users from firing for rows that only change their place. The result is the SQL that wakes them again.
func (s *definer) quietTriggers(t *topology.Table) (awake string, err error) {
	if !t.Triggers {
		return "", nil
	}
	rows, err := s.Answers.Run(s.Control.FirstBegun(), `SELECT pg_catalog.string_agg(pg_catalog.format('ALTER TABLE %s DISABLE TRIGGER %I', t.tgrelid::regclass, t.tgname), ';'),
		pg_catalog.string_agg(pg_catalog.format('ALTER TABLE %s ENABLE %s TRIGGER %I', t.tgrelid::regclass, CASE t.tgenabled WHEN 'A' THEN 'ALWAYS' WHEN 'R' THEN 'REPLICA' END, t.tgname), ';')
		FROM pg_catalog.pg_trigger t JOIN pg_catalog.pg_proc p ON p.oid = t.tgfoid
		WHERE t.tgrelid = `+topology.Literal(t.SQL())+`::regclass AND NOT t.tgisinternal AND t.tgenabled <> 'D' AND p.pronamespace::regnamespace::text NOT LIKE 'shardproxy%'`)
	if err != nil || rows[0][0] == "" {
		return "", err
	}
	return rows[0][1], s.onBegun(rows[0][0])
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

// beginHold has others wait for a table that is to get another place, if the user may change it.
func (s *Writer) beginHold(ctx context.Context, table topology.TableName, hold topology.TableHold) error {
	l, err := s.Backends.Lane(ctx, 0)
	if err != nil {
		return err
	}
	owned, err := s.Answers.Run(l, "SELECT pg_catalog.pg_has_role(relowner, 'USAGE') FROM pg_catalog.pg_class WHERE oid OPERATOR(pg_catalog.=) pg_catalog.to_regclass("+topology.Literal(table.SQL())+")")
	if err != nil {
		return err
	}
	if len(owned) > 0 && owned[0][0] != "t" {
		return wire.Errorf(wire.CodeInsufficientPrivilege, "must be owner of table %s", table.Name)
	}
	if err := s.Cluster.MovesNot(ctx, table); err != nil {
		return err
	}
	err = s.HoldTable(ctx, table, hold)
	s.Stmt.Snap = s.Planner.AdoptLatestMap() // which has the hold
	if err != nil {
		return err
	}
	return s.Cluster.MovesNot(ctx, table) // one that was planned meanwhile; others do not begin while a table is held
}

// standsAlone reports whether no foreign keys lead from a table or to it.
func standsAlone(schema *topology.Schema, t *topology.Table) bool {
	return len(t.ForeignKeys) == 0 && len(schema.Referring([]*topology.Table{t})) == 1
}
