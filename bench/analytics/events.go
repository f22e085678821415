package main

import (
	"bufio"
	"context"
	_ "embed" // for eventsQueries
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"time"
)

const (
	eventsAtScale1 = 2_000_000
	eventsPerUser  = 20
	eventsPerItem  = 100
	eventDays      = 30
	categories     = 24
)

// eventsQueries has a line "-- name" before each query.
//
//go:embed events.sql
var eventsQueries string

func eventsWorkloads() []workload {
	return []workload{{name: "events", shardKeys: map[string]string{"users": "id", "items": "creator_user_id", "events": "user_id"}}}
}

// generateEvents returns a month of a marketplace, on which users view, like and buy the items of other users.
func generateEvents(_ context.Context, scale float64) (dataSet, error) {
	m := marketplace{events: int(eventsAtScale1 * scale)}
	set := dataSet{
		name: "events", scale: scale,
		schema: []string{
			"CREATE TABLE categories (id int NOT NULL, name text NOT NULL)",
			"CREATE TABLE users (id bigint NOT NULL, country text NOT NULL, plan text NOT NULL, signed_up date NOT NULL)",
			"CREATE TABLE items (id bigint NOT NULL, creator_user_id bigint NOT NULL, category_id int NOT NULL, title text NOT NULL)",
			`CREATE TABLE events (user_id bigint NOT NULL, item_id bigint NOT NULL, created_at timestamptz NOT NULL, kind text NOT NULL,
				duration_ms int NOT NULL, amount numeric(8, 2)) PARTITION BY RANGE (created_at)`,
		},
		tables: []table{
			{"categories", seeded(1, writeCategories)},
			{"users", seeded(2, m.writeUsers)},
			{"items", seeded(3, m.writeItems)},
			{"events", seeded(4, m.writeEvents)},
		},
		indexes: []string{
			"ALTER TABLE categories ADD PRIMARY KEY (id)",
			"ALTER TABLE users ADD PRIMARY KEY (id)",
			"CREATE INDEX ON items (id)", // a primary key would need a global index
			"CREATE INDEX ON items (creator_user_id)",
			"CREATE INDEX ON events (user_id, created_at)",
			"CREATE INDEX ON events (item_id)",
		},
	}
	for n := range eventDays {
		set.schema = append(set.schema, fmt.Sprintf("CREATE TABLE events_%02d PARTITION OF events FOR VALUES FROM ('%s') TO ('%s')",
			n+1, day(n).Format(time.RFC3339), day(n+1).Format(time.RFC3339)))
	}
	for _, text := range strings.Split("\n"+eventsQueries, "\n-- ")[1:] {
		name, sql, _ := strings.Cut(text, "\n")
		set.queries = append(set.queries, query{name, sql})
	}
	return set, nil
}

// day returns the start of a day of the events, which are counted from 0.
func day(n int) time.Time { return time.Date(2025, time.June, 1+n, 0, 0, 0, 0, time.UTC) }

// seeded gives write the same random numbers at each call, and a buffer that keeps the first error.
func seeded(seed uint64, write func(*bufio.Writer, *rand.Rand)) func(io.Writer) error {
	return func(w io.Writer) error {
		buffer := bufio.NewWriterSize(w, 64<<10)
		write(buffer, rand.New(rand.NewPCG(seed, 0)))
		return buffer.Flush()
	}
}

// skewed returns a number from 0 to n-1. The smaller a number is, the more often it comes.
func skewed(r *rand.Rand, n int) int { return min(r.IntN(n), r.IntN(n)) }

type marketplace struct{ events int }

func (m marketplace) users() int { return m.events / eventsPerUser }
func (m marketplace) items() int { return m.events / eventsPerItem }

func writeCategories(w *bufio.Writer, _ *rand.Rand) {
	for id := 1; id <= categories; id++ {
		fmt.Fprintf(w, "%d,category %02d\n", id, id)
	}
}

func (m marketplace) writeUsers(w *bufio.Writer, r *rand.Rand) {
	countries := strings.Fields("US IN BR DE GB JP FR MX CA PL SE NZ")
	plans := strings.Fields("free plus team")
	for id := 1; id <= m.users(); id++ {
		fmt.Fprintf(w, "%d,%s,%s,%s\n", id, countries[skewed(r, len(countries))], plans[skewed(r, len(plans))], day(-1-r.IntN(365)).Format(time.DateOnly))
	}
}

// writeItems leaves the last two categories empty, so that an outer join has rows to add.
func (m marketplace) writeItems(w *bufio.Writer, r *rand.Rand) {
	for id := 1; id <= m.items(); id++ {
		fmt.Fprintf(w, "%d,%d,%d,item %08x\n", id, 1+r.IntN(m.users()), 1+r.IntN(categories-2), r.Uint32())
	}
}

// writeEvents writes visits of one to seven events, day by day. A visit ends on its day.
func (m marketplace) writeEvents(w *bufio.Writer, r *rand.Rand) {
	for written := 0; written < m.events; {
		user, at := 1+skewed(r, m.users()), day(written*eventDays/m.events).Add(time.Duration(r.IntN(22*3600))*time.Second)
		for range min(1+r.IntN(7), m.events-written) {
			kind, amount := "view", ""
			switch percent := r.IntN(100); {
			case percent < 5:
				kind, amount = "purchase", fmt.Sprintf("%d.%02d", 1+skewed(r, 200), r.IntN(100))
			case percent < 15:
				kind = "cart"
			case percent < 30:
				kind = "like"
			}
			at = at.Add(time.Duration(1+r.IntN(600)) * time.Second)
			fmt.Fprintf(w, "%d,%d,%s,%s,%d,%s\n", user, 1+skewed(r, m.items()), at.Format(time.RFC3339), kind, 20+skewed(r, 30_000), amount)
			written++
		}
	}
}
