package define

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"shardproxy/proxy/rowbuf"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/shard/marker"
	"shardproxy/topology"
	"shardproxy/wire"
)

const (
	sendStep  = 1000            // how many rows of a shard are copied at a time
	sendNotes = 2 * time.Second // how often the client gets a notice of the progress
)

// moveRows brings the rows of a table to the shards on which next, the table with its new placement, has them. scattered says that each row is on one shard
// only; else every shard has all rows. count is the number of rows: if it is another one afterwards, the transaction fails.
func (s *change) moveRows(ctx context.Context, next *topology.Table, scattered bool, count int64) error {
	if count == 0 || !scattered && next.Kind.Replicated() {
		return nil
	}
	awake, err := s.quietTriggers(next)
	if err != nil {
		return err
	}
	if scattered {
		if err := s.Progress("\"" + next.Name + "\": each shard gets its rows"); err != nil {
			return err
		}
		if err := s.broadcastRows(ctx, next); err != nil {
			return err
		}
	}
	if err := s.keepOwned(next); err != nil {
		return err
	}
	if err := s.OnShards(awake...); err != nil {
		return err
	}
	counts, err := s.countRows([]*topology.Table{next})
	switch {
	case err != nil || counts[0] == count:
		return err
	case next.Settled && counts[0] < count:
		return wire.Errorf(wire.CodeForeignKeyViolation, "%d rows of \"%s\" refer by \"%s\" to a row that is not there",
			count-counts[0], next.Name, next.KeyColumn()).
			WithHint("Nothing was changed. Delete these rows, or add their parents.")
	}
	return wire.Errorf(wire.CodeInternalError, "table \"%s\" would have %d rows at its new place, and has %d", next.Name, counts[0], count).
		WithHint("Nothing was changed. Run shardctl verify.")
}

// countRows returns the number of rows for each of some tables. The copies of a reference table count once, and must agree.
func (s *change) countRows(tables []*topology.Table) ([]int64, error) {
	list := make([]string, len(tables))
	for i, t := range tables {
		list[i] = "(SELECT pg_catalog.count(*) FROM " + t.SQL() + ")"
	}
	answers, err := s.QueryAll("SELECT " + strings.Join(list, ", "))
	if err != nil {
		return nil, err
	}
	counts := make([]int64, len(tables))
	for shard, rows := range answers {
		for i, t := range tables {
			n, err := strconv.ParseInt(rows[0][i], 10, 64)
			switch {
			case err != nil:
				return nil, err
			case !t.Kind.Replicated():
				counts[i] += n
			case shard > 0 && n != counts[i]:
				return nil, wire.Errorf(wire.CodeInternalError, "one shard has %d rows of the reference table \"%s\", and another one %d",
					counts[i], t.Name, n).
					WithHint("Nothing was changed. Run shardctl verify.")
			default:
				counts[i] = n
			}
		}
	}
	return counts, nil
}

// broadcastRows copies each row of a table from its one shard to the other shards that the placement of t requires. The transaction has locked the table.
func (s *change) broadcastRows(ctx context.Context, t *topology.Table) error {
	if err := s.InvolveAll(ctx); err != nil {
		return err
	}
	shards, schema := s.Shards(), s.current()
	if err := s.CheckRoundTrips(); err != nil {
		return err
	}
	const cursor = "shardproxy_rows"
	// The proxy's triggers need not fire.
	err := s.OnShards(marker.Hide.Before(schema) + "SET LOCAL " + fence.MoveSetting + " = 'copy'; DECLARE " + cursor + " NO SCROLL CURSOR FOR " +
		globalindex.LeavingRows(schema, t, s.State().Map.Shards[0].Name))
	if err != nil {
		return err
	}
	insert, fetch := s.State().Cluster.Schema.Statement(globalindex.InsertArriving(schema, t)), "FETCH "+strconv.Itoa(sendStep)+" FROM "+cursor
	copied, noted := 0, time.Now()
	for _, from := range shards {
		for more := true; more; {
			bounds := s.State().Bounds
			rows := rowbuf.Buffer{Bounds: &bounds, Gives: "rows of \"" + t.Name + "\", which other shards get"}
			if err := s.Collect(ctx, from, fetch, &rows); err != nil {
				return err
			}
			more, copied = rows.Rows == sendStep, copied+rows.Rows
			binds, err := s.routeRows(ctx, t, from, &rows)
			if err != nil {
				return err
			}
			if err := s.OnSome(insert, binds); err != nil {
				return err
			}
			if more && time.Since(noted) > sendNotes {
				noted = time.Now()
				if err := s.Progress(strconv.Itoa(copied) + " rows of \"" + t.Name + "\" are copied"); err != nil {
					return err
				}
			}
		}
	}
	return s.OnShards(marker.Show.Before(schema) + "CLOSE " + cursor + "; SET LOCAL " + fence.MoveSetting + " = ''")
}

// routeRows divides rows of globalindex.LeavingRows, which a shard has given, among the other shards. The result has the Bind message for each of these.
func (s *change) routeRows(ctx context.Context, t *topology.Table, from topology.ShardID, rows *rowbuf.Buffer) (map[topology.ShardID][]byte, error) {
	binds := make(map[topology.ShardID][]byte)
	if rows.Rows == 0 {
		return binds, nil
	}
	owners, err := s.ownersOf(ctx, t, rows)
	if err != nil {
		return nil, err
	}
	if owners == nil {
		bind, err := rows.Project(0, 1).Bind()
		for _, shard := range s.Shards() {
			if shard != from && (shard == 0 || !t.Kind.OnFirstShard()) {
				binds[shard] = bind
			}
		}
		return binds, err
	}
	parts, n := make(map[topology.ShardID]*rowbuf.Buffer), 0
	for row := range rows.All() {
		for _, shard := range owners[n] {
			if parts[shard] == nil {
				parts[shard] = new(rowbuf.Buffer)
			}
			parts[shard].Append(row[0])
		}
		n++
	}
	delete(parts, from)
	for shard, part := range parts {
		if binds[shard], err = part.Bind(); err != nil {
			return nil, err
		}
	}
	return binds, nil
}

// ownersOf returns the shards for each of some rows of globalindex.LeavingRows. A row of a child table has several if the keys of several parents have one
// hash: only the shard with its parent takes it. The result is nil if all rows go to the same shards, also if the parents cannot be looked up.
func (s *change) ownersOf(ctx context.Context, t *topology.Table, rows *rowbuf.Buffer) ([][]topology.ShardID, error) {
	if !t.Kind.ByKey() {
		return nil, nil
	}
	hashes := make([]topology.KeyHash, 0, rows.Rows)
	for row := range rows.All() {
		hash, err := strconv.ParseInt(string(row[1][4:]), 10, 64)
		if err != nil {
			return nil, err
		}
		hashes = append(hashes, topology.FromSigned(hash))
	}
	locator, schema := new(topology.Locator), s.current()
	if t.Colocation != nil {
		if locator.Entries, locator.Of = []*topology.Table{schema.Finder(t)}, []*topology.Table{schema.Tables[t.Colocation.Table]}; locator.Entries[0] == nil {
			return nil, nil
		}
	}
	found, err := s.Locate(ctx, locator, hashes)
	if found == nil {
		return nil, err
	}
	owners, ranges := make([][]topology.ShardID, len(found)), s.State().Map
	for i, keys := range found {
		for _, key := range keys {
			if shard := ranges.Owner(key); !slices.Contains(owners[i], shard) {
				owners[i] = append(owners[i], shard)
			}
		}
	}
	return owners, nil
}

// keepOwned has each shard delete the rows of a table that it does not own.
func (s *change) keepOwned(t *topology.Table) error {
	if t.Kind.Replicated() {
		return nil
	}
	if err := s.Progress("\"" + t.Name + "\": each shard keeps only its own rows"); err != nil {
		return err
	}
	return s.OnShards(globalindex.DeleteLeft(s.current(), t, s.State().Map.Shards[0].Name))
}

// quietTriggers keeps the triggers and rules of users from firing for rows that only change their placement. The result is the SQL that enables them again.
func (s *change) quietTriggers(t *topology.Table) (awake []string, err error) {
	if !t.Triggers {
		return nil, nil
	}
	return s.switchOff(`SELECT pg_catalog.format('ALTER TABLE ONLY %s DISABLE %s %I', o.rel::pg_catalog.regclass, o.kind, o.name),
			pg_catalog.format('ALTER TABLE ONLY %s ENABLE %s %s %I', o.rel::pg_catalog.regclass, CASE o.state` +
		` WHEN 'A' THEN 'ALWAYS' WHEN 'R' THEN 'REPLICA' END, o.kind, o.name)
		FROM (SELECT t.tgrelid, 'TRIGGER', t.tgname, t.tgenabled FROM pg_catalog.pg_trigger t JOIN pg_catalog.pg_proc p ON p.oid = t.tgfoid
			WHERE (NOT t.tgisinternal OR t.tgparentid <> 0) AND p.pronamespace::pg_catalog.regnamespace::text NOT IN ('shardproxy', '` +
		topology.IndexSchema + `', '` + topology.PlaceSchema + `')
			AND NOT EXISTS (SELECT FROM pg_catalog.pg_constraint k WHERE k.oid = t.tgconstraint AND k.contype <> 't')
			UNION ALL SELECT r.ev_class, 'RULE', r.rulename, r.ev_enabled FROM pg_catalog.pg_rewrite r) o(rel, kind, name, state)
		WHERE o.state <> 'D' AND o.rel IN (` + regclasses(s.current().WithParts(t)) + `)`)
}

// showAllRows lets the owner of some tables see all their rows, although the tables force row level security. Where a policy would still hide a row, the
// statement fails instead. The result is the SQL that takes this back.
func (s *change) showAllRows(tables []*topology.Table) (hide []string, err error) {
	tables = slices.DeleteFunc(slices.Clone(tables), func(t *topology.Table) bool { return !t.Policies })
	if len(tables) == 0 {
		return nil, nil
	}
	return s.switchOff(`SELECT 'SET LOCAL row_security = off', 'SET LOCAL row_security = ' || pg_catalog.current_setting('row_security')
		UNION ALL SELECT pg_catalog.format('ALTER TABLE %s NO FORCE ROW LEVEL SECURITY', oid::pg_catalog.regclass), ` +
		`pg_catalog.format('ALTER TABLE %s FORCE ROW LEVEL SECURITY', oid::pg_catalog.regclass)
		FROM pg_catalog.pg_class WHERE oid IN (` + regclasses(tables) +
		`) AND pg_catalog.row_security_active(oid) AND pg_catalog.pg_has_role(relowner, 'USAGE')`)
}

// switchOff runs the statements in the first column of a query on all shards, and returns those in the second column.
func (s *change) switchOff(query string) (on []string, err error) {
	rows, err := s.QueryFirst(query)
	if err != nil {
		return nil, err
	}
	var off []string
	for _, row := range rows {
		off, on = append(off, row[0]), append(on, row[1])
	}
	return on, s.OnShards(off...)
}

// regclasses returns tables as a list of constants in SQL.
func regclasses(tables []*topology.Table) string {
	list := make([]string, len(tables))
	for i, t := range tables {
		list[i] = topology.Literal(t.SQL()) + "::pg_catalog.regclass"
	}
	return strings.Join(list, ", ")
}
