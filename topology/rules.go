package topology

import (
	"fmt"
	"maps"
	"slices"
)

// KeyRules say which column is the shard key of a table, and which tables are reference tables. The first rule that
// fits a table decides, in the order of the fields.
type KeyRules struct {
	Explicit map[TableName]string // table → shard-key column, or SingleKey
	// Reference lists reference tables, also those that a rule below would fit.
	Reference map[TableName]bool
	Columns   []string             // a column with one of these names is the shard key; an earlier name goes first
	Named     map[TableName]string // table → column; an empty schema stands for any schema
	// RefuseUnlisted refuses tables that no rule fits. Otherwise they become reference tables.
	RefuseUnlisted bool
}

// DefaultKeyRules shards tables by user_id, creator_user_id and users.id. It also knows the forms of the first two that
// ORMs for JavaScript use.
func DefaultKeyRules() KeyRules {
	return KeyRules{
		Columns: []string{"user_id", "creator_user_id", "userId", "creatorUserId"},
		Named:   map[TableName]string{{Name: "users"}: "id"},
	}
}

// Same compares the content. An empty list equals nil.
func (r KeyRules) Same(o KeyRules) bool {
	return r.RefuseUnlisted == o.RefuseUnlisted && slices.Equal(r.Columns, o.Columns) &&
		maps.Equal(r.Explicit, o.Explicit) && maps.Equal(r.Reference, o.Reference) && maps.Equal(r.Named, o.Named)
}

// Place decides where the rows of a table with these columns are stored. key is the index of the shard key in columns,
// -1 for a reference table. An error says why the rows cannot be placed. Then kind is Sharded and keyType is KeyNone,
// and key is -1, unless the type of the key is the problem.
func (r KeyRules) Place(name TableName, columns []Column) (kind TableKind, key int, keyType KeyType, err error) {
	column, sharded := r.keyOf(name, columns)
	if !sharded {
		if r.RefuseUnlisted && !r.Unhold(name).Reference && name.Schema != IndexSchema {
			return Sharded, -1, KeyNone, fmt.Errorf("table %v has no shard key: no rule names one and it is not listed as a reference table", name)
		}
		return Reference, -1, KeyNone, nil
	}
	return placeBy(name, columns, column)
}

// placeBy is Place for a table whose shard key is known by name.
func placeBy(name TableName, columns []Column, column string) (kind TableKind, key int, keyType KeyType, err error) {
	if column == SingleKey {
		return Single, -1, KeyNone, nil
	}
	key = columnIndex(columns, column)
	if key < 0 {
		return Sharded, -1, KeyNone, fmt.Errorf("table %v has no column %q, which the rules name as its shard key", name, column)
	}
	if keyType, err = columns[key].keyType(); err != nil {
		return Sharded, key, KeyNone, fmt.Errorf("shard key %v.%s: %w", name, column, err)
	}
	return Sharded, key, keyType, nil
}

// keyOf finds the column that the rules name. An explicit rule may name a column that the table does not have.
func (r KeyRules) keyOf(name TableName, columns []Column) (column string, sharded bool) {
	if name.Schema == IndexSchema { // a table of entries, or a table of keys with its second table
		for _, column := range []string{EntryPlace, EntryKey} {
			if columnIndex(columns, column) >= 0 {
				return column, true
			}
		}
		return "", false
	}
	listed := r.Unhold(name)
	if listed.Column != "" {
		return listed.Column, true
	}
	if listed.Reference {
		return "", false
	}
	for _, column := range r.Columns {
		if columnIndex(columns, column) >= 0 {
			return column, true
		}
	}
	for _, n := range []TableName{name, {Name: name.Name}} {
		if column, ok := r.Named[n]; ok && columnIndex(columns, column) >= 0 {
			return column, true
		}
	}
	return "", false
}

func columnIndex(columns []Column, name string) int {
	return slices.IndexFunc(columns, func(c Column) bool { return c.Name == name })
}
