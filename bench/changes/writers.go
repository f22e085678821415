package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"shardproxy/topology"
)

// The note of a row begins with rowSign and a stamp: the time when the row was made, in nanoseconds.
const (
	rowSign    = "<row>"
	stampBytes = 19
	noteBytes  = 100
	writers    = 4
	copyRows   = 10_000 // in one transaction
)

const schemaSQL = "CREATE TABLE events (user_id bigint, id bigint, note text NOT NULL, PRIMARY KEY (user_id, id))"

func note(size int) string {
	return fmt.Sprintf("%s%0*d%s", rowSign, stampBytes, time.Now().UnixNano(), strings.Repeat("x", size-len(rowSign)-stampBytes))
}

// shardOf gives the number of the shard of a key. Each has a quarter of the hashes.
func shardOf(key int64) uint64 { return uint64(topology.HashInt(key)) >> 62 }

// A transaction writes rows whose key contains id.
type transaction func(ctx context.Context, conn *pgx.Conn, id int64) error

func oneRow(ctx context.Context, conn *pgx.Conn, id int64) error {
	_, err := conn.Exec(ctx, "INSERT INTO events VALUES ($1, $2, $3)", id, id, note(noteBytes))
	return err
}

func twoShards(ctx context.Context, conn *pgx.Conn, id int64) error {
	other := id + 1
	for shardOf(other) == shardOf(id) {
		other++
	}
	_, err := conn.Exec(ctx, "INSERT INTO events VALUES ($1, $3, $4), ($2, $3, $4)", id, other, id, note(noteBytes))
	return err
}

// copying returns a transaction that writes rows of all shards by COPY.
func copying(rows, size int) transaction {
	return func(ctx context.Context, conn *pgx.Conn, id int64) error {
		text := note(size)
		_, err := conn.CopyFrom(ctx, pgx.Identifier{"events"}, []string{"user_id", "id", "note"},
			pgx.CopyFromSlice(rows, func(i int) ([]any, error) { return []any{int64(i), id, text}, nil }))
		return err
	}
}

func connected(ctx context.Context, dsn string, use func(*pgx.Conn) error) error {
	conn, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	// Without it, these servers write their log five times a second, and a stream has only what is written.
	if _, err := conn.Exec(ctx, "SET synchronous_commit = on"); err != nil {
		return err
	}
	return use(conn)
}

func execute(ctx context.Context, dsn, sql string) error {
	return connected(ctx, dsn, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, sql)
		return err
	})
}

// write runs a transaction so many times, on several connections.
func write(ctx context.Context, dsn string, count int, t transaction) error {
	g, ctx := errgroup.WithContext(ctx)
	for first := range writers {
		g.Go(func() error {
			return connected(ctx, dsn, func(conn *pgx.Conn) (err error) {
				for id := first; id < count && err == nil; id += writers {
					err = t(ctx, conn, int64(id))
				}
				return err
			})
		})
	}
	return g.Wait()
}
