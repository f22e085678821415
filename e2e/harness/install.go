package harness

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// InstallPatience is how long a program from a package registry may take to install.
const InstallPatience = 10 * time.Minute

// Need skips the test where one of the programs is not installed.
func Need(t *testing.T, programs ...string) {
	t.Helper()
	for _, p := range programs {
		if _, err := exec.LookPath(p); err != nil {
			t.Skipf("%s is not installed", p)
		}
	}
}

// Environment is Install for a test.
func Environment(t *testing.T, name, spec string, install func(dir string)) string {
	t.Helper()
	dir, err := Install(name, spec, func(dir string) error {
		install(dir)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// Install gives a folder in the user's cache in which install was run once. spec names what is
// installed: another spec is another folder. Processes take turns.
func Install(name, spec string, install func(dir string) error) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = os.TempDir()
	}
	sum := sha256.Sum256([]byte(spec))
	dir := filepath.Join(cache, "shardproxy-e2e", fmt.Sprintf("%s-%x", name, sum[:6]))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	lock, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return "", err
	}
	defer lock.Close() // which unlocks it
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", err
	}
	done := filepath.Join(dir, "installed")
	if _, err := os.Stat(done); err == nil {
		return dir, nil
	}
	if err := install(dir); err != nil {
		return "", fmt.Errorf("install %s: %w", name, err)
	}
	return dir, os.WriteFile(done, []byte(spec), 0o644)
}

// Command runs a program and fails the test with its output.
func Command(t *testing.T, patience time.Duration, dir string, env []string, program string, args ...string) {
	t.Helper()
	if out, err := Output(t, patience, dir, env, program, args...); err != nil {
		t.Fatalf("%s %s: %v\n%s", filepath.Base(program), strings.Join(args, " "), err, out)
	}
}

// Output is Run for a test.
func Output(t *testing.T, patience time.Duration, dir string, env []string, program string, args ...string) (string, error) {
	t.Helper()
	return Run(t.Context(), patience, dir, env, program, args...)
}

// Run runs a program and gives what it prints. The error has what it prints to standard error.
func Run(ctx context.Context, patience time.Duration, dir string, env []string, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), env...)
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
		err = fmt.Errorf("%w\n%s", err, exit.Stderr)
	}
	return string(out), err
}

// CopyFiles copies files of this package into dir.
func CopyFiles(t *testing.T, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		data, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, filepath.Base(name)), data, 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// ReadFile gives the text of a file.
func ReadFile(t *testing.T, name string) string {
	t.Helper()
	data, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// JDBC turns a DSN into what JDBC expects.
func JDBC(t *testing.T, dsn string) string {
	t.Helper()
	u, err := url.Parse(dsn)
	if err != nil {
		t.Fatal(err)
	}
	q := u.Query()
	q.Set("user", u.User.Username())
	if password, ok := u.User.Password(); ok {
		q.Set("password", password)
	}
	return fmt.Sprintf("jdbc:postgresql://%s%s?%s", u.Host, u.Path, q.Encode())
}
