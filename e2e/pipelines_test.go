package e2e

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"shardproxy/internal/pgtest"
)

// The statements of generated pipelines. # stands for a shard key. The table that portals read in pieces never changes, and rows without an order are equal.
var pipelineStatements = []string{
	"SELECT n FROM pipe_read WHERE user_id = # ORDER BY n",
	"SELECT n FROM pipe_read WHERE user_id = # ORDER BY n",
	"SELECT n FROM pipe_read WHERE n = #",
	"SELECT n FROM pipe_read ORDER BY n LIMIT 5",
	"SELECT n % 3, count(*) FROM pipe_read GROUP BY 1 ORDER BY 1",
	"SELECT 0 FROM pipe_read WHERE n < 5",
	"SELECT generate_series(1, 3)",
	"SELECT set_config('app.pipe', '#', true)",
	"SET LOCAL app.pipe = '#'",
	"SET lock_timeout = '#min'",
	"SHOW datestyle",
	"SELECT nullif(current_setting('app.pipe', true), '') FROM pipe_written WHERE user_id = #",
	"UPDATE pipe_written SET n = n + 1 WHERE user_id = #",
	"UPDATE pipe_written SET n = n + 1 WHERE user_id = # RETURNING n",
	"UPDATE pipe_written SET n = n + 1 WHERE code = # RETURNING n",
	"UPDATE pipe_written SET n = n + 1 WHERE user_id < # RETURNING 0",
	"INSERT INTO pipe_log (user_id) VALUES (#), (#) RETURNING user_id",
	"DO $$ BEGIN UPDATE pipe_written SET n = n + 1; PERFORM count(*) FROM pipe_read; END $$",
}

// rareStatements fail, or control the transaction.
var rareStatements = []string{
	"SELECT 1 / (n - n) FROM pipe_read WHERE user_id = #", "SELECT missing FROM pipe_read", "INSERT INTO pipe_written VALUES (#)",
	"BEGIN", "COMMIT", "ROLLBACK", "SAVEPOINT s",
}

// TestGeneratedPipelines compares the replies, and their order, to seeded conversations in which several portals are open at once.
func TestGeneratedPipelines(t *testing.T) {
	seed, count := pgtest.Seed(t), 1000
	if testing.Short() {
		count = 150
	}
	sessions := []*session{connect(t, plainDSN), connect(t, proxyDSN)}
	for _, s := range sessions {
		s.must(t, `CREATE TABLE pipe_read (user_id int, n int UNIQUE); INSERT INTO pipe_read SELECT g % 6, g FROM generate_series(0, 17) g;
			CREATE TABLE pipe_written (user_id int PRIMARY KEY, code int UNIQUE, n int); INSERT INTO pipe_written SELECT g, g, 0 FROM generate_series(0, 5) g;
			CREATE TABLE pipe_log (id serial PRIMARY KEY, user_id int)`)
		defer s.must(t, "DROP TABLE pipe_read, pipe_written, pipe_log")
	}
	for i, differences := 0, 0; i < count && differences < differencesShow; i++ {
		lines := generatePipelines(rand.New(rand.NewPCG(seed, uint64(i))))
		var want, got []string
		for _, line := range lines {
			if sessions[0].tx != 'E' || strings.HasPrefix(line, "query") { // in a failed block, a skipped portal may get 25P02 for 34000
				want, got = append(want, sessions[0].converse(t, []string{line})...), append(got, sessions[1].converse(t, []string{line})...)
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			differences++
			t.Errorf("seed %d, conversation %d:\n%s\n(-plain +proxy)\n%s", seed, i, strings.Join(lines, "\n"), diff)
		}
	}
}

// generatePipelines returns a conversation as TestWire reads it. Its last queries show what was written, and undo that.
func generatePipelines(random *rand.Rand) (lines []string) {
	pick := func(list ...string) string { return list[random.IntN(len(list))] }
	statement := func() string {
		sql := pick(pipelineStatements...)
		if random.IntN(12) == 0 {
			sql = pick(rareStatements...)
		}
		for strings.Contains(sql, "#") {
			sql = strings.Replace(sql, "#", fmt.Sprint(random.IntN(6)), 1)
		}
		return sql
	}
	block, open := random.IntN(3) > 0, map[string]string{}
	execute := func(portal string) string {
		if strings.HasPrefix(open[portal], "UPDATE") { // PostgreSQL hides the changes of a suspended portal from the next statement
			return "execute " + portal + pick(" 0", " 9")
		}
		return "execute " + portal + pick(" 0", " 0", " 1", " 2")
	}
	if block {
		lines = append(lines, "query BEGIN")
	}
	for i := range 3 + random.IntN(8) {
		portal := pick(append(slices.Sorted(maps.Keys(open)), `""`)...)
		switch step := random.IntN(14); {
		case step < 6 || open[portal] == "":
			name := pick(`""`, `""`, fmt.Sprint("s", i))
			portal = pick(`""`, fmt.Sprint("p", i))
			open[portal] = statement()
			lines = append(lines, "parse "+name+" "+open[portal], pick("bind ", "bind binary ")+portal+" "+name)
			if step%5 != 0 {
				lines = append(lines, execute(portal))
			}
		case step < 10:
			lines = append(lines, execute(portal))
		case step == 10:
			lines = append(lines, "describe P "+portal)
		case step == 11:
			lines = append(lines, "close P "+portal)
			delete(open, portal)
		case !block:
			lines = append(lines, "flush")
		case step == 12:
			lines = append(lines, "sync")
		default:
			lines = append(lines, "sync", "query "+statement())
			delete(open, `""`)
		}
	}
	return append(lines, "sync", "query COMMIT", "query SELECT sum(n), (SELECT count(*) FROM pipe_log), current_setting('lock_timeout') FROM pipe_written",
		"query DEALLOCATE ALL; RESET ALL; UPDATE pipe_written SET n = 0; DELETE FROM pipe_log")
}
