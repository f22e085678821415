package transaction

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/internal/pgtest"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
)

// TestFateAfterCrash shows why an id alone does not do: a crash loses transactions that were not on disk, and gives their
// ids to others. Those that committed cannot be distinguished then; a lost transaction is always recognised.
func TestFateAfterCrash(t *testing.T) {
	pg := pgtest.Start(t, pgtest.Options{Settings: map[string]string{"synchronous_commit": "off", "wal_writer_delay": "10s", "wal_writer_flush_after": "1GB"}})
	pg.Exec(t, "postgres", "CREATE TABLE t (v int); CHECKPOINT")
	connect := func() *pgx.Conn { return pg.Connect(t, "postgres") }
	identityOf := func(conn *pgx.Conn) (tx Identity) {
		if err := conn.QueryRow(t.Context(), strings.Replace(IdentityQuery.SQL, "_assigned()", "_assigned()::text", 1)).Scan(&tx.XID, &tx.History); err != nil {
			t.Fatal(err)
		}
		return tx
	}
	begin := func(conn *pgx.Conn) Identity {
		t.Helper()
		if _, err := conn.Exec(t.Context(), "BEGIN; INSERT INTO t VALUES (1)"); err != nil {
			t.Fatal(err)
		}
		return identityOf(conn)
	}
	commit := func(conn *pgx.Conn, sql string) {
		t.Helper()
		if _, err := conn.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	check := func(what string, tx Identity, want Fate) {
		t.Helper()
		got, err := tx.judge(answerOf(t.Context(), connect(), tx.question()))
		if got != want || err != nil {
			t.Errorf("%s: %v, %v, want %v", what, got, err, want)
		}
	}
	a, b, c := connect(), connect(), connect()
	committed, rolledBack, open := begin(a), begin(b), begin(c)
	commit(a, "COMMIT")
	commit(b, "ROLLBACK")
	check("committed", committed, Committed)
	check("rolled back", rolledBack, Aborted)
	check("open", open, Open)
	commit(c, "ROLLBACK")

	if err := pg.Restart(); err != nil { // in good order: nothing is lost
		t.Fatal(err)
	}
	check("committed, after a restart", committed, Committed)
	conn := connect()
	for asleep := false; !asleep; { // else the log's writer, which has just started, may still put what follows on disk
		if err := conn.QueryRow(t.Context(), "SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'WalWriterMain'").Scan(&asleep); err != nil {
			t.Fatal(err)
		}
	}
	lost := begin(conn)
	commit(conn, "COMMIT") // acknowledged, not on disk: synchronous_commit is off
	if err := pg.Kill(); err != nil {
		t.Fatal(err)
	}
	if err := pg.Restart(); err != nil {
		t.Fatal(err)
	}
	check("lost by a crash", lost, Aborted)
	check("committed, after a crash", committed, Unknown)
	conn = connect()
	for again := begin(conn); again.XID != lost.XID; again = begin(conn) {
		commit(conn, "COMMIT")
		if len(again.XID) > len(lost.XID) || again.XID > lost.XID && len(again.XID) == len(lost.XID) {
			t.Skipf("the server gave id %s after %s: nothing was lost", again.XID, lost.XID)
		}
	}
	check("lost, its id is at work again", lost, Aborted)
	commit(conn, "COMMIT")
	check("lost, its id committed something else", lost, Unknown)
}

// answerOf gives the rows as text, and a refusal as backend.Conn does.
func answerOf(ctx context.Context, conn *pgx.Conn, sql string) (rows [][]string, err error) {
	rows, err = inspect.Over(conn.PgConn())(ctx, sql)
	var refused *pgconn.PgError
	if errors.As(err, &refused) {
		err = &wire.Error{Code: refused.Code, Message: refused.Message}
	}
	return rows, err
}
