package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"shardproxy/proxy/backend"
)

// Drawn is what a sequence has given.
type Drawn struct {
	// Numbers has what was asked for, rounded up to whole blocks of the sequence's CACHE. It has fewer if the sequence has reached its limit.
	Numbers []int64
	// Version changes whenever PostgreSQL's sessions forget their blocks: with ALTER SEQUENCE, RESTART, a new sequence of that name, and another server.
	// It may be "" for a sequence without CACHE.
	Version string

	cache            int
	cycles, descends bool
}

// blockMax bounds a block, because the server calls nextval for each of its numbers. That leaves the backend's own cache empty.
const blockMax = 10_000

// drawSQL draws from the sequences $1: for each, $3 requests of $2 numbers. With $4 it waits for no lock.
//
// An error would lose the numbers that were drawn before it. So the query locks all sequences before it draws, leaves out those that are missing or
// forbidden, and stops at a sequence's limit. It reads no table, because its snapshot is older than its locks. The sub-queries around the parameters
// make the server keep one plan. Each operator has operands of exactly its types, so that no operator of a user fits better.
var drawSQL = `WITH wanted AS MATERIALIZED (
	SELECT at, s, numbers, times
	FROM ROWS FROM (pg_catalog.unnest((SELECT $1::pg_catalog.text[])), pg_catalog.unnest((SELECT $2::bigint[])), pg_catalog.unnest((SELECT $3::bigint[])))
		WITH ORDINALITY AS w(name, numbers, times, at), pg_catalog.to_regclass(name) AS s
	WHERE pg_catalog.has_sequence_privilege(s, 'USAGE'))
SELECT at, pg_catalog.concat_ws(' ', s::pg_catalog.oid, pg_catalog.pg_relation_filenode(s), ` +
	`EXTRACT(epoch FROM pg_catalog.pg_postmaster_start_time())), cache_size,
	CASE WHEN first IS NOT NULL THEN pg_catalog.array_prepend(first, ARRAY(SELECT pg_catalog.nextval(s) FROM pg_catalog.generate_series(2::bigint,
		LEAST(times * size * ((numbers + size - 1) / size), 1.0 + pg_catalog.div(bound - first::numeric, increment))::bigint))) END,
	cycle_option, increment < 0
FROM (
	SELECT *, CASE WHEN numbers > 0 AND (cycle_option OR pg_catalog.div(bound - pg_catalog.pg_sequence_last_value(s)::numeric, increment) IS DISTINCT FROM 0.0)
		THEN pg_catalog.nextval(s) END AS first
	FROM (SELECT *, LEAST(cache_size, ` + strconv.Itoa(blockMax) +
	`) AS size, CASE WHEN increment > 0 THEN maximum_value ELSE minimum_value END::numeric AS bound
		FROM wanted, pg_catalog.pg_sequence_parameters(s)) AS p
	WHERE (SELECT pg_catalog.count(pg_catalog.pg_sequence_last_value(s)) FROM wanted WHERE (SELECT CASE WHEN $4 THEN ` + impatient +
	` ELSE '' END) IS NOT NULL) >= 0
	OFFSET 0) AS drawn`

// impatient makes the rest of a statement fail with 55P03 where it would wait for a lock.
const impatient = "pg_catalog.set_config('lock_timeout', '1', true)"

var (
	drawStatement = &backend.Statement{Name: backend.StatementPrefix + "nextvals", SQL: drawSQL}

	// drawOneStatement is for a client that works alone: it takes half the time of drawSQL. It draws nothing from a sequence with CACHE.
	drawOneStatement = &backend.Statement{
		Name: backend.StatementPrefix + "nextval",
		SQL: "SELECT " + impatient + ", pg_catalog.nextval($1::pg_catalog.regclass)" +
			" WHERE (pg_catalog.pg_sequence_parameters($1::pg_catalog.regclass)).cache_size = 1",
	}
)

// DrawSQL returns the query by which a session asks for count numbers itself. It gives no row if the sequence is missing, or if the role lacks USAGE.
func DrawSQL(sequence string, count int) string {
	return strings.NewReplacer("$1", "ARRAY["+backend.Literal(sequence)+"]", "$2", "ARRAY["+strconv.Itoa(count)+"]", "$3", "ARRAY[1]", "$4", "false").
		Replace(drawSQL)
}

// ParseDrawn reads a row of DrawSQL.
func ParseDrawn(row []string) (*Drawn, error) {
	cache, err := strconv.Atoi(row[2])
	if err != nil {
		return nil, err
	}
	d := &Drawn{Version: row[1], cache: cache, cycles: row[4] == "t", descends: row[5] == "t"}
	for text := range strings.FieldsFuncSeq(row[3], func(c rune) bool { return c == '{' || c == ',' || c == '}' }) {
		number, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return nil, err
		}
		d.Numbers = append(d.Numbers, number)
	}
	return d, nil
}

var errNoPrimary = errors.New("the first shard has no primary")

// onFirstShard runs f with a connection to the primary of the first shard.
func (n *Numbers) onFirstShard(ctx context.Context, as Drawer, f func(*backend.Conn) error) error {
	first := &n.inForce.Load().Shards[0]
	if !n.watch.Shard(first).View().Primary.Up() {
		return errNoPrimary
	}
	return n.service.OnAs(ctx, as.User, first, f)
}

// draw sets NumberRequest.Drawn for the requests that the first shard can answer.
func (n *Numbers) draw(ctx context.Context, as Drawer, batch []*NumberRequest) error {
	if len(batch) == 0 {
		return nil
	}
	return n.onFirstShard(ctx, as, func(c *backend.Conn) error {
		if r := batch[0]; len(batch) == 1 && r.count == 1 && !n.hasCache(r.of) {
			if err := n.drawOne(ctx, c, r); err != nil || r.Drawn != nil {
				return err
			}
		}
		return n.drawAll(ctx, c, as, batch)
	})
}

// prepare prepares a statement, unless the backend has it.
func prepare(ctx context.Context, c *backend.Conn, st *backend.Statement) error {
	if c.Has(st) {
		return nil
	}
	_, err := c.Rows(ctx, "PREPARE "+st.Name+" AS "+st.SQL)
	if err != nil {
		return err
	}
	if evicted := c.Hold(st); evicted != "" {
		_, err = c.Rows(ctx, "DEALLOCATE "+evicted)
	}
	return err
}

// execute runs a prepared statement in one Query with the Drawer.Preamble.
func execute(ctx context.Context, c *backend.Conn, as Drawer, st *backend.Statement, arguments string) ([][]string, error) {
	if err := prepare(ctx, c, st); err != nil {
		return nil, err
	}
	return c.Rows(ctx, as.Preamble+"EXECUTE "+st.Name+"("+arguments+")")
}

// drawOne runs drawOneStatement for a request.
func (n *Numbers) drawOne(ctx context.Context, c *backend.Conn, r *NumberRequest) (err error) {
	n.stats.NumberStatements.Add(1)
	var rows [][]string
	if r.of.Preamble != "" {
		rows, err = execute(ctx, c, r.of.Drawer, drawOneStatement, backend.Literal(r.of.sequence))
	} else if err = prepare(ctx, c, drawOneStatement); err == nil { // Bind costs the server less than EXECUTE
		rows, err = c.RowsByName(ctx, drawOneStatement.Name, r.of.sequence)
	}
	if err != nil || len(rows) == 0 {
		return err
	}
	number, err := strconv.ParseInt(rows[0][1], 10, 64)
	if err == nil {
		r.Drawn = &Drawn{Numbers: []int64{number}}
	}
	return err
}

// drawAll runs drawSQL for a batch.
func (n *Numbers) drawAll(ctx context.Context, c *backend.Conn, as Drawer, batch []*NumberRequest) error {
	groups := groupRequests(batch)
	var names, counts, times []string
	for _, group := range groups {
		names = append(names, backend.Literal(group[0].of.sequence))
		counts, times = append(counts, strconv.Itoa(group[0].count)), append(times, strconv.Itoa(len(group)))
	}
	lease := n.newLease(time.Now())
	n.stats.NumberStatements.Add(1)
	rows, err := execute(ctx, c, as, drawStatement,
		fmt.Sprintf("ARRAY[%s], '{%s}', '{%s}', true", strings.Join(names, ", "), strings.Join(counts, ","), strings.Join(times, ",")))
	if err != nil {
		return err
	}
	leftOver := false
	for _, row := range rows {
		at, err := strconv.Atoi(row[0])
		if err != nil {
			return err
		}
		all, err := ParseDrawn(row)
		if err != nil {
			return err
		}
		all.divide(groups[at-1])
		n.noteLease(groups[at-1][0].of, all, lease)
		leftOver = leftOver || all.cache > blockMax
	}
	if leftOver { // the backend would give the rest of its block later, whatever setval has done meanwhile
		_, err := c.Rows(ctx, "DISCARD SEQUENCES")
		c.Broken = c.Broken || err != nil
	}
	return nil
}

// groupRequests puts the requests for the same count of the same sequence together.
func groupRequests(batch []*NumberRequest) (groups [][]*NumberRequest) {
	for _, r := range batch {
		at := slices.IndexFunc(groups, func(g []*NumberRequest) bool { return g[0].count == r.count && g[0].of.sequence == r.of.sequence })
		if at < 0 {
			at, groups = len(groups), append(groups, nil)
		}
		groups[at] = append(groups[at], r)
	}
	return groups
}

// divide gives each request of a group its part of the numbers. At the limit of the sequence the last requests get no answer.
func (d *Drawn) divide(group []*NumberRequest) {
	size, left := min(d.cache, blockMax), d.Numbers
	for _, r := range group {
		part := min((r.count+size-1)/size*size, len(left))
		if part > 0 || r.count == 0 {
			r.Drawn = new(*d)
			r.Drawn.Numbers, left = left[:part:part], left[part:]
		}
	}
}

// awaitUnlocked waits until no other transaction keeps a role from drawing from a sequence.
func (n *Numbers) awaitUnlocked(ctx context.Context, of sequenceAs) error {
	select {
	case n.lockWaits <- struct{}{}:
		defer func() { <-n.lockWaits }()
	case <-ctx.Done():
		return ctx.Err()
	}
	return n.onFirstShard(ctx, of.Drawer, func(c *backend.Conn) error {
		_, err := c.Rows(ctx, of.Preamble+"SELECT pg_catalog.pg_sequence_last_value("+backend.Literal(of.sequence)+")")
		if ctx.Err() != nil {
			backend.CancelAll(context.WithoutCancel(ctx), []*backend.Conn{c})
			c.Broken = true
		}
		return err
	})
}
