package e2e

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"shardproxy/internal/pgtest"
)

// errorCode finds the SQLSTATE of an error. Which of several values that are taken the error names is chance.
var errorCode = regexp.MustCompile(`^(error ERROR \w+) .*`)

// uniqueWrites gives random statements on a table whose unique values are few, so that they often meet.
type uniqueWrites struct{ *rand.Rand }

func (r uniqueWrites) user() int { return r.IntN(20) }
func (r uniqueWrites) email() string {
	return [...]string{"'a@x'", "'b@x'", "'c@x'", "'d@x'", "'e@x'", "'f@x'", "'g@x'", "NULL"}[r.IntN(8)]
}

func (r uniqueWrites) row() string {
	return fmt.Sprintf("(%d, %s, %d, %d)", r.user(), r.email(), r.IntN(4), r.IntN(4))
}

func (r uniqueWrites) statement() string {
	switch r.IntN(18) {
	case 0, 1:
		return "INSERT INTO uniq VALUES " + r.row() + " RETURNING email"
	case 2:
		return "INSERT INTO uniq VALUES " + r.row() + ", " + r.row()
	case 3:
		return "INSERT INTO uniq VALUES " + r.row() + " ON CONFLICT DO NOTHING"
	case 4:
		return "INSERT INTO uniq VALUES " + r.row() + ", " + r.row() + " ON CONFLICT (email) DO NOTHING"
	case 5:
		return "INSERT INTO uniq VALUES " + r.row() + " ON CONFLICT (email) DO UPDATE SET b = excluded.b RETURNING user_id, b"
	case 6:
		return "INSERT INTO uniq VALUES " + r.row() + " ON CONFLICT (a, b) DO UPDATE SET email = excluded.email"
	case 7:
		return fmt.Sprintf("INSERT INTO uniq SELECT user_id + %d, email || 'x', a + 4, b FROM uniq WHERE user_id < 20", 20+r.IntN(3))
	case 8, 9:
		return fmt.Sprintf("UPDATE uniq SET email = %s WHERE user_id = %d RETURNING email", r.email(), r.user())
	case 10:
		return fmt.Sprintf("UPDATE uniq SET email = %s WHERE email = %s", r.email(), r.email())
	case 11:
		return fmt.Sprintf("UPDATE uniq SET a = %d, b = %d WHERE email IN (%s, %s)", r.IntN(4), r.IntN(4), r.email(), r.email())
	case 12:
		return fmt.Sprintf("UPDATE uniq SET user_id = %d WHERE user_id = %d", r.user(), r.user())
	case 13:
		return fmt.Sprintf("DELETE FROM uniq WHERE email = %s RETURNING user_id", r.email())
	case 14:
		return fmt.Sprintf("DELETE FROM uniq WHERE a = %d AND b = %d OR user_id >= 20", r.IntN(4), r.IntN(4))
	case 15:
		return fmt.Sprintf("SELECT user_id FROM uniq WHERE email = %s", r.email())
	case 16:
		return fmt.Sprintf("SELECT user_id, email FROM uniq WHERE a = %d AND b = %d", r.IntN(4), r.IntN(4))
	default:
		return fmt.Sprintf("SELECT user_id FROM uniq WHERE email IN (%s, %s)", r.email(), r.email())
	}
}

// script gives transactions of such statements, and reads the table after each.
func (r uniqueWrites) script(transactions int) (script []string) {
	for range transactions {
		if r.IntN(3) > 0 {
			script = append(script, r.statement())
			continue
		}
		script = append(script, "BEGIN")
		for i := range 1 + r.IntN(5) {
			if i == 1 {
				script = append(script, "SAVEPOINT s")
			}
			if script = append(script, r.statement()); i > 0 && r.IntN(3) == 0 {
				script = append(script, "ROLLBACK TO s")
			}
		}
		script = append(script, []string{"COMMIT", "COMMIT", "ROLLBACK"}[r.IntN(3)], "SELECT * FROM uniq")
	}
	return script
}

// TestRandomUniqueValues compares a seeded mix of writes to a table with two unique constraints that span shards. At the end each row has
// its entries in the global indexes, and each entry its row.
func TestRandomUniqueValues(t *testing.T) {
	seed := pgtest.Seed(t)
	script := []string{
		"DROP TABLE IF EXISTS uniq", "CREATE TABLE uniq (user_id int PRIMARY KEY, email text UNIQUE, a int, b int, CONSTRAINT uniq_ab UNIQUE (a, b))",
	}
	script = append(script, uniqueWrites{rand.New(rand.NewPCG(seed, 0))}.script(250)...)
	plain, proxy := connect(t, plainDSN), connect(t, proxyDSN)
	for i, sql := range script {
		e := &entry{sql: sql}
		run := variants[i%len(variants)].run
		want, got := codesOnly(run(plain, e)), codesOnly(run(proxy, e))
		if diff := cmp.Diff(want, got); diff != "" {
			t.Fatalf("seed %d, statement %d:\n%s\n(-plain +proxy)\n%s\nafter\n%s", seed, i, sql, diff, strings.Join(script[max(0, i-8):i], "\n"))
		}
	}
	if cluster != nil {
		sameEntries(t, "user_id, email", "email IS NOT NULL", "shardproxy_key, email", "uniq_email_key")
		sameEntries(t, "user_id, a, b", "true", "shardproxy_key, a, b", "uniq_ab")
	}
	proxy.must(t, "DROP TABLE uniq")
}

func codesOnly(tr *transcript) []string {
	for i := range tr.lines {
		tr.lines[i] = errorCode.ReplaceAllString(tr.lines[i], "$1")
	}
	return tr.lines
}

// sameEntries compares the rows on all shards with the entries of a global index, once the sweeper has run.
func sameEntries(t *testing.T, columns, where, entryColumns, index string) {
	t.Helper()
	diff := entriesDiffer(t, columns, where, entryColumns, index)
	for end := time.Now().Add(time.Minute); diff != "" && time.Now().Before(end); diff = entriesDiffer(t, columns, where, entryColumns, index) {
		time.Sleep(100 * time.Millisecond)
	}
	if diff != "" {
		t.Errorf("entries of %s differ (-rows +entries)\n%s", index, diff)
	}
}

func entriesDiffer(t *testing.T, columns, where, entryColumns, index string) string {
	t.Helper()
	var rows, entries []string
	for _, shard := range cluster.Shards {
		for _, row := range onShard(t, shard, "SELECT "+columns+" FROM uniq WHERE "+where) {
			rows = append(rows, strings.Join(row, " "))
		}
		for _, row := range onShard(t, shard, "SELECT "+entryColumns+" FROM shardproxy_index."+index) {
			entries = append(entries, strings.Join(row, " "))
		}
	}
	slices.Sort(rows)
	slices.Sort(entries)
	return cmp.Diff(rows, entries)
}
