package mover

import (
	"context"
	"fmt"
	"strconv"

	"shardproxy/topology"
	"shardproxy/wire/pgoutput"
)

// The rows of some tables are co-located with rows of another table (topology.Colocation): a track is on the shard of its project. Here the project is the
// parent, and its tracks are the children. The stream has a track without the shard key of its project, so the receiver reads the present key from the source.
// If the project gets another key later, that change comes in the stream, too:
//
//	the project comes into the ranges   the applier copies its present tracks from the source. They are doubtful (replace.go)
//	the project leaves the ranges       the applier deletes it with its tracks
//	the project is deleted              the same. The tracks' own changes may be left out, as a new project on the source may have its id by now

// parentKeys finds the key hashes of the parents for the children in one transaction.
type parentKeys struct {
	fetch *fetcher
	known map[string]topology.KeyHash
}

// parent returns a name for the row of a parent table that has this value in a column.
func parent(table topology.TableName, column string, value []byte) string {
	return table.SQL() + "." + quote(column) + "=" + string(value)
}

// of returns the key hash of a child's parent. key is the value by which the child refers to it. It returns false if the source has no such parent.
func (h *parentKeys) of(k *tracked, key []byte) (topology.KeyHash, bool) {
	hash, found := h.known[parent(k.Colocation.Table, k.Colocation.Column, key)]
	return hash, found
}

// learn reads from the source the keys of the parents for the rows in a message.
func (h *parentKeys) learn(ctx context.Context, r *relation, m pgoutput.Row) error {
	for _, d := range []*pgoutput.Datum{r.keyOf(m.Old, m.OldKind), r.keyOf(m.New, 'N')} {
		if d == nil || d.Value == nil {
			continue
		}
		if _, known := h.of(r.tracked, d.Value); known {
			continue
		}
		if err := h.fetch.connect(ctx); err != nil {
			return err
		}
		sql := "SELECT " + r.parentHash("$1")
		result := h.fetch.conn.PgConn().ExecParams(ctx, sql, [][]byte{d.Value}, []uint32{r.stored[r.key].OID}, nil, nil).Read()
		if result.Err != nil {
			return fmt.Errorf("looking for the row of %s with which one of %s lives: %w", r.Colocation.Table, r.TableName, result.Err)
		}
		if found := result.Rows[0][0]; found != nil {
			n, err := strconv.ParseInt(string(found), 10, 64)
			if err != nil {
				return err
			}
			h.known[parent(r.Colocation.Table, r.Colocation.Column, d.Value)] = topology.FromSigned(n)
		}
	}
	return nil
}

// note remembers the key of a parent that the transaction has written, because other sessions may not see that row yet.
func (h *parentKeys) note(r *relation, m pgoutput.Row) error {
	key := r.keyOf(m.New, 'N')
	if len(r.children) == 0 || key == nil || key.Unchanged {
		return nil
	}
	hash, found, err := r.keyHash(key)
	if err != nil {
		return err
	}
	for _, g := range r.children {
		of := parent(r.TableName, r.stored[g.column].Name, m.New[r.order[g.column]].Value)
		if h.known[of] = hash; !found {
			delete(h.known, of)
		}
	}
	return nil
}

// child is a child table of a tracked table.
type child struct {
	table  int // among the tables of the move
	column int // index, in the parent's stored columns, of the column to which the children refer
}

// invite fills tracked.children of each parent table.
func invite(tables []*tracked) {
	for _, k := range tables {
		if k.Colocation == nil {
			continue
		}
		for _, h := range tables {
			if at := indexOf(h.stored, k.Colocation.Column); h.TableName == k.Colocation.Table && at >= 0 {
				h.children = append(h.children, child{k.index, at})
			}
		}
	}
}

// parentsFirst orders tables so that children are on later levels than their parents. A shard must never have a child without its parent:
// such a row has no key hash, so the cleanup of a copy that was broken off would not find it.
func (s shape) parentsFirst() (levels []shape) {
	for _, t := range s {
		depth := 0
		for at := t; at != nil && at.Colocation != nil; at = s.byName(at.Colocation.Table) {
			depth++
		}
		for len(levels) <= depth {
			levels = append(levels, nil)
		}
		levels[depth] = append(levels[depth], t)
	}
	return levels
}

// entered is a parent that has come into the ranges.
type entered struct {
	table  *tracked
	values []pgoutput.Datum
}

// copyChildren copies the present children of the parents that have come into the ranges. It leaves out the children of
// a parent that has left the ranges again.
func (a *applier) copyChildren(ctx context.Context) error {
	for len(a.entered) > 0 {
		e := a.entered[0]
		a.entered = a.entered[1:]
		for _, g := range e.table.children {
			k := a.source[g.table]
			err := a.fetch.children(ctx, k, e.values[g.column].Value, func(row []pgoutput.Datum) error {
				identity := k.identityOf(row)
				a.execute(&change{kind: deleteRow, table: k, identity: identity}, expectation{})
				a.execute(&change{kind: insertRow, table: k, values: row}, expectation{})
				a.doubt(k, identity)
				a.enter(k, row)
				return a.advance()
			})
			if err != nil {
				return err
			}
		}
	}
	return a.drain(0)
}

// childrenAtOnce is how many children of a parent are read at a time.
const childrenAtOnce = 2000

// children calls each for every row of the child table k that refers to one parent row. value is the referenced value.
func (f *fetcher) children(ctx context.Context, k *tracked, value []byte, each func(row []pgoutput.Datum) error) error {
	if err := f.connect(ctx); err != nil {
		return err
	}
	conn, b := f.conn.PgConn(), builder{k: k}
	failed := func(err error) error {
		return fmt.Errorf("reading the rows of %s that live with one of %s: %w", k.TableName, k.Colocation.Table, err)
	}
	if _, err := conn.Exec(ctx, "BEGIN").ReadAll(); err != nil {
		return failed(err)
	}
	defer func() { _, _ = conn.Exec(ctx, "ROLLBACK").ReadAll() }()
	sql := "DECLARE guests NO SCROLL CURSOR FOR SELECT " + b.names(k.allStored()) + " FROM " + k.from() +
		" WHERE " + quote(k.Key) + " OPERATOR(pg_catalog.=) $1"
	if result := conn.ExecParams(ctx, sql, [][]byte{value}, []uint32{k.stored[k.key].OID}, nil, nil).Read(); result.Err != nil {
		return failed(result.Err)
	}
	for {
		result := conn.ExecParams(ctx, fmt.Sprintf("FETCH %d FROM guests", childrenAtOnce), nil, nil, nil, nil).Read()
		if result.Err != nil {
			return failed(result.Err)
		}
		for _, found := range result.Rows {
			row := make([]pgoutput.Datum, len(found))
			for i := range found {
				row[i].Value = found[i]
			}
			if err := each(row); err != nil {
				return err
			}
		}
		if len(result.Rows) < childrenAtOnce {
			return nil
		}
	}
}

// buildLeave writes the SQL that deletes a parent with its children.
func (b *builder) buildLeave(moving ranges, tables []*tracked) {
	b.WriteString("WITH h0 AS (DELETE FROM " + b.k.from() + " WHERE " + b.identified() + b.guard(moving) + " RETURNING *)")
	n := 0
	var add func(k *tracked, from int)
	add = func(k *tracked, from int) {
		for _, g := range k.children {
			n++
			of, at := tables[g.table], n
			fmt.Fprintf(b, ", h%d AS (DELETE FROM %s AS t USING h%d AS h WHERE t.%s OPERATOR(pg_catalog.=) h.%s RETURNING t.*)",
				at, of.from(), from, quote(of.Key), quote(k.stored[g.column].Name))
			add(of, at)
		}
	}
	add(b.k, 0)
	b.WriteString(" SELECT FROM h0")
}
