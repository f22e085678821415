package topology

import (
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
)

// PostgreSQL only makes a unique index hold within one shard. That is enough if the shard key is among its columns, but not for a column such as an e-mail
// address. There a global index makes it hold over all shards. That is a table with an entry for each row: the unique values of the row, and its shard key. The
// entries are sharded by the hash of the values, so equal values meet on one shard. See package globalindex.

// IndexSchema is the schema of the tables of entries and of keys. In a table of entries, the column EntryPlace has the hash of the values and is the shard key;
// EntryKey has the shard key of the row.
const (
	IndexSchema = "shardproxy_index"

	// RowsSuffix and QuerySuffix end the names of a helper table and a helper view in IndexSchema.
	// A materialized view has them if its rows would otherwise differ between shards: see ddl.Computed.
	RowsSuffix, QuerySuffix = "/rows", "/query"

	EntryPlace = "shardproxy_place"
	EntryKey   = "shardproxy_key"
)

// IfInstalled returns the SQL that calls a function of IndexSchema.
// It does nothing on a shard that lacks the function, as an earlier version has installed the shard.
func IfInstalled(function, arguments string) string {
	return "DO " + Literal("BEGIN IF EXISTS (SELECT FROM pg_catalog.pg_proc WHERE proname = "+Literal(function)+
		" AND pronamespace = pg_catalog.to_regnamespace('"+IndexSchema+"'))"+
		" THEN PERFORM "+IndexSchema+"."+function+"("+arguments+"); END IF; END")
}

// LookUpSuffix ends the name of an index that is not unique, but is to have entries all the same: see Unique.Row.
const LookUpSuffix = "_shardproxy"

// Unique is a unique index of a table, or one that only finds rows.
type Unique struct {
	Name       string
	OID        uint32   // on the first shard: it stays when the index or its table gets another name
	Primary    bool     // it is the primary key
	Late       bool     // DEFERRABLE: checked at the end of a statement or transaction
	Columns    []string // "" for an expression
	Recollated []string // the columns that it compares by another collation or equality than their own: Columns has "" for these, too
	Partial    bool     // it has a WHERE condition
	Definition string   // all that decides which rows the index allows: equal definitions allow the same rows

	Keys  []IndexKey // one for each of Columns
	Where string     // SQL of its condition

	// Row has the columns of the primary key if the index is not unique: they tell apart the entries of rows with equal values. Else it is nil.
	Row []string
}

// Repeats reports whether several rows may have the same values in u.
func (u *Unique) Repeats() bool { return u.Row != nil }

// IsOn reports whether u is a unique index of these columns.
func (u *Unique) IsOn(columns []string) bool { return !u.Repeats() && slices.Equal(u.Columns, columns) }

// RepeatsEntries reports whether t has the entries of an index that is not unique, or counterparts.
func (t *Table) RepeatsEntries() bool {
	return strings.HasPrefix(t.Entries, "CREATE INDEX ") || t.HasCounterparts()
}

// IndexKey is a column or an expression of an index.
type IndexKey struct {
	SQL  string
	Type string // the name of its type, without the schema

	OtherEquality bool // its operator class finds other values equal than = does, as text_pattern_ops does for citext
}

// Targets returns the columns by which ON CONFLICT names u, sorted. An expression is "".
func (u *Unique) Targets() []string {
	return slices.Sorted(slices.Values(append(slices.Sorted(slices.Values(u.Columns))[len(u.Recollated):], u.Recollated...)))
}

// Spans reports whether rows of several shards may have the same values in u, so that u needs a global index. It is false for a partitioned table: there each
// partition has an index of its own, which needs one.
func (t *Table) Spans(u *Unique) bool { return t.lacksKey(u) && t.drawnColumn(u) == nil }

// lacksKey reports whether t has rows on several shards, and u does not have the shard key.
func (t *Table) lacksKey(u *Unique) bool {
	return t.Kind.ByKey() && t.Problem == "" && !t.Partitioned && !slices.Contains(u.Columns, t.KeyColumn())
}

// dividedBy reports whether t is a partition, and column belongs to the partition key of its table, or of a table above that.
func (t *Table) dividedBy(column string) bool {
	return t.Whole != nil && (slices.Contains(t.Whole.Divided, column) || t.Whole.dividedBy(column))
}

// HasUnique reports whether t has a unique index of these columns.
func (t *Table) HasUnique(columns []string) bool {
	return slices.ContainsFunc(t.Uniques, func(u Unique) bool { return u.IsOn(columns) })
}

const identifierMax = 63 // bytes of a name in PostgreSQL

// EntriesName returns the name of the table of entries for an index. schema is that of the indexed table.
func EntriesName(schema, index string) TableName {
	name := index
	if schema != "public" {
		name = schema + "/" + index
	}
	if len(name) > identifierMax {
		h := fnv.New32a()
		_, _ = h.Write([]byte(name))
		name = strings.ToValidUTF8(name[:identifierMax-9], "") + fmt.Sprintf("~%08x", h.Sum32())
	}
	return TableName{Schema: IndexSchema, Name: name}
}

// Entries returns the table with the entries for u, an index of t. It returns nil if there is none, or if it still lacks entries of some rows.
func (s *Schema) Entries(t *Table, u *Unique) *Table {
	if e := s.FillingEntries(t, u); e != nil && e.Entries == u.Definition {
		return e
	}
	return nil
}

// EntriesFilling stands before the definition in Table.Entries while the table still lacks entries of rows that are older than it.
const EntriesFilling = "being filled: "

// FillingEntries is like Entries, but also returns a table that still lacks entries of some rows.
func (s *Schema) FillingEntries(t *Table, u *Unique) *Table {
	if e := s.Tables[EntriesName(t.Schema, u.Name)]; e != nil && strings.TrimPrefix(e.Entries, EntriesFilling) == u.Definition {
		return e
	}
	return nil
}

// Reports reports whether an event on t may change entries of global indexes: those of t, or of other tables that foreign keys or triggers change then.
// columns are the ones that an UPDATE sets.
func (s *Schema) Reports(t *Table, event TriggerEvents, columns []string) bool {
	return t.Triggers && s.HasEntries() || s.ChangesEntries(t, event, columns) // triggers may write any table
}

// ChangesEntries is Reports without what the triggers of users do.
func (s *Schema) ChangesEntries(t *Table, event TriggerEvents, columns []string) bool {
	sets := func(column string) bool { return slices.Contains(columns, column) }
	if slices.ContainsFunc(s.WithParts(t), func(t *Table) bool { return s.tellsItself(t, event, sets) }) {
		return true
	}
	return slices.ContainsFunc(s.Reporting[t.TableName], func(column string) bool {
		return event == OnUpdate && sets(column) || column == "" && (event == OnDelete || sets(t.KeyColumn())) // an UPDATE of the shard key may move the row
	})
}

// Keeps reports whether u, an index of t, is to have entries.
func (s *Schema) Keeps(t *Table, u *Unique) bool {
	return t.lacksKey(u) && (t.drawnColumn(u) == nil || !t.SparesIDEntries())
}

// Holds reports whether u, an index of t, holds over all shards.
func (s *Schema) Holds(t *Table, u *Unique) bool {
	return !slices.ContainsFunc(append(s.PartIndexes(t, u), PartIndex{t, u}), func(x PartIndex) bool {
		return x.Table.Spans(x.Unique) && s.Entries(x.Table, x.Unique) == nil
	})
}

// tellsItself reports whether an event on t may change entries of t's own global indexes. sets reports whether an UPDATE sets a column.
func (s *Schema) tellsItself(t *Table, event TriggerEvents, sets func(column string) bool) bool {
	for i := range t.Uniques {
		u := &t.Uniques[i]
		changes := func(c Column) bool { return (c.Generated || sets(c.Name)) && u.mayRead(c.Name) }
		if s.FillingEntries(t, u) != nil && (event != OnUpdate || sets(t.KeyColumn()) || slices.ContainsFunc(t.Columns, changes)) {
			return true
		}
	}
	return false
}

// mayRead reports whether the entries of u may depend on a column. An expression does if its text has the name, or a whole row.
func (u *Unique) mayRead(column string) bool {
	names := func(sql string) bool {
		return strings.Contains(sql, strings.ReplaceAll(column, `"`, `""`)) || strings.Contains(sql, ".*")
	}
	for i, name := range u.Columns {
		if name == column || name == "" && (i >= len(u.Keys) || names(u.Keys[i].SQL)) {
			return true
		}
	}
	return slices.Contains(u.Row, column) || u.Partial && (u.Where == "" || names(u.Where))
}

// WithParts returns t and its Parts.
func (s *Schema) WithParts(t *Table) []*Table {
	list := []*Table{t}
	for _, name := range t.Parts {
		list = append(list, s.Tables[name])
	}
	return list
}

// HasIndexes reports whether t, or a part of it, has global indexes.
func (s *Schema) HasIndexes(t *Table) bool {
	return slices.ContainsFunc(s.WithParts(t), func(t *Table) bool {
		return slices.ContainsFunc(t.Uniques, func(u Unique) bool { return s.FillingEntries(t, &u) != nil })
	})
}

// PartIndex is a unique index of a table, or of a partition.
type PartIndex struct {
	Table  *Table
	Unique *Unique
}

// PartIndexes returns the indexes of t's partitions that have the same columns as u, an index of the partitioned table t. Where these hold over all shards,
// so does u.
func (s *Schema) PartIndexes(t *Table, u *Unique) (list []PartIndex) {
	for _, part := range s.WithParts(t)[1:] {
		for i := range part.Uniques {
			if p := &part.Uniques[i]; t.Partitioned && !part.Partitioned && p.Late == u.Late && p.IsOn(u.Columns) {
				list = append(list, PartIndex{part, p})
			}
		}
	}
	return list
}
