package main

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/topology"
)

const constraintsBegin = "<!-- written by bench/schema -constraints: begin -->"

// size says how large the cluster and its tables are.
type size struct{ shards, copied, people, projects int }

func sizeOf(shards, copied int) size { return size{shards, copied, 100 + copied/10, 1 + copied/1000} }

// constraintTables come in pairs that differ by one constraint. Its arguments are the numbers of people and of projects. Project n belongs to user n, and has a
// track and a like, so that it is known.
const constraintTables = `
	CREATE TABLE users (id bigserial PRIMARY KEY, email text UNIQUE, n int);
	CREATE TABLE people (user_id bigserial PRIMARY KEY, email text, n int);
	CREATE INDEX ON people (email);
	CREATE TABLE projects (id bigint PRIMARY KEY, user_id bigint NOT NULL);
	CREATE TABLE notes (user_id bigint, project_id bigint);
	CREATE TABLE likes (user_id bigint, project_id bigint REFERENCES projects);
	CREATE TABLE tracks (project_id bigint NOT NULL REFERENCES projects ON DELETE CASCADE, n bigint);
	CREATE TABLE copied_unique (user_id bigint PRIMARY KEY, email text UNIQUE);
	CREATE TABLE copied (user_id bigint PRIMARY KEY, email text);
	CREATE INDEX ON copied (email);
	INSERT INTO users (email) SELECT 'u' || i FROM generate_series(1, %[1]d) i;
	INSERT INTO people (email) SELECT 'u' || i FROM generate_series(1, %[1]d) i;
	INSERT INTO projects SELECT i, i FROM generate_series(1, %[2]d) i;
	INSERT INTO likes SELECT i + 1, i FROM generate_series(1, %[2]d) i;
	INSERT INTO tracks SELECT i, 0 FROM generate_series(1, %[2]d) i;
	ANALYZE users, people, projects`

// work is one transaction. round counts from 0.
type work func(ctx context.Context, conn *pgconn.PgConn, round int) error

// comparison is work with a constraint, and the work that it is compared with.
type comparison struct {
	what, with string
	work, base work
	bulk       bool // it takes seconds: three rounds
}

// statements is work of simple queries. In them, $u stands for a user, $o for a user of another shard, $p for a project, and $r for the round.
func (s size) statements(list ...string) work {
	ranges := topology.EqualRanges(s.shards)
	owner := func(key int) int {
		return slices.IndexFunc(ranges, func(r topology.KeyRange) bool { return topology.HashInt(int64(key)) <= r.End-1 })
	}
	return func(ctx context.Context, conn *pgconn.PgConn, round int) error {
		random := rand.New(rand.NewPCG(1, uint64(round)))
		user := 1 + random.IntN(s.people)
		other := user
		for owner(other) == owner(user) {
			other = 1 + random.IntN(s.people)
		}
		values := strings.NewReplacer("$u", fmt.Sprint(user), "$o", fmt.Sprint(other), "$p", fmt.Sprint(1+random.IntN(s.projects)), "$r", fmt.Sprint(round))
		for _, sql := range list {
			if err := exec(ctx, conn, values.Replace(sql)); err != nil {
				return err
			}
		}
		return nil
	}
}

// copying is work that empties a table and copies rows into it.
func copying(table string, rows int) work {
	var data []byte
	for i := range rows {
		data = fmt.Appendf(data, "%d\tuser%d@example.com\n", i, i)
	}
	return func(ctx context.Context, conn *pgconn.PgConn, _ int) error {
		if err := exec(ctx, conn, "TRUNCATE "+table); err != nil {
			return err
		}
		_, err := conn.CopyFrom(ctx, bytes.NewReader(data), "COPY "+table+" FROM STDIN")
		return err
	}
}

func (s size) comparisons() []comparison {
	sql, people, copied := s.statements, s.people, s.copied
	const note, like, track = "INSERT INTO notes VALUES ($u, $p)", "INSERT INTO likes VALUES ($u, $p)", "INSERT INTO tracks VALUES ($p, $r)"
	const own, read = "INSERT INTO notes VALUES ($p, $r)", "SELECT n FROM people WHERE user_id = $p" // on the shard of the track
	return []comparison{
		{
			what: "a sign-up: `INSERT INTO users (email)`", with: "a transaction that updates rows of two shards",
			work: sql("INSERT INTO users (email) VALUES ('new$r')"),
			base: sql("BEGIN", "UPDATE people SET n = 1 WHERE user_id = $u", "UPDATE people SET n = 1 WHERE user_id = $o", "COMMIT"),
		},
		{
			what: "`SELECT … WHERE email = …`", with: "`WHERE id = …`", work: sql("SELECT * FROM users WHERE email = 'u$u'"),
			base: sql("SELECT * FROM users WHERE id = $u"),
		},
		{
			what: "`UPDATE` of another column", with: "no unique column", work: sql("UPDATE users SET n = $r WHERE id = $u"),
			base: sql("UPDATE people SET n = $r WHERE user_id = $u"),
		},
		{
			what: fmt.Sprintf("the same for %d rows", people), with: "no unique column", bulk: true,
			work: sql(fmt.Sprintf("UPDATE users SET n = $r WHERE id <= %d", people)), base: sql("UPDATE people SET n = $r"),
		},
		{
			what: fmt.Sprintf("`COPY` of %d rows", copied), with: "no unique column", work: copying("copied_unique", copied),
			base: copying("copied", copied), bulk: true,
		},
		{what: "`INSERT` of a child row with a known parent", with: "no foreign key", work: sql(track), base: sql(own)},
		{what: "the same within a transaction", with: "no foreign key", work: sql("BEGIN", track, "COMMIT"), base: sql("BEGIN", own, "COMMIT")},
		{
			what: "the same after a read on its shard", with: "no foreign key", work: sql("BEGIN", read, track, "COMMIT"),
			base: sql("BEGIN", read, own, "COMMIT"),
		},
		{what: "`INSERT` of a row that refers to a known row of another shard", with: "no foreign key", work: sql(like), base: sql(note)},
		{what: "the same within a transaction", with: "no foreign key", work: sql("BEGIN", like, "COMMIT"), base: sql("BEGIN", note, "COMMIT")},
	}
}

// measureConstraints gives the table of what unique values and foreign keys cost. conns lead to the plain server and to the proxy.
func measureConstraints(ctx context.Context, conns []*pgconn.PgConn, s size, rounds int) (string, error) {
	for _, conn := range conns {
		for sql := range strings.SplitSeq(fmt.Sprintf(constraintTables, s.people, s.projects), ";") {
			if err := exec(ctx, conn, sql); err != nil {
				return "", err
			}
		}
	}
	var table strings.Builder
	fmt.Fprintf(&table, "| median ms, one client | compared with | one PostgreSQL | %d shards |\n|---|---|---|---|\n", s.shards)
	for _, c := range s.comparisons() {
		n := rounds
		if c.bulk {
			n = min(n, 3)
		}
		fmt.Fprintf(&table, "| %s | %s |", c.what, c.with)
		for _, conn := range conns {
			var times [2][]time.Duration
			for round := range n {
				for i := range times {
					i = (i + round) % 2 // neither always finds the servers awake
					began := time.Now()
					if err := []work{c.work, c.base}[i](ctx, conn, round); err != nil {
						return "", err
					}
					times[i] = append(times[i], time.Since(began))
				}
			}
			own, base := ms(median(times[0])), ms(median(times[1]))
			fmt.Fprintf(&table, " %.2f / %.2f = %.2f × |", own, base, own/base)
		}
		table.WriteString("\n")
	}
	return table.String(), nil
}
