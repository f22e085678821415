package e2e

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgconn"
)

// firstCopyIsCut makes replication slots while transfers between the shards commit. Each copy must have whole transfers, and its stream exactly the others.
// The streams come from the other proxy, which knows only what the shards store.
func (c *changesTest) firstCopyIsCut(t *testing.T) {
	c.app.must(t,
		"CREATE TABLE postings (id bigint, user_id bigint, amount int NOT NULL, PRIMARY KEY (id, user_id)); CREATE PUBLICATION postings FOR TABLE postings")
	defer c.app.must(t, "DROP PUBLICATION postings; DROP TABLE postings")
	progress, stop := c.transfer(t)
	defer stop()
	copies := make(map[string][][]string)
	for i := range 4 {
		progress()
		slot := fmt.Sprint("cut", i)
		copies[slot] = c.firstCopy(t, slot, i%2 == 1)
		defer c.must(t, c.reader(t, c.DSN()), "DROP_REPLICATION_SLOT "+slot+" WAIT")
	}
	progress()
	stop()
	c.app.must(t, "INSERT INTO postings VALUES (0, 0, 0)")
	want, err := sortedRows(c.ctx, c.DSN(), "SELECT * FROM postings")
	if err != nil {
		t.Fatal(err)
	}
	for slot, rows := range copies {
		if sum := sumOfPostings(rows); sum != 0 {
			t.Errorf("%s: the copy has the sum %d, want 0", slot, sum)
		}
		r := c.reader(t, c.Proxies[1].DSN)
		for _, tx := range c.readTo(t, r, slot, "postings", 0, "postings") {
			from := len(rows)
			for _, change := range tx.changes {
				rows = append(rows, change.values)
			}
			if sumOfPostings(rows[from:]) != 0 {
				t.Errorf("%s: the stream has a part of a transfer: %v", slot, tx.changes)
			}
		}
		r.close()
		var got []string
		for _, row := range rows {
			got = append(got, strings.Join(row, "|"))
		}
		if slices.Sort(got); !slices.Equal(want, got) {
			t.Errorf("%s: (-table +copy and stream):\n%.3000s", slot, cmp.Diff(want, got))
		}
	}
}

// firstCopy makes a replication slot, and returns the postings in its snapshot.
func (c *changesTest) firstCopy(t *testing.T, slot string, exported bool) [][]string {
	t.Helper()
	const begin, query = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY", "SELECT * FROM postings"
	r := c.reader(t, c.DSN())
	defer r.close()
	if !exported {
		c.must(t, r, begin)
		c.must(t, r, "CREATE_REPLICATION_SLOT "+slot+" LOGICAL pgoutput USE_SNAPSHOT")
		return c.must(t, r, query)
	}
	made := c.must(t, r, "CREATE_REPLICATION_SLOT "+slot+" LOGICAL pgoutput EXPORT_SNAPSHOT")
	if status := r.TxStatus(); status != 'I' {
		t.Errorf("after EXPORT_SNAPSHOT the transaction status is %c, want I", status)
	}
	imports := begin + "; SET TRANSACTION SNAPSHOT '" + made[0][2] + "'; " + query
	rows, err := rowsAt(c.ctx, c.DSN(), imports)
	if err != nil {
		t.Fatal(err)
	}
	c.must(t, r, "IDENTIFY_SYSTEM")
	if _, err := rowsAt(c.ctx, c.DSN(), imports); err == nil {
		t.Error("the exported snapshot outlasts the next command")
	}
	return rows
}

// transfer inserts pairs of postings on two shards, until stop. progress waits for some more of them.
func (c *changesTest) transfer(t *testing.T) (progress, stop func()) {
	ctx, cancel := context.WithCancel(c.ctx)
	var writers sync.WaitGroup
	var ids atomic.Int64
	users := [2]int{keyOn(t, c.Cluster, 0, 0), keyOn(t, c.Cluster, shardCount-1, 0)}
	for w := range 4 {
		writers.Go(func() {
			conn, err := pgconn.Connect(c.ctx, c.Proxies[w/2].DSN)
			if err != nil {
				t.Error(err)
				return
			}
			defer conn.Close(c.ctx)
			for ctx.Err() == nil {
				sql := fmt.Sprintf("BEGIN; INSERT INTO postings VALUES (%d, %d, -%[1]d); INSERT INTO postings VALUES (%[1]d, %[3]d, %[1]d); COMMIT",
					ids.Add(1), users[w%2], users[1-w%2])
				if _, err := conn.Exec(c.ctx, sql).ReadAll(); err != nil {
					t.Errorf("%s: %v", sql, err)
					return
				}
			}
		})
	}
	progress = func() {
		from := ids.Load()
		waitFor(t, "the transfers go on", func() bool { return ids.Load() > from+20 })
	}
	return progress, func() {
		cancel()
		writers.Wait()
	}
}

func sumOfPostings(rows [][]string) (sum int) {
	for _, row := range rows {
		amount, _ := strconv.Atoi(row[2]) // the column is an int
		sum += amount
	}
	return sum
}
