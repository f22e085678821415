package harness

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"shardproxy/internal/postgres"
	"shardproxy/internal/timelimit"
)

// SetUpTime is enough to build the binaries and to start servers: a cold build of the SQL grammar takes half a minute, beside others several.
const SetUpTime = 10 * time.Minute

// Exit ends a test binary with the code of its tests, or with 1 and the error that kept them from running.
func Exit(code int, err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

// Build compiles cmd/shardproxy into dir and gives the path of the binary. The processes that the test starts from now on get its time limits.
func Build(ctx context.Context, dir string) (string, error) {
	if err := os.Setenv(timelimit.Env, strconv.Itoa(timelimit.Factor())); err != nil {
		return "", err
	}
	if bin := os.Getenv("SHARDPROXY_E2E_BIN"); bin != "" {
		return filepath.Abs(bin)
	}
	root, err := moduleRoot(ctx)
	if err != nil {
		return "", err
	}
	bin := filepath.Join(dir, "shardproxy")
	cmd := exec.CommandContext(ctx, "go", "build", "-o", bin, "./cmd/shardproxy")
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build shardproxy: %w\n%s", err, bytes.TrimSpace(out))
	}
	return bin, nil
}

func moduleRoot(ctx context.Context) (string, error) {
	out, err := exec.CommandContext(ctx, "go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("find the module: %w", err)
	}
	return filepath.Dir(strings.TrimSpace(string(out))), nil
}

const tempPrefix = "shardproxy-e2e"

// TempDir makes a folder that PostgreSQL's ordinary user can enter too. Those of test processes that were
// killed are removed.
func TempDir() (string, error) {
	postgres.SweepTemp(tempPrefix)
	return postgres.TempDir(tempPrefix)
}
