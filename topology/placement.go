package topology

// TableKind says what a relation is, and so where its rows are stored. Ask its methods: compare it with a constant only to learn what sort of relation it is.
type TableKind uint8

const (
	Sharded   TableKind = iota + 1 // each row is on the shard that owns its key hash; for a child table, that of its parent row (Table.Colocation)
	Reference                      // a full copy is on every shard
	View                           // it has no rows of its own: see Table.Definition
	Other                          // a sequence or foreign table, whose content differs between the shards
	Temporary                      // it belongs to one session, and is on one of its backends
	Single                         // all rows are on the first shard
	Local                          // a table of keys: each shard has the rows that it needs, see Referrer
)

// Storage says which shards store a row.
type Storage uint8

const (
	NotStored   Storage = iota // the relation has no rows that the proxy places
	OnOwner                    // the shard that owns the row's key hash
	OnEvery                    // every shard
	OnFirst                    // the first shard
	InSession                  // the backend that has the session's temporary objects
	WhereNeeded                // each shard writes rows for itself, and none are copied or moved
)

var tableKinds = [...]struct {
	name    string // in EXPLAIN, the console and metrics
	storage Storage
}{
	0:         {"unknown", NotStored},
	Sharded:   {"sharded", OnOwner},
	Reference: {"reference", OnEvery},
	Single:    {"single", OnFirst},
	Local:     {"local", WhereNeeded},
	Temporary: {"temporary", InSession},
	View:      {"view", NotStored},
	Other:     {"other", NotStored},
}

// PlacedKinds returns the kinds of users' tables whose rows are on the shards for all sessions.
func PlacedKinds() (list []TableKind) {
	for k := range TableKind(len(tableKinds)) {
		if k.placed() && k != Local {
			list = append(list, k)
		}
	}
	return list
}

func (k TableKind) String() string { return tableKinds[k].name }

// Storage says which shards store a row of such a table.
func (k TableKind) Storage() Storage { return tableKinds[k].storage }

// ByKey reports whether each shard has a part of the rows, by their shard key. These rows move with key ranges.
func (k TableKind) ByKey() bool { return k.Storage() == OnOwner }

// Replicated reports whether all shards have the same rows. A write must then do the same on each of them.
func (k TableKind) Replicated() bool { return k.Storage() == OnEvery }

// OnFirstShard reports whether the first shard alone has rows.
func (k TableKind) OnFirstShard() bool { return k.Storage() == OnFirst }

func (k TableKind) placed() bool {
	return k.ByKey() || k.Replicated() || k.OnFirstShard() || k == Local
}

// Placed reports whether t is a table whose rows are on the shards for all sessions.
func (t *Table) Placed() bool { return t.Kind.placed() }

// FirstOnly reports whether the first shard has all rows of the table. Then only the changes of that shard count in streams.
func (t *Table) FirstOnly() bool { return t.Kind.Replicated() || t.Kind.OnFirstShard() }

// Hashed reports whether the rows have key hashes: the table is divided by a shard key, and that key is usable.
func (t *Table) Hashed() bool { return t.Kind.ByKey() && t.KeyType != KeyNone }

// HashedRoot is Hashed without partitions and inheritance children, whose rows are also rows of the table above them.
func (t *Table) HashedRoot() bool { return t.Hashed() && t.Parent == (TableName{}) }

// Fenceable reports whether all shards have the table, and can tell which of its rows they may write.
func (t *Table) Fenceable() bool {
	return t.Placed() && t.Problem == "" && !t.Unshared && (!t.Kind.ByKey() || t.Hashed())
}

// sameParent reports whether equal shard keys of two tables stand for the same parent row, or for none.
func (t *Table) sameParent(other *Table) bool {
	return t.Colocation == other.Colocation || t.Colocation != nil && other.Colocation != nil && *t.Colocation == *other.Colocation
}

// Describe names the table with its placement, as EXPLAIN (SHARDPROXY) does.
func (t *Table) Describe() string {
	text := t.Kind.String() + " " + t.String()
	if key := t.KeyColumn(); key != "" {
		text += " by " + key
	}
	if t.Colocation != nil {
		text += ", with " + t.Colocation.Table.String()
	}
	return text
}

// Placement is where a user wants the rows of a table, or where they are. The zero value is that of a reference table.
type Placement struct {
	Key    string // the shard key, or SingleKey: as in a rule or placement comment
	Parent string // in place of Key: the column by which a child table is co-located with its parent
}

// Placement returns the placement of a table that is Placed.
func (t *Table) Placement() Placement {
	if t.Settled {
		return Placement{Parent: t.KeyColumn()}
	}
	return Placement{Key: t.ruleKey()}
}

// ruleKey returns what a rule or placement comment has as the shard key of t.
func (t *Table) ruleKey() string {
	if t.Kind == Single {
		return SingleKey
	}
	return t.KeyColumn()
}

// Kind returns the kind of a table with this placement.
func (p Placement) Kind() TableKind {
	switch {
	case p.Key == SingleKey:
		return Single
	case p != Placement{}:
		return Sharded
	}
	return Reference
}

// Option returns the placement as users write it, in ALTER TABLE … SET (shardproxy.name = column) and in the flags of shardctl. column may be "".
func (p Placement) Option() (name, column string) {
	switch {
	case p.Kind() != Sharded:
		return p.Kind().String(), ""
	case p.Key != "":
		return "key", p.Key
	}
	return "parent", p.Parent
}

// ParsePlacement is the reverse of Placement.Option. ok is false if there is no such option.
func ParsePlacement(name, column string) (p Placement, ok bool) {
	for _, p := range []Placement{{}, {Key: SingleKey}, {Key: column}, {Parent: column}} {
		if n, c := p.Option(); n == name && c == column {
			return p, true
		}
	}
	return p, false
}

// AlterTable returns the statement that gives a table this placement. table is SQL.
func (p Placement) AlterTable(table string) string {
	option, column := p.Option()
	if column != "" {
		option += " = " + Identifier(column)
	}
	return "ALTER TABLE " + table + " SET (shardproxy." + option + ")"
}
