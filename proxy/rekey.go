package proxy

import (
	"context"
	"encoding/binary"
	"slices"
	"strings"

	"shardproxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// An UPDATE of the shard key can move rows to another shard (docs/decisions/0016-writes-in-several-steps.md).

// plainResult is the list of result formats in a Bind message that asks for text.
var plainResult = []byte{0, 0}

// found holds the rows of one shard that match an UPDATE of the shard key.
type found struct {
	pulledRows
	lane   *lane
	owners []topology.ShardID // the new shard of each row
	// The place (table and ctid) of each row that stays on the shard, or leaves it for another one.
	stays pulledRows
	leave map[topology.ShardID]*pulledRows
}

// rekey runs an UPDATE that may give rows a key of another shard. It reads and locks all matching rows. Rows whose new
// key belongs to another shard are inserted there. Then the rows that stay are updated, and at last the rows that left
// are deleted. In this order a new row violates the same unique constraints as on a single server that happens to write
// the new row first.
func (s *writer) rekey(ctx context.Context, t *router.Template, shards []topology.ShardID, sql string, bind *boundPortal) error {
	r, refused := t.Rekey(sql)
	if refused != nil {
		return refused
	}
	w := &finishing{t: t, sql: sql, bound: bind}
	return s.inSteps(ctx, w, shards, func() (string, error) { return s.moveRows(ctx, w, r, shards[0]) })
}

// moveRows does the steps of rekey within the transaction, and gives the command tag. first is the first shard of the
// statement.
func (s *writer) moveRows(ctx context.Context, w *finishing, r *router.Rekey, first topology.ShardID) (string, error) {
	if err := s.describeOriginal(ctx, w, first); err != nil {
		return "", err
	}
	sources, err := s.find(ctx, w, r)
	if err != nil {
		return "", err
	}
	if err := s.findOwners(ctx, r, sources); err != nil {
		return "", err
	}
	into := sortOut(sources)
	if len(into) > 0 {
		if err := s.checkMovable(w.first, r.Table); err != nil {
			return "", err
		}
		s.stmt.moves = true
	}
	if w.heads() {
		s.client.Write(w.answer)
	}
	return s.write(ctx, w, r, sources, into)
}

// find reads and locks the matching rows on all shards.
func (s *writer) find(ctx context.Context, w *finishing, r *router.Rekey) ([]*found, error) {
	client, _ := w.client()
	described := *client
	described.Types = w.params
	q, shards, err := s.finisher.planOwn(ctx, r.Read, &described)
	if err != nil {
		return nil, err
	}
	sources := make([]*found, 0, len(shards))
	for _, shard := range shards {
		read := part{shard: shard, sql: r.Read}
		if len(shards) > 1 {
			if read, err = s.several.owned(q.Template, read); err != nil {
				return nil, err
			}
		}
		p, err := s.finisher.ownPart(w, shard, r.Reading(read.sql), nil, plainResult)
		if err != nil {
			return nil, err
		}
		l, err := s.backends.lane(ctx, shard)
		if err != nil {
			return nil, err
		}
		f := &found{lane: l, pulledRows: pulledRows{bounds: &w.bounds}}
		sources = append(sources, f)
		if err := s.several.sendOwn(l, p, &f.pulledRows); err != nil {
			return nil, err
		}
	}
	for _, f := range sources {
		if err := s.several.drainOwn(f.lane); err != nil {
			return nil, err
		}
	}
	return sources, nil
}

// ownPart makes the part for a shard from SQL of the proxy's own. Its parameters are some of the client's, and then
// the arrays. formats are the result formats, as in Bind.
func (s *finisher) ownPart(w *finishing, shard topology.ShardID, n router.Numbered, arrays [][]byte, formats []byte) (part, error) {
	client := &wire.Bind{}
	if w.bound != nil {
		client = &w.bound.message
	}
	types := withArrays(s.typesOf(w, n.Params), len(arrays))
	bind, err := client.With(nil, n.Params, arrays, formats)
	if err != nil {
		return part{}, asProtocol(err)
	}
	return part{
		shard: shard, statement: &backend.Statement{SQL: n.SQL, Types: types}, bind: bind,
		restore: noPosition,
	}, nil
}

// element removes the first element from a column of pulled rows, and returns it: 4 bytes of length (-1 for NULL), then
// the value.
func element(column *[]byte) []byte {
	size := 4 + max(int(int32(binary.BigEndian.Uint32(*column))), 0)
	e := (*column)[:size]
	*column = (*column)[size:]
	return e
}

// append adds a row. Each element has its length in front, as element returns it.
func (p *pulledRows) append(elements ...[]byte) {
	if p.columns == nil {
		p.columns = make([][]byte, len(elements))
	}
	for i, e := range elements {
		p.columns[i] = append(p.columns[i], e...)
	}
	p.rows++
}

// findOwners finds the new shard of each row.
func (s *writer) findOwners(ctx context.Context, r *router.Rekey, sources []*found) error {
	session := &router.Args{Foreign: s.parameters.foreign, IgnoresHold: s.ignoresHold, Entries: &s.stmt.entries}
	place := func() (unknown error) {
		for _, f := range sources {
			f.owners = f.owners[:0]
			if f.rows == 0 {
				continue
			}
			keys := f.columns[1]
			for range f.rows {
				key := element(&keys)
				to, refused := r.Owner(s.stmt.snap, key[4:], int32(binary.BigEndian.Uint32(key)) < 0, f.lane.shard, session)
				if refused == router.LookUp {
					unknown = refused
				} else if refused != nil {
					return refused
				}
				f.owners = append(f.owners, to)
			}
		}
		return unknown
	}
	return s.planner.lookedUp(ctx, place)
}

// sortOut separates the rows that stay on their shard from those that leave it. The result has the rows that leave, by
// their new shard.
func sortOut(sources []*found) map[topology.ShardID]*pulledRows {
	into := map[topology.ShardID]*pulledRows{}
	for _, f := range sources {
		for _, to := range f.owners {
			row, _, table, at := element(&f.columns[0]), element(&f.columns[1]), element(&f.columns[2]), element(&f.columns[3])
			if to == f.lane.shard {
				f.stays.append(table, at)
				continue
			}
			if into[to] == nil {
				into[to] = &pulledRows{}
			}
			into[to].append(row)
			if f.leave[to] == nil {
				if f.leave == nil {
					f.leave = map[topology.ShardID]*pulledRows{}
				}
				f.leave[to] = &pulledRows{}
			}
			f.leave[to].append(table, at)
		}
		f.columns = nil
	}
	return into
}

// write writes the rows: first it inserts those that change their shard, then it updates those that stay, and then it
// deletes those that have left.
func (s *writer) write(ctx context.Context, w *finishing, r *router.Rekey, sources []*found, into map[topology.ShardID]*pulledRows) (string, error) {
	_, formats := w.client()
	var inserts, updates, deletes []part
	add := func(list *[]part, shard topology.ShardID, n router.Numbered, rows *pulledRows, columns int, formats []byte) error {
		if rows.rows == 0 {
			return nil
		}
		p, err := s.finisher.ownPart(w, shard, n, rows.arrays(columns), formats)
		*list = append(*list, p)
		return err
	}
	for shard := range s.stmt.snap.Shards {
		id := topology.ShardID(shard)
		if rows := into[id]; rows != nil {
			if err := add(&inserts, id, r.Insert, rows, 1, formats); err != nil {
				return "", err
			}
			inserts[len(inserts)-1].restore = s.restoreMoved(id, r.Table.KeyColumn())
		}
	}
	for _, f := range sources {
		if err := add(&updates, f.lane.shard, r.Update, &f.stays, 2, formats); err != nil {
			return "", err
		}
		gone := pulledRows{columns: make([][]byte, 2)}
		for _, places := range f.leave {
			gone.rows += places.rows
			for i := range gone.columns {
				gone.columns[i] = append(gone.columns[i], places.columns[i]...)
			}
		}
		if err := add(&deletes, f.lane.shard, r.Delete, &gone, 2, plainResult); err != nil {
			return "", err
		}
	}
	sum := tagSum{verb: "UPDATE", counted: true}
	for i, parts := range [][]part{inserts, updates, deletes} {
		if len(parts) == 0 {
			continue
		}
		if i == 2 {
			if err := s.carry(ctx, w, r.Table, sources); err != nil {
				return "", err
			}
		}
		tag, err := s.several.scatter(ctx, parts, true, false)
		if err != nil {
			return "", err
		}
		if !strings.HasPrefix(tag, "DELETE") {
			sum.add(tag)
		}
	}
	sum.verb = "UPDATE"
	return sum.String(), nil
}

// restoreMoved gives the function that rewords the errors of a shard which rows move to. While key ranges move, that
// shard may still have copies of rows that another shard owns, and a unique constraint may find such a copy. Then the
// client is told to run the transaction again. A constraint with the shard key finds only rows of the same key, which
// the shard owns, so its error stays.
func (s *writer) restoreMoved(shard topology.ShardID, key string) func(*wire.Error) {
	foreign := len(s.stmt.snap.ForeignOf(s.cluster.Snapshot(), shard)) > 0
	return func(e *wire.Error) {
		e.Position = 0
		if foreign && e.Code == wire.CodeUniqueViolation && !slices.Contains(keyColumns(e.Detail), key) {
			e.Code, e.Hint = wire.CodeSerializationFailure, "Key ranges have moved, and the other row may be a copy that is not removed yet. Run the transaction again when the move has ended (shardctl finish)."
		}
	}
}

// keyColumns gives the columns in a detail of PostgreSQL such as "Key (a, b)=(1, 2) already exists."
func keyColumns(detail string) []string {
	_, list, _ := strings.Cut(detail, "(")
	list, _, _ = strings.Cut(list, ")=(")
	columns := strings.Split(list, ", ")
	for i, c := range columns {
		columns[i] = strings.ReplaceAll(strings.Trim(c, `"`), `""`, `"`)
	}
	return columns
}

// hindrancesSQL finds what may make INSERT and DELETE of a row differ from an UPDATE of its shard key: the table's
// foreign keys, row level security, and child tables. For a foreign key the last column names the column of the other
// table that corresponds to the shard key. $1 is the table, $2 its shard key.
const hindrancesSQL = `WITH t AS (SELECT $1::pg_catalog.regclass::pg_catalog.oid AS root),
	tree AS (SELECT root AS id FROM t UNION SELECT relid FROM t, pg_catalog.pg_partition_tree(root))
SELECT CASE WHEN out THEN 'to' WHEN c.confupdtype IN ('a', 'r') AND c.confdeltype IN ('a', 'r') THEN 'from' ELSE 'acting' END, c.conname, n.nspname, o.relname,
	(SELECT far.attname FROM ROWS FROM (pg_catalog.unnest(c.conkey), pg_catalog.unnest(c.confkey)) AS k(l, r)
		JOIN pg_catalog.pg_attribute near ON near.attrelid = CASE WHEN out THEN c.conrelid ELSE c.confrelid END AND near.attnum = CASE WHEN out THEN l ELSE r END
		JOIN pg_catalog.pg_attribute far ON far.attrelid = o.oid AND far.attnum = CASE WHEN out THEN r ELSE l END
		WHERE near.attname = $2)
FROM pg_catalog.pg_constraint c
	CROSS JOIN LATERAL (VALUES (true), (false)) AS way(out)
	JOIN pg_catalog.pg_class o ON o.oid = CASE WHEN out THEN c.confrelid ELSE c.conrelid END
	JOIN pg_catalog.pg_namespace n ON n.oid = o.relnamespace
WHERE c.contype = 'f' AND c.conparentid = 0 AND n.nspname <> '` + topology.IndexSchema + `' AND CASE WHEN out THEN c.conrelid ELSE c.confrelid END IN (SELECT id FROM tree)
UNION ALL SELECT 'row level security', '', '', '', '' FROM t WHERE pg_catalog.row_security_active(root)
UNION ALL SELECT 'child tables', '', '', '', '' FROM t WHERE EXISTS (SELECT FROM pg_catalog.pg_inherits i, pg_catalog.pg_class p WHERE i.inhparent = p.oid AND p.oid = root AND p.relkind = 'r')`

// checkMovable gives an error if moving rows of a table to another shard may have another effect than an UPDATE on a single
// PostgreSQL server.
func (s *writer) checkMovable(l *lane, table *topology.Table) error {
	refuse := func(why string) error {
		return wire.Errorf(wire.CodeFeatureNotSupported, "a row of \"%s\" cannot change its shard: %s", table.Name, why).
			WithHint("Delete the row and insert it with its new key.")
	}
	if table.Triggers {
		return refuse("the table has triggers or rules for what happens to it")
	}
	if err := s.checkGuests(l, table); err != nil {
		return err
	}
	name := quoteIdentifier(table.Schema) + "." + quoteIdentifier(table.Name)
	bind, err := (&wire.Bind{}).With(nil, nil, [][]byte{[]byte(name), []byte(table.KeyColumn())}, plainResult)
	if err != nil {
		return err
	}
	s.answers.ask(l, &backend.Statement{SQL: hindrancesSQL, Types: []byte{0, 0, 0, wire.OIDText, 0, 0, 0, wire.OIDText}}, bind)
	if err := s.answers.receive(l); err != nil {
		return err
	}
	for _, row := range l.rows {
		kind, key, column := row[0], row[1], row[4]
		other := s.stmt.snap.Schema.Tables[topology.TableName{Schema: row[2], Name: row[3]}]
		together := other != nil && other.Kind == topology.Sharded && column == other.KeyColumn()
		switch {
		case key == "":
			return refuse("the table has " + kind)
		case kind == "to" && (together || other != nil && other.Kind == topology.Reference || liveWith(table, other)), kind == "from" && together,
			kind != "to" && liveWith(other, table):
		default:
			return refuse("foreign key \"" + key + "\" might not hold or act there")
		}
	}
	return nil
}
