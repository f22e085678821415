package e2e

import (
	"fmt"
	"strings"
	"testing"

	"shardproxy/e2e/harness"
	"shardproxy/internal/pgtest"
)

// quoteWrites write reference table ce_quotes by the rows of reference table ce_prices. replayed says that only the first shard reads these.
var quoteWrites = []struct {
	name, sql string
	replayed  bool
}{
	{"insert", "INSERT INTO ce_quotes SELECT 2, cents FROM ce_prices", true},
	{"update", "UPDATE ce_quotes SET cents = (SELECT cents FROM ce_prices)", true},
	{"upsert", "INSERT INTO ce_quotes VALUES (1, 0) ON CONFLICT (id) DO UPDATE SET cents = (SELECT cents FROM ce_prices)", true},
	{"delete", "DELETE FROM ce_quotes WHERE cents + 100 IN (SELECT cents FROM ce_prices)", true},
	{"with", "WITH w AS (INSERT INTO ce_quotes SELECT 2, cents FROM ce_prices RETURNING *) SELECT * FROM w", false},
	{"function", "SELECT ce_quote()", false},
	{"merge", "MERGE INTO ce_quotes USING ce_prices p ON true WHEN MATCHED THEN UPDATE SET cents = p.cents", false},
}

// quoteTables makes the tables of quoteWrites, and returns a session of the proxy.
func quoteTables(t *testing.T) *session {
	t.Helper()
	s := connect(t, proxyDSN)
	s.must(t, `CREATE TABLE ce_shoppers (user_id int PRIMARY KEY); CREATE TABLE ce_prices (cents int); CREATE TABLE ce_quotes (id int PRIMARY KEY, cents int);
		CREATE FUNCTION ce_quote() RETURNS void LANGUAGE plpgsql AS
			$$ DECLARE c int; BEGIN SELECT cents INTO STRICT c FROM ce_prices; INSERT INTO ce_quotes VALUES (2, c); END $$`)
	t.Cleanup(func() { s.must(t, "ROLLBACK; DROP TABLE ce_shoppers, ce_prices, ce_quotes; DROP FUNCTION ce_quote") })
	return s
}

const resetQuotes = "DELETE FROM ce_prices; DELETE FROM ce_quotes; INSERT INTO ce_prices VALUES (100); INSERT INTO ce_quotes VALUES (1, 0), (9, 100)"

func checkQuoteCopies(t *testing.T, c *harness.Cluster, name string) {
	t.Helper()
	const all = "SELECT * FROM ce_quotes ORDER BY id"
	first := fmt.Sprint(onShard(t, c.Shards[0], all))
	for _, shard := range c.Shards[1:] {
		if got := fmt.Sprint(onShard(t, shard, all)); got != first {
			t.Fatalf("%s: shard %s has %s, the first shard has %s", name, shard.Name, got, first)
		}
	}
}

// TestCopiesStayEqualUnderSnapshots writes a reference table in a transaction whose snapshot on one shard is older than a change of the rows that it reads.
func TestCopiesStayEqualUnderSnapshots(t *testing.T) {
	c := needCluster(t)
	s, other := quoteTables(t), connect(t, proxyDSN)
	for i, snapshot := range []string{"shard", "shard", "exact"} {
		key := keyOn(t, c, min(2*i, 2), 0)
		s.must(t, "SET shardproxy.snapshot = "+snapshot)
		for _, w := range quoteWrites {
			if w.name == "merge" && pgtest.Major(t) < 15 {
				continue
			}
			s.must(t, resetQuotes)
			s.mustf(t, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM ce_shoppers WHERE user_id = %d", key)
			other.must(t, "UPDATE ce_prices SET cents = 200")
			line, failed := s.simple(&entry{sql: w.sql}).failed()
			switch refused := strings.Contains(line, " 40001 "); {
			case failed && !refused:
				t.Errorf("%s: error %q, want none or 40001", w.name, line)
			case snapshot == "shard" && refused == w.replayed:
				t.Errorf("%s: error %q, want none for a replayed write, else 40001", w.name, line)
			}
			s.must(t, "COMMIT")
			checkQuoteCopies(t, c, w.name)
		}
	}
}

// TestCopiesStayEqualInRace changes the rows that a write of a reference table reads, while one shard keeps the write waiting.
func TestCopiesStayEqualInRace(t *testing.T) {
	c := needCluster(t)
	s, other, slow := quoteTables(t), connect(t, proxyDSN), connect(t, c.Shards[2].Primary().DSN)
	waits := func(shard int, table string) bool {
		return len(onShard(t, c.Shards[shard], "SELECT 1 FROM pg_locks WHERE NOT granted AND relation = '"+table+"'::regclass")) > 0
	}
	start := func(s *session, sql string) chan *transcript {
		done := make(chan *transcript, 1)
		go func() { done <- s.simple(&entry{sql: sql}) }()
		return done
	}
	for _, w := range quoteWrites {
		if w.name == "merge" && pgtest.Major(t) < 15 {
			continue
		}
		s.must(t, resetQuotes)
		slow.must(t, "BEGIN; LOCK TABLE ce_quotes IN SHARE MODE")
		write := start(s, w.sql)
		waitFor(t, "the write waits", func() bool { return waits(2, "ce_quotes") })
		change := start(other, "UPDATE ce_prices SET cents = 200")
		waitFor(t, "the change ends or waits", func() bool { return len(change) > 0 || waits(0, "ce_prices") })
		slow.must(t, "COMMIT")
		for _, done := range []chan *transcript{write, change} {
			if line, failed := (<-done).failed(); failed {
				t.Errorf("%s: %s", w.name, line)
			}
		}
		checkQuoteCopies(t, c, w.name)
	}
}

// TestReplayHasNoRowLimit replays more rows than a statement may collect.
func TestReplayHasNoRowLimit(t *testing.T) {
	c := needCluster(t)
	quoteTables(t).must(t, "INSERT INTO ce_prices SELECT generate_series(1, 250)")
	s := connect(t, startProxy(t, c, "[limits]\nfinish_rows = 100\n").DSN)
	for _, sql := range []string{
		"INSERT INTO ce_quotes SELECT cents, cents FROM ce_prices RETURNING id",
		"UPDATE ce_quotes SET cents = -id WHERE id IN (SELECT cents FROM ce_prices) RETURNING id",
	} {
		if lines := s.must(t, sql).lines; len(lines) != 1+250+2 || !strings.HasSuffix(lines[251], " 250") {
			t.Errorf("%s: %d lines that end in %q, want one column, 250 rows, a tag and the end", sql, len(lines), lines[len(lines)-2:])
		}
		checkQuoteCopies(t, c, sql)
	}
}

// TestReferenceWriteWithFewRights writes a reference table as a role that may neither read it, nor lock the table that it reads.
func TestReferenceWriteWithFewRights(t *testing.T) {
	c := needCluster(t)
	s, other := quoteTables(t), connect(t, proxyDSN)
	s.must(t, resetQuotes)
	s.must(t, "REVOKE SELECT, UPDATE ON ce_quotes FROM CURRENT_USER")
	s.must(t, "INSERT INTO ce_quotes SELECT 3, cents FROM ce_prices")
	s.mustf(t, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM ce_shoppers WHERE user_id = %d", keyOn(t, c, 1, 0))
	other.must(t, "UPDATE ce_prices SET cents = 200")
	if line, _ := s.simple(&entry{sql: quoteWrites[0].sql}).failed(); !strings.Contains(line, " 40001 ") {
		t.Errorf("INSERT under an old snapshot: error %q, want 40001", line)
	}
	s.must(t, "COMMIT")
	s.must(t, "REVOKE UPDATE, DELETE, TRUNCATE ON ce_prices FROM CURRENT_USER")
	s.must(t, "INSERT INTO ce_quotes SELECT 4, cents FROM ce_prices")
	s.must(t, "GRANT SELECT ON ce_quotes TO CURRENT_USER")
	checkQuoteCopies(t, c, "INSERT")
	if got, want := fmt.Sprint(onShard(t, c.Shards[0], "SELECT * FROM ce_quotes ORDER BY id")), "[[1 0] [3 100] [4 200] [9 100]]"; got != want {
		t.Errorf("rows = %s, want %s", got, want)
	}
}
