package topology

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"maps"
	"reflect"
	"slices"
	"sync/atomic"
)

// KeyType says how a shard key is hashed.
type KeyType uint8

const (
	KeyNone    KeyType = iota
	KeyInt             // int2, int4, int8: hashint8extended
	KeyText            // text, varchar: hashtextextended
	KeyUUID            // uuid: uuid_hash_extended
	KeyChar            // char(n): hashtextextended, without the blanks at its end
	KeyNumeric         // numeric: hash_numeric_extended
)

// OIDs of the types that can be a shard key.
const (
	oidInt8    = 20
	oidInt2    = 21
	oidInt4    = 23
	oidText    = 25
	oidVarchar = 1043
	oidUUID    = 2950
	oidBpchar  = 1042 // char(n)
	oidNumeric = 1700
)

// KeyTypeOf says how a column of this type is hashed. It returns KeyNone if the column cannot be a shard key.
func KeyTypeOf(oid uint32) KeyType {
	switch oid {
	case oidInt2, oidInt4, oidInt8:
		return KeyInt
	case oidText, oidVarchar:
		return KeyText
	case oidUUID:
		return KeyUUID
	case oidBpchar:
		return KeyChar
	case oidNumeric:
		return KeyNumeric
	}
	return KeyNone
}

func (k KeyType) String() string {
	return [...]string{KeyNone: "none", KeyInt: "int", KeyText: "text", KeyUUID: "uuid", KeyChar: "char", KeyNumeric: "numeric"}[k]
}

// Volatility is PostgreSQL's provolatile.
type Volatility byte

const (
	Immutable Volatility = 'i'
	Stable    Volatility = 's'
	Volatile  Volatility = 'v'
)

// TableName is the schema and the name of a table, without quotes.
type TableName struct{ Schema, Name string }

func (n TableName) String() string { return n.Schema + "." + n.Name }

// Compare orders names by schema, then by name.
func (n TableName) Compare(other TableName) int {
	return cmp.Or(cmp.Compare(n.Schema, other.Schema), cmp.Compare(n.Name, other.Name))
}

// Column is a column of a table, in the order of the table. Dropped columns are left out.
type Column struct {
	Name      string
	Type      uint32 // OID of the type; for a domain, of the type below it
	Length    int    // n of a varchar(n), in characters; 0 for no limit, and for all other types
	Scale     int    // s of a numeric(p, s)
	Rounds    bool   // it is a numeric(p, s)
	NotNull   bool
	Default   Volatility // of the default expression; 0: no default
	Sequence  bool       // the default takes a number from a sequence (serial, identity, nextval)
	Draws     string     // name of the sequence, as regclass reads it, if the default is its next number and nothing else
	Computes  string     // SQL of a default that takes a number from a sequence within an expression, or by a function of users; "": another default
	Calls     string     // SQL of its default, or of its value if it is generated, where that calls a function of users
	Identity  bool       // an identity column
	Always    bool       // GENERATED ALWAYS AS IDENTITY
	Generated bool       // GENERATED ALWAYS AS (…) STORED
	Random    bool       // its default is a new uuid, such as gen_random_uuid()
	Cycles    bool       // its sequence begins again after the last number
	Fuzzy     bool       // its collation is not deterministic: equal texts may have different hashes

	TimeDefault string // SQL of its default, if that reads the time of the transaction and takes no number from a sequence
}

// keyType says how c is hashed as a shard key, or why it cannot be one.
func (c *Column) keyType() (KeyType, error) {
	t := KeyTypeOf(c.Type)
	switch {
	case t == KeyNone:
		return KeyNone, fmt.Errorf("type %s cannot be a shard key; integers, numeric, texts and uuid can", TypeName(c.Type))
	case c.Fuzzy:
		return KeyNone, errors.New("a text under a collation that is not deterministic cannot be a shard key")
	case c.Generated:
		return KeyNone, errors.New("a generated column cannot be the shard key, as its value is not known before the row is stored")
	}
	return t, nil
}

// Table is a table or view of the shards, with its placement.
type Table struct {
	TableName
	Kind               TableKind
	KeyType            KeyType
	Key                int // index of the shard key in Columns; -1: none
	Columns            []Column
	KeyDefault         string      // SQL of the shard key's default; "" if it has none, or takes a number from a sequence
	Primary            []string    // the columns of its primary key, in the order of the key
	Definition         string      // of a view: its query, with the schema before each table and function outside pg_catalog
	Triggers           bool        // the table, a partition or a child has triggers of users, or rewrite rules; a view has rules besides its own SELECT
	Fires              []Trigger   // the triggers of the table itself
	Postpones          bool        // it has a constraint or trigger that is INITIALLY DEFERRED
	PartsFire          bool        // a statement on the table may also fire triggers of its partitions or child tables
	Stored             bool        // a materialized view: each shard has the rows of the last refresh on that shard
	Sequence           bool        // it is a sequence (of Kind Other), whose numbers come from the first shard
	Policies           bool        // row security is on: which rows a role sees depends on policies
	Invoker            bool        // a view that reads its tables with the rights of the client, not with those of its owner
	Numbered           bool        // a temporary table: new rows may take numbers from temporary sequences
	Unlogged           bool        // the table, a partition or a child is unlogged: replicas do not have its rows
	Fenced             bool        // it has the triggers of package fence
	Unshared           bool        // a single table that a function has made: only the first shard has it
	PlacementComment   string      `json:"Mark"` // overrides the rules: see PlacementCommentOf; "": the rules decide
	Partitioned        bool        // it may have partitions, which get its row triggers from PostgreSQL
	Parent             TableName   // of a partition or inheritance child: the table whose placement it shares
	Whole              *Table      // of a partition: the partitioned table
	Divided            []string    // of a partitioned table: the columns of its partition key
	Parts              []TableName // its partitions and inheritance children, and in turn theirs
	Settled            bool        // it is a child table: see ColocationComment
	Colocation         *Colocation // the parent column to which column Key refers; nil: the hash of the key decides the shard
	ReferredByChildren []string    // columns by which rows of other tables are co-located with those of this one
	Uniques            []Unique    // its unique indexes
	Exclusions         []Exclusion
	Watches            []string // its triggers that report given values, sorted: see Drawn
	Checks             []string // SQL of the CHECKs that call functions of users: its own, and those of the domains in its columns
	Filters            []string // SQL of the conditions of its policies that call functions of users, if row security is on
	Conditions         []string // SQL of the conditions of all its policies, if row security is on
	Using              []Policy // its policies with USING, if row security is on
	OfSession          []string // SQL of its defaults and CHECKs that read or change the session by built-in functions: its role, settings or locks
	KeepsOwnTime       bool     // its writes use the time of their shard: a CHECK reads that time, or a role may insert only some columns
	ForeignKeys        []ForeignKey
	Entries            string // of a table of entries: the Unique.Definition of its index
	Problem            string // why its rows cannot be placed; then Kind is Sharded and KeyType is KeyNone. "": there is no problem
}

// Policy is a policy of row level security, with the SQL of its USING.
type Policy struct{ Name, Condition string }

// ColumnIndex returns the position of a column in Columns, -1 if the table has none of this name.
func (t *Table) ColumnIndex(name string) int { return columnIndex(t.Columns, name) }

// HasTimeDefault reports whether the default of any column reads the time of the transaction.
func (t *Table) HasTimeDefault() bool {
	return slices.ContainsFunc(t.Columns, func(c Column) bool { return c.TimeDefault != "" })
}

// KeyColumn returns the name of the shard key, "" if there is none.
func (t *Table) KeyColumn() string {
	if t.Key < 0 {
		return ""
	}
	return t.Columns[t.Key].Name
}

// Function describes all functions with the same name together.
type Function struct {
	Volatility Volatility  // that of the most volatile one
	Builtin    bool        // it is in pg_catalog
	Aggregate  bool        // one of them is an aggregate
	SetOf      bool        // one of them returns a set
	Routines   []Routine   // those that users have made in SQL or another language
	Others     bool        // there are also functions that Routines does not list: aggregates, and functions of PostgreSQL and of extensions
	Implicit   bool        // PostgreSQL calls one of them for a cast, an operator, a domain or an event trigger
	Steps      []TableName // the functions of users that its aggregates call for each row, or in the end
}

// Routine is a function or procedure of users.
type Routine struct {
	Schema string
	// Definition: its CREATE FUNCTION. Types have their schema in front.
	// Names in the body are as the user wrote them, but with their schema in a body of BEGIN ATOMIC.
	Definition string
	Sending    string // of a function with deferred statements: its CREATE FUNCTION as the shards have it, see WithDeferred; "" for any other function
	Event      bool   // an event trigger runs it that is not disabled

	Domains []string // the names of the domains whose CHECK calls it, and of the domains over these
}

// Operator describes all operators with the same name together, except for those of PostgreSQL and of extensions.
type Operator struct {
	Volatility Volatility // that of the most volatile function
	Keys       bool       // one of them takes two values of the types that can be a shard key
}

// DatabaseSetting tells the views of CatalogSchema the name by which clients connect, if the database of the shard has another one.
const DatabaseSetting = "shardproxy.database"

// CatalogSchema is a schema on the shards. Its views and functions replace those of the same name in pg_catalog and information_schema: see Schema.Shown.
const CatalogSchema = "shardproxy_catalog"

// Schema is what the router knows of the tables and functions. It never changes.
type Schema struct {
	Version   uint64 // each schema in this process has another one
	Tables    map[TableName]*Table
	Functions map[string]Function // by name without schema
	Operators map[string]Operator // by name without schema
	Implicit  []string            // the names of the functions with Function.Implicit
	Rules     KeyRules            // the rules that have placed the tables, and will place new ones
	Mode      Mode
	Streamed  bool // consumers may read streams of changes, so sessions write markers for them: see package shard/marker

	Held map[TableName]TableHold // the tables for which statements wait; nil: none

	// Acting has the tables from which an UPDATE or DELETE reaches triggers of users on other tables, because foreign keys
	// change rows there (ON UPDATE, ON DELETE). The values are the columns whose UPDATE does that, and "" for DELETE.
	Acting map[TableName][]string
	// Reporting is like Acting, but for the triggers of global indexes.
	Reporting map[TableName][]string

	Levels Levels // the feature levels of the cluster, as its first shard has them

	// Shown has the names in CatalogSchema, such as "pg_class", or "pg_get_constraintdef()" for a function. Where a client reads these in the system catalogs,
	// it gets those of CatalogSchema: they show the schema as the application wrote it, without the objects of shardproxy.
	Shown map[string]bool

	Origin string // the database that the schema was read from, until its server restarts; "": it was not read from one

	relations map[uint32]*Relation // by OID in Origin
	ties      map[uint32][]uint32  // see tied
	special   map[TableName]uint32 // the OIDs of the tables that Special returns
	base      uint64               // Version of the schema from which this one differs only by the changes of one transaction; 0: there is none
	touched   []TableName          // names of the tables that may differ from those of base; a name may be there twice
}

// Description is a schema as a database describes it, with the OIDs of that database.
type Description struct {
	Origin    string // see Schema
	Relations map[uint32]*Relation
	Functions map[string]Function
	Operators map[string]Operator
	Mode      Mode
	Streamed  bool
	Levels    Levels
	Shown     map[string]bool
}

// NewSchema places the tables of d by the rules. The schema owns the maps of d from then on.
func NewSchema(d Description, rules KeyRules) *Schema {
	s := &Schema{
		Version: nextSchemaVersion(), Tables: place(d.Relations, maps.Keys(d.Relations), rules, d.Mode), Functions: d.Functions, Operators: d.Operators,
		Rules: rules, Mode: d.Mode, Streamed: d.Streamed, Levels: d.Levels, Shown: d.Shown, Origin: d.Origin, relations: d.Relations,
	}
	s.ties, s.special = tied(s.relations), special(s.relations, maps.Keys(s.relations), s.Tables)
	for name, fn := range d.Functions {
		if fn.Implicit {
			s.Implicit = append(s.Implicit, name)
		}
	}
	slices.Sort(s.Implicit)
	s.act()
	s.Held = s.held()
	return s
}

// Special returns the tables of IndexSchema, the tables with triggers of users or deferred constraints, and the tables without a fence.
// Usually these are few, though a schema may have thousands of tables.
func (s *Schema) Special() iter.Seq2[TableName, *Table] {
	if s.special == nil { // it was not read from a database
		return maps.All(s.Tables)
	}
	return func(yield func(TableName, *Table) bool) {
		for name := range s.special {
			if t := s.Tables[name]; t != nil && !yield(name, t) {
				return
			}
		}
	}
}

func special(relations map[uint32]*Relation, oids iter.Seq[uint32], tables map[TableName]*Table) map[TableName]uint32 {
	found := make(map[TableName]uint32)
	for oid := range oids {
		if r := relations[oid]; r != nil && tables[r.TableName].special() {
			found[r.TableName] = oid
		}
	}
	return found
}

func (t *Table) special() bool {
	return t.Schema == IndexSchema || len(t.Fires) > 0 || t.Postpones || t.LacksFence() || t.Unshared
}

// LacksFence reports whether the table should have a fence but has none.
func (t *Table) LacksFence() bool { return !t.Fenced && t.Placed() && !t.Unshared }

// act computes Acting and Reporting.
func (s *Schema) act() {
	s.Acting = acting(s.relations, func(r *Relation) TriggerEvents { return r.Fired })
	s.Reporting = acting(s.relations, func(r *Relation) TriggerEvents { return r.Reported })
}

// Changed returns s with the changes of one transaction, which sees the commits of others. d describes the relations
// with these OIDs anew; if one is missing in d, it was dropped. The functions and operators of d do not count. Without
// OIDs, only Mode, Streamed and Levels may differ.
func (s *Schema) Changed(d Description, oids []uint32) *Schema {
	next := *s
	next.Version, next.Mode, next.base, next.touched = nextSchemaVersion(), d.Mode, s.Version, nil
	next.Streamed, next.Levels = d.Streamed, d.Levels
	if len(oids) > 0 {
		next.replace(d.Relations, oids)
	}
	return &next
}

// HasDropped reports whether a relation of an earlier schema is gone in s; another one may have its name. name is SQL. The result is false if the
// OIDs of the two schemas cannot be compared.
func (s *Schema) HasDropped(earlier *Schema, name string) bool {
	if earlier == nil || s == earlier || s.Origin != earlier.Origin {
		return false
	}
	for oid, r := range earlier.relations {
		if s.relations[oid] == nil && r.SQL() == name {
			return true
		}
	}
	return false
}

// Frozen returns s for a transaction that does not see the commits of others since it began. It follows no other
// schema.
func (s *Schema) Frozen() *Schema {
	next := *s
	next.base = 0
	return &next
}

// Follows reports whether s, as a transaction has read it, is the schema of the database after the commit. was is the
// schema in force, now and when the transaction read s. Nobody else can have changed the same relations meanwhile,
// because they are locked.
func (s *Schema) Follows(was *Schema) bool { return s.base != 0 && s.base == was.Version }

// WithFences returns s after these tables have got their fences.
func (s *Schema) WithFences(names []TableName) *Schema {
	next := *s
	next.Version, next.Tables, next.relations, next.special = nextSchemaVersion(), maps.Clone(s.Tables), maps.Clone(s.relations), maps.Clone(s.special)
	for _, name := range names {
		t := *s.Tables[name]
		t.Fenced = true
		next.Tables[name] = &t
		if oid, ok := s.special[name]; ok {
			r := *s.relations[oid]
			r.Fenced = true
			next.relations[oid] = &r
		}
		if !t.special() {
			delete(next.special, name)
		}
	}
	return &next
}

// WithPlacementComment returns s after a table that LacksFence has got its fence, and a placement comment.
func (s *Schema) WithPlacementComment(name TableName, comment string) *Schema {
	next, oid := *s, s.special[name]
	r := *s.relations[oid]
	r.Fenced, r.PlacementComment = true, comment
	next.Version, next.touched = nextSchemaVersion(), nil
	next.replace(map[uint32]*Relation{oid: &r}, []uint32{oid})
	next.touched = append(next.touched, s.touched...)
	return &next
}

// Same reports whether two schemas of one database differ only in the version.
func (s *Schema) Same(t *Schema) bool {
	return s.Origin == t.Origin && s.Mode == t.Mode && s.Streamed == t.Streamed && s.Levels == t.Levels &&
		reflect.DeepEqual(s.Reporting, t.Reporting) && maps.Equal(s.Shown, t.Shown) && s.Rules.Same(t.Rules) &&
		reflect.DeepEqual(s.relations, t.relations) && reflect.DeepEqual(s.Acting, t.Acting) &&
		reflect.DeepEqual(s.Functions, t.Functions) && maps.Equal(s.Operators, t.Operators)
}

// nextSchemaVersion returns a new Schema.Version. Its counter is the only state of the package that changes. Plans are
// cached by version, so no two schemas of the process may have the same.
func nextSchemaVersion() uint64 { return schemaVersions.Add(1) }

var schemaVersions atomic.Uint64

// Knows reports whether s has t, a table of a later schema, perhaps under another name. It is true if the OIDs of the two schemas cannot be compared.
func (s *Schema) Knows(later *Schema, t *Table) bool {
	for oid, r := range later.relations {
		if r.TableName == t.TableName {
			return s.relations[oid] != nil || s.Origin != later.Origin
		}
	}
	return true
}
