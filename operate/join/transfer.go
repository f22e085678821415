package join

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/fingerprint"
)

// transfer commits on the second shard what only the first one has. It leaves a transaction open on the first shard, whose locks keep all that from changing.
func (h *handover) transfer(ctx context.Context) error {
	begin := fmt.Sprintf("BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = %d; ", 2*topology.JoinTime.Milliseconds())
	tables := slices.Clone(h.tables)
	for name, columns := range fence.JournalTables() {
		tables = append(tables, &table{TableName: name, from: name.SQL(), columns: columns})
	}
	for _, t := range tables {
		begin += "LOCK TABLE " + t.from + " IN EXCLUSIVE MODE; "
	}
	if _, err := h.old.query(ctx, begin+h.asReplica+fingerprint.StableTexts); err != nil {
		return err
	}
	if err := h.beginEmpty(ctx, tables[len(h.tables):]...); err != nil {
		return err
	}
	if err := h.createUnshared(ctx); err != nil {
		return err
	}
	for _, t := range tables {
		if err := h.copyRows(ctx, t, ""); err != nil {
			return fmt.Errorf("table %v: %w", t.TableName, err)
		}
	}
	enable, err := h.old.column(ctx,
		`SELECT format('ALTER EVENT TRIGGER %I ENABLE %s;', evtname, CASE evtenabled WHEN 'A' THEN 'ALWAYS' WHEN 'R' THEN 'REPLICA' END)
		FROM pg_event_trigger e WHERE evtenabled <> 'D' AND pg_has_role(evtowner, 'USAGE') AND `+topology.OnlyNotifiesSQL)
	if err != nil {
		return err
	}
	set, err := h.takeSequences(ctx)
	if err == nil {
		_, err = h.new.query(ctx, strings.Join(enable, "")+set+"SET LOCAL synchronous_commit = on; COMMIT")
	}
	if err != nil {
		return err
	}
	return h.old.Ping(ctx) // it still has the locks
}

// beginEmpty begins a transaction on the second shard that removes what an earlier attempt has left, and the rows of further tables.
func (h *handover) beginEmpty(ctx context.Context, further ...*table) error {
	sql, unshared := "BEGIN ISOLATION LEVEL READ COMMITTED; "+h.asReplica, h.schema.Unshared()
	for _, name := range unshared {
		sql += "DROP TABLE IF EXISTS " + name.SQL() + " CASCADE; "
	}
	_, err := h.new.query(ctx, sql+fingerprint.StableTexts)
	for _, t := range slices.Concat(h.tables, further) {
		if err == nil && !slices.Contains(unshared, t.TableName) {
			_, err = t.clear(ctx, h.new, "")
		}
	}
	return err
}

// psqlCommand matches the lines of a dump that are no SQL.
var psqlCommand = regexp.MustCompile(`(?m)^\\(un)?restrict \w+$`)

// createUnshared creates the tables that functions have made on the first shard alone.
func (h *handover) createUnshared(ctx context.Context) error {
	var args []string
	for _, name := range h.schema.Unshared() {
		args = append(args, "--table="+name.SQL())
	}
	if args == nil {
		return nil
	}
	version, err := h.new.number(ctx, "SHOW server_version_num")
	if err != nil {
		return err
	}
	h.major = int(version / 10_000)
	dir, err := h.Tools(h.major)
	if err != nil {
		return refuse(undefined, fmt.Sprintf("Install postgresql-client of version %d or newer there.", h.major), "pg_dump cannot be run by the proxy: %v", err)
	}
	sql, err := h.dump(ctx, dir, args...)
	if err != nil {
		return err
	}
	// PostgreSQL 14 has neither row filters nor lists of columns.
	publish, err := h.old.column(ctx, `SELECT format('ALTER PUBLICATION %I ADD TABLE ONLY %I.%I %s %s;', p.pubname, n.nspname, c.relname,
		(SELECT '(' || string_agg(quote_ident(attname), ', ') || ')' FROM pg_attribute WHERE attrelid = c.oid AND to_jsonb(r) -> 'prattrs' @> to_jsonb(attnum)),
		(SELECT 'WHERE (' || (to_jsonb(t) ->> 'rowfilter') || ')' FROM pg_publication_tables t`+
		` WHERE (t.pubname, t.schemaname, t.tablename) = (p.pubname, n.nspname, c.relname)))
		FROM pg_publication_rel r JOIN pg_publication p ON p.oid = r.prpubid JOIN pg_class c ON c.oid = r.prrelid JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE c.oid = ANY (`+h.unsharedSQL()+")")
	if err == nil {
		_, err = h.new.query(ctx, string(psqlCommand.ReplaceAll(sql, nil))+"\n; RESET search_path; "+strings.Join(publish, "")+fingerprint.StableTexts)
	}
	return err
}

// takeSequences returns the SQL that continues the sequences of the first shard, and uses them up there.
// ALTER SEQUENCE makes nextval wait, and makes setval a part of the transaction.
func (h *handover) takeSequences(ctx context.Context) (set string, err error) {
	steps, err := h.old.column(ctx,
		`SELECT format('ALTER SEQUENCE %1$s NO CYCLE; SELECT %1$L, last_value, is_called FROM %1$s; SELECT WHERE setval(%1$L, %2$s) IS NULL;',
		format('%I.%I', n.nspname, c.relname), CASE WHEN s.seqincrement > 0 THEN s.seqmax ELSE s.seqmin END)`+fromSequences)
	if err != nil || len(steps) == 0 {
		return "", err
	}
	rows, err := h.old.query(ctx, strings.Join(steps, ""))
	for _, row := range rows {
		set += fmt.Sprintf("SELECT setval(%s, %s, '%s');", topology.Literal(row[0]), row[1], row[2])
	}
	return set, err
}

// tidyUp follows a handover. Its failures are only reported as notes.
func (h *handover) tidyUp(ctx context.Context) {
	for _, t := range h.tables {
		if _, err := h.new.query(ctx, "ANALYZE "+t.TableName.SQL()); err != nil {
			h.note("run ANALYZE for the single tables: %v", oneLine(err))
			break
		}
	}
	if n, _ := h.old.number(ctx, "SELECT count(*) FROM pg_largeobject_metadata"); n > 0 {
		h.note("%d large objects stay in the database of shard %s", n, h.old.name)
	}
}
