package fence

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"shardproxy/topology"
)

// found is what a shard has of a fence, complete or not.
type found struct {
	schema, table access
	commits       bool // the table shardproxy.commits exists
	rows          int  // rows of shardproxy.fence; 1 in a sound fence
	view          bool // shardproxy.fence is a view: see lockOutLevelZero
	indexSchema   bool // topology.IndexSchema exists
	levels        topology.Levels
	shard         string
	epoch         topology.Epoch
	functions     map[string]foundFunction // by name
	triggers      map[topology.TableName][]foundTrigger
	present       map[topology.TableName]bool // the tables of the database
}

// access says whether an object exists, and whether PUBLIC has the right on it that a fence needs.
type access uint8

const (
	missing access = iota
	closed
	open
)

type foundFunction struct {
	body, form string
	public     bool // everybody may call it
}

type foundTrigger struct {
	name, definition string
	enabled          bool
	clone            bool // PostgreSQL made it for a partition
	ours             bool // it calls a function of the fence
}

// installed reports whether the table shardproxy.fence has a row: all else depends on it.
func (h *found) installed() bool { return h.table != missing && h.rows > 0 }

// placesNull reports whether the fence also checks rows whose shard key is NULL.
func (h *found) placesNull() bool { return h.functions[ownsName].form == formPlacesNull }

// read reads all parts of the fence, in a transaction that has set searchPath.
func read(ctx context.Context, tx *transaction) (*found, error) {
	h := &found{}
	for _, part := range []func(context.Context, *transaction) error{h.readState, h.readFunctions, h.readTables, h.readTriggers} {
		if err := part(ctx, tx); err != nil {
			return nil, err
		}
	}
	return h, nil
}

// readState returns a *topology.LevelError for a shard that needs a newer program, whose fence this one must not touch.
func (h *found) readState(ctx context.Context, tx *transaction) error {
	// to_regclass would find the view of an upgrade that has just committed, which the snapshot does not have.
	const isFence = "c.relname = 'fence' AND c.relnamespace = to_regnamespace('shardproxy')"
	rows, err := tx.rows(ctx, 5, `
		SELECT (SELECT has_schema_privilege('public', n.oid, 'usage') FROM pg_namespace n WHERE n.nspname = 'shardproxy'),
		       (SELECT has_table_privilege('public', c.oid, 'select') FROM pg_class c WHERE `+isFence+`),
		       to_regclass('shardproxy.commits') IS NOT NULL, (SELECT c.relkind = 'v' FROM pg_class c WHERE `+isFence+`),
		       to_regnamespace('`+topology.IndexSchema+`') IS NOT NULL`)
	if err != nil || len(rows) != 1 {
		return cmp.Or(err, errors.New("no answer"))
	}
	h.schema, h.table, h.commits = parseAccess(rows[0][0]), parseAccess(rows[0][1]), rows[0][2] == "t"
	h.view, h.indexSchema = rows[0][3] == "t", rows[0][4] == "t"
	if h.table == missing {
		return nil
	}
	if rows, err = tx.rows(ctx, 3, "SELECT epoch, shard, "+topology.LevelsSQL+" FROM shardproxy.fence"); err != nil {
		return err
	}
	h.rows = len(rows)
	for _, row := range rows {
		epoch, err := strconv.ParseUint(row[0], 10, 63)
		if err != nil {
			return fmt.Errorf("shardproxy.fence has epoch %q", row[0])
		}
		h.epoch, h.shard, h.levels = topology.Epoch(epoch), row[1], topology.ParseLevels(row[2])
	}
	return h.levels.Check()
}

func parseAccess(value string) access {
	switch value {
	case "t":
		return open
	case "f":
		return closed
	}
	return missing
}

func (h *found) readFunctions(ctx context.Context, tx *transaction) error {
	rows, err := tx.rows(ctx, 4, `
		SELECT p.proname, p.prosrc,
		       concat_ws(' ', l.lanname, p.provolatile, p.proisstrict, p.proparallel, p.prosecdef, t.typname, p.proconfig),
		       has_function_privilege('public', p.oid, 'execute')
		FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang JOIN pg_type t ON t.oid = p.prorettype
		WHERE p.oid IN (to_regprocedure('shardproxy.owns(bigint)'), to_regprocedure('shardproxy.refuse_stale()'), `+
		`to_regprocedure('shardproxy.refuse_foreign()'))`)
	if err != nil {
		return err
	}
	h.functions = make(map[string]foundFunction, len(rows))
	for _, row := range rows {
		h.functions[row[0]] = foundFunction{body: row[1], form: row[2], public: row[3] == "t"}
	}
	return nil
}

func (h *found) readTables(ctx context.Context, tx *transaction) error {
	rows, err := tx.rows(ctx, 2, `
		SELECT n.nspname, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't' AND n.nspname !~ '^pg_' AND n.nspname <> 'information_schema'`)
	if err != nil {
		return err
	}
	h.present = make(map[topology.TableName]bool, len(rows))
	for _, row := range rows {
		h.present[topology.TableName{Schema: row[0], Name: row[1]}] = true
	}
	return nil
}

// readTriggers does not filter by tgisinternal, which PostgreSQL before version 15 also sets for the triggers that
// partitions inherit.
func (h *found) readTriggers(ctx context.Context, tx *transaction) error {
	rows, err := tx.rows(ctx, 7, `
		SELECT n.nspname, c.relname, t.tgname, pg_get_triggerdef(t.oid), t.tgenabled = 'O', t.tgparentid <> 0, o.ours
		FROM pg_trigger t JOIN pg_class c ON c.oid = t.tgrelid JOIN pg_namespace n ON n.oid = c.relnamespace,
		     LATERAL (SELECT coalesce(t.tgfoid IN (to_regprocedure('shardproxy.refuse_stale()'), to_regprocedure('shardproxy.refuse_foreign()')), `+
		`false) AS ours) o
		WHERE c.relpersistence <> 't' AND (o.ours OR t.tgname IN ('shardproxy_epoch',
		      'shardproxy_owner_insert', 'shardproxy_owner_delete', 'shardproxy_owner_update',
		      'shardproxy_owner_parts_insert', 'shardproxy_owner_parts_delete', 'shardproxy_owner_parts_update'))
		ORDER BY n.nspname, c.relname, t.tgname`)
	if err != nil {
		return err
	}
	h.triggers = make(map[topology.TableName][]foundTrigger)
	for _, row := range rows {
		name := topology.TableName{Schema: row[0], Name: row[1]}
		h.triggers[name] = append(h.triggers[name], foundTrigger{
			name: row[2], definition: row[3], enabled: row[4] == "t", clone: row[5] == "t", ours: row[6] == "t",
		})
	}
	return nil
}

// fenced returns the names of the tables that have a trigger of the fence, and of the given tables that exist. They
// are sorted.
func (h *found) fenced(tables []Table) []topology.TableName {
	names := make(map[topology.TableName]bool)
	for _, t := range tables {
		if h.present[t.TableName] {
			names[t.TableName] = true
		}
	}
	for name, list := range h.triggers {
		if slices.ContainsFunc(list, func(t foundTrigger) bool { return t.ours }) {
			names[name] = true
		}
	}
	return slices.SortedFunc(maps.Keys(names), topology.TableName.Compare)
}
