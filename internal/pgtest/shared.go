package pgtest

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"go.uber.org/goleak"

	"shardproxy/internal/postgres"
)

var shared struct {
	mu   sync.Mutex
	main bool // Main runs, and will stop the server
	dir  string
	s    *Server
	err  error
}

// Main runs the tests of a package, and then stops the server of Shared. TestMain must exit with its result. Tests with package rapid get the
// seed of Seed, unless the command has -rapid.seed.
func Main(m *testing.M) int {
	_ = flag.Set("rapid.seed", cmp.Or(os.Getenv(seedEnv), fixedSeed)) // the error says that the package has no such tests
	shared.mu.Lock()
	shared.main = true
	shared.mu.Unlock()
	code := m.Run()

	shared.mu.Lock()
	defer shared.mu.Unlock()
	if shared.s != nil {
		if err := shared.s.pg.StopImmediately(); err != nil {
			fmt.Fprintln(os.Stderr, "pgtest:", err)
			code = max(code, 1)
		}
		if code != 0 {
			fmt.Fprintf(os.Stderr, "log of the shared server:\n%s\n", shared.s.pg.LogTail())
		}
		shared.s = nil
	}
	if shared.dir != "" {
		_ = os.RemoveAll(shared.dir) // the next test process sweeps what is left
	}
	return code
}

// Shared returns one server for all tests of a package, whose TestMain must call Main. Tests must not stop the server
// or change its settings. Each test must use databases of its own, from CreateDatabase.
func Shared(t testing.TB) *Server {
	t.Helper()
	shared.mu.Lock()
	defer shared.mu.Unlock()
	if !shared.main {
		t.Fatal("pgtest: Shared needs a TestMain that calls pgtest.Main")
	}
	if shared.s == nil && shared.err == nil {
		sweep()
		shared.dir, shared.err = postgres.TempDir(tempPrefix)
		if shared.err == nil {
			shared.s, shared.err = start(context.WithoutCancel(t.Context()), shared.dir, Options{})
		}
	}
	if shared.err != nil {
		t.Fatalf("pgtest: %v", shared.err)
	}
	return shared.s
}

// leakTime is how long goroutines may take to end after the last test. It is less than a second unless the machine is very busy.
const leakTime = 30 * time.Second

// MainNoLeaks is Main, and also fails if the tests have left a goroutine.
func MainNoLeaks(m *testing.M) int {
	code := Main(m)
	if code != 0 {
		return code
	}
	err := goleak.Find()
	for end := time.Now().Add(leakTime); err != nil && time.Now().Before(end); {
		err = goleak.Find()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// Database connects to a new database of the shared server, in which it has run sql.
func Database(t testing.TB, sql string) *pgx.Conn {
	t.Helper()
	server := Shared(t)
	name := server.CreateDatabase(t)
	server.Exec(t, name, sql)
	return server.Connect(t, name)
}
