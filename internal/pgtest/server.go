package pgtest

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"shardproxy/internal/postgres"
)

// Options are the options of a server. The zero value works for most tests.
type Options struct {
	Dir      string            // data folder; default: a temporary one that is removed after the test
	Port     int               // preferred port; default: any free one
	Settings map[string]string // override those of internal/postgres
	HBA      string            // pg_hba.conf; default: trust on 127.0.0.1
}

// Server is a running PostgreSQL server.
type Server struct {
	Host string
	Port int
	Dir  string

	pg *postgres.Server
}

// Binaries returns the folder of the PostgreSQL programs.
func Binaries() (dir string, err error) {
	bin, err := postgres.Find()
	return bin.Dir, err
}

// Major returns the major version of PostgreSQL that the tests run on, such as 15.
func Major(t testing.TB) int {
	t.Helper()
	bin, err := postgres.Find()
	if err != nil {
		t.Fatalf("pgtest: %v", err)
	}
	return bin.Major
}

// NeedPgDump skips a test if every installed pg_dump is older than the server, because pg_dump refuses a newer server.
func NeedPgDump(t testing.TB) {
	t.Helper()
	if _, err := postgres.ClientPrograms(Major(t)); err != nil {
		t.Skip(err)
	}
}

const tempPrefix = "shardproxy-pgtest"

// workDir returns a temporary folder, which is removed after the test. If the tests run as root, the servers run as
// another account, which may be unable to enter the folder of testing's TempDir.
func workDir(t testing.TB) string {
	t.Helper()
	sweep()
	dir, err := postgres.TempDir(tempPrefix)
	if err != nil {
		t.Fatalf("pgtest: %v", err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Errorf("pgtest: %v", err)
		}
	})
	return dir
}

// sweep removes the folders of test processes that ended before they could do so.
var sweep = sync.OnceFunc(func() { postgres.SweepTemp(tempPrefix) })

// Start starts a server and waits until it answers. At most one Options may be given.
func Start(t testing.TB, opts ...Options) *Server {
	t.Helper()
	var o Options
	if len(opts) > 0 {
		o = opts[0]
	}
	s, err := start(t.Context(), workDir(t), o)
	if err != nil {
		t.Fatalf("pgtest: %v", err)
	}
	s.stopAfter(t)
	return s
}

func start(ctx context.Context, base string, o Options) (*Server, error) {
	pg, err := open(base, o, postgres.Config{})
	if err != nil {
		return nil, err
	}
	if err := pg.Init(ctx); err != nil {
		return nil, err
	}
	return run(ctx, pg)
}

// open creates a server, without starting it. Its files are in base, unless o says otherwise.
func open(base string, o Options, cfg postgres.Config) (*postgres.Server, error) {
	bin, err := postgres.Find()
	if err != nil {
		return nil, err
	}
	cfg.Binaries, cfg.Dir, cfg.Port = bin, o.Dir, o.Port
	cfg.Settings, cfg.HBA, cfg.Ephemeral = o.Settings, o.HBA, true
	cfg.Log = filepath.Join(base, "server.log")
	cfg.Dir = cmp.Or(cfg.Dir, filepath.Join(base, "data"))
	return postgres.New(cfg)
}

func run(ctx context.Context, pg *postgres.Server) (*Server, error) {
	if err := pg.Start(ctx); err != nil {
		return nil, err
	}
	return &Server{Host: pg.Host(), Port: pg.Port(), Dir: pg.Dir(), pg: pg}, nil
}

// stopAfter stops the server when the test ends. It logs the server's log if the test failed.
func (s *Server) stopAfter(t testing.TB) {
	t.Cleanup(func() {
		if err := s.pg.StopImmediately(); err != nil {
			t.Errorf("pgtest: %v", err)
		}
		if t.Failed() {
			t.Logf("log of the server on port %d:\n%s", s.Port, s.pg.LogTail())
		}
	})
}

// Replica starts a streaming replica of s with a replication slot of its own.
func (s *Server) Replica(t testing.TB, opts ...Options) *Server {
	t.Helper()
	o := Options{}
	if len(opts) > 0 {
		o = opts[0]
	}
	name := fmt.Sprintf("replica%d", replicas.Add(1))
	pg, err := open(workDir(t), o, postgres.Config{Name: name, Primary: s.pg, Slot: name})
	if err == nil {
		err = pg.Clone(t.Context())
	}
	var r *Server
	if err == nil {
		r, err = run(t.Context(), pg)
	}
	if err != nil {
		t.Fatalf("pgtest: replica: %v", err)
	}
	r.stopAfter(t)
	return r
}

// Follow turns s into a streaming replica of primary, whatever s was before. s keeps its port.
func (s *Server) Follow(t testing.TB, primary *Server) {
	t.Helper()
	err := s.pg.Follow(t.Context(), primary.pg, fmt.Sprintf("replica%d", replicas.Add(1)))
	if err == nil {
		err = s.Restart()
	}
	if err != nil {
		t.Fatalf("pgtest: replica: %v", err)
	}
}

// Upgrade brings s to the major version of the programs in a folder, by pg_upgrade. s keeps its port.
func (s *Server) Upgrade(t testing.TB, programs string) {
	t.Helper()
	err := s.pg.Upgrade(t.Context(), programs)
	if err == nil {
		err = s.Restart()
	}
	if err != nil {
		t.Fatalf("pgtest: upgrade: %v", err)
	}
}

// Synchronous makes commits on s wait for its replica. s must have exactly one. The setting names the replica,
// because '*' would also match the replication connection of a move.
func (s *Server) Synchronous(t testing.TB) {
	t.Helper()
	conn := s.Connect(t, "postgres")
	defer conn.Close(t.Context())
	const sql = "SELECT application_name, sync_state FROM pg_stat_replication WHERE application_name LIKE 'replica%' AND state = 'streaming'"
	var name, state string
	for set := false; state != "sync"; time.Sleep(10 * time.Millisecond) {
		if err := t.Context().Err(); err != nil {
			t.Fatalf("pgtest: synchronous replica: %v", err)
		}
		if err := conn.QueryRow(t.Context(), sql).Scan(&name, &state); err != nil || set {
			continue // the setting is not in force yet
		}
		s.Exec(t, "postgres", "ALTER SYSTEM SET synchronous_standby_names = "+name)
		s.Exec(t, "postgres", "SELECT pg_reload_conf()")
		set = true
	}
}

// replicas counts the replicas of this process, so that each has a slot with another name.
var replicas atomic.Int32

// DSN returns the DSN of a database for the superuser.
func (s *Server) DSN(db string) string { return s.pg.DSN(db) }

// DSNAs returns the DSN of a database for another role. password may be "".
func (s *Server) DSNAs(user, password, db string) string { return s.pg.DSNAs(user, password, db) }

// PID returns the process ID of the postmaster.
func (s *Server) PID() int { return s.pg.PID() }

// Kill ends the postmaster and its children by SIGKILL.
func (s *Server) Kill() error { return s.pg.Kill() }

// Stop shuts the server down. Its data stays for Restart.
func (s *Server) Stop() error { return s.pg.Stop() }

// Freeze stops all processes of the server where they are, until Thaw.
func (s *Server) Freeze() { s.pg.Freeze() }

// Thaw lets the processes go on after Freeze.
func (s *Server) Thaw() { s.pg.Thaw() }

// Restart stops the server if it runs, and starts it on the same port.
func (s *Server) Restart() error {
	if err := s.pg.Stop(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := s.pg.Start(ctx); err != nil {
		return err
	}
	if got := s.pg.Port(); got != s.Port {
		return fmt.Errorf("pgtest: port %d was taken by another process during the restart", s.Port)
	}
	return nil
}

// Connect opens a connection as the superuser. It is closed after the test.
func (s *Server) Connect(t testing.TB, db string) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), s.DSN(db))
	if err != nil {
		t.Fatalf("pgtest: %v", err)
	}
	t.Cleanup(func() { _ = conn.Close(context.WithoutCancel(t.Context())) })
	return conn
}

// Exec runs one or more statements as the superuser, in the simple protocol.
func (s *Server) Exec(t testing.TB, db, sql string) {
	t.Helper()
	ctx := t.Context()
	conn, err := pgx.Connect(ctx, s.DSN(db))
	if err != nil {
		t.Fatalf("pgtest: %v", err)
	}
	defer conn.Close(ctx)
	if _, err := conn.PgConn().Exec(ctx, sql).ReadAll(); err != nil {
		t.Fatalf("pgtest: %s: %v", sql, err)
	}
}

// CreateDatabase creates an empty database with a new name. It is dropped after the test.
func (s *Server) CreateDatabase(t testing.TB) string {
	t.Helper()
	name := fmt.Sprintf("test_%d", databases.Add(1))
	s.Exec(t, "postgres", "CREATE DATABASE "+name)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		conn, err := pgx.Connect(ctx, s.DSN("postgres"))
		if err != nil {
			return // the test has ended the server
		}
		defer conn.Close(ctx)
		if _, err := conn.Exec(ctx, "DROP DATABASE IF EXISTS "+name+" WITH (FORCE)"); err != nil {
			t.Errorf("pgtest: %v", err)
		}
	})
	return name
}

var databases atomic.Int32
