package proxy

import (
	"context"
	"slices"
	"strings"
	"time"

	"shardproxy/backend"
	"shardproxy/fence"
	"shardproxy/globalindex"
	"shardproxy/router/shardkey"
	"shardproxy/topology"
	"shardproxy/wire"
)

// homesMax is for how many rows the proxy remembers the shard keys, as others live with them: some 10 MB.
const homesMax = 50_000

// settleTables has the rows of new tables live with those to which they refer (topology.Home), if they may. A table that has rows already stays a reference
// table. One that finds its home may be that of others.
func (s *definer) settleTables(ctx context.Context) error {
	stay := make(map[string]bool)
	var moved []topology.TableName
	for {
		settled := false
		for _, r := range globalindex.Homeless(s.tx.own.Schema) {
			if stay[r.Table.String()] {
				continue
			}
			rows, err := s.answers.run(s.control.firstBegun(), r.MaySettle())
			if err != nil {
				return err
			}
			if rows[0][0] != "t" {
				stay[r.Table.String()] = true
				continue
			}
			if err := s.onBegun(r.Settle(s.stmt.loose)); err != nil {
				return err
			}
			settled, moved = true, append(moved, r.Table.TableName)
		}
		if !settled {
			return s.fencePlaced(moved)
		}
		if err := s.control.readOwnAgain(ctx); err != nil {
			return err
		}
	}
}

// holdLeaving has others wait for a table whose rows will not live with others any more, if it has rows.
func (s *writer) holdLeaving(ctx context.Context, t *topology.Table, shards []topology.ShardID) error {
	for _, shard := range shards {
		l, err := s.backends.lane(ctx, shard)
		if err != nil {
			return err
		}
		rows, err := s.answers.run(l, "SELECT EXISTS (SELECT FROM ONLY "+t.SQL()+")")
		if err != nil {
			return err
		}
		if rows[0][0] == "t" {
			return s.beginHold(ctx, t.TableName, topology.HoldAll)
		}
	}
	return nil
}

// fencePlaced gives tables the triggers for their rows that have got their place after their fence.
func (s *definer) fencePlaced(names []topology.TableName) error {
	few := make(map[topology.TableName]*topology.Table)
	for _, name := range names {
		if t := s.tx.own.Schema.Tables[name]; t.Fenced {
			few[name] = t
		}
	}
	var triggers []string
	for _, t := range fence.Tables(&topology.Schema{Tables: few}) {
		triggers = append(triggers, fence.Triggers(t)...)
	}
	if len(triggers) == 0 {
		return nil
	}
	return s.onBegun(strings.Join(triggers, ";"))
}

// spreadTables makes reference tables of those whose rows do not live with others any more, as their foreign key was dropped: each shard gets the rows of
// all. before is the schema from before the statement.
func (s *definer) spreadTables(ctx context.Context, before *topology.Schema) error {
	list := s.tx.own.Schema.Unsettled(before)
	if len(list) == 0 {
		return nil
	}
	for _, t := range list {
		if f := s.tx.own.Schema.Resettled(t, before.Tables[t.TableName]); f != nil {
			if err := s.onBegun(globalindex.Settle(t, f, false)); err != nil {
				return err
			}
			continue
		}
		if err := s.unplace(t); err != nil {
			return err
		}
		if err := s.spread(ctx, t); err != nil {
			return err
		}
		if free := globalindex.Free(s.tx.own.Schema, t); len(free) > 0 && t.Kind == topology.Reference {
			if err := s.onBegun(strings.Join(free, ";")); err != nil {
				return err
			}
		}
	}
	return s.control.readOwnAgain(ctx)
}

// spread gives all shards the rows of a table that the others have, as it has just become a reference table.
func (s *definer) spread(ctx context.Context, t *topology.Table) error {
	refuse := func(why, hint string) error {
		return wire.Errorf(wire.CodeFeatureNotSupported, "the rows of \"%s\" would have to be stored elsewhere: %s", t.Name, why).WithHint("%s", hint)
	}
	empty := true
	for _, l := range s.lanes {
		if !l.begun {
			continue
		}
		rows, err := s.answers.run(l, "SELECT EXISTS (SELECT FROM ONLY "+t.SQL()+")")
		if err != nil {
			return err
		}
		empty = empty && rows[0][0] == "f"
	}
	switch {
	case empty:
		return nil
	case t.Kind != topology.Reference:
		return refuse("they would be sharded by \""+t.KeyColumn()+"\"", "Create a new table and copy the rows.")
	case t.Triggers:
		return refuse("the table has triggers or rules for what happens to it", "Drop these first.")
	case !s.backends.readsCommitted(s.control.firstBegun()):
		return refuse("this transaction does not see the latest ones", "Use BEGIN ISOLATION LEVEL READ COMMITTED.")
	}
	if err := s.cluster.movesNot(ctx, t.TableName); err != nil {
		return err
	}
	return s.spreadRows(t)
}

// hostMoved is called with a shard's error that a row refers to none. The row with which the new one was to live may have got another shard key since it was
// looked up. Then hostMoved returns the error by which the statement runs again, or turns e into one by which the client runs the transaction again.
func (s *answers) hostMoved(_ *lane, e *wire.Error) error {
	snap := s.cluster.Snapshot()
	t := snap.Schema.Tables[topology.TableName{Schema: e.Schema, Name: e.Table}]
	if s.stmt.muted || t == nil || t.Home == nil {
		return nil
	}
	values, ok := uniqueValues(e.Detail, 1)
	_, message, _ := strings.Cut(e.Message, `"`)
	if !ok || !strings.HasPrefix(message, t.Name+`"`) || !slices.Equal(keyColumns(e.Detail), []string{t.KeyColumn()}) { // else it is about the other table
		return nil
	}
	finder := snap.Schema.Finder(t)
	hash, state := shardkey.HashParam(t.KeyType, []byte(values[0]), false, 0, 0)
	if finder == nil || state != shardkey.OK {
		return nil
	}
	for e, keys := range s.stmt.entries.Known {
		if e.Entries.Name == finder.Name && e.Place == hash.Signed() && len(keys) == 0 { // the transaction itself may have deleted the row
			return nil
		}
	}
	there := false
	ctx, cancel := context.WithTimeout(context.Background(), copyTime)
	defer cancel()
	err := s.cluster.service.On(ctx, &snap.Shards[snap.Owner(topology.HashInt(hash.Signed()))], func(c *backend.Conn) error {
		rows, err := c.Rows(ctx, globalindex.Taken(finder.Name, hash.Signed()))
		there = len(rows) > 0
		return err
	})
	s.cluster.homes.Forget(finder.Name, hash.Signed())
	if err != nil || !there {
		return nil
	}
	if again := s.missed(); again != nil {
		time.Sleep(hostPause) // for all its shards to commit
		return again
	}
	e.Code, e.Hint = wire.CodeSerializationFailure, "The row to which it refers has just moved to another shard. Run the transaction again."
	return nil
}

// hostPause is how long a statement waits before it looks again for a row that is moving.
const hostPause = 10 * time.Millisecond
