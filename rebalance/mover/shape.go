package mover

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"shardproxy/topology"
)

// shape describes the moving tables of one side.
type shape []*table

// table is one moving table. Partitions belong to their partitioned table. An inheritance child is a table of its own.
type table struct {
	Table
	OID         uint32
	Partitioned bool
	Identity    []string // the columns that identify a row in the stream
	Whole       bool     // Identity has all columns, because no index makes rows unique: of equal rows, any one may be changed
	Columns     []column // in the order of the table
	Leaves      []leaf   // the tables that hold its rows: the table itself or its partitions

	// Problem says why rows cannot be identified; "": they can.
	Problem string `json:"-"`
	// Triggers are user triggers and rules that would fire for the mover's rows.
	Triggers []string `json:"-"`
	// References are its foreign keys to moving tables.
	References []reference `json:"-"`
}

// column is a column that was not dropped.
type column struct {
	Name      string
	Type      string // as format_type spells it
	OID       uint32 // of the type
	NotNull   bool
	Generated bool // GENERATED ALWAYS AS (…), STORED or VIRTUAL
	Always    bool // GENERATED ALWAYS AS IDENTITY: an UPDATE cannot set it

	equals  string // the equality operator of the index on Identity, as SQL
	binary  bool   // its binary form is the same on every server
	virtual bool   // GENERATED ALWAYS AS (…) VIRTUAL: its values are not stored, and not in the WAL
}

// leaf is a table that holds rows.
type leaf struct {
	topology.TableName
	OID             uint32
	ReplicaIdentity string // pg_class.relreplident
}

// reference is a foreign key.
type reference struct {
	name       string
	parent     topology.TableName
	deferrable bool
	coLocated  bool // the shard key of this table refers to that of the other table
	cascades   bool // ON UPDATE CASCADE, SET NULL or SET DEFAULT
}

// only returns SQL for the table without its inheritance children, which are tables of their own.
func (l leaf) only() string { return "ONLY " + l.TableName.SQL() }

// from returns SQL for the table with all its rows, those of its partitions included.
func (t *table) from() string {
	if t.Partitioned {
		return t.TableName.SQL()
	}
	return "ONLY " + t.TableName.SQL()
}

// stored returns the columns that the mover writes: all that are not generated.
func (t *table) stored() (list []column) {
	for _, c := range t.Columns {
		if !c.Generated {
			list = append(list, c)
		}
	}
	return list
}

func (t *table) column(name string) (column, bool) {
	i := indexOf(t.Columns, name)
	if i < 0 {
		return column{}, false
	}
	return t.Columns[i], true
}

// binary reports whether COPY may use the binary format.
func (t *table) binary() bool {
	return !slices.ContainsFunc(t.Columns, func(c column) bool { return !c.Generated && !c.binary })
}

// find returns the first table that satisfies is, or nil.
func (s shape) find(is func(*table) bool) *table {
	if i := slices.IndexFunc(s, is); i >= 0 {
		return s[i]
	}
	return nil
}

func (s shape) byName(n topology.TableName) *table {
	return s.find(func(t *table) bool { return t.TableName == n })
}

// byOID finds the table whose rows the relation holds.
func (s shape) byOID(oid uint32) *table {
	return s.find(func(t *table) bool {
		return t.OID == oid || slices.ContainsFunc(t.Leaves, func(l leaf) bool { return l.OID == oid })
	})
}

// differs says how now, the present table, differs from t in a way that matters to the move; "": it does not. A new partition does not matter. A missing one
// does, because its rows are gone and the stream has no change for that.
func (t *table) differs(now *table) string {
	if now == nil {
		return "it is gone"
	}
	if t.OID != now.OID {
		return "it was created anew"
	}
	if what := differentColumns(t, now); what != "" {
		return what
	}
	if !slices.Equal(t.Identity, now.Identity) {
		return "its replica identity is another"
	}
	for _, l := range t.Leaves {
		i := slices.IndexFunc(now.Leaves, func(n leaf) bool { return n.OID == l.OID })
		switch {
		case i < 0:
			return fmt.Sprintf("partition %s is gone", l.TableName)
		case now.Leaves[i].ReplicaIdentity != l.ReplicaIdentity:
			return fmt.Sprintf("the replica identity of %s is another", l.TableName)
		}
	}
	return ""
}

// differentColumns names a column that only one of the two tables has, or that differs between them.
func differentColumns(a, b *table) string {
	for _, c := range a.Columns {
		other, ok := b.column(c.Name)
		switch {
		case !ok:
			return fmt.Sprintf("column %q is missing", c.Name)
		case c.Type != other.Type:
			return fmt.Sprintf("column %q is of type %s, was %s", c.Name, other.Type, c.Type)
		case c.Generated != other.Generated || c.Always != other.Always:
			return fmt.Sprintf("column %q is generated in another way", c.Name)
		}
	}
	for _, c := range b.Columns {
		if _, ok := a.column(c.Name); !ok {
			return fmt.Sprintf("there is a new column %q", c.Name)
		}
	}
	return ""
}

// readShape reads, from one side, the description of the tables in the spec.
func (m *Mover) readShape(ctx context.Context, conn *pgx.Conn) (shape, error) {
	var s shape
	err := pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly}, func(tx pgx.Tx) (err error) {
		r := shapeReader{tx: tx, want: m.spec.Tables}
		s, err = r.read(ctx)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("reading the tables: %w", err)
	}
	return s, nil
}
