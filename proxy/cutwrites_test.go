package proxy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

// TestWritesSeeTransactionsWhole: a statement waits for a row of the first shard. Meanwhile a transaction makes a row of that shard and one of the last
// meet its condition. As in PostgreSQL, the statement takes neither. It does take the newest version of a row that met the condition from the start.
func TestWritesSeeTransactionsWhole(t *testing.T) {
	b := newBank(t)
	holder, writer, c := b.connect(), b.connect(), b.connectAs("plain")
	writer.does("CREATE TABLE parts (user_id bigint, n bigint) PARTITION BY RANGE (n); CREATE TABLE low PARTITION OF parts FOR VALUES FROM (0) TO (10); " +
		"CREATE TABLE high PARTITION OF parts DEFAULT; GRANT ALL ON parts TO plain; INSERT INTO r VALUES (1, '1'); GRANT SELECT ON r TO plain")
	const last = kitShards - 1
	for _, table := range []string{"accounts", "parts"} {
		on := strings.NewReplacer("accounts", table).Replace
		for sql, want := range map[string]string{
			"UPDATE accounts SET n = n + 10 WHERE n > 0 RETURNING n":                                 "D:11 D:12 C:UPDATE 2",
			"UPDATE accounts a SET n = n + r.id FROM r WHERE a.n > 0 RETURNING n":                    "D:2 D:3 C:UPDATE 2",
			"DELETE FROM accounts WHERE n >= (SELECT min(id) FROM r) RETURNING n":                    "D:1 D:2 C:DELETE 2",
			"WITH gone AS (DELETE FROM accounts WHERE n > 0 RETURNING n) SELECT sum(n) FROM gone":    "D:3 C:SELECT 1",
			fmt.Sprintf("UPDATE accounts SET user_id = %d + n WHERE n > 0", b.keyOn(1, 0)+1_000_000): "C:UPDATE 2",
			"SELECT n FROM accounts WHERE n > 0 FOR UPDATE":                                          "D:1 D:2 C:SELECT 2",
			"SELECT n FROM accounts WHERE n > 0 ORDER BY n FOR SHARE":                                "D:1 D:2 C:SELECT 2",
			"SELECT n FROM accounts WHERE n > 0 ORDER BY n + 0.5, user_id::text LIMIT 5 FOR UPDATE":  "D:1 D:2 C:SELECT 2",
		} {
			for _, messages := range [][]pgproto3.FrontendMessage{{&pgproto3.Query{String: on(sql)}}, join(run(on(sql)))} {
				writer.does(on(fmt.Sprintf("DELETE FROM accounts; INSERT INTO accounts VALUES (%d, 1), (%d, 1), (%d, 0), (%d, 0)",
					b.keys[0], b.keys[last], b.keys[kitShards], b.keys[kitShards+last])))
				holder.does("BEGIN; " + on(b.add(0, 0)))
				c.send(messages...)
				waitFor(t, "the statement waits for a row", func() bool {
					return b.count(0, "SELECT pid FROM pg_stat_activity WHERE wait_event = 'transactionid'") > 0
				})
				writer.does(on(b.add(kitShards, 1) + "; " + b.add(kitShards+last, 1) + "; " + b.add(last, 1)))
				holder.does("COMMIT")
				if got := c.answer("Z"); !strings.HasSuffix(got, want+" Z:I") {
					t.Errorf("%s = %s, want %s", on(sql), got, want)
				}
			}
		}
	}
	b.atRest()
}

// TestLockedWritesKeepTheirMeaning has the statements whose rows a query cannot lock first, and errors between the two steps.
func TestLockedWritesKeepTheirMeaning(t *testing.T) {
	b := newBank(t)
	admin, c := b.connect(), b.connectAs("plain")
	all := fmt.Sprint(len(b.keys))
	c.wantPipe("1 2 C:UPDATE "+all+" Z:I", join(run("UPDATE accounts SET n = $2 WHERE n < $1 AND n IS DISTINCT FROM $2", "1", "5"))...)
	c.want("DELETE FROM accounts WHERE n > 5 RETURNING n", "T C:DELETE 0 Z:I")
	c.fails("UPDATE accounts SET n = nothing WHERE n > 5", "42703")
	c.does("BEGIN; SAVEPOINT s")
	for range 2 { // the portals of the other shards are gone
		c.fails("DELETE FROM accounts WHERE 1 / (n - 5) > 0", "22012")
		c.does("ROLLBACK TO s")
		c.fails("SELECT FROM accounts WHERE 1 / (n - 5) > 0 FOR UPDATE", "22012")
		c.does("ROLLBACK TO s")
	}
	c.want("UPDATE accounts SET n = 6; UPDATE accounts SET n = 7 WHERE n = 6; COMMIT", "C:UPDATE "+all+" C:UPDATE "+all+" C:COMMIT Z:I")

	admin.does("REVOKE ALL ON accounts FROM plain; GRANT UPDATE (n) ON accounts TO plain")
	c.want("UPDATE accounts SET n = 8", "C:UPDATE "+all+" Z:I")
	admin.does("GRANT SELECT ON accounts TO plain")
	c.fails("DELETE FROM accounts WHERE n = 0", "42501")
	admin.does("GRANT DELETE ON accounts TO plain; ALTER TABLE accounts ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON accounts FOR DELETE USING (true)")
	c.want("DELETE FROM accounts", "C:DELETE "+all+" Z:I") // no policy lets the role read or lock a row
	b.atRest()
}
