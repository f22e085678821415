package fence

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"shardproxy/internal/sqlstate"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// users returns a shard that owns the whole ring at epoch 5, that state, and the state at epoch 6, which leaves the
// shard the lower half.
func users(t *testing.T) (s *shard, now, next State) {
	s = newShard(t, "CREATE TABLE users (id int PRIMARY KEY, n int); CREATE TABLE plans (id int PRIMARY KEY)")
	now = State{Shard: "s1", Epoch: 5, Owned: all}
	s.install(now)
	return s, now, State{Shard: "s1", Epoch: 6, Owned: half(false)}
}

func TestSet(t *testing.T) {
	s, now, next := users(t)
	s.set(next)
	if diff := cmp.Diff(next, s.read()); diff != "" {
		t.Errorf("Read after Set (-want +got):\n%s", diff)
	}
	if found := s.check(next); found != nil {
		t.Errorf("Check after Set = %q, want no problem", found)
	}
	var later *EpochError
	if err := Set(t.Context(), s.query, now, s.tables()); !errors.As(err, &later) || *later != (EpochError{Shard: "s1", Fence: 6, Wanted: 5}) {
		t.Errorf("Set to a lower epoch = %v, want an EpochError", err)
	}
	before := s.picture()
	s.set(next)
	if after := s.picture(); after != before {
		t.Errorf("Set to the same state changed the fence (-before +after):\n%s", cmp.Diff(before, after))
	}
	wide := next
	wide.Owned = all
	s.set(wide)
	if diff := cmp.Diff(wide, s.read()); diff != "" {
		t.Errorf("Read after Set to other ranges at the same epoch (-want +got):\n%s", diff)
	}
}

func TestSetRefuses(t *testing.T) {
	s, now, next := users(t)
	set := func(st State, tables []Table) error {
		t.Helper()
		err := Set(t.Context(), s.query, st, tables)
		if diff := cmp.Diff(now, s.read()); diff != "" {
			t.Errorf("Set that failed changed the fence (-want +got):\n%s", diff)
		}
		return err
	}
	tables := s.tables()
	other := next
	other.Shard = "s2"
	var wrong *OtherShardError
	if err := set(other, tables); !errors.As(err, &wrong) {
		t.Errorf("Set for another shard = %v, want an OtherShardError", err)
	}
	if err := set(State{Shard: "s1"}, tables); err == nil {
		t.Error("Set without an epoch = nil, want an error")
	}
	s.must(s.conn, "CREATE TABLE orders (user_id int); ALTER TABLE plans DISABLE TRIGGER ALL")
	var gaps *IncompleteError
	if err := set(next, s.tables()); !errors.As(err, &gaps) || len(gaps.Problems) != 5 ||
		!strings.Contains(err.Error(), "public.orders: trigger shardproxy_epoch is missing") {
		t.Errorf("Set with missing triggers = %v, want an IncompleteError with 5 problems", err)
	}
	s.must(s.conn, "DROP SCHEMA shardproxy CASCADE")
	if err := Set(t.Context(), s.query, next, tables); !errors.Is(err, ErrNotInstalled) {
		t.Errorf("Set without a fence = %v, want ErrNotInstalled", err)
	}
}

// TestSetWaitsForWriters: a fence does not change while a writer with the old map may still run. A Set that gives up
// leaves nothing behind.
func TestSetWaitsForWriters(t *testing.T) {
	s, now, next := users(t)
	_, upper := keys(3)
	for _, table := range []string{"users", "plans"} {
		writer := s.session(5)
		s.must(writer, fmt.Sprintf("BEGIN; INSERT INTO %s VALUES (%d)", table, upper[0]))
		err := Set(t.Context(), s.query, next, s.tables())
		if !errors.Is(err, ErrBusy) || sqlstate.Of(err) != lockNotAvailable {
			t.Fatalf("Set while a session writes to %s = %v, want ErrBusy", table, err)
		}
		for _, want := range []string{fmt.Sprintf("pid %d,", writer.PgConn().PID()), "RowExclusiveLock on " + table} {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("Set while a session writes to %s = %v, want %q in it", table, err, want)
			}
		}
		if diff := cmp.Diff(now, s.read()); diff != "" {
			t.Errorf("Set that returned ErrBusy because of %s changed the fence (-want +got):\n%s", table, diff)
		}
		s.must(writer, fmt.Sprintf("INSERT INTO %s VALUES (%d); COMMIT", table, upper[1]))
	}
	// A transaction that only reads does not delay Set.
	reader := s.session(5)
	s.must(reader, "BEGIN; SELECT * FROM users")
	s.set(next)
	s.must(reader, "SELECT * FROM users; COMMIT")
	if got := refusal(s.exec(s.session(5), fmt.Sprintf("INSERT INTO users VALUES (%d)", upper[2]))); got != staleWrite {
		t.Errorf("INSERT at the old epoch after Set = %q, want %q", got, staleWrite)
	}
	// A cancelled ctx does not give ErrBusy, which would make the caller try again.
	writer := s.session(6)
	s.must(writer, "BEGIN; DELETE FROM users WHERE false")
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Set(canceled, inspect.Over(s.session(0).PgConn()), State{Shard: "s1", Epoch: 7}, s.tables()); !errors.Is(err, context.Canceled) ||
		errors.Is(err, ErrBusy) {
		t.Errorf("Set with a cancelled ctx = %v, want context.Canceled", err)
	}
}

// TestPrepare: a prepared change does not wait for writers, nor hold them up, until Commit. Commit never commits
// anything else than the prepared change.
func TestPrepare(t *testing.T) {
	s, now, next := users(t)
	_, upper := keys(1)
	tables := s.tables()
	query := inspect.Over(s.session(0).PgConn())
	writer := s.session(5)
	s.must(writer, "BEGIN; DELETE FROM users WHERE false")
	prepare := func() *Prepared {
		t.Helper()
		p, err := Prepare(t.Context(), query, next, tables)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	p := prepare()
	s.must(s.session(5), fmt.Sprintf("INSERT INTO users VALUES (%d)", upper[0]))
	if err := Set(t.Context(), s.query, next, tables); !errors.Is(err, ErrBusy) {
		t.Errorf("Set while another change is prepared = %v, want ErrBusy", err)
	}
	if err := p.Commit(t.Context()); !errors.Is(err, ErrBusy) {
		t.Errorf("Commit while a session writes = %v, want ErrBusy", err)
	}
	if diff := cmp.Diff(now, s.read()); diff != "" {
		t.Errorf("Commit that returned ErrBusy changed the fence (-want +got):\n%s", diff)
	}
	if err := p.Commit(t.Context()); err == nil {
		t.Error("Commit of a change that was given up = nil, want an error")
	}
	prepare().Undo(t.Context())
	if diff := cmp.Diff(now, s.read()); diff != "" {
		t.Errorf("Undo left the fence changed (-want +got):\n%s", diff)
	}
	if err := prepare().CommitUnlocked(t.Context()); err != nil {
		t.Errorf("CommitUnlocked while a session writes = %v, want nil", err)
	}
	if diff := cmp.Diff(next, s.read()); diff != "" {
		t.Errorf("the fence after CommitUnlocked (-want +got):\n%s", diff)
	}
	if err := Set(t.Context(), s.query, next, tables); !errors.Is(err, ErrBusy) {
		t.Errorf("Set to the same state while an old writer runs = %v, want ErrBusy", err)
	}
	if err := Raise(t.Context(), s.query, next.Epoch, tables); !errors.Is(err, ErrBusy) {
		t.Errorf("Raise to the same epoch while an old writer runs = %v, want ErrBusy", err)
	}
	s.must(writer, "COMMIT")
	next.Epoch = 7
	if err := prepare().Commit(t.Context()); err != nil {
		t.Error(err)
	}
	if diff := cmp.Diff(next, s.read()); diff != "" {
		t.Errorf("the fence after Commit (-want +got):\n%s", diff)
	}
	if got := refusal(s.exec(s.session(6), "DELETE FROM users")); got != staleWrite {
		t.Errorf("DELETE at the old epoch after Commit = %q, want %q", got, staleWrite)
	}
}

// TestLockTimeIsBounded: the time limit holds for the locks of all tables together, not for each.
func TestLockTimeIsBounded(t *testing.T) {
	ddl := ""
	for i := range 4 {
		ddl += fmt.Sprintf("CREATE TABLE t%d (user_id int);", i)
	}
	s := newShard(t, ddl)
	s.install(State{Shard: "s1", Epoch: 5, Owned: all})
	s.must(s.conn, "SET statement_timeout = '1h'")
	// lock_timeout bounds the wait for each lock. This test checks statement_timeout, which bounds all of them.
	var statements []string
	spy := func(ctx context.Context, sql string) ([][]string, error) {
		statements = append(statements, sql)
		return s.query(ctx, sql)
	}
	if err := untilFree(func() error { return Set(t.Context(), spy, State{Shard: "s1", Epoch: 6, Owned: all}, s.tables()) }); err != nil {
		t.Fatal(err)
	}
	const lock = `LOCK TABLE "public"."t0", "public"."t1", "public"."t2", "public"."t3" IN EXCLUSIVE MODE`
	if !slices.Contains(statements, "SAVEPOINT there; SET LOCAL statement_timeout = 300; "+lock+"; SET LOCAL statement_timeout = 0; COMMIT") {
		t.Errorf("Set ran %q, want the locks of all tables under one statement_timeout of 300 ms", statements)
	}
	timeout := func(ctx context.Context, sql string) ([][]string, error) {
		return s.query(ctx, strings.Replace(sql, lock, "SELECT pg_sleep(60)", 1))
	}
	if err := Set(t.Context(), timeout, State{Shard: "s1", Epoch: 7, Owned: all}, s.tables()); !errors.Is(err, ErrBusy) || sqlstate.Of(err) != queryCanceled {
		t.Errorf("Set whose locks take too long = %v, want ErrBusy with SQLSTATE %s", err, queryCanceled)
	}
}

// TestOldSnapshot: a fence also refuses writes of a transaction whose snapshot is older than the fence.
func TestOldSnapshot(t *testing.T) {
	for _, level := range []string{"REPEATABLE READ", "SERIALIZABLE"} {
		s, _, next := users(t)
		lower, upper := keys(1)
		old, wrong, right := s.session(5), s.session(6), s.session(6)
		for _, conn := range []*pgx.Conn{old, wrong, right} {
			s.must(conn, "BEGIN ISOLATION LEVEL "+level+"; SELECT * FROM users")
		}
		s.set(next)
		if got := refusal(s.exec(old, "UPDATE users SET n = 1 WHERE false")); got != staleWrite {
			t.Errorf("%s: UPDATE at the old epoch = %q, want %q", level, got, staleWrite)
		}
		if got := refusal(s.exec(wrong, fmt.Sprintf("INSERT INTO users VALUES (%d)", upper[0]))); got != foreignRow {
			t.Errorf("%s: INSERT of a foreign row = %q, want %q", level, got, foreignRow)
		}
		if got := refusal(s.exec(right, fmt.Sprintf("INSERT INTO users VALUES (%d); COMMIT", lower[0]))); got != "" {
			t.Errorf("%s: INSERT of an own row = %q, want no error", level, got)
		}
	}
}

// TestCachedPlans: sessions that have compiled the functions and planned their statements before Set use the new
// functions afterwards.
func TestCachedPlans(t *testing.T) {
	s, _, next := users(t)
	lower, upper := keys(30)
	conn := s.session(5)
	s.must(conn, "SET plan_cache_mode = force_generic_plan; PREPARE ins AS INSERT INTO users VALUES ($1); PREPARE upd AS UPDATE users SET n = 1 WHERE id = $1")
	s.must(conn, "CREATE FUNCTION ins(int) RETURNS void LANGUAGE plpgsql AS 'BEGIN INSERT INTO users VALUES ($1); END'")
	for _, key := range upper[:10] {
		s.must(conn, fmt.Sprintf("EXECUTE ins(%d); EXECUTE upd(%[1]d); SELECT ins(%d)", key, key+1_000_000))
	}
	s.set(next)
	if got := refusal(s.exec(conn, fmt.Sprintf("EXECUTE upd(%d)", upper[20]))); got != staleWrite {
		t.Errorf("EXECUTE at the old epoch = %q, want %q", got, staleWrite)
	}
	s.stamp(conn, 6)
	for _, test := range []struct {
		sql  string
		key  int
		want string
	}{
		{"EXECUTE ins(%d)", upper[21], foreignRow},
		{"EXECUTE upd(%d)", upper[0], foreignRow},
		{"SELECT ins(%d)", upper[22], foreignRow},
		{"EXECUTE ins(%d)", lower[0], ""},
		{"EXECUTE upd(%d)", lower[0], ""},
		{"SELECT ins(%d)", lower[1], ""},
	} {
		if got := refusal(s.exec(conn, fmt.Sprintf(test.sql, test.key))); got != test.want {
			t.Errorf(test.sql+" = %q, want %q", test.key, got, test.want)
		}
	}
}

// TestConcurrentSets changes one fence from many sessions at the same time. The highest epoch stays, and each caller
// gets the result of its own change.
func TestConcurrentSets(t *testing.T) {
	s, _, _ := users(t)
	tables := s.tables()
	const most = 8
	var running sync.WaitGroup
	for i := range most {
		conn := s.session(0)
		running.Go(func() {
			st := State{Shard: "s1", Epoch: topology.Epoch(6 + i), Owned: half(i%2 == 0)}
			for {
				err := Set(t.Context(), inspect.Over(conn.PgConn()), st, tables)
				var later *EpochError
				switch {
				case errors.Is(err, ErrBusy):
					continue
				case errors.As(err, &later) && later.Fence > st.Epoch:
				case err != nil:
					t.Errorf("Set to epoch %d = %v, want nil, ErrBusy or an EpochError", st.Epoch, err)
				}
				return
			}
		})
	}
	running.Wait()
	if diff := cmp.Diff(State{Shard: "s1", Epoch: 6 + most - 1, Owned: half((most-1)%2 == 0)}, s.read()); diff != "" {
		t.Errorf("the fence after all changes (-want +got):\n%s", diff)
	}
}

// TestWritersMeetSets runs writers while the fence changes again and again. A row must only be written by a session
// that has the epoch of the fence, and only if the shard owned its key at that epoch.
func TestWritersMeetSets(t *testing.T) {
	s, _, _ := users(t)
	s.must(s.conn, "CREATE TABLE log (user_id int, epoch bigint)")
	s.install(State{Shard: "s1", Epoch: 5, Owned: all})
	tables := s.tables()
	lower, upper := keys(50)
	const last = 40
	var running sync.WaitGroup
	done := make(chan struct{})
	for _, mine := range [][]int{lower, upper} {
		conn := s.session(0)
		running.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-done:
					return
				default:
				}
				// The epoch is read before the write, as a proxy reads its map, and may be outdated at the write.
				err := s.exec(conn, fmt.Sprintf("SELECT set_config('shardproxy.epoch', epoch::text, false) FROM shardproxy.fence; "+
					"INSERT INTO log VALUES (%d, current_setting('shardproxy.epoch')::bigint)", mine[i%len(mine)]))
				if got := refusal(err); got != "" && got != staleWrite && got != foreignRow {
					t.Errorf("INSERT = %q, want no error, %q or %q", got, staleWrite, foreignRow)
					return
				}
			}
		})
	}
	for epoch := topology.Epoch(6); epoch <= last; {
		err := Set(t.Context(), s.query, State{Shard: "s1", Epoch: epoch, Owned: half(epoch%2 == 0)}, tables)
		if errors.Is(err, ErrBusy) {
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		for !t.Failed() && s.one(fmt.Sprintf("SELECT count(*) FROM log WHERE epoch = %d", epoch)) == "0" {
			runtime.Gosched() // until a writer has written at this epoch
		}
		epoch++
	}
	close(done)
	running.Wait()
	rows, err := s.query(t.Context(), "SELECT DISTINCT user_id, epoch FROM log WHERE epoch > 5")
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range rows {
		var key, epoch int
		if _, err := fmt.Sscan(row[0]+" "+row[1], &key, &epoch); err != nil {
			t.Fatal(err)
		}
		if !contains(half(epoch%2 == 0), topology.HashInt(int64(key))) {
			t.Errorf("key %d was written at epoch %d, at which the shard did not own it", key, epoch)
		}
	}
}

// TestSetKnowsTablesInTheMaking: Set waits for a transaction that creates a fenced table, because Set cannot see the
// rows that this transaction writes.
func TestSetKnowsTablesInTheMaking(t *testing.T) {
	s, _, next := users(t)
	_, upper := keys(1)
	client := s.session(5)
	s.must(client, "BEGIN; CREATE TABLE orders (user_id int)")
	s.must(client,
		strings.Join(Triggers(Table{TableName: topology.TableName{Schema: "public", Name: "orders"}, Key: "user_id", KeyType: topology.KeyInt}), ";"))
	tables := s.tables()
	if err := Set(t.Context(), s.query, next, tables); !errors.Is(err, ErrBusy) {
		t.Errorf("Set while a table is being created = %v, want ErrBusy", err)
	}
	s.must(client, fmt.Sprintf("INSERT INTO orders VALUES (%d); COMMIT", upper[0]))

	// Set locks the new table, although it is not in the list.
	s.must(client, "BEGIN; DELETE FROM orders WHERE false")
	if err := Set(t.Context(), s.query, next, tables); !errors.Is(err, ErrBusy) {
		t.Errorf("Set while a session writes to the new table = %v, want ErrBusy", err)
	}
	s.must(client, "COMMIT")
	if err := untilFree(func() error { return Set(t.Context(), s.query, next, tables) }); err != nil {
		t.Fatal(err)
	}
	s.stamp(client, 6)
	if got := refusal(s.exec(client, "DELETE FROM orders")); got != foreignRow {
		t.Errorf("DELETE of a foreign row from the new table = %q, want %q", got, foreignRow)
	}

	// A transaction that creates a table waits for a change of the fence.
	s.must(s.conn, "BEGIN; SELECT pg_advisory_xact_lock("+strconv.Itoa(changesLock)+")")
	s.must(client, "SET lock_timeout = 1")
	if got := refusal(s.exec(client, strings.Join(Triggers(tables[0]), ";"))); !strings.HasPrefix(got, lockNotAvailable) {
		t.Errorf("Triggers while the fence is being changed = %q, want %s", got, lockNotAvailable)
	}
	s.must(s.conn, "COMMIT")
}
