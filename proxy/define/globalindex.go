package define

import (
	"context"
	"slices"
	"strings"

	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// followIndexes makes the tables of entries for new unique indexes that span shards, and removes those of indexes that are
// gone. Renaming a column makes another index of it. The result has the new indexes, whose entries are still to be written.
func (s *change) followIndexes(ctx context.Context) ([]globalindex.Index, error) {
	part, err := s.keepEntries(ctx, s.changedPart())
	if err != nil {
		return nil, err
	}
	own := s.own()
	statements := s.followWatches(part)
	if len(globalindex.Leftover(part.Now)) > 0 {
		for _, name := range globalindex.Leftover(own) {
			statements = append(statements, globalindex.Remove(name))
		}
	}
	if !s.computes {
		statements = append(statements, globalindex.Uncomputed(own)...)
	}
	var made []globalindex.Index
	for _, x := range globalindex.All(part.Now) {
		was, name := s.planned().Tables[x.Table.TableName], x.Table.TableName
		reshaped := s.applied.Reshapes != nil && (name == s.applied.Reshapes.TableName || slices.Contains(s.applied.Reshapes.Parts, name))
		reshaped = reshaped && (was == nil || !slices.ContainsFunc(was.Uniques, func(u topology.Unique) bool {
			return u.OID == x.Unique.OID && !s.reshapesIndex(was, &u)
		}))
		// The new triggers also work after a DETACH, as the role that detaches the table may not own it.
		joins := was != nil && !was.InFamily() && x.Table.InFamily()
		switch {
		case !reshaped && !joins || own.FillingEntries(x.Table, x.Unique) == nil:
		case s.applied.Rewrites && !slices.ContainsFunc(was.Uniques, func(u topology.Unique) bool { return u.OID == x.Unique.OID }):
			// The index was rebuilt, and may have other values.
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
	if sql, tables := unfenced(own); len(tables) > 0 { // they need no round trip of their own
		statements = append(statements, sql)
	}
	return made, s.ChangeSchema(ctx, strings.Join(statements, ";"))
}

// reshapesIndex reports whether the triggers and functions of a global index may depend on what the statement changes of its table (ddl.Change.Reshapes).
// t and u are from before the statement. An index that takes the whole row, as t.*, depends on all columns.
func (s *change) reshapesIndex(t *topology.Table, u *topology.Unique) bool {
	d := s.applied
	if d.Owner || d.Retypes || strings.Contains(u.Definition, ".*") || slices.ContainsFunc(t.Columns, func(c topology.Column) bool { return c.Generated }) {
		return true
	}
	_, definition, _ := strings.Cut(u.Definition, " USING ") // it also has expressions, the condition, included columns, and those of Unique.Row
	return slices.ContainsFunc(d.Columns, func(name string) bool {
		return name == t.KeyColumn() || strings.Contains(definition, strings.ReplaceAll(name, `"`, `""`))
	})
}

// keepEntries reuses the entries of an index after the index or its table was renamed: rewriting them would keep clients waiting.
// It returns the changed part of the schema as it is afterwards.
func (s *change) keepEntries(ctx context.Context, part topology.Part) (topology.Part, error) {
	if s.applied.Reshapes != nil {
		return part, nil
	}
	statements, kept := globalindex.Kept(s.planned(), s.own(), globalindex.Lacking(part.Now))
	if len(kept) == 0 {
		return part, nil
	}
	for _, x := range kept {
		statements = append(statements, x.Rearm())
	}
	if err := s.ChangeSchema(ctx, strings.Join(statements, ";")); err != nil {
		return part, err
	}
	return s.changedPart(), nil
}

// fillIndexes writes the entries of the existing rows. The transaction has locked their tables.
func (s *change) fillIndexes(ctx context.Context, made []globalindex.Index) error {
	for _, x := range made {
		if blank, err := s.isBlank(x.Table); err != nil {
			return err
		} else if blank {
			continue
		}
		if err := s.settleRows(ctx, x.Tell(nil), duplicated, x.Table); err != nil {
			return err
		}
	}
	return s.compareRows(ctx)
}

// isBlank reports whether a locked table has no page on any shard, like most tables of a migration. That query costs a fifth of a search for rows.
func (s *change) isBlank(t *topology.Table) (bool, error) {
	if t.TableName == s.created {
		return true, nil
	}
	if s.Replays() && s.committed(t) { // skipped shards may have rows
		return false, nil
	}
	sizes, err := s.QueryAll("SELECT pg_catalog.pg_relation_size(" + topology.Literal(t.SQL()) + ")")
	return err == nil && !slices.ContainsFunc(sizes, func(rows [][]string) bool { return rows[0][0] != "0" }), err
}

// duplicated rewords the unique violation of an entry as the error that CREATE UNIQUE INDEX gives for duplicate rows.
func duplicated(e *wire.Error) {
	e.Message = strings.Replace(e.Message, "duplicate key value violates unique constraint", "could not create unique index", 1)
	e.Detail = strings.Replace(e.Detail, "already exists", "is duplicated", 1)
	if e.Detail == "" {
		e.Detail = "Duplicate keys exist."
	}
}

// followWatches gives changed tables the triggers that report explicit values of ids (see topology.Drawn).
// A table that has lacked them before is left to Builder.Build: the client may not own it.
func (s *change) followWatches(part topology.Part) (statements []string) {
	for name, t := range part.Now.Tables {
		was := part.InForce.Tables[name]
		if was != nil {
			if wanted := globalindex.Watches(part.Now, was); !slices.Equal(was.Watches, wanted) && slices.Equal(wanted, globalindex.Watches(part.Now, t)) {
				continue
			}
		}
		if sql := globalindex.Watch(part.Now, t); sql != "" {
			statements = append(statements, sql)
		}
	}
	slices.Sort(statements)
	return statements
}

// compareRows looks for rows with equal values in the indexes that the statement has made and that need no entries.
// It writes entries for that, and removes them again.
func (s *change) compareRows(ctx context.Context) error {
	for _, x := range globalindex.Drawn(s.changedPart().Now) {
		was := s.planned().Tables[x.Table.TableName]
		isNew := func(name string) bool {
			return !slices.ContainsFunc(was.Columns, func(c topology.Column) bool { return c.Name == name })
		}
		same := func(u topology.Unique) bool {
			return u.OID == x.Unique.OID || u.IsOn(x.Unique.Columns) && !u.Partial
		}
		if was == nil || !was.Kind.ByKey() || slices.ContainsFunc(x.Unique.Columns, isNew) || slices.ContainsFunc(was.Uniques, same) {
			continue
		}
		err := s.OnShards(x.Make(false))
		if err == nil {
			err = s.settleRows(ctx, x.Tell(nil), duplicated, x.Table)
		}
		if err == nil {
			err = s.OnShards(globalindex.Remove(x.Entries()))
		}
		if err != nil {
			return err
		}
	}
	return nil
}
