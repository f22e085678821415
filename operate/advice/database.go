package advice

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// Database is a database as the application wrote it, also if shardproxy has added its own objects since.
type Database struct {
	Fenced bool // it has a fence, so the places of its tables are decided

	described   topology.Description
	searchPath  []string
	bytes       map[topology.TableName]int64  // of each table, with its indexes
	unmovable   map[topology.TableName]string // why a move cannot take the rows of a table along, and what helps
	unvalidated map[foreignKey]bool           // NOT VALID
}

// foreignKey names a foreign key.
type foreignKey struct {
	table topology.TableName
	name  string
}

const (
	tablesSQL = `SELECT n.nspname, c.relname, pg_total_relation_size(c.oid), CASE
		WHEN c.relpersistence = 'u' THEN format('it is unlogged: ALTER TABLE %s SET LOGGED', c.oid::regclass)
		WHEN c.relreplident <> 'f' AND NOT EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indimmediate AND (i.indisreplident OR i.indisprimary AND c.relreplident = 'd'))
		THEN format('it has no primary key: add one, or ALTER TABLE %s REPLICA IDENTITY FULL', c.oid::regclass) END
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind = 'r' AND ` + inspect.UserNamespace
	unvalidatedSQL = `SELECT n.nspname, c.relname, k.conname FROM pg_constraint k JOIN pg_class c ON c.oid = k.conrelid JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE k.contype = 'f' AND NOT k.convalidated`
)

// Read reads the schema and the sizes of the tables. The session of query must not be in a transaction. Its search_path is taken for that of the application.
func Read(ctx context.Context, query inspect.Query) (*Database, error) {
	d := &Database{bytes: map[topology.TableName]int64{}, unmovable: map[topology.TableName]string{}, unvalidated: map[foreignKey]bool{}}
	defer func() { _, _ = query(ctx, "ROLLBACK") }()
	for _, part := range []struct {
		sql  string
		take func(row []string)
	}{
		{"BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT pg_catalog.unnest(pg_catalog.current_schemas(false))", func(row []string) {
			d.searchPath = append(d.searchPath, row[0])
		}},
		{inspect.ReadSettings + "; " + tablesSQL, func(row []string) {
			d.bytes[tableOf(row)], _ = strconv.ParseInt(row[2], 10, 64) // NULL if the table was just dropped
			d.unmovable[tableOf(row)] = row[3]
		}},
		{unvalidatedSQL, func(row []string) { d.unvalidated[foreignKey{tableOf(row), row[2]}] = true }},
	} {
		rows, err := query(ctx, part.sql)
		if err != nil {
			return nil, fmt.Errorf("reading the tables: %w", err)
		}
		for _, row := range rows {
			part.take(row)
		}
	}
	described, err := inspect.DescribeAsIndexed(ctx, query)
	if err != nil {
		return nil, fmt.Errorf("reading the schema: %w", err)
	}
	d.Fenced, d.described = described.Mode.Has(topology.ModeFences), asWritten(*described)
	return d, nil
}

func tableOf(row []string) topology.TableName {
	return topology.TableName{Schema: row[0], Name: row[1]}
}

// asWritten leaves out the tables of shardproxy, and lets foreign keys lead to their parents again. All tables count as fenced.
func asWritten(d topology.Description) topology.Description {
	now, oids := topology.NewSchema(d, topology.KeyRules{}), map[topology.TableName]uint32{}
	for oid, r := range d.Relations {
		oids[r.TableName] = oid
	}
	d.Mode, d.Shown, d.Relations = d.Mode|topology.ModeFences, nil, clone(d.Relations)
	for oid, r := range d.Relations {
		if r.Schema == topology.IndexSchema || r.Schema == StandInSchema {
			delete(d.Relations, oid)
			continue
		}
		r.Fenced = true
		for i := range r.ForeignKeys {
			if f := &r.ForeignKeys[i]; now.LeadsToKeys(f) && now.KeyParent(f) != nil {
				f.Parent, f.Deferrable = oids[now.KeyParent(f).TableName], f.Late || f.Marked
			}
		}
	}
	return d
}

// StandInSchema has the empty tables that package adopt needs for a while.
const StandInSchema = "shardproxy_adopt"

// clone copies relations so that their foreign keys can be changed.
func clone(relations map[uint32]*topology.Relation) map[uint32]*topology.Relation {
	copies := maps.Clone(relations)
	for oid, r := range relations {
		c := *r
		c.ForeignKeys = slices.Clone(r.ForeignKeys)
		copies[oid] = &c
	}
	return copies
}

// size returns the bytes of a table with its partitions and child tables.
func (d *Database) size(t *topology.Table) int64 {
	bytes := d.bytes[t.TableName]
	for _, part := range t.Parts {
		bytes += d.bytes[part]
	}
	return bytes
}
