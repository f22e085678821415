package mover

import (
	"fmt"
	"slices"

	"shardproxy/topology"
	"shardproxy/wire/pgoutput"
	"shardproxy/wire/wal"
)

// changeKind says what the applier must do on the target.
type changeKind uint8

const (
	insertRow changeKind = iota
	// updateRow updates one row. If the target has no such row, the row is inserted (replace.go): it may have come into the ranges, or a foreign key
	// on the target may already have made the same change.
	updateRow
	// updateOrInsert is for a row that may have come into the ranges: its old key is not in the stream.
	updateOrInsert
	// updateIfThere is for a row whose key has not changed, but is not in the stream: it may be outside of the ranges.
	updateIfThere
	deleteRow // if the target has it
	commitAt  // the end of a source transaction with changes
	position  // all changes before lsn have been sent
)

// change is one step for the applier. Values are in PostgreSQL's text form.
type change struct {
	kind     changeKind
	lsn      wal.LSN          // of commitAt and position: that position; of others: that of their transaction's commit record
	xid      uint32           // the transaction on the source
	table    *tracked         // none for commitAt and position
	values   []pgoutput.Datum // the new row, in the order of table.stored
	identity [][]byte         // which row to update or delete
	rekeyed  bool             // the update changes the identity, so that values have another one
	enters   bool             // an insert of a row that was outside of the ranges before
	leaves   bool             // a delete of a row that takes its children along
	size     int              // memory that the change takes, in bytes
}

func (c *change) place() place { return place{c.table.index, c.lsn} }

// changeOverhead is about how many bytes of memory a change needs besides its values.
const changeOverhead = 160

// membership says whether a row is in the moving ranges.
type membership uint8

const (
	unknown membership = iota
	inside
	outside
)

// tracked is a table as the stream sees it.
type tracked struct {
	*table
	index      int // among the tables of the move
	stored     []column
	key        int   // index into stored
	identity   []int // indexes into stored
	children   []child
	parentKeys *parentKeys // only the receiver has them
}

func newTracked(t *table, index int) (*tracked, error) {
	k := &tracked{table: t, index: index, stored: t.stored()}
	k.key = indexOf(k.stored, t.Key)
	for _, name := range t.Identity {
		i := indexOf(k.stored, name)
		if i < 0 {
			return nil, ErrSchemaChanged{t.TableName, fmt.Sprintf("its identity column %q is generated", name)}
		}
		k.identity = append(k.identity, i)
	}
	if k.key < 0 || len(k.identity) == 0 {
		return nil, ErrSchemaChanged{t.TableName, "it has lost its shard key or its identity"}
	}
	return k, nil
}

func indexOf(columns []column, name string) int {
	return slices.IndexFunc(columns, func(c column) bool { return c.Name == name })
}

// relation is a table or partition as a Relation message describes it. order has, for each of the table's stored
// columns, its index in the tuples of this relation.
type relation struct {
	*tracked
	order   []int
	width   int  // number of columns in a tuple: PostgreSQL 18 also sends generated columns
	keyKnew bool // a tuple of kind K contains the shard key
}

// relate maps a Relation message to the table. It returns an error if the columns are not those that the move was prepared with.
func (k *tracked) relate(m pgoutput.Relation) (*relation, error) {
	r := &relation{tracked: k, width: len(m.Columns)}
	stored := 0
	for _, c := range m.Columns {
		if known, _ := k.column(c.Name); !known.Generated {
			stored++
		}
	}
	if stored != len(k.stored) {
		return nil, ErrSchemaChanged{k.TableName, fmt.Sprintf("%s has %d columns, %d were expected", m.Name, stored, len(k.stored))}
	}
	for _, want := range k.stored {
		found := -1
		for i, c := range m.Columns {
			if c.Name == want.Name && c.TypeOID == want.OID {
				found = i
				r.keyKnew = r.keyKnew || want.Name == k.Key && c.Identity
			}
		}
		if found < 0 {
			return nil, ErrSchemaChanged{k.TableName, fmt.Sprintf("%s has no column %q of type %s", m.Name, want.Name, want.Type)}
		}
		r.order = append(r.order, found)
	}
	return r, nil
}

// row returns a tuple in the order of the table's columns. It copies the values, because the buffer of the message is used again.
func (r *relation) row(tuple []pgoutput.Datum) (row []pgoutput.Datum, size int, err error) {
	if len(tuple) != r.width {
		return nil, 0, fmt.Errorf("pgoutput: a row of %s has %d columns", r.TableName, len(tuple))
	}
	for _, from := range r.order {
		size += len(tuple[from].Value)
	}
	buffer := make([]byte, 0, size)
	row = make([]pgoutput.Datum, len(r.order))
	for i, from := range r.order {
		d := tuple[from]
		if d.Value != nil {
			buffer = append(buffer, d.Value...)
			d.Value = buffer[len(buffer)-len(d.Value) : len(buffer) : len(buffer)]
		}
		row[i] = d
	}
	return row, size + 32*len(row), nil
}

// where reports whether a shard key is in the moving ranges. d is nil if the key is not in the stream.
func (r *relation) where(moving ranges, d *pgoutput.Datum) (membership, error) {
	if d == nil || d.Unchanged {
		return unknown, nil
	}
	h, found, err := r.keyHash(d)
	switch {
	case err != nil:
		return unknown, fmt.Errorf("key of table %s: %w", r.TableName, err)
	case !found:
		return unknown, nil
	case moving.contain(h):
		return inside, nil
	}
	return outside, nil
}

// keyHash returns the hash of a shard key. If the rows of the table are co-located with others, that is the hash of their parent.
// found is false if the source has no such parent.
func (r *relation) keyHash(key *pgoutput.Datum) (hash topology.KeyHash, found bool, err error) {
	switch {
	case key.Value == nil:
		return topology.NullKey, true, nil
	case r.Colocation != nil:
		hash, found = r.parentKeys.of(r.tracked, key.Value)
		return hash, found, nil
	}
	hash, err = r.hash(key.Value)
	return hash, true, err
}

// keyOf returns the shard key in a tuple of the stream, nil if the tuple does not contain it.
func (r *relation) keyOf(tuple []pgoutput.Datum, kind byte) *pgoutput.Datum {
	if kind == 0 || kind == 'K' && !r.keyKnew {
		return nil
	}
	if at := r.order[r.key]; at < len(tuple) {
		return &tuple[at]
	}
	return nil
}

// changes turns a row message into the changes for the target: none, one or two.
func (r *relation) changes(m pgoutput.Row, moving ranges, at wal.LSN) (list []change, err error) {
	oldKey, newKey := r.keyOf(m.Old, m.OldKind), r.keyOf(m.New, 'N')
	switch m.Kind {
	case 'I':
		is, err := r.where(moving, newKey)
		if is != inside {
			return nil, err
		}
		return r.insert(m.New, at)
	case 'D':
		was, err := r.where(moving, oldKey)
		if was == outside || err != nil {
			return nil, err
		}
		return r.delete(m.Old, at)
	}
	if newKey != nil && newKey.Unchanged && oldKey != nil && !oldKey.Unchanged {
		newKey = oldKey
	}
	if oldKey == nil && r.keyKnew {
		oldKey = newKey // the identity did not change, and the key is part of it
	}
	was, err := r.where(moving, oldKey)
	if err != nil {
		return nil, err
	}
	is, err := r.where(moving, newKey)
	if err != nil {
		return nil, err
	}
	switch {
	case is == outside && was == outside:
		return nil, nil
	case is == outside:
		tuple := m.Old
		if m.OldKind == 0 {
			tuple = m.New
		}
		return r.delete(tuple, at)
	}
	return r.update(m, was, is, at)
}

func (r *relation) insert(tuple []pgoutput.Datum, at wal.LSN) ([]change, error) {
	row, size, err := r.row(tuple)
	return []change{{kind: insertRow, lsn: at, table: r.tracked, values: row, size: size + changeOverhead}}, err
}

func (r *relation) delete(tuple []pgoutput.Datum, at wal.LSN) ([]change, error) {
	row, size, err := r.row(tuple)
	if err != nil {
		return nil, err
	}
	return []change{{kind: deleteRow, lsn: at, table: r.tracked, identity: r.identityOf(row), leaves: len(r.children) > 0, size: size + changeOverhead}}, nil
}

// update returns the changes for an UPDATE of a row that is, or may be, in the ranges.
func (r *relation) update(m pgoutput.Row, was, is membership, at wal.LSN) ([]change, error) {
	row, size, err := r.row(m.New)
	if err != nil {
		return nil, err
	}
	c := change{kind: updateRow, lsn: at, table: r.tracked, values: row, size: size + changeOverhead}
	var old []pgoutput.Datum
	if m.OldKind != 0 {
		if old, size, err = r.row(m.Old); err != nil {
			return nil, err
		}
		c.size += size
		r.complete(row, old, m.OldKind)
	}
	c.identity = r.identityOf(row)
	if old != nil {
		c.identity = r.identityOf(old)
		c.rekeyed = !r.sameIdentity(row, old)
	}
	missing := hasUnchanged(row)
	switch {
	case was == outside && !missing:
		c.kind, c.enters = insertRow, true
	case is == unknown:
		c.kind = updateIfThere
	case was == unknown && !missing && !c.rekeyed && !r.alwaysOutsideIdentity():
		c.kind = updateOrInsert
	}
	if c.kind != insertRow && c.rekeyed && r.alwaysInIdentity() {
		return r.replace(c)
	}
	return []change{c}, nil
}

// replace turns an update into a delete and an insert, for a column that an UPDATE cannot set.
func (r *relation) replace(c change) ([]change, error) {
	gone := change{kind: deleteRow, lsn: c.lsn, table: c.table, identity: c.identity, size: c.size}
	c.identity, c.rekeyed = r.identityOf(c.values), false
	if !hasUnchanged(c.values) {
		c.kind = insertRow
	}
	return []change{gone, c}, nil
}

// complete takes values that are missing in the new row from the old row, if that is in the stream.
func (r *relation) complete(row, old []pgoutput.Datum, kind byte) {
	for i := range row {
		if row[i].Unchanged && !old[i].Unchanged && (kind == 'O' || r.isIdentity(i)) {
			row[i] = old[i]
		}
	}
}

func (k *tracked) isIdentity(column int) bool { return slices.Contains(k.identity, column) }

func (k *tracked) identityOf(row []pgoutput.Datum) [][]byte {
	id := make([][]byte, len(k.identity))
	for n, i := range k.identity {
		id[n] = row[i].Value
	}
	return id
}

func (k *tracked) sameIdentity(a, b []pgoutput.Datum) bool {
	return !slices.ContainsFunc(k.identity, func(i int) bool { return !equalValue(a[i].Value, b[i].Value) })
}

func (k *tracked) alwaysInIdentity() bool {
	return slices.ContainsFunc(k.identity, func(i int) bool { return k.stored[i].Always })
}

// alwaysOutsideIdentity reports whether a column outside of the identity is GENERATED ALWAYS AS IDENTITY. If its value changes, an UPDATE cannot do that on the
// target: only a delete and an insert can.
func (k *tracked) alwaysOutsideIdentity() bool {
	for i, c := range k.stored {
		if c.Always && !k.isIdentity(i) {
			return true
		}
	}
	return false
}

func hasUnchanged(row []pgoutput.Datum) bool {
	return slices.ContainsFunc(row, func(d pgoutput.Datum) bool { return d.Unchanged })
}

// trackAll prepares the tables for the stream.
func trackAll(s shape) ([]*tracked, error) {
	var list []*tracked
	for i, t := range s {
		k, err := newTracked(t, i)
		if err != nil {
			return nil, err
		}
		list = append(list, k)
	}
	invite(list)
	return list, nil
}
