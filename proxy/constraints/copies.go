package constraints

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"shardproxy/internal/timelimit"
	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/router/shardkey"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/shard/marker"
	"shardproxy/topology"
	"shardproxy/wire"
)

// While key ranges move, a shard has copies of rows that count on another one. A copy may be older than its row, and still have a unique value that the row
// has given up. Then the shard refuses with 23505 what PostgreSQL would take. In such a case the proxy removes the copy, and the statement runs again. The
// change that the copy has not seen yet is on its way to the shard, and writes the row anew (docs/internals/mover.md).

const (
	copyTime     = 5 * time.Second // for all that the proxy does about one copy
	copyLockTime = "1s"            // longest wait for a writer of the row or of its copy
	copiesMax    = 100             // that one statement may find in its way
)

// errRowThere: the value belongs to a row that counts. errNoCopy: no other transaction sees a row with the value.
var (
	errRowThere = errors.New("a row has the value")
	errNoCopy   = errors.New("there is no row with the value")
)

// clearWay is called with a shard's error 23505. If a copy of a row is the reason for it, clearWay removes the copy and returns the error by which the
// statement runs again. If that is not possible, or if nothing is certain, it turns e into one by which the client runs the transaction again.
func (s *Settler) clearWay(b *branch.Branch, e *wire.Error) error {
	snap := s.cluster.Snapshot()
	if s.out.Muted() || len(s.client.Routes.Snap.ForeignOf(snap, b.Shard)) == 0 {
		return nil
	}
	x := globalIndexOf(snap.Schema, e)
	if x == nil {
		return nil
	}
	again := &s.stmt.History.Retries
	err := errors.New("the error does not tell the values")
	if values, ok := uniqueValues(e.Detail, len(x.Unique.Columns)); ok && (!s.params.Foreign || shardkey.IsASCII([]byte(e.Detail))) {
		err = s.removeCopy(snap, b.Shard, x, values)
	}
	switch {
	case err == errRowThere, err == errNoCopy && again.NoCopy: // an earlier row of the client's own transaction may have the value
		return nil
	case err == nil, err == errNoCopy: // the copy has just changed
		again.NoCopy = err != nil
		if stale, ok := s.stmt.Missed().(*attempt.StaleError); ok && again.Copies < copiesMax {
			stale.Freed = true
			return stale
		}
		e.Hint = "Key ranges are moving, and a copy was in the way that has been removed. Run the transaction again."
	default:
		s.client.Logger().Debug("a unique value may be that of a copy", "shard", s.client.ShardName(b.Shard), "index", x.Unique.Name, "error", err)
		e.Hint = "Key ranges are moving, and the other row may be a copy that is not removed yet. Run the transaction again."
	}
	e.Code = wire.CodeSerializationFailure
	return nil
}

// meetsCopies reports whether a copy of a row may be in the way of the current statement.
func (s *Settler) meetsCopies() bool {
	return s.changes.reports && len(s.cluster.Snapshot().Moving()) > 0
}

// metCopy reports whether a fence has refused a write that a look-up had led to its shard, while key ranges move.
// The row may have got another shard key since the look-up, and a move may have copied it to this shard.
func (s *Settler) metCopy(e *wire.Error) bool {
	return e.Schema == fence.Schema && e.Constraint == fence.ConstraintOwner && len(s.stmt.Entries.Known) > 0 &&
		len(s.changes.conflicts) == 0 && !s.stmt.Attempt.Guessed && !s.out.Muted() &&
		len(s.client.Routes.Snap.Moving())+len(s.cluster.Snapshot().Moving()) > 0
}

// globalIndexOf finds the global index whose constraint an error names, nil if there is none.
func globalIndexOf(schema *topology.Schema, e *wire.Error) *globalindex.Index {
	t := schema.Tables[topology.TableName{Schema: e.Schema, Name: e.Table}]
	if t == nil {
		return nil
	}
	i := slices.IndexFunc(t.Uniques, func(u topology.Unique) bool { return u.Name == e.Constraint })
	if i < 0 || schema.Entries(t, &t.Uniques[i]) == nil {
		return nil
	}
	return &globalindex.Index{Table: t, Unique: &t.Uniques[i]}
}

// removeCopy looks for the row that is in the way on a shard. If the shard does not own that row, and the owner has no such row any more, removeCopy
// removes it.
func (s *Settler) removeCopy(snap *topology.Snapshot, shard topology.ShardID, x *globalindex.Index, values []string) error {
	ctx, cancel := context.WithTimeout(context.Background(), timelimit.Of(copyTime))
	defer cancel()
	style, _ := s.params.Settings.Get("datestyle") // in which the error has its dates
	f := copyFinder{x: x, schema: snap.Schema, style: style}
	here := &s.client.Routes.Snap.Shards[shard]
	if err := s.cluster.Service.On(ctx, here, func(c *backend.Conn) error { return f.find(ctx, c, values) }); err != nil {
		return err
	}
	if err := s.cluster.Service.On(ctx, &snap.Shards[snap.Owner(f.hash)], func(c *backend.Conn) error { return f.askOwner(ctx, c) }); err != nil {
		return err
	}
	return s.cluster.Service.On(ctx, here, func(c *backend.Conn) error { return f.remove(ctx, c) })
}

// uniqueValues gives the values in a detail such as "Key (a, b)=(1, 2) already exists.", in any language.
// It returns false if the split into values is ambiguous.
func uniqueValues(detail string, columns int) (values []string, ok bool) {
	_, text, ok := strings.Cut(detail, ")=(")
	end := strings.LastIndexByte(text, ')')
	if !ok || end < 0 {
		return nil, false
	}
	if columns == 1 {
		return []string{text[:end]}, true
	}
	values = strings.Split(text[:end], ", ")
	return values, len(values) == columns
}

// copyFinder works as the service role, on one shard after the other.
type copyFinder struct {
	x      *globalindex.Index
	schema *topology.Schema
	style  string // DateStyle of the values

	where    string // the condition that a row has the values
	key      string // shard key of the row that was found
	null     bool   // it has none
	hash     topology.KeyHash
	at, xmin string // where the row is on the shard, and the transaction that has written this version of it
}

// valuesSQL writes the condition that a row has some values in a unique index, whose name is the first argument. The index can find such a row. The second
// argument is a list of the values with their numbers.
const valuesSQL = `SELECT (SELECT string_agg(format('(%%s)%%s OPERATOR(%%I.%%s) %%L::%%s', pg_get_indexdef(i.indexrelid, a.attnum, false),
		' COLLATE ' || nullif(i.indcollation[a.attnum - 1], 0)::regcollation, o.oprnamespace::regnamespace, o.oprname, v.value,
		CASE WHEN a.atttypid = 'cstring'::regtype THEN 'name' ELSE format_type(a.atttypid, a.atttypmod) END), ' AND ')
	FROM pg_attribute a JOIN (VALUES %[2]s) v(n, value) ON v.n = a.attnum
		JOIN pg_opclass c ON c.oid = i.indclass[a.attnum - 1]
		JOIN pg_amop m ON m.amopfamily = c.opcfamily AND m.amoplefttype = c.opcintype AND m.amoprighttype = c.opcintype AND m.amopstrategy = 3
		JOIN pg_operator o ON o.oid = m.amopopr
	WHERE a.attrelid = i.indexrelid) || coalesce(' AND ' || pg_get_expr(i.indpred, i.indrelid), '')
FROM pg_index i WHERE i.indexrelid = %[1]s::regclass`

// find looks for the row on the shard that has refused the statement.
func (f *copyFinder) find(ctx context.Context, c *backend.Conn, values []string) error {
	return f.within(ctx, c, "", func() error {
		list := make([]string, len(values))
		for i, v := range values {
			list[i] = fmt.Sprintf("(%d, %s)", i+1, topology.Literal(v))
		}
		index := topology.TableName{Schema: f.x.Table.Schema, Name: f.x.Unique.Name}.SQL()
		rows, err := c.Rows(ctx, fmt.Sprintf(valuesSQL, topology.Literal(index), strings.Join(list, ", ")))
		if err != nil {
			return err
		}
		if len(rows) != 1 || rows[0][0] == "" {
			return fmt.Errorf("the shard has no index %s", index)
		}
		f.where = rows[0][0]
		key := topology.Identifier(f.x.Table.KeyColumn())
		hash := f.schema.HashSQL(f.x.Table, f.x.Table.SQL()+"."+key)
		rows, err = c.Rows(ctx, fmt.Sprintf("SELECT %[1]s, ctid, xmin, shardproxy.owns(%[2]s), %[1]s IS NULL, %[2]s FROM %[3]s WHERE %[4]s",
			key, hash, f.table(), f.where))
		switch {
		case err != nil:
			return err
		case len(rows) == 0:
			return errNoCopy
		case rows[0][3] == "t":
			return errRowThere
		}
		f.key, f.at, f.xmin, f.null = rows[0][0], rows[0][1], rows[0][2], rows[0][4] == "t"
		hash64, err := strconv.ParseInt(rows[0][5], 10, 64)
		f.hash = topology.FromSigned(hash64)
		return err
	})
}

// askOwner asks the shard that owns the row's key whether the row still has the values. It waits for transactions that are changing the row.
func (f *copyFinder) askOwner(ctx context.Context, c *backend.Conn) error {
	return f.within(ctx, c, "", func() error {
		rows, err := c.Rows(ctx, fmt.Sprintf("SELECT shardproxy.owns(%d)", f.hash.Signed()))
		if err != nil {
			return err
		}
		if rows[0][0] != "t" {
			return errors.New("the row has just moved")
		}
		key, is := topology.Identifier(f.x.Table.KeyColumn()), "::text = "+topology.Literal(f.key)
		if f.null {
			is = " IS NULL"
		}
		rows, err = c.Rows(ctx, fmt.Sprintf("SELECT 1 FROM %s WHERE %s AND %s%s FOR SHARE", f.table(), f.where, key, is))
		if err == nil && len(rows) > 0 {
			return errRowThere
		}
		return err
	})
}

// remove deletes the copy, unless it was written anew since find. It also deletes the copy's children (topology.Colocation):
// a child without its parent has no key hash, so no cleanup would find it. If the row lives on, the mover brings the row and its children anew.
func (f *copyFinder) remove(ctx context.Context, c *backend.Conn) error {
	return f.within(ctx, c, marker.Hide.Before(f.schema)+"SET LOCAL "+fence.MoveSetting+" = 'copy'; "+fence.ReplicaSQL(true), func() error {
		sql := fmt.Sprintf("WITH h0 AS (DELETE FROM %s WHERE ctid = '%s' AND xmin = '%s' RETURNING *)", f.table(), f.at, f.xmin)
		step := map[topology.TableName]int{f.x.Table.TableName: 0}
		for i, g := range f.schema.Children(f.x.Table) {
			step[g.TableName] = i + 1
			sql += fmt.Sprintf(", h%d AS (DELETE FROM %s t USING h%d h WHERE t.%s = h.%s RETURNING t.*)",
				i+1, g.SQL(), step[g.Colocation.Table], topology.Identifier(g.KeyColumn()), topology.Identifier(g.Colocation.Column))
		}
		_, err := c.Rows(ctx, sql+f.counterpartsSQL()+" SELECT")
		return err
	})
}

// counterpartsSQL continues the WITH of remove. It deletes the counterparts of the value that the row has given up. They would pass for those of the next
// row with that value, until the mover deletes them.
func (f *copyFinder) counterpartsSQL() (sql string) {
	for i, name := range f.schema.KeysOf(f.x.Table) {
		here := f.schema.Tables[name]
		if here == nil || len(here.ForeignKeys) == 0 || f.x.Unique.Partial {
			continue
		}
		key := &here.ForeignKeys[0]
		if !slices.Equal(slices.Sorted(slices.Values(key.To)), f.x.Unique.Targets()) {
			continue
		}
		same := make([]string, len(key.To))
		for k := range same {
			same[k] = "t." + topology.Identifier(key.Columns[k]) + " = h." + topology.Identifier(key.To[k])
		}
		sql += fmt.Sprintf(", c%d AS (DELETE FROM %s t USING h0 h WHERE %s)", i, here.SQL(), strings.Join(same, " AND "))
	}
	return sql
}

func (f *copyFinder) table() string { return "ONLY " + f.x.Table.SQL() }

// within calls run in a transaction with the names of pg_catalog.
func (f *copyFinder) within(ctx context.Context, c *backend.Conn, settings string, run func() error) error {
	begin := "BEGIN; SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL row_security = off; SET LOCAL lock_timeout = '" + copyLockTime + "'; "
	if f.style != "" {
		begin += "SET LOCAL datestyle = " + topology.Literal(f.style) + "; "
	}
	_, err := c.Rows(ctx, begin+settings)
	if err == nil {
		err = run()
	}
	end := "COMMIT"
	if err != nil {
		end = "ROLLBACK"
	}
	if _, failed := c.Rows(ctx, end); err == nil {
		err = failed
	}
	return err
}

// errCopiedCounterparts is for a parent that arrives on a shard which hasCopiedCounterparts.
var errCopiedCounterparts = wire.Errorf(wire.CodeSerializationFailure, "could not serialize access: the row's new shard still has an outdated copy of it").
	WithHint("Key ranges are moving. Run the transaction again.")

// hasCopiedCounterparts reports whether a shard has copies of the counterparts of parents that have left another shard. The shard would add none beside
// these copies, and the mover is about to delete them.
func (s *Settler) hasCopiedCounterparts(ctx context.Context, shard topology.ShardID, keys string, wanted []wantedKey) (bool, error) {
	if !s.changes.moves || !s.stmt.HasCopies(shard) {
		return false, nil
	}
	schema := s.cluster.Snapshot().Schema
	table, here := schema.KeyTables(keys)
	var list []string
	for _, w := range wanted {
		if s.params.Foreign {
			w.Key, _ = hex.AppendDecode(nil, w.Key) // globalindex.ReadKeyEvent has encoded it
		}
		if w.moved && w.from != shard {
			list = append(list, topology.Literal(string(w.Key)))
		}
	}
	if list == nil || here == nil {
		return false, nil
	}
	sql := fmt.Sprintf("SELECT 1 FROM %s p NATURAL JOIN unnest(ARRAY[%s]::%s[]) k WHERE NOT shardproxy.owns(%s) LIMIT 1",
		here.SQL(), strings.Join(list, ", "), table.SQL(), schema.HashSQL(here, "p."+topology.Identifier(here.KeyColumn())))
	var rows [][]string
	var f copyFinder
	f.style, _ = s.params.Settings.Get("datestyle")
	err := s.cluster.Service.On(ctx, &s.client.Routes.Snap.Shards[shard], func(c *backend.Conn) error {
		return f.within(ctx, c, "", func() (err error) {
			rows, err = c.Rows(ctx, sql)
			return err
		})
	})
	return len(rows) > 0, err
}
