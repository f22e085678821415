package place

import (
	"context"
	"strconv"
	"strings"

	"shardproxy/topology"
)

// readHiddenSQL makes the function through which the owner reads tables that force row level security on it. unforce lifts that for the time of the query, and
// is rolled back, so no other session sees it. The lock ends with that, too. As row_security is off, a policy that still held would be an error.
const readHiddenSQL = `CREATE FUNCTION ` + topology.PlaceSchema +
	`.read(anyelement, unforce text, query text) RETURNS SETOF anyelement LANGUAGE plpgsql SET row_security = off AS $read$
	BEGIN
		EXECUTE unforce;
		RETURN QUERY EXECUTE query;
		RAISE SQLSTATE 'SPRB1';
	EXCEPTION WHEN SQLSTATE 'SPRB1' THEN
		RETURN;
	END $read$`

// selectSQL is the beginning of a query for some columns of the rows t of the old table, as rowOf takes them.
func (p *pair) selectSQL(columns []string) string {
	return "SELECT " + keyOf("t.", p.Key) + ", " + names("t.", columns)
}

// hiddenSQL is selectSQL with from, the rest of the query, for one shard. It is "" if none of the tables that the query reads is Hidden.
func (p *pair) hiddenSQL(columns []string, from string, reads ...*pair) string {
	var unforce []string
	for _, t := range reads {
		if t.Hidden {
			unforce = append(unforce, force(t.name.SQL(), false))
		}
	}
	if unforce == nil {
		return ""
	}
	return p.selectSQL(columns) + " FROM " + topology.PlaceSchema + ".read(NULL::" + p.name.SQL() + ", " +
		topology.Literal(strings.Join(unforce, "; ")) + ", " + topology.Literal("SELECT t.*"+from) + ") t"
}

// shardsOf returns shards that together have each row of an old table once. While key ranges move, they may also have copies. These are logged when they are
// deleted, and the exchange does not begin before that.
func (r *run) shardsOf(p *pair) []string {
	if r.was.placement(p.name).Kind().Replicated() {
		return r.was.Shards[:1]
	}
	return r.was.Shards
}

// readOld returns some columns of rows t of an old table. from is the query from its FROM on, and reads has the tables in it, which are co-located.
func (r *run) readOld(ctx context.Context, p *pair, columns []string, from string, reads ...*pair) (rows []row, err error) {
	hidden := p.hiddenSQL(columns, from, reads...)
	if hidden == "" {
		return r.conn.collect(ctx, p.selectSQL(columns)+from)
	}
	for _, shard := range r.shardsOf(p) {
		some, err := r.conn.collect(ctx, onShard(shard, hidden))
		if err != nil {
			return nil, err
		}
		rows = append(rows, some...)
	}
	return rows, nil
}

// readAll calls take with all rows of an old table, some at a time.
func (r *run) readAll(ctx context.Context, reader conn, p *pair, take func([]row) error) error {
	from := " FROM " + p.name.SQL() + " t"
	if !p.Hidden {
		return reader.inBatches(ctx, p.selectSQL(p.Columns)+from, take)
	}
	key := names("t.", p.Key)
	for _, shard := range r.shardsOf(p) {
		for after := ""; ; { // each query locks the table on its shard, so it must be short
			var rows []row
			sql := p.hiddenSQL(p.Columns, from+after+" ORDER BY "+key+" LIMIT "+strconv.Itoa(batchRows), p)
			err := patiently(ctx, exchangePatience, func() (err error) {
				rows, err = reader.collect(ctx, onShard(shard, sql))
				return err
			})
			if err == nil && len(rows) > 0 {
				err = take(rows)
			}
			if err != nil {
				return err
			}
			if len(rows) < batchRows {
				break
			}
			after = " WHERE (" + key + ") > " + rows[len(rows)-1].key
		}
	}
	return nil
}

// collect returns the rows of a query.
func (c conn) collect(ctx context.Context, sql string) (rows []row, err error) {
	err = c.each(ctx, sql, func(values [][]byte) error {
		rows = append(rows, rowOf(values))
		return nil
	})
	return rows, err
}

// inBatches calls take with the rows of a query, some at a time.
func (c conn) inBatches(ctx context.Context, sql string, take func([]row) error) error {
	var rows []row
	size := 0
	err := c.each(ctx, sql, func(values [][]byte) error {
		rows = append(rows, rowOf(values))
		if size += len(rows[len(rows)-1].line); len(rows) < batchRows && size < batchBytes {
			return nil
		}
		full := rows
		rows, size = nil, 0
		return take(full)
	})
	if err != nil || len(rows) == 0 {
		return err
	}
	return take(rows)
}
