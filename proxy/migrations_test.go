package proxy

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// In these statements, @ stands for a number that is new each time, and # for a shard key.
var (
	commutingChanges = []string{
		"ALTER TABLE g ADD c@ int", "ALTER TABLE g ADD c@ text NOT NULL DEFAULT 'd'", "CREATE INDEX ON g (n)", "ALTER TABLE g ALTER m DROP NOT NULL",
	}
	otherChanges = []string{
		"TRUNCATE g", "DROP TABLE g; CREATE TABLE g (user_id bigint, n int, m int DEFAULT @)", "ALTER TABLE g DROP n; ALTER TABLE g ADD n int",
		"ALTER TABLE g ALTER n TYPE bigint USING n * 100", "ALTER TABLE g ALTER m SET DEFAULT @", "ALTER TABLE g ADD CHECK (n < 400) NOT VALID",
		"ALTER TABLE g ADD c@ int; UPDATE g SET c@ = n", "ALTER TABLE g ADD c@ int DEFAULT 5; ALTER TABLE g ALTER c@ DROP DEFAULT",
		"ALTER TABLE g RENAME n TO c@; ALTER TABLE g ADD n int", "ALTER TABLE g ADD c@ int DEFAULT rate()", "UPDATE g SET m = m + rate()",
		"DELETE FROM g WHERE n < 3",
		"CREATE TRIGGER t@ BEFORE INSERT OR UPDATE ON g FOR EACH ROW EXECUTE FUNCTION mark()", "SAVEPOINT s; TRUNCATE g; ROLLBACK TO s",
		"ALTER TABLE g ADD UNIQUE (n)",
	}
	writesBeside = []string{"INSERT INTO g (user_id, n) VALUES (#, 500)", "UPDATE g SET n = 500 WHERE user_id = #", "DELETE FROM g WHERE user_id = #"}
	othersBeside = []string{
		"SELECT * FROM g", "SELECT * FROM g ORDER BY user_id", "SELECT to_jsonb(g) FROM g", "SELECT sum(n), count(*) FROM g",
		"SELECT * FROM g WHERE user_id = #",
		"UPDATE g SET m = m + 1 RETURNING *", "UPDATE r SET id = id + 1", "INSERT INTO g (user_id, n) VALUES (#, 2), (77, 77)",
	}
)

// generatedMigration is a transaction, and a statement that a second client sends behind its first change.
type generatedMigration struct {
	changes  []string
	beside   string
	end      string
	extended bool
	away     bool // the last shard is away during the first change
}

func generateMigration(k *kit, seed uint64) generatedMigration {
	r := rand.New(rand.NewPCG(seed, 67))
	pick := func(list []string) string {
		return strings.NewReplacer("@", fmt.Sprint(r.IntN(1000)), "#", itoa(k.keyOn(1+r.IntN(2), 0))).Replace(list[r.IntN(len(list))])
	}
	m := generatedMigration{end: pick([]string{"COMMIT", "COMMIT", "COMMIT", "ROLLBACK"}), extended: r.IntN(2) == 0, away: r.IntN(5) == 0}
	changes, beside := commutingChanges, writesBeside
	if !m.away {
		changes, beside = slices.Concat(changes, otherChanges), slices.Concat(beside, beside, othersBeside)
	}
	for range 1 + r.IntN(3) {
		m.changes = append(m.changes, pick(changes))
	}
	m.beside = pick(beside)
	return m
}

// beforeError matches notices, and the replies that come before an error or not, depending on the step that fails.
var beforeError = regexp.MustCompile(`N:\w+ |^(?:[12Tnt] )+(E:)`)

// play returns all answers, with the words of each in sorted order. first wraps the first change.
func (m generatedMigration) play(k *kit, a, b *client, first func(func())) (answers []string) {
	send := func(c *client, sql string) string {
		var answer string
		if m.extended {
			answer = c.roundTrip(join(run(sql))...)
		} else {
			answer = c.query(sql)
		}
		return fmt.Sprint(sql, ": ", slices.Sorted(strings.FieldsSeq(beforeError.ReplaceAllString(answer, "$1"))))
	}
	change := func(statements string) {
		for sql := range strings.SplitSeq(statements, "; ") {
			answers = append(answers, send(a, sql))
		}
	}
	a.does("DROP TABLE IF EXISTS g; CREATE TABLE g (user_id bigint, n int, m int NOT NULL DEFAULT 0)")
	a.does(fmt.Sprintf("INSERT INTO g VALUES (%d, 1), (%d, 2), (%d, 3)", k.keyOn(0, 0), k.keyOn(1, 0), k.keyOn(2, 0)))
	first(func() { change("BEGIN; " + m.changes[0]) })
	beside := make(chan string, 1)
	go func() { beside <- send(b, m.beside) }()
	waitFor(k.t, "the second client waits, or has its answer", func() bool { return len(beside) > 0 || k.lockIsAwaited() })
	for _, statements := range m.changes[1:] {
		if len(beside) > 0 || !strings.HasPrefix(m.changes[0], "UPDATE") && !strings.HasPrefix(m.changes[0], "DELETE") { // else it would be a deadlock
			change(statements)
		}
	}
	change(m.end)
	return append(answers, <-beside, send(a, "SELECT * FROM g"))
}

// TestGeneratedMigrations compares migrations beside a second client with one PostgreSQL, on a cluster with fewer connections than shards.
func TestGeneratedMigrations(t *testing.T) {
	k, a := newWavesKit(t, 2)
	plain := k.pg.CreateDatabase(t)
	b, plainA, plainB := k.connect(), k.directTo(plain), k.directTo(plain)
	plainA.does(kitSchema)
	for _, c := range []*client{a, plainA} {
		c.does(`INSERT INTO r VALUES (1); CREATE FUNCTION rate() RETURNS int LANGUAGE sql STABLE AS 'SELECT id FROM r';
			CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.m := NEW.m + 10; RETURN NEW; END'`)
	}
	for seed := range uint64(40) {
		m := generateMigration(k, seed)
		first := func(change func()) { change() }
		want := m.play(k, plainA, plainB, first)
		if m.away {
			first = func(change func()) { k.without(2, change) }
		}
		if got := m.play(k, a, b, first); !slices.Equal(got, want) {
			t.Errorf("seed %d, %+v:\n%s\nwant\n%s", seed, m, strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
		k.wantOneSchema()
	}
}

// TestReaderBehindAMigration: the proxy has kept the description of a query, which then waits for a change of its table.
func TestReaderBehindAMigration(t *testing.T) {
	k, a := newWavesKit(t, 100)
	b := k.connect()
	for _, test := range []struct{ change, query, want string }{
		{"ADD c int DEFAULT 5", "SELECT * FROM g ORDER BY n LIMIT 1", "D:1,9,5 C:SELECT 1"},
		{"ALTER n TYPE text", "SELECT user_id FROM g ORDER BY n LIMIT 1", "D:2 C:SELECT 1"},
		{"ALTER n TYPE text", "SELECT max(n) FROM g", "D:9 C:SELECT 1"},
	} {
		for _, query := range []string{test.query, "BEGIN; " + test.query + "; COMMIT"} {
			a.does("DROP TABLE IF EXISTS g; CREATE TABLE g (user_id bigint, n int); INSERT INTO g VALUES (1, 9), (2, 10), (5, 100)")
			b.does(query)
			a.does("BEGIN; ALTER TABLE g " + test.change)
			answer := b.ask(query)
			waitFor(t, "the reader waits", k.lockIsAwaited)
			a.does("COMMIT")
			if got := <-answer; !strings.Contains(got, "T "+test.want) || strings.Contains(got, "T T") {
				t.Errorf("%s behind %s = %s, want %s", query, test.change, got, test.want)
			}
		}
	}
}
