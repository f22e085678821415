package branch_test

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"shardproxy/internal/pgtest"
	"shardproxy/proxy/backend/backendtest"
	"shardproxy/proxy/branch/branchtest"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/topology"
)

func TestMain(m *testing.M) { os.Exit(pgtest.MainNoLeaks(m)) }

type session struct {
	*branchtest.Session
	*testing.T
	shards *backendtest.Shards
}

// TestTransaction has one cluster for all cases, as its preparation takes most of the time.
func TestTransaction(t *testing.T) {
	c, shards := branchtest.Start(t, "CREATE TABLE t (user_id bigint, v text, UNIQUE (user_id, v) DEFERRABLE INITIALLY DEFERRED)")
	for _, test := range []struct {
		name string
		run  func(session)
	}{
		{"phases", testPhases},
		{"failed commit", testFailedCommit},
		{"late joiner", testLateJoiner},
		{"failure", testFailure},
		{"failure behind a savepoint", testFailureBehindSavepoint},
		{"trial", testTrial},
		{"release", testRelease},
		{"observer", testObserver},
		{"cursors", testCursors},
		{"misplaced control", testMisplacedControl},
		{"loss", testLoss},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := session{branchtest.NewSession(t, c), t, shards}
			test.run(s)
			branchtest.Expect(t, "HoldsBackends at the end", s.Client.HoldsBackends(), false)
			branchtest.Expect(t, "prepared transactions", len(shards.Prepared(0))+len(shards.Prepared(1)), 0)
		})
	}
}

// insert writes so many equal rows on a shard.
func (s session) insert(shard topology.ShardID, value string, rows int) {
	s.Helper()
	key := int64(1)
	for s.Stmt.Snap.Owner(topology.HashInt(key)) != shard {
		key++
	}
	s.Use(shard).Writes(router.Keys{})
	s.Value(shard, fmt.Sprintf("INSERT INTO t SELECT %d, '%s' FROM generate_series(1, %d)", key, value, rows))
}

func (s session) expectCommitted(value string, want [2]int) {
	s.Helper()
	sql := "SELECT v FROM t WHERE v = '" + value + "'"
	branchtest.Expect(s, "committed rows of "+value, [2]int{len(s.shards.Query(0, sql)), len(s.shards.Query(1, sql))}, want)
}

func (s session) failOn(shard topology.ShardID) {
	s.Helper()
	branchtest.Expect(s, "error of 1/0", branchtest.Code(s.Use(shard).QueryNow("SELECT 1/0")), "22012")
	s.Tx.Fail()
	s.NextRound()
}

func (s session) expectRefusal(sql, code string) {
	s.Helper()
	branchtest.Expect(s, "error of "+sql, branchtest.Code(s.Tx.Run(s.Context(), s.Plan(sql), sql)), code)
}

// A write that has changed no row is no reason for two phases.
func testPhases(s session) {
	for _, rows := range [][2]int{{0, 0}, {1, 0}, {0, 1}, {1, 1}} {
		value := fmt.Sprint(rows)
		s.Events = nil
		s.Control("BEGIN")
		s.insert(0, value, rows[0])
		s.insert(1, value, rows[1])
		s.expectCommitted(value, [2]int{})
		branchtest.Must(s, s.Tx.Commit(s.Context()))
		s.expectCommitted(value, rows)
		branchtest.Expect(s, "two phases for "+value, slices.Contains(s.Events, "Preparing"), rows == [2]int{1, 1})
		branchtest.Expect(s, "Round.IsPossible after a commit", s.Round.IsPossible(), false)
		s.NextRound()
	}
}

func testFailedCommit(s session) {
	for _, c := range []struct {
		rows     [2]int
		observer error
		want     string
	}{
		{[2]int{2, 0}, nil, "23505"},
		{[2]int{2, 1}, nil, "23505"},
		{[2]int{1, 2}, nil, "23505"},
		{[2]int{1, 1}, errors.New("refused"), "refused"},
	} {
		s.PrepareError = c.observer
		s.Control("BEGIN")
		s.insert(0, "refused", c.rows[0])
		s.insert(1, "refused", c.rows[1])
		s.expectRefusal("COMMIT", c.want)
		s.NextRound()
		s.expectCommitted("refused", [2]int{})
	}
}

func testLateJoiner(s session) {
	s.Control("BEGIN ISOLATION LEVEL REPEATABLE READ")
	s.Tx.Note(transaction.Logged{SQL: "SET LOCAL work_mem = '5MB'", Settings: s.Params.Settings})
	s.insert(0, "early", 1)
	s.Control("SAVEPOINT a")
	s.insert(0, "undone", 1)
	s.insert(1, "undone", 1)
	s.Control("ROLLBACK TO a")
	branchtest.Expect(s, "isolation", s.Value(1, "SHOW transaction_isolation"), "repeatable read")
	branchtest.Expect(s, "work_mem", s.Value(1, "SHOW work_mem"), "5MB")
	s.Control("COMMIT AND CHAIN")
	branchtest.Expect(s, "isolation of the chained transaction", s.Value(1, "SHOW transaction_isolation"), "repeatable read")
	s.Control("COMMIT")
	s.expectCommitted("early", [2]int{1, 0})
	s.expectCommitted("undone", [2]int{})
}

func testFailure(s session) {
	s.Control("BEGIN")
	s.insert(0, "failed", 1)
	s.Value(0, "SELECT pg_advisory_xact_lock(1)")
	s.failOn(1)
	branchtest.Expect(s, "the other shard's lock is free before ROLLBACK", s.shards.Query(0, "SELECT pg_try_advisory_xact_lock(1)")[0][0], "t")
	s.expectRefusal("SAVEPOINT a", "25P02")
	s.Control("COMMIT")
	branchtest.Expect(s, "tag of COMMIT", s.Flush().Tag(), "ROLLBACK")
	s.expectCommitted("failed", [2]int{})
}

func testFailureBehindSavepoint(s session) {
	s.Control("BEGIN")
	s.insert(0, "saved", 1)
	s.Control("SAVEPOINT a")
	s.failOn(1)
	s.Control("ROLLBACK TO a", "COMMIT")
	s.expectCommitted("saved", [2]int{1, 0})
}

func testTrial(s session) {
	s.Control("BEGIN")
	for _, c := range []struct {
		value string
		trial bool
		err   error
	}{{"kept", false, nil}, {"trial", true, nil}, {"repeated", false, s.Stmt.Undone()}} {
		_, err := s.Tx.Savepointed(c.trial, func() (string, error) {
			s.Tx.SetSavepoints(s.Use(1))
			s.insert(1, c.value, 1)
			return "", c.err
		})
		branchtest.Expect(s, "error of Savepointed", err, c.err)
	}
	branchtest.Expect(s, "rows", s.Value(1, "SELECT v FROM t WHERE v IN ('kept', 'trial', 'repeated')"), "kept")
	s.Control("ROLLBACK")
}

func testRelease(s session) {
	s.Control("BEGIN")
	branchtest.Expect(s, "backends after BEGIN", len(s.Set.All), 0)
	s.Value(0, "SELECT 1")
	s.Value(1, "SELECT pg_advisory_lock(2)")
	s.Set.On(1).Keep(clients.KeepsState)
	s.NextRound()
	branchtest.Expect(s, "backends in the transaction", len(s.Set.All), 2)
	open := s.Client.Cluster.Pools.Open()
	s.Control("COMMIT")
	branchtest.Expect(s, "only the pinned backend stays", s.Set.On(0) == nil && s.Set.On(1) != nil, true)
	s.Set.Leave()
	branchtest.Expect(s, "the lock is free after Leave", s.shards.Query(1, "SELECT pg_try_advisory_xact_lock(2)")[0][0], "t")
	branchtest.Expect(s, "open connections", s.Client.Cluster.Pools.Open(), open)
}

func testObserver(s session) {
	s.Value(0, "SELECT 1")
	s.NextRound()
	s.Control("BEGIN", "SAVEPOINT a", "ROLLBACK TO a")
	s.Use(1).RanCode = true
	s.Control("ROLLBACK")
	branchtest.Expect(s, "events", strings.Join(s.Events, ", "), "Entering s1, Releasing, RolledBackTo, Entering s2, Entered s2, Ended, Releasing, Dropping s2")
}

func testCursors(s session) {
	declare := func(shard topology.ShardID, cursor string) {
		sql := "DECLARE " + cursor + " FOR SELECT 7"
		s.Value(shard, sql)
		s.Tx.NoteCursor(s.Plan(sql), shard, nil)
	}
	s.Control("BEGIN")
	declare(0, "plain CURSOR")
	declare(1, "held CURSOR WITH HOLD")
	s.Control("SAVEPOINT a")
	declare(0, "undone CURSOR WITH HOLD")
	s.Control("ROLLBACK TO a")
	branchtest.Expect(s, "cursors after ROLLBACK TO", len(s.Tx.Cursors), 2)
	s.Control("COMMIT", "BEGIN", "ROLLBACK")
	branchtest.Expect(s, "cursors after the transaction", len(s.Tx.Cursors), 1)
	branchtest.Expect(s, "backends after the transaction", len(s.Set.All), 1)
	branchtest.Expect(s, "FETCH", s.Value(1, "FETCH held; CLOSE held"), "7")
	s.Tx.ForgetCursor("held")
	s.NextRound()
}

func testMisplacedControl(s session) {
	s.expectRefusal("SAVEPOINT a", "25P01")
	s.expectRefusal("COMMIT AND CHAIN", "25P01")
	s.Control("COMMIT", "BEGIN", "BEGIN")
	branchtest.Expect(s, "messages for COMMIT, BEGIN, BEGIN", branchtest.Types(s.Flush()), "NCCNC")
	s.expectRefusal("RELEASE a", "3B001")
}

func testLoss(s session) {
	s.Control("BEGIN", "SAVEPOINT a")
	s.insert(0, "lost", 1)
	s.insert(1, "lost", 1)
	s.NextRound()
	err := s.Use(1).QueryNow("SELECT pg_terminate_backend(pg_backend_pid())")
	if lost, ok := err.(*lane.LostError); !ok || !lost.Undone || lost.Shard != "s2" {
		s.Errorf("QueryNow = %#v, want the loss of uncommitted work on s2", err)
	}
	branchtest.Expect(s, "Round.IsPossible after the loss of earlier work", s.Round.IsPossible(), false)
	s.expectRefusal("ROLLBACK TO a", "25P02")
	s.Control("COMMIT")
	s.expectCommitted("lost", [2]int{})
}
