package advice

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// Database is a database as the application wrote it, also if shardproxy has added its own objects since.
type Database struct {
	Fenced bool // it has a fence, so the placements of its tables are decided

	described  topology.Description
	oids       map[topology.TableName]uint32
	searchPath []string

	query   inspect.Query
	shards  int
	onShard string // the comment by which one shard runs a statement; "" without a proxy

	bytes, rows map[topology.TableName]int64  // of each table on one shard; the bytes with its indexes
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
		WHEN c.relreplident <> 'f' AND NOT EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid` +
		` AND i.indimmediate AND (i.indisreplident OR i.indisprimary AND c.relreplident = 'd'))
		THEN format('it has no primary key: add one, or ALTER TABLE %s REPLICA IDENTITY FULL', c.oid::regclass) END,
		greatest(c.reltuples, pg_stat_get_live_tuples(c.oid))::int8
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind = 'r' AND ` + inspect.UserNamespace
	unvalidatedSQL = `SELECT n.nspname, c.relname, k.conname FROM pg_constraint k JOIN pg_class c ON c.oid = k.conrelid` +
		` JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE k.contype = 'f' AND NOT k.convalidated`
)

// Read reads the schema and the sizes of the tables of a plain database. The session of query must not be in a transaction. Its search_path is taken for that
// of the application. Plan.Advise uses query too.
func Read(ctx context.Context, query inspect.Query) (*Database, error) {
	d := &Database{query: query, shards: 1}
	defer func() { _, _ = query(ctx, "ROLLBACK") }()
	if err := d.readTables(ctx); err != nil {
		return nil, err
	}
	described, err := inspect.DescribeAsIndexed(ctx, query)
	if err != nil {
		return nil, fmt.Errorf("reading the schema: %w", err)
	}
	d.describe(*described)
	return d, nil
}

// ReadCluster is Read for a cluster. described comes from Schema.Description, and query runs on a session of a proxy. shards has the names of the shards that
// own keys; the sizes on the first one stand for all.
func ReadCluster(ctx context.Context, described topology.Description, shards []string, query inspect.Query) (*Database, error) {
	if !described.Mode.Has(topology.ModeFull) || described.Levels.UpgradeDue() {
		return nil, errors.New("the cluster lacks fences or global indexes: run shardctl upgrade first")
	}
	d := &Database{query: query, shards: len(shards), onShard: "/* shardproxy: shard=" + shards[0] + " */ "}
	defer func() { _, _ = query(ctx, "ROLLBACK") }()
	d.describe(described)
	return d, d.readTables(ctx)
}

// readTables leaves a transaction open, in which the schema can be read.
func (d *Database) readTables(ctx context.Context) error {
	d.bytes, d.rows = map[topology.TableName]int64{}, map[topology.TableName]int64{}
	d.unmovable, d.unvalidated = map[topology.TableName]string{}, map[foreignKey]bool{}
	for _, part := range []struct {
		sql  string
		take func(row []string)
	}{
		{"BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY", nil},
		{d.onShard + "SELECT pg_catalog.unnest(pg_catalog.current_schemas(false))", func(row []string) { d.searchPath = append(d.searchPath, row[0]) }},
		{inspect.ReadSettings, nil},
		{d.onShard + tablesSQL, func(row []string) {
			name := tableOf(row)
			d.bytes[name], d.rows[name] = int64(number(row[2])), int64(max(number(row[4]), 0)) // NULL if the table was just dropped
			d.unmovable[name] = row[3]
		}},
		{d.onShard + unvalidatedSQL, func(row []string) { d.unvalidated[foreignKey{tableOf(row), row[2]}] = true }},
	} {
		rows, err := d.query(ctx, part.sql)
		if err != nil {
			return fmt.Errorf("reading the tables: %w", err)
		}
		for _, row := range rows {
			part.take(row)
		}
	}
	return nil
}

// peek runs a query that may fail, for lack of a privilege or of time.
func (d *Database) peek(ctx context.Context, sql string) (rows [][]string, ok bool) {
	defer func() { _, _ = d.query(ctx, "ROLLBACK") }()
	if _, err := d.query(ctx, "BEGIN READ ONLY; SET LOCAL statement_timeout = '5s'; SET LOCAL lock_timeout = '1s'"); err != nil {
		return nil, false
	}
	rows, err := d.query(ctx, sql)
	if err != nil {
		return nil, false
	}
	return rows, true
}

func (d *Database) describe(described topology.Description) {
	d.Fenced, d.described, d.oids = described.Mode.Has(topology.ModeFences), asWritten(described), map[topology.TableName]uint32{}
	for oid, r := range d.described.Relations {
		d.oids[r.TableName] = oid
	}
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
		if r.Schema == topology.IndexSchema || r.Schema == topology.PlaceSchema || r.Schema == StandInSchema {
			delete(d.Relations, oid)
			continue
		}
		r.Fenced = true
		for i := range r.ForeignKeys {
			if f := &r.ForeignKeys[i]; now.LeadsToKeys(f) && now.KeyParent(f) != nil {
				f.Parent, f.Deferrable = oids[now.KeyParent(f).TableName], f.Late || f.UserDeferrable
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

// size returns the bytes of a table with its partitions and inheritance children, on all shards. A reference table counts once.
func (d *Database) size(t *topology.Table) int64 { return d.sum(d.bytes, t) }

// rowCount is size for the rows, as far as the statistics know them.
func (d *Database) rowCount(t *topology.Table) float64 { return float64(d.sum(d.rows, t)) }

func (d *Database) sum(of map[topology.TableName]int64, t *topology.Table) int64 {
	sum := of[t.TableName]
	for _, part := range t.Parts {
		sum += of[part]
	}
	if t.Kind.ByKey() {
		sum *= int64(d.shards)
	}
	return sum
}
