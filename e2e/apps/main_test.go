package apps

import (
	"context"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"shardproxy/e2e/harness"
	"shardproxy/internal/timelimit"
)

var patience = timelimit.Of(10 * time.Minute) // with one run of an application

var proxyBin string

func TestMain(m *testing.M) { harness.Exit(run(m)) }

func run(m *testing.M) (code int, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), harness.SetUpTime)
	defer cancel()
	dir, err := harness.TempDir()
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	if proxyBin, err = harness.Build(ctx, dir); err != nil {
		return 0, err
	}
	return m.Run(), nil
}

// compare runs an application on one plain PostgreSQL and on a cluster, both new. What it gives must be the same, line for line.
func compare(t *testing.T, application func(t *testing.T, dsn string) string) {
	t.Helper()
	plain, err := harness.StartPlain(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer stop(t, plain)
	begin := time.Now()
	want := application(t, plain.DSN())
	onPlain := time.Since(begin)

	cluster, err := harness.StartCluster(t.Context(), harness.Options{Binary: proxyBin, Shards: 3})
	if err != nil {
		t.Fatal(err)
	}
	defer stop(t, cluster)
	begin = time.Now()
	got := application(t, cluster.DSN())
	t.Logf("%d lines; plain PostgreSQL took %v, the proxy %v", strings.Count(want, "\n")+1, onPlain.Round(time.Second), time.Since(begin).Round(time.Second))
	if diff := cmp.Diff(strings.Split(want, "\n"), strings.Split(got, "\n")); diff != "" {
		t.Errorf("(-plain +proxy)\n%s", diff)
	}
}

func stop(t *testing.T, server interface{ Stop() error }) {
	t.Helper()
	if err := server.Stop(); err != nil {
		t.Error(err)
	}
}

// output gives what a program prints, which must succeed.
func output(t *testing.T, dir string, env []string, program string, args ...string) string {
	t.Helper()
	out, err := harness.Output(t, patience, dir, env, program, args...)
	if err != nil {
		t.Errorf("%s: %v\n%s", program, err, out)
	}
	return out
}

// results gives the lines of a test suite's output that say what became of a test, at least so many.
func results(t *testing.T, out string, line *regexp.Regexp, least int) string {
	t.Helper()
	found := line.FindAllString(out, -1)
	slices.Sort(found) // tests may run at the same time
	if len(found) < least || slices.ContainsFunc(found, regexp.MustCompile("FAIL|ERROR").MatchString) {
		t.Errorf("%d tests\n%s", len(found), out)
	}
	return strings.Join(found, "\n")
}
