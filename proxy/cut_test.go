package proxy

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
)

// bank has accounts with a total of 0, two on each shard.
type bank struct {
	*kit
	keys []int64 // those of shard i are keys[i] and keys[i+kitShards]
}

func newBank(t *testing.T) *bank {
	t.Helper()
	b := &bank{kit: newKit(t)}
	c := b.connect()
	c.does("CREATE TABLE accounts (user_id bigint PRIMARY KEY, n bigint); GRANT ALL ON accounts TO plain")
	for i := range 2 * kitShards {
		b.keys = append(b.keys, b.keyOn(i%kitShards, i/kitShards))
		c.does(fmt.Sprintf("INSERT INTO accounts VALUES (%d, 0)", b.keys[i]))
	}
	return b
}

func (b *bank) add(account, n int) string {
	return fmt.Sprintf("UPDATE accounts SET n = n + %d WHERE user_id = %d", n, b.keys[account])
}

func (b *bank) read(account int) string {
	return fmt.Sprintf("SELECT n FROM accounts WHERE user_id = %d", b.keys[account])
}

// total adds up the first column of the rows in an answer. ok is false if it has an error, or no row.
func total(answer string) (sum int, ok bool) {
	for word := range strings.FieldsSeq(answer) {
		var n int
		if _, err := fmt.Sscanf(strings.Replace(word, "d:", "D:", 1), "D:%d", &n); err == nil {
			sum, ok = sum+n, true
		}
	}
	return sum, ok && !strings.Contains(answer, "E:")
}

// readers returns all ways to read the total. Each ends with the column 'end'.
func (b *bank) readers() map[string][]pgproto3.FrontendMessage {
	all := make(map[string][]pgproto3.FrontendMessage)
	add := func(name string, texts ...string) {
		var piped [][]pgproto3.FrontendMessage
		for _, sql := range texts {
			all[name] = append(all[name], &pgproto3.Query{String: sql})
			piped = append(piped, run(sql))
		}
		all[name+", extended"] = join(piped...)
	}
	var byKey []string
	for i := range b.keys {
		byKey = append(byKey, b.read(i))
	}
	for name, sql := range map[string]string{
		"rows": "SELECT n FROM accounts", "sum": "SELECT sum(n) FROM accounts", "merge": "SELECT n FROM accounts ORDER BY user_id",
		"two subplans": "SELECT (SELECT count(*) FROM accounts WHERE n > 0) * 0 + (SELECT sum(n) FROM accounts)",
	} {
		add(name, sql)
		add(name+" in a transaction", "BEGIN", sql, "COMMIT")
		add(name+", repeatable read", "BEGIN", "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ", sql, "COMMIT")
		add(name+", by default", "SET default_transaction_isolation = 'repeatable read'", sql, "RESET default_transaction_isolation")
	}
	add("cursor", "BEGIN", "DECLARE c CURSOR FOR SELECT n FROM accounts", "FETCH ALL c", "COMMIT")
	add("copy", "COPY accounts (n) TO STDOUT")
	add("read only, key by key", append(append([]string{"BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY"}, byKey...), "COMMIT")...)
	add("deferrable, key by key", append(append([]string{"BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY DEFERRABLE"}, byKey...), "COMMIT")...)
	all["execute"] = []pgproto3.FrontendMessage{&pgproto3.Query{String: "PREPARE p AS SELECT n FROM accounts; EXECUTE p; DEALLOCATE p"}}
	for name := range all {
		all[name] = append(all[name], &pgproto3.Query{String: "SELECT 'end'"})
	}
	return all
}

func (c *client) answerToEnd() string { return c.answer("D:end") + c.answer("Z") }

func (k *kit) awaitWaitingReader() {
	k.t.Helper()
	waitFor(k.t, "a reader waits for a crossing", func() bool {
		return k.count(0, "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'") > 0
	})
}

// TestReadersWaitForHalves has a transfer committed on one shard, and only prepared on the other.
func TestReadersWaitForHalves(t *testing.T) {
	b := newBank(t)
	writer, reader := b.connectAs("plain"), b.connectAs("plain")
	b.readHalves(writer, reader)
	b.readHalves(b.beside(func(*cluster.Config) {}).connectAs("plain"), reader)
}

func (b *bank) readHalves(writer, reader *client) {
	t := b.t
	for name, messages := range b.readers() {
		for range 5 { // the proxy comes to trust the counts
			reader.does("SELECT n FROM accounts")
		}
		writer.does("BEGIN; " + b.add(0, -5) + "; " + b.add(2, 5))
		finish := b.halfCommitted(writer, 2)
		reader.send(messages...)
		b.awaitWaitingReader()
		finish()
		got := reader.answerToEnd()
		if sum, ok := total(got); sum != 0 || !ok {
			t.Errorf("%s = %s, want a total of 0", name, got)
		}
	}
	b.atRest()
	if locks := b.ask(0, "SELECT objid FROM pg_locks WHERE locktype = 'advisory'"); len(locks) > 0 {
		t.Errorf("advisory locks %v are left, want none", locks)
	}
}

// TestCutsUnderTransfers reads in all ways through one proxy, while another one commits transfers over two and three shards.
func TestCutsUnderTransfers(t *testing.T) {
	b := newBank(t)
	other := b.beside(func(*cluster.Config) {})
	var done atomic.Bool
	var wg sync.WaitGroup
	for seed := range uint64(3) {
		c, random := other.connect(), rand.New(rand.NewPCG(seed, 36))
		wg.Go(func() {
			for !done.Load() {
				from := random.IntN(len(b.keys) - 2)
				sql := b.add(from, -3) + "; " + b.add(from+1, 3)
				if random.IntN(3) == 0 {
					sql = b.add(from, -3) + "; " + b.add(from+1, 2) + "; " + b.add(from+2, 1)
				}
				if got := c.query(sql); strings.Contains(got, "E:") {
					t.Errorf("%s = %s, want success", sql, got)
				}
			}
		})
	}
	reader := b.connect()
	for name, messages := range b.readers() {
		for range 4 {
			reader.send(messages...)
			got := reader.answerToEnd()
			if sum, ok := total(got); sum != 0 || !ok {
				t.Errorf("%s = %s, want a total of 0", name, got)
			}
		}
	}
	done.Store(true)
	wg.Wait()
	t.Logf("attempts at a cut: %v", b.srv.Counters().Cuts)
}

// TestOwnSnapshots: a session may do without the cut. The wait for a cut ends as any wait does.
func TestOwnSnapshots(t *testing.T) {
	b := newBank(t)
	writer, c := b.connect(), b.connect()
	const sum = "SELECT sum(n) FROM accounts"
	writer.does("BEGIN; " + b.add(0, -5) + "; " + b.add(2, 5))
	finish := b.halfCommitted(writer, 2)

	c.fails("SET shardproxy.snapshot = quick", "22023")
	c.want("BEGIN; SET LOCAL shardproxy.snapshot = shard; "+sum+"; COMMIT; SHOW shardproxy.snapshot",
		"C:BEGIN C:SET T D:-5 C:SELECT 1 C:COMMIT T D:exact C:SHOW Z:I")
	b.connect("options", "-c shardproxy.snapshot=shard").want(sum, "T D:-5 C:SELECT 1 Z:I")
	c.want("SET shardproxy.snapshot = shard; "+sum+"; RESET shardproxy.snapshot", "C:SET T D:-5 C:SELECT 1 C:RESET Z:I")
	c.want(fmt.Sprintf("%s WHERE user_id IN (%d, %d)", sum, b.keys[0], b.keys[1]), "T D:-5 C:SELECT 1 Z:I") // its shards are calm

	c.send(&pgproto3.Query{String: sum})
	b.awaitWaitingReader()
	b.connect().does(b.add(3, 1) + "; " + b.add(4, -1)) // other crossings go on
	b.cancel(c)
	if got := c.answer("Z"); !strings.HasSuffix(got, "E:57014 Z:I") {
		t.Errorf("after a cancel the read ended with %s, want 57014", got)
	}
	c.does("SET statement_timeout = 300")
	c.fails(sum, "57014")
	finish()
	c.does("RESET statement_timeout")
	c.want(sum, "T D:0 C:SELECT 1 Z:I")
}

// TestHangingReader: the proxy's message that would open the door does not arrive.
func TestHangingReader(t *testing.T) {
	b := newBank(t)
	writer, reader := b.connect(), b.connect()
	writer.does(b.add(0, -1) + "; " + b.add(1, 1))
	rule := b.mid[0].on("shardproxy_open_door", holdBack)
	answer := reader.ask("SELECT sum(n) FROM accounts")
	<-rule.done
	writer.does(b.add(0, -5) + "; " + b.add(1, 5))
	close(rule.pass)
	if got := <-answer; got != "T D:0 C:SELECT 1 Z:I" {
		t.Errorf("the total = %s, want 0", got)
	}
}

// TestRepeatableReadJoinsShards: a transaction goes on to a shard unless a crossing of both lies between the snapshots.
func TestRepeatableReadJoinsShards(t *testing.T) {
	b := newBank(t)
	writer, c, long := b.connect(), b.connectAs("plain"), b.connect()
	long.does("BEGIN; " + b.add(3, 0)) // it holds back the xmin of all snapshots
	const begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; "
	writer.does(b.add(0, -1) + "; " + b.add(1, 1))

	c.does(begin + b.read(0))
	writer.does(b.add(0, -1) + "; " + b.add(2, 1))
	c.want(b.read(1), "T D:1 C:SELECT 1 Z:T")
	c.want(b.read(2), "E:40001 Z:E")
	c.does("ROLLBACK")

	c.does(begin + b.read(0)) // this time it takes a cut of all shards
	writer.does(b.add(0, -1) + "; " + b.add(2, 1))
	c.want(b.read(2)+"; COMMIT", "T D:1 C:SELECT 1 C:COMMIT Z:I")

	writer.does("BEGIN; " + b.add(0, -1) + "; " + b.add(2, 1))
	finish := b.halfCommitted(writer, 2)
	for _, order := range [][2]int{{0, 2}, {2, 0}} {
		c.does(begin + b.read(order[0]) + strings.Repeat(" AND true", 1+order[0])) // another statement than those that have failed
		c.want(b.read(order[1]), "E:40001 Z:E")
		c.does("ROLLBACK")
	}
	finish()
	long.does("COMMIT")
}

// TestCutFails: an error between closing and opening the doors leaves no lock, and costs no connection.
func TestCutFails(t *testing.T) {
	b := newBank(t)
	c := b.connect()
	c.does(b.add(0, -1) + "; " + b.add(1, 1))
	backends := func() []string {
		return b.ask(0, "SELECT pid FROM pg_stat_activity WHERE query ~ 'await_calm|crossings' AND pid <> pg_backend_pid() ORDER BY 1")
	}
	c.wantPipe("1 2 E:22P02 Z:I", join(run("SELECT n FROM accounts WHERE n = $1", "x"))...)
	if locks, open := b.ask(0, "SELECT objid FROM pg_locks WHERE locktype = 'advisory'"), backends(); len(locks) > 0 || len(open) < kitShards {
		t.Errorf("the locks %v and the backends %v are left, want no lock and a backend on each shard", locks, open)
	}
}

// TestLatePortal: a portal over all shards runs long after its Bind.
func TestLatePortal(t *testing.T) {
	b := newBank(t)
	c := b.connect()
	c.does("BEGIN ISOLATION LEVEL REPEATABLE READ; " + b.read(0))
	c.wantPipe("1 2 Z:T", parse("", "SELECT n FROM accounts"), bind("p", ""), syncM)
	c.does("SAVEPOINT s")
	b.connect().does(b.add(0, -1) + "; " + b.add(1, 1))
	c.wantPipe("E:40001 Z:E", executeM("p", 0), syncM)
}

// TestHeldCursorBesideTickets: PostgreSQL cannot prepare the branch of such a cursor.
func TestHeldCursorBesideTickets(t *testing.T) {
	b := newBank(t)
	c := b.connect()
	c.does("BEGIN ISOLATION LEVEL SERIALIZABLE; " + b.read(0) + "; DECLARE c CURSOR WITH HOLD FOR " + b.read(1) + "; COMMIT")
	c.want("FETCH ALL c", "T D:0 C:FETCH 1 Z:I")
}

// TestRowsOfFailedCutsAreDropped: a short query runs before its cut is confirmed. A crossing of another proxy then makes the counts wrong.
func TestRowsOfFailedCutsAreDropped(t *testing.T) {
	b := newBank(t)
	writer, reader := b.beside(func(*cluster.Config) {}).connect(), b.connect()
	for name, messages := range b.readers() {
		var want string
		for i := range 6 {
			if i == 5 {
				b.trustCounts(reader)
				writer.does(b.add(0, 0) + "; " + b.add(1, 0))
			}
			reader.send(messages...)
			if got := reader.answerToEnd(); i > 0 && got != want {
				t.Errorf("%s = %s, want %s", name, got, want)
			} else {
				want = got
			}
		}
	}
}
