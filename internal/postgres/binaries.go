package postgres

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

// ErrNoBinaries says that Find has found no PostgreSQL server.
var ErrNoBinaries = errors.New("no PostgreSQL server found in PATH, by pg_config, or in the distribution's folders: install one (scripts/setup.sh does)")

// Binaries is a folder with initdb, postgres and pg_basebackup of one version.
type Binaries struct {
	Dir   string
	Major int // 15 of "PostgreSQL 15.18"
}

// distributionFolders lists where packages install the server's programs, outside of PATH.
var distributionFolders = []string{
	"/usr/lib/postgresql/*/bin", // Debian, Ubuntu
	"/usr/pgsql-*/bin",          // PGDG on RPM systems
	"/usr/local/pgsql/bin",      // built from source
	"/opt/homebrew/opt/postgresql*/bin",
}

// Find looks for the programs in PATH, then by pg_config, and then takes the newest version in distributionFolders.
func Find() (Binaries, error) {
	if path, err := exec.LookPath("postgres"); err == nil {
		if b, err := inspect(filepath.Dir(path)); err == nil {
			return b, nil
		}
	}
	var found []string
	if out, err := exec.Command("pg_config", "--bindir").Output(); err == nil {
		if b, err := inspect(strings.TrimSpace(string(out))); err == nil {
			return b, nil
		}
	}
	for _, pattern := range distributionFolders {
		dirs, _ := filepath.Glob(pattern) // fails only for a malformed pattern
		found = append(found, dirs...)
	}
	var newest Binaries
	for _, dir := range found {
		if b, err := inspect(dir); err == nil && b.Major > newest.Major {
			newest = b
		}
	}
	if newest.Dir == "" {
		return Binaries{}, ErrNoBinaries
	}
	return newest, nil
}

var versionLine = regexp.MustCompile(`\(PostgreSQL\) (\d+)\S*`)

// inspect checks that dir has all programs that this package runs, and reads their version.
func inspect(dir string) (Binaries, error) {
	if target, err := filepath.EvalSymlinks(filepath.Join(dir, "postgres")); err == nil {
		dir = filepath.Dir(target) // a link in PATH may lead to the folder that also has initdb
	}
	for _, name := range []string{"initdb", "postgres", "pg_basebackup"} {
		if info, err := os.Stat(filepath.Join(dir, name)); err != nil || info.Mode()&0o111 == 0 {
			return Binaries{}, fmt.Errorf("%s holds no program %s", dir, name)
		}
	}
	out, err := exec.Command(filepath.Join(dir, "postgres"), "--version").Output()
	if err != nil {
		return Binaries{}, fmt.Errorf("ask the version of %s/postgres: %w", dir, err)
	}
	m := versionLine.FindSubmatch(out)
	if m == nil {
		return Binaries{}, fmt.Errorf("%s/postgres is no PostgreSQL: %q", dir, out)
	}
	major, err := strconv.Atoi(string(m[1]))
	return Binaries{Dir: dir, Major: major}, err
}

// run runs one of the programs as the servers' account. An error has the program's output.
func (b Binaries) run(ctx context.Context, who account, program string, args ...string) error {
	return b.runIn(ctx, who, "/", program, args...)
}

// runIn is run with dir as the current folder.
func (b Binaries) runIn(ctx context.Context, who account, dir, program string, args ...string) error {
	cmd := exec.CommandContext(ctx, filepath.Join(b.Dir, program), args...)
	who.apply(cmd)
	cmd.Dir = dir
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s: %w\n%s", program, err, bytes.TrimSpace(out.Bytes()))
	}
	return nil
}

// ClientPrograms returns a folder with pg_dump and psql of this major version, or of the next later version that is
// installed. pg_dump refuses servers that are newer than itself.
func ClientPrograms(major int) (dir string, err error) {
	var folders []string
	if path, err := exec.LookPath("pg_dump"); err == nil {
		folders = append(folders, filepath.Dir(path))
	}
	if out, err := exec.Command("pg_config", "--bindir").Output(); err == nil {
		folders = append(folders, strings.TrimSpace(string(out)))
	}
	for _, pattern := range distributionFolders {
		dirs, _ := filepath.Glob(pattern) // fails only for a malformed pattern
		folders = append(folders, dirs...)
	}
	best := 0
	for _, folder := range folders {
		if version := clientVersion(folder); version >= major && (best == 0 || version < best) {
			dir, best = folder, version
		}
	}
	if best == 0 {
		return "", fmt.Errorf("found no pg_dump and psql of PostgreSQL %d or newer in PATH, by pg_config, or in the distribution's folders", major)
	}
	return dir, nil
}

// clientVersion returns the major version of pg_dump and psql in a folder. It returns 0 if one is missing, or if they
// are of different releases: an older psql does not know all commands that pg_dump writes, such as \restrict.
func clientVersion(dir string) int {
	var found [2][][]byte
	for i, name := range []string{"pg_dump", "psql"} {
		out, _ := exec.Command(filepath.Join(dir, name), "--version").Output() // the output is empty if the program cannot be run
		if found[i] = versionLine.FindSubmatch(out); found[i] == nil {
			return 0
		}
	}
	if !bytes.Equal(found[0][0], found[1][0]) {
		return 0
	}
	major, _ := strconv.Atoi(string(found[0][1])) // the pattern only matches digits there
	return major
}
