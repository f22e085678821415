package proxy

import (
	"context"
	"slices"
	"strings"

	"shardproxy/backend"
	"shardproxy/fence"
	"shardproxy/globalindex"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// followIndexes makes the tables of entries for new unique indexes that span shards, and removes those of indexes that are
// gone. Renaming a column makes another index of it. The result has the new indexes, whose entries are still to be written.
func (s *definer) followIndexes(ctx context.Context) ([]globalindex.Index, error) {
	own := s.tx.own.Schema
	if !own.Indexed {
		return nil, nil
	}
	part := s.changedPart()
	var statements []string
	if len(globalindex.Leftover(part.Now)) > 0 {
		for _, name := range globalindex.Leftover(own) {
			statements = append(statements, globalindex.Remove(name))
		}
	}
	if !s.stmt.computes {
		statements = append(statements, globalindex.Uncomputed(own)...)
	}
	var made []globalindex.Index
	for _, x := range globalindex.All(part.Now) {
		was, name := s.stmt.snap.Schema.Tables[x.Table.TableName], x.Table.TableName
		reshaped := s.stmt.reshapes != nil && (name == s.stmt.reshapes.TableName || slices.Contains(s.stmt.reshapes.Parts, name))
		joins := was != nil && !was.InFamily() && x.Table.InFamily() // who makes it leave may not own it, and its triggers are right for both
		switch {
		case !reshaped && !joins || own.FillingEntries(x.Table, x.Unique) == nil:
		case s.stmt.rewrites && !slices.ContainsFunc(was.Uniques, func(u topology.Unique) bool { return u.OID == x.Unique.OID }): // made anew: it may have other values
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

// freeColumns lets a statement drop columns of a table or change their types, or make it a partition. Triggers of global indexes and of the fence would keep
// it from that: followIndexes and fenceNew make them again.
func (s *definer) freeColumns(t *router.Template) error {
	table := t.Reshapes
	s.stmt.reshapes, s.stmt.retypes, s.stmt.rewrites = table, t.Retypes, t.Rewrites
	s.stmt.restores = t.Restores
	var statements []string
	if t.Retypes {
		statements = s.freeKey(table)
	}
	if t.Unplaces { // spreadTables makes it a reference table
		statements = append(statements, fence.Unplace(table.TableName))
	}
	schema := s.stmt.snap.Schema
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
	return s.answers.receiveAll()
}

func (s *definer) sendBegun(sql string) {
	for _, l := range s.lanes {
		if l.begun {
			l.query(sql, queryHidden)
			_ = l.be.Flush() // so that all shards work at the same time; receive reports a failure
		}
	}
}

// onBegunThenRead is onBegun for SQL that changes the schema, which it reads in the same round trip.
func (s *definer) onBegunThenRead(ctx context.Context, sql string) error {
	s.sendBegun(sql)
	muted := s.stmt.muted
	s.stmt.muted = true // after an error, what reads the schema fails, too
	defer func() { s.stmt.muted = muted }()
	err := s.control.readOwnAgain(ctx)
	if failed := s.answers.receiveAll(); err == nil {
		err = failed
	}
	return err
}

// fillIndexes writes the entries of the rows that are there. The transaction has locked their tables. A table that the statement has created has none.
func (s *definer) fillIndexes(ctx context.Context, made []globalindex.Index) error {
	for _, x := range made {
		if x.Table.TableName == s.stmt.creates {
			continue
		}
		if err := s.settleExisting(ctx, x.Tell(nil), duplicated); err != nil {
			return err
		}
	}
	return nil
}

// settleExisting runs SQL on all backends of the transaction that tells of rows which are there, as if they were written now, and settles what was told.
func (s *definer) settleExisting(ctx context.Context, sql string, reword func(*wire.Error)) error {
	s.stmt.tells = true
	for _, l := range s.lanes {
		if l.begun {
			s.backends.listenFor(l)
		}
	}
	return s.settle(ctx, s.onBegun(sql), s.client.Given(), reword)
}

// duplicated rewords the error of an entry for CREATE INDEX, which finds two rows that are there.
func duplicated(e *wire.Error) {
	e.Message = strings.Replace(e.Message, "duplicate key value violates unique constraint", "could not create unique index", 1)
	e.Detail = strings.Replace(e.Detail, "already exists", "is duplicated", 1)
}

// followBare is followIndexes for a statement that has run outside of a transaction: CREATE and DROP INDEX CONCURRENTLY. Other
// clients may write the table.
func (s *runner) followBare(ctx context.Context, t *router.Template) error {
	var table topology.TableName
	if len(t.Tables) > 0 {
		table = t.Tables[0].TableName
	}
	ctx, end := s.presence.untilCanceled(ctx)
	defer end()
	results, err := s.cluster.Uniques().Follow(ctx, func(x globalindex.Index) bool {
		return x.Table.TableName == table && (t.Index == "" || t.Index == x.Unique.Name)
	})
	failed := err != nil || slices.ContainsFunc(results, func(r globalindex.Result) bool { return r.Err != nil })
	if failed && context.Cause(ctx) == backend.ErrCanceled {
		return backend.ErrCanceled
	}
	if err != nil {
		return err
	}
	for i := range results {
		r := &results[i]
		if r.Err != nil {
			return r.Err
		}
		if len(r.Problems) > 0 {
			e := wire.Errorf(wire.CodeUniqueViolation, "could not create unique index \"%s\"", r.Unique.Name).
				WithHint("It holds on each shard by itself. Change or delete one of the rows, and run: shardctl unique build")
			e.Detail, e.Schema, e.Table, e.Constraint = "Key "+r.Problems[0]+".", table.Schema, table.Name, r.Unique.Name
			return e
		}
	}
	return nil
}
