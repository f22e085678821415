package fence

import (
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/internal/pgtest"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

func TestMain(m *testing.M) { os.Exit(pgtest.MainNoLeaks(m)) }

// shard is a test database, with the connection that changes its fence.
type shard struct {
	testing.TB
	pg    *pgtest.Server
	db    string
	conn  *pgx.Conn
	query inspect.Query
	rules topology.KeyRules
}

// newShard creates a database, and runs sql in it.
func newShard(t testing.TB, sql string) *shard {
	t.Helper()
	pg := pgtest.Shared(t)
	s := &shard{TB: t, pg: pg, db: pg.CreateDatabase(t), rules: topology.DefaultKeyRules()}
	s.conn = pg.Connect(t, s.db)
	s.query = inspect.Over(s.conn.PgConn())
	s.must(s.conn, sql)
	return s
}

// session opens another connection, stamped with this epoch; 0: without a stamp.
func (s *shard) session(epoch topology.Epoch) *pgx.Conn {
	s.Helper()
	conn := s.pg.Connect(s, s.db)
	if epoch > 0 {
		s.stamp(conn, epoch)
	}
	return conn
}

func (s *shard) stamp(conn *pgx.Conn, epoch topology.Epoch) {
	s.Helper()
	s.must(conn, fmt.Sprintf("SET shardproxy.epoch = %d", epoch))
}

// exec runs statements, and returns the error of the first one that fails.
func (s *shard) exec(conn *pgx.Conn, sql string) error {
	_, err := conn.PgConn().Exec(s.Context(), sql).ReadAll()
	return err
}

func (s *shard) must(conn *pgx.Conn, sql string) {
	s.Helper()
	if err := s.exec(conn, sql); err != nil {
		s.Fatalf("%s = %v, want no error", sql, err)
	}
}

// one returns the only value of a query.
func (s *shard) one(sql string) string {
	s.Helper()
	rows, err := s.query(s.Context(), sql)
	if err != nil || len(rows) != 1 || len(rows[0]) != 1 {
		s.Fatalf("%s = %v, %v, want one value", sql, rows, err)
	}
	return rows[0][0]
}

// tables returns the tables that the database has now and that need a fence.
func (s *shard) tables() []Table {
	s.Helper()
	schema, err := inspect.LoadSchemaAlone(s.Context(), inspect.Over(s.conn.PgConn()), s.rules)
	if err != nil {
		s.Fatal(err)
	}
	return Tables(schema)
}

// untilFree repeats a change while locks are not free in time, as they may be on a busy machine or during a vacuum.
func untilFree(change func() error) (err error) {
	for end := time.Now().Add(time.Minute); time.Now().Before(end); {
		if err = change(); !errors.Is(err, ErrBusy) {
			break
		}
	}
	return err
}

func (s *shard) install(st State) {
	s.Helper()
	if err := untilFree(func() error { return Install(s.Context(), s.query, st, s.tables()) }); err != nil {
		s.Fatal(err)
	}
}

// installComplete does on this shard what InstallAll does on each.
func (s *shard) installComplete(st State) {
	s.Helper()
	err := untilFree(func() error {
		return change(s.Context(), s.query, func(tx *transaction) error {
			tables, err := tx.loadTables(s.Context(), s.rules, &Result{})
			if err == nil {
				_, _, err = tx.install(s.Context(), &st, tables, true)
			}
			return err
		})
	})
	if err != nil {
		s.Fatal(err)
	}
}

func (s *shard) set(st State) {
	s.Helper()
	if err := untilFree(func() error { return Set(s.Context(), s.query, st, s.tables()) }); err != nil {
		s.Fatal(err)
	}
}

// check returns what Check finds, one line per problem.
func (s *shard) check(st State) (list []string) {
	s.Helper()
	found, err := Check(s.Context(), s.query, st, s.tables())
	if err != nil {
		s.Fatal(err)
	}
	for _, p := range found {
		if p.Hint == "" {
			s.Errorf("Check returned the problem %q without a hint", p)
		}
		list = append(list, p.String())
	}
	return list
}

// read returns the state of the fence, which must exist.
func (s *shard) read() State {
	s.Helper()
	st, installed, err := Read(s.Context(), s.query)
	if err != nil || !installed {
		s.Fatalf("Read = installed %v, %v, want true, nil", installed, err)
	}
	return st
}

// refusal returns the SQLSTATE and the constraint of an error, "" for no error.
func refusal(err error) string {
	var e *pgconn.PgError
	switch {
	case err == nil:
		return ""
	case !errors.As(err, &e):
		return err.Error()
	case e.ConstraintName == "" || e.SchemaName != Schema:
		return e.Code + " " + e.Message
	}
	return e.Code + " " + e.ConstraintName
}

const (
	staleWrite = "40001 " + ConstraintEpoch
	foreignRow = "23514 " + ConstraintOwner
)

// all is the whole ring.
var all = []topology.KeyRange{{}}

// half returns the upper or the lower half of the ring.
func half(upper bool) []topology.KeyRange {
	if upper {
		return []topology.KeyRange{{Start: 1 << 63}}
	}
	return []topology.KeyRange{{End: 1 << 63}}
}

func contains(owned []topology.KeyRange, h topology.KeyHash) bool {
	for _, r := range owned {
		if h >= r.Start && (h < r.End || r.End == 0) {
			return true
		}
	}
	return false
}

// keys returns n integers whose hashes are in the lower half of the ring, and n in the upper half.
func keys(n int) (lower, upper []int) {
	for k := 1; len(lower) < n || len(upper) < n; k++ {
		if contains(half(true), topology.HashInt(int64(k))) {
			upper = append(upper, k)
		} else {
			lower = append(lower, k)
		}
	}
	return lower[:n], upper[:n]
}
