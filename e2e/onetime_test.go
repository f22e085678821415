package e2e

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// TestOneTimeWithDriver stamps rows of all shards as a driver does it. Each round must have one time, although backends keep prepared statements.
func TestOneTimeWithDriver(t *testing.T) {
	const users, insert = 8, "INSERT INTO stamped (user_id, round) VALUES ($1, $2)"
	ctx := t.Context()
	owner := connect(t, proxyDSN)
	owner.must(t, "CREATE TABLE stamped (user_id int, round int, at timestamptz DEFAULT now(), epoch numeric DEFAULT extract(epoch FROM now()))")
	defer owner.must(t, "DROP TABLE stamped")
	conn, err := pgx.Connect(ctx, proxyDSN)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(ctx)
	ways := []func(rows [][]any) error{
		func(rows [][]any) error {
			return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) (err error) {
				for i := 0; i < len(rows) && err == nil; i++ {
					_, err = tx.Exec(ctx, insert, rows[i]...)
				}
				return err
			})
		},
		func(rows [][]any) error {
			var batch pgx.Batch
			for _, row := range rows {
				batch.Queue(insert, row...)
			}
			return conn.SendBatch(ctx, &batch).Close()
		},
		func(rows [][]any) error {
			_, err := conn.CopyFrom(ctx, pgx.Identifier{"stamped"}, []string{"user_id", "round"}, pgx.CopyFromRows(rows))
			return err
		},
	}
	var before time.Time
	for round := range 3 * len(ways) {
		var rows [][]any
		for i := range users {
			rows = append(rows, []any{(round + i) % users, round})
		}
		if err := ways[round%len(ways)](rows); err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		var count int
		var first, last time.Time
		const query = "SELECT count(*), min(at), max(at) FROM stamped WHERE round = $1 AND epoch = extract(epoch FROM at) AND at < now()"
		if err := conn.QueryRow(ctx, query, round).Scan(&count, &first, &last); err != nil || count != users || !first.Equal(last) || !first.After(before) {
			t.Fatalf("round %d: %d rows from %v to %v, %v; want %d rows with one time after %v", round, count, first, last, err, users, before)
		}
		before = last
	}
}
