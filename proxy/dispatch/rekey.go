package dispatch

import (
	"context"
	"encoding/binary"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// An UPDATE of the shard key can move rows to another shard (docs/decisions/0016-writes-in-several-steps.md).

// found holds the rows of one shard that match an UPDATE of the shard key.
type found struct {
	session.PulledRows
	lane   *session.Lane
	owners []topology.ShardID // the new shard of each row
	// The place (table and ctid) of each row that stays on the shard, or leaves it for another one.
	stays session.PulledRows
	leave map[topology.ShardID]*session.PulledRows
}

// rekey runs an UPDATE that may give rows a key of another shard. It reads and locks all matching rows. Rows whose new
// key belongs to another shard are inserted there. Then the rows that stay are updated, and at last the rows that left
// are deleted. In this order a new row violates the same unique constraints as on a single server that happens to write
// the new row first.
func (s *Writer) rekey(ctx context.Context, w *Finishing) error {
	r, refused := w.T.Rekey(w.SQL)
	if refused != nil {
		return refused
	}
	return s.inSteps(ctx, w, w.Shards, func() (string, error) { return s.moveRows(ctx, w, r, w.Shards[0]) })
}

// moveRows does the steps of rekey within the transaction, and gives the command tag. first is the first shard of the
// statement.
func (s *Writer) moveRows(ctx context.Context, w *Finishing, r *router.Rekey, first topology.ShardID) (string, error) {
	if err := s.describeOriginal(ctx, w, first); err != nil {
		return "", err
	}
	if err := s.several.checkPrivileges(w.First, w); err != nil {
		return "", err
	}
	defer s.Stmt.Deny(errMovingRights)()
	if r.Default != "" {
		rows, err := s.Answers.Run(w.First, r.Default)
		if err != nil {
			return "", err
		}
		for _, row := range rows {
			r.KeyDefault = row[0]
		}
	}
	sources, err := s.find(ctx, w, r)
	if err != nil {
		return "", err
	}
	if err := s.findOwners(ctx, r, sources); err != nil {
		return "", err
	}
	followers, err := s.followers(w.First, r.Table, sources)
	if err != nil {
		return "", err
	}
	if followers != nil {
		return s.cascade(ctx, w, r, sources, followers)
	}
	into := sortOut(sources)
	if len(into) > 0 {
		if err := s.checkMovable(w.First, r.Table); err != nil {
			return "", err
		}
		s.Stmt.Moves = true
	}
	if w.heads() {
		s.Client.Write(w.Answer)
	}
	return s.write(ctx, w, r, sources, into)
}

// find reads and locks the matching rows on all shards.
func (s *Writer) find(ctx context.Context, w *Finishing, r *router.Rekey) ([]*found, error) {
	client, _ := w.client()
	described := *client
	described.Types = w.params
	q, shards, err := s.finisher.planOwn(ctx, r.Read, &described)
	if err != nil {
		return nil, err
	}
	sources := make([]*found, 0, len(shards))
	for _, shard := range shards {
		read := Part{Shard: shard, SQL: r.Read}
		if len(shards) > 1 {
			if read, err = s.several.Owned(q.Template, read); err != nil {
				return nil, err
			}
		}
		p, err := s.finisher.ownPart(w, shard, r.Reading(read.SQL), nil, session.PlainResult)
		if err != nil {
			return nil, err
		}
		l, err := s.Backends.Lane(ctx, shard)
		if err != nil {
			return nil, err
		}
		if l != w.First { // Parse takes the table lock of an UPDATE. To take it only after the lock of a read could be a deadlock with DDL
			s.Answers.SendParse(l, &backend.Statement{SQL: w.SQL, Types: session.Portable(w.params)}, session.ParseHidden)
		}
		f := &found{lane: l, PulledRows: session.PulledRows{Bounds: &w.bounds}}
		sources = append(sources, f)
		if err := s.several.sendOwn(l, p, &f.PulledRows); err != nil {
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

// findOwners finds the new shard of each row.
func (s *Writer) findOwners(ctx context.Context, r *router.Rekey, sources []*found) error {
	args := &router.Args{Foreign: s.Parameters.Foreign, IgnoresHold: s.IgnoresHold, Entries: &s.Stmt.Entries}
	place := func() (unknown error) {
		for _, f := range sources {
			f.owners = f.owners[:0]
			if f.Rows == 0 {
				continue
			}
			keys := f.Columns[1]
			for range f.Rows {
				key := session.Element(&keys)
				to, refused := r.Owner(s.Stmt.Snap, key[4:], int32(binary.BigEndian.Uint32(key)) < 0, f.lane.Shard, args)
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
	return s.Planner.LookedUp(ctx, place)
}

// sortOut separates the rows that stay on their shard from those that leave it. The result has the rows that leave, by
// their new shard.
func sortOut(sources []*found) map[topology.ShardID]*session.PulledRows {
	into := map[topology.ShardID]*session.PulledRows{}
	for _, f := range sources {
		for _, to := range f.owners {
			row, _, table, at := session.Element(&f.Columns[0]), session.Element(&f.Columns[1]), session.Element(&f.Columns[2]), session.Element(&f.Columns[3])
			if to == f.lane.Shard {
				f.stays.Append(table, at)
				continue
			}
			if into[to] == nil {
				into[to] = &session.PulledRows{}
			}
			into[to].Append(row)
			if f.leave[to] == nil {
				if f.leave == nil {
					f.leave = map[topology.ShardID]*session.PulledRows{}
				}
				f.leave[to] = &session.PulledRows{}
			}
			f.leave[to].Append(table, at)
		}
		f.Columns = nil
	}
	return into
}

// write writes the rows: first it inserts those that change their shard, then it updates those that stay, and then it
// deletes those that have left.
func (s *Writer) write(ctx context.Context, w *Finishing, r *router.Rekey, sources []*found, into map[topology.ShardID]*session.PulledRows) (string, error) {
	_, formats := w.client()
	var inserts, updates, deletes []Part
	add := func(list *[]Part, shard topology.ShardID, n router.Numbered, rows *session.PulledRows, columns int, formats []byte) error {
		if rows.Rows == 0 {
			return nil
		}
		p, err := s.finisher.ownPart(w, shard, n, rows.Arrays(columns), formats)
		*list = append(*list, p)
		return err
	}
	for shard := range s.Stmt.Snap.Shards {
		id := topology.ShardID(shard)
		if rows := into[id]; rows != nil {
			if err := add(&inserts, id, r.Insert, rows, 1, formats); err != nil {
				return "", err
			}
			inserts[len(inserts)-1].Restore = s.restoreMoved(id, r.Table.KeyColumn())
		}
	}
	for _, f := range sources {
		if err := add(&updates, f.lane.Shard, r.Update, &f.stays, 2, formats); err != nil {
			return "", err
		}
		gone := session.PulledRows{Columns: make([][]byte, 2)}
		for _, places := range f.leave {
			gone.Rows += places.Rows
			for i := range gone.Columns {
				gone.Columns[i] = append(gone.Columns[i], places.Columns[i]...)
			}
		}
		if err := add(&deletes, f.lane.Shard, r.Delete, &gone, 2, session.PlainResult); err != nil {
			return "", err
		}
	}
	if len(inserts)+len(updates) == 0 && r.Table.Triggers { // triggers FOR EACH STATEMENT fire without a row, too
		p, err := s.finisher.ownPart(w, w.First.Shard, r.Update, new(session.PulledRows).Arrays(2), formats)
		if err != nil {
			return "", err
		}
		updates = append(updates, p)
	}
	sum := tagSum{verb: "UPDATE", counted: true}
	for i, parts := range [][]Part{inserts, updates, deletes} {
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
func (s *Writer) restoreMoved(shard topology.ShardID, key string) func(*wire.Error) {
	foreign := len(s.Stmt.Snap.ForeignOf(s.Cluster.Snapshot(), shard)) > 0
	return func(e *wire.Error) {
		e.Position = 0
		if foreign && e.Code == wire.CodeUniqueViolation && !slices.Contains(session.KeyColumns(e.Detail), key) {
			e.Code, e.Hint = wire.CodeSerializationFailure, "Key ranges have moved, and the other row may be a copy that is not removed yet. Run the transaction again when the move has ended (shardctl finish)."
		}
	}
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
func (s *Writer) checkMovable(l *session.Lane, table *topology.Table) error {
	refuse := func(why string) error {
		return wire.Errorf(wire.CodeFeatureNotSupported, "a row of \"%s\" cannot change its shard: %s", table.Name, why).
			WithHint("Delete the row and insert it with its new key.")
	}
	if table.Triggers {
		return refuse("the table has triggers or rules for what happens to it")
	}
	if err := s.lockMoved(l, table, globalindex.Guests(s.Stmt.Snap.Schema, table)); err != nil {
		return err
	}
	if err := s.checkGuests(l, table); err != nil {
		return err
	}
	bind, err := (&wire.Bind{}).With(nil, nil, [][]byte{[]byte(table.SQL()), []byte(table.KeyColumn())}, session.PlainResult)
	if err != nil {
		return err
	}
	s.Answers.Ask(l, &backend.Statement{SQL: hindrancesSQL, Types: []byte{0, 0, 0, wire.OIDText, 0, 0, 0, wire.OIDText}}, bind)
	if err := s.Answers.Receive(l); err != nil {
		return err
	}
	for _, row := range l.Rows {
		kind, key, column := row[0], row[1], row[4]
		other := s.Stmt.Snap.Schema.Tables[topology.TableName{Schema: row[2], Name: row[3]}]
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
