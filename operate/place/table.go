package place

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"shardproxy/topology"
)

//go:embed table.sql
var tableSQL string

// table is the full definition of a table, as table.sql reads it. In its SQL, the tables of its schema have plain names:
// the search path decides whether the old or the new ones are meant.
type table struct {
	name    topology.TableName
	Name    string
	Owner   string
	Shape   string   // its columns; only to be compared
	Columns []string // without the generated ones
	Key     []string // the primary key
	Keeps   string   // why another table cannot take its place; "": it can

	Hides  bool // it has row level security
	Forces bool // row level security also applies to its owner
	Hidden bool // row level security applies to this session

	PartitionBy string // "": it is not partitioned
	Partitions  []topology.TableName
	Bound       string // of a partition: FOR VALUES …
	Attached    string // changes when a partition is detached and attached again; only to be compared

	Early  []string // indexes, constraints and options, before the copy
	Grants []string
	Late   []string // triggers, policies and views, while the old table is still there
	Leave  []string // saves the sequences and their values from the DROP of the old table
	Arrive []string // statements that run after the exchange

	ForeignKeys []foreignKey // from the table and to it
}

type foreignKey struct {
	Name, Definition string // without NOT VALID
	Comment          string // an SQL constant, or ""
	Valid            bool
	Child, Parent    topology.TableName
	Columns, To      []string

	Partitioned               bool // the referring table is partitioned
	ChildHidden, ParentHidden bool // that table forces row level security on this session
}

// checkedAtOnce reports whether the exchange has to check f.
// PostgreSQL before 18 takes no NOT VALID for a partitioned table, and a later check would not see the rows that a policy hides.
func (f *foreignKey) checkedAtOnce() bool {
	return f.Valid && (f.Partitioned || f.ChildHidden || f.ParentHidden)
}

// force returns the statement that switches FORCE ROW LEVEL SECURITY on or off for a table. table is SQL.
func force(table string, on bool) string {
	if on {
		return "ALTER TABLE " + table + " FORCE ROW LEVEL SECURITY"
	}
	return "ALTER TABLE " + table + " NO FORCE ROW LEVEL SECURITY"
}

// add is the part of ALTER TABLE that makes f.
func (f *foreignKey) add() string {
	return " ADD CONSTRAINT " + topology.Identifier(f.Name) + " " + f.Definition
}

// readTable reads a table. It sets the search path.
func readTable(ctx context.Context, c conn, name topology.TableName) (*table, error) {
	if err := c.exec(ctx, "SET search_path = "+topology.Identifier(name.Schema)); err != nil {
		return nil, err
	}
	rows, err := c.rows(ctx, strings.Replace(tableSQL, "$1", topology.Literal(name.SQL()), 1))
	if err != nil {
		return nil, err
	}
	t := &table{name: name}
	if err := json.Unmarshal([]byte(rows[0][0]), t); err != nil {
		return nil, fmt.Errorf("read table %s: %w", name, err)
	}
	return t, nil
}

// keyOf is the SQL for the values of some columns as one text, which is itself SQL: ('7', 'a').
func keyOf(prefix string, columns []string) string {
	return "pg_catalog.format('(%L" + strings.Repeat(", %L", len(columns)-1) + ")', " + names(prefix, columns) + ")"
}

// among is the condition that some columns have one of some keys, which keyOf has made.
func among(prefix string, columns, keys []string) string {
	return "(" + names(prefix, columns) + ") IN (" + strings.Join(keys, ", ") + ")"
}

// numbered gives names for the columns of a table of ours that no rule takes for shard keys.
func numbered(n int) []string {
	list := make([]string, n)
	for i := range list {
		list[i] = "shardproxy_" + strconv.Itoa(i+1)
	}
	return list
}

// createLike is the SQL that makes an empty table whose columns, numbered, have the types of some columns of another.
func createLike(name, other string, columns []string) string {
	return "CREATE TABLE " + name + " (" + names("", numbered(len(columns))) + ") AS SELECT " + names("", columns) + " FROM " + other + " WITH NO DATA"
}

// own gives the SQL name of an object in topology.PlaceSchema.
func own(name string) string {
	return topology.TableName{Schema: topology.PlaceSchema, Name: name}.SQL()
}
