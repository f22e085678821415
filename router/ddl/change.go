package ddl

import "shardproxy/topology"

// Change is what a statement that defines or maintains objects needs besides running its text on each shard. The zero value needs nothing.
type Change struct {
	Instead string   // the text that the shards get in place of the client's; "": the client's
	Dropped string   // with Instead: the only table of DROP TABLE
	Before  []string // SQL for all shards before the statement: it removes objects of the proxy that would be in the way
	After   []string // SQL for all shards behind the statement: it restores objects of the proxy that the statement changes too

	// The placement of rows.
	Create           *CreateTable      // the new table
	PlacementComment *PlacementComment // the rows stay where they are, and the rules for shard keys say otherwise, or do so no more
	Placement        *PlacementChange  // the rows get another placement
	RevealsOwner     bool              // it only adds a foreign key, by which tables may get other placements: see topology.Chooser
	LeavesParent     *topology.Table   // a child table that loses the foreign key to its parent

	// Tables and their columns.
	Renames   topology.TableName // RENAME, SET SCHEMA: the name that the table has then, also if a column of it is renamed
	Renamed   *topology.Table    // with Renames: the table as it was, if the statement changes its own name
	Reshapes  *topology.Table    // the statement drops columns of this table, changes their types, or changes its owner
	Columns   []string           // these columns
	Owner     bool               // it changes the owner
	Retypes   bool               // among the columns is the shard key, whose values keep their hash
	Rewrites  bool               // the statement computes new values for an existing column
	Unfences  []*topology.Table  // tables whose fence triggers would be in the way
	Hides     *topology.Table    // row level security may hide the rows of this table from its owner
	Joins     *topology.Table    // a table outside of any family that becomes a partition or inherits
	Extends   *Extension         // new columns of a reference table
	Renumbers *NewNumbers        // new columns with sequences in a sharded table
	Times     *TimeDefaults      // defaults that would differ between shards
	FillsIDs  *topology.Table    // SET (shardproxy.id_entries = on): After lets this table have entries for its ids, which are still to be written

	EventTrigger     bool // it may enable an event trigger
	GrantsColumns    bool // it grants or revokes privileges of columns: no lock shows which tables it has changed
	ResetsSequences  bool // it may drop, restart, alter or rename sequences
	AddsPlainColumns bool // it only adds columns, with no more than a default and NOT NULL, and the rows stay where they are

	// Foreign keys that may refer to rows of other shards.
	NotValid  bool            // the new ones need not hold for the rows that are there
	Lifts     *topology.Table // the new ones belong to this partitioned table; Instead adds them to one partition: see lift
	Drops     []string        // the names of the constraints that it drops; a new one may have such a name
	Validates []Validated     // existing ones whose rows are to be checked

	// Statements with a query.
	Computed Computed  // CREATE and REFRESH MATERIALIZED VIEW: their steps, where the rows have to be collected
	Filling  *Filling  // CREATE TABLE AS, SELECT INTO
	Borrowed *Borrowed // these and LIKE, with temporary objects

	// Statements outside of a transaction.
	GlobalIndexes bool   // it makes or drops indexes that need entries on other shards
	Index         string // with GlobalIndexes: the name of the new index, "" if PostgreSQL chooses it
	Command       string // the name of the command, if PostgreSQL would also run it in a transaction block

	// Whether the shards of a large cluster must commit together. They must if a shard's own rows may make the statement fail,
	// or it does not commute with writes.
	Fragile    bool
	FragileFor []*topology.Table // it is Fragile unless its own transaction has created these tables
	judged     bool
	locks      []tableLock

	// Objects of a whole server.
	Roles    bool   // it changes roles, which all databases of a server share
	Database string // the database that it is about
}

// Rewritten reports whether the shards get other texts than the client's. c may be nil.
func (c *Change) Rewritten() bool {
	return c != nil && (c.Instead != "" || c.Computed != nil || c.Filling != nil || c.Borrowed != nil)
}

// PlacementComment is the new comment that records a table's placement (see topology.PlacementCommentOf), "" if it needs none any more.
type PlacementComment struct {
	Table topology.TableName // the name after the statement has run
	Text  string
}

// Validated is a foreign key to a table of keys, whose rows are to be checked.
type Validated struct {
	Table *topology.Table
	Key   *topology.ForeignKey
	Rows  *topology.Table // the table whose rows these are, if it is only to become a partition of Table
}

// NewNumbers are new columns of a sharded table that have a sequence: serial and identity. Each shard numbers its rows from the start.
type NewNumbers struct {
	Table   *topology.Table // the table before the statement
	Columns []string
}

// CreateTable is the table that CREATE TABLE makes.
type CreateTable struct {
	Name    topology.TableName
	Columns []topology.Column
	Kind    topology.TableKind
	Key     int    // index into Columns, -1 for a reference table
	Notice  string // says where its rows will live, "" where the rules name the table
	Unsure  bool   // the type of its shard key is known when the table is there: see Placed
	Open    bool   // the schema may suggest another placement once the table is there: see topology.Chooser
	New     bool   // the statement fails if the table is there already
}
