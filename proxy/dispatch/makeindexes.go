package dispatch

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// followIndexes makes the tables of entries for new unique indexes that span shards, and removes those of indexes that are
// gone. Renaming a column makes another index of it. The result has the new indexes, whose entries are still to be written.
func (s *definer) followIndexes(ctx context.Context) ([]globalindex.Index, error) {
	if !s.Tx.Own.Schema.Indexed {
		return nil, nil
	}
	part, err := s.keepEntries(ctx, s.changedPart())
	if err != nil {
		return nil, err
	}
	own := s.Tx.Own.Schema
	statements := s.followWatches(part)
	if len(globalindex.Leftover(part.Now)) > 0 {
		for _, name := range globalindex.Leftover(own) {
			statements = append(statements, globalindex.Remove(name))
		}
	}
	if !s.Stmt.Computes {
		statements = append(statements, globalindex.Uncomputed(own)...)
	}
	var made []globalindex.Index
	for _, x := range globalindex.All(part.Now) {
		was, name := s.Stmt.Snap.Schema.Tables[x.Table.TableName], x.Table.TableName
		reshaped := s.Stmt.Reshapes != nil && (name == s.Stmt.Reshapes.TableName || slices.Contains(s.Stmt.Reshapes.Parts, name))
		joins := was != nil && !was.InFamily() && x.Table.InFamily() // who makes it leave may not own it, and its triggers are right for both
		switch {
		case !reshaped && !joins || own.FillingEntries(x.Table, x.Unique) == nil:
		case s.Stmt.Rewrites && !slices.ContainsFunc(was.Uniques, func(u topology.Unique) bool { return u.OID == x.Unique.OID }): // made anew: it may have other values
			statements = append(statements, globalindex.Remove(x.Entries()))
			if own.Entries(x.Table, x.Unique) != nil {
				made = append(made, x)
			}
		default:
			statements = append(statements, x.Rearm())
		}
	}
	made = append(made, globalindex.New(part.InForce, globalindex.Lacking(part.Now))...)
	for _, x := range made {
		statements = append(statements, x.Make(false), x.Arm())
		statements = append(statements, x.Fence()...)
	}
	if len(statements) == 0 {
		return nil, nil
	}
	if ddl, tables := unfenced(own); len(tables) > 0 { // they need no round trip of their own
		statements = append(statements, ddl)
	}
	return made, s.onBegunThenRead(ctx, strings.Join(statements, ";"))
}

// keepEntries has the entries follow an index that has got another name, or whose table has: to write them anew would keep clients waiting. It returns the
// changed part of the schema as it is afterwards.
func (s *definer) keepEntries(ctx context.Context, part topology.Part) (topology.Part, error) {
	if s.Stmt.Reshapes != nil {
		return part, nil
	}
	statements, kept := globalindex.Kept(s.Stmt.Snap.Schema, s.Tx.Own.Schema, globalindex.Lacking(part.Now))
	if len(kept) == 0 {
		return part, nil
	}
	for _, x := range kept {
		statements = append(statements, x.Rearm())
	}
	if err := s.onBegunThenRead(ctx, strings.Join(statements, ";")); err != nil {
		return part, err
	}
	return s.changedPart(), nil
}

// freeColumns lets a statement drop columns of a table or change their types, or make it a partition. Triggers of global indexes and of the fence would keep
// it from that: followIndexes and fenceNew make them again.
func (s *definer) freeColumns(t *router.Template) error {
	table := t.Reshapes
	s.Stmt.Reshapes, s.Stmt.Retypes, s.Stmt.Rewrites = table, t.Retypes, t.Rewrites
	s.Stmt.Restores = t.Restores
	statements := slices.Clone(t.Frees)
	if t.Retypes {
		statements = append(statements, s.freeKey(table)...)
	}
	if t.Unplaces { // spreadTables makes it a reference table
		statements = append(statements, fence.Unplace(table.TableName))
	}
	if t.Attaches != nil { // it gets copies of the triggers of its new parent, which have the same names
		statements = append(statements, fence.Unplace(t.Attaches.TableName))
	}
	schema := s.Stmt.Snap.Schema
	free := func(t *topology.Table, sql func(entries string) string) {
		for i := range t.Uniques {
			if e := schema.FillingEntries(t, &t.Uniques[i]); e != nil {
				statements = append(statements, sql(e.Name))
			}
		}
	}
	if table != nil {
		for _, part := range schema.WithParts(table) {
			free(part, globalindex.Unwatch)
		}
	}
	if t.Joins != nil { // PostgreSQL before 14.19, 15.14, 16.10 and 17.6 takes no table whose triggers have transition tables
		free(t.Joins, globalindex.Disarm)
		if schema.Indexed {
			statements = append(statements, globalindex.DisarmKeys(t.Joins))
		}
	}
	if len(statements) == 0 {
		return nil
	}
	if err := s.enterAll(); err != nil {
		return err
	}
	return s.onBegun(strings.Join(statements, ";"))
}

// onBegun runs SQL of the proxy's own on all backends of the transaction, at the same time.
func (s *definer) onBegun(sql string) error {
	s.sendBegun(sql)
	return s.Answers.ReceiveAll()
}

func (s *definer) sendBegun(sql string) {
	for _, l := range s.Lanes {
		if l.Begun {
			l.Query(sql, session.QueryHidden)
			_ = l.Conn.Flush() // so that all shards work at the same time; receive reports a failure
		}
	}
}

// onBegunThenRead is onBegun for SQL that changes the schema, which it reads in the same round trip.
func (s *definer) onBegunThenRead(ctx context.Context, sql string) error {
	s.sendBegun(sql)
	muted := s.Stmt.Muted
	s.Stmt.Muted = true // after an error, what reads the schema fails, too
	defer func() { s.Stmt.Muted = muted }()
	err := s.Control.ReadOwnAgain(ctx)
	if failed := s.Answers.ReceiveAll(); err == nil {
		err = failed
	}
	return err
}

// fillIndexes writes the entries of the rows that are there. The transaction has locked their tables. A table that the statement has created has none.
func (s *definer) fillIndexes(ctx context.Context, made []globalindex.Index) error {
	for _, x := range made {
		if x.Table.TableName == s.Stmt.Creates {
			continue
		}
		if err := s.settleExisting(ctx, x.Tell(nil), duplicated); err != nil {
			return err
		}
	}
	return s.compareRows(ctx)
}

// settleExisting runs SQL on all backends of the transaction that tells of rows which are there, as if they were written now, and settles what was told.
func (s *definer) settleExisting(ctx context.Context, sql string, reword func(*wire.Error)) error {
	s.Stmt.Tells = true
	for _, l := range s.Lanes {
		if l.Begun {
			s.Backends.ListenFor(l)
		}
	}
	return s.settle(ctx, s.onBegun(sql), s.Client.Given(), reword)
}

// duplicated rewords the error of an entry for CREATE INDEX, which finds two rows that are there.
func duplicated(e *wire.Error) {
	e.Message = strings.Replace(e.Message, "duplicate key value violates unique constraint", "could not create unique index", 1)
	e.Detail = strings.Replace(e.Detail, "already exists", "is duplicated", 1)
	if e.Detail == "" {
		e.Detail = "Duplicate keys exist."
	}
}
