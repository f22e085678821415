package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// testOnline replaces tables with triggers, forced row level security and partitions. Clients write them after their rows are copied.
func (v *varied) testOnline(t *testing.T, ctl shardctl) {
	before := v.dump(t)
	for n, test := range []struct {
		table, key string
		writes     []string
	}{
		{"secrets", "id", []string{"UPDATE secrets SET n = n + 1 WHERE id < 30", "INSERT INTO secrets VALUES (7001, 1, 1, 'new')"}},
		{
			"events", "id", []string{
				"UPDATE events SET team = 5 WHERE id BETWEEN 41 AND 60", "UPDATE events SET day = 19 - day WHERE id BETWEEN 61 AND 70",
				"DELETE FROM events_late WHERE id = 30", "INSERT INTO events_first VALUES (7001, 1, 1, 1)",
			},
		},
		{"projects", "team", []string{"UPDATE projects SET team = 12 - team WHERE id < 30"}},
	} {
		if testing.Short() && test.table == "projects" {
			continue
		}
		finish := v.startBlocked(t, ctl, test.table, "table", "place", test.table, "--key", test.key)
		v.both(t, test.writes...)
		if out := finish(false); !strings.Contains(out, "clients have waited") {
			t.Fatalf("table place %s was not online: %s", test.table, out)
		}
		v.use(t, 20+n, "table place "+test.table)
	}
	if diff := cmp.Diff(before, v.dump(t)); diff != "" {
		t.Errorf("the schema (-before +after)\n%s", diff)
	}
}

// startBlocked starts shardctl, and returns when it has copied the rows of a table. It cannot replace the table before finish is called, which may kill it.
func (v *varied) startBlocked(t *testing.T, ctl shardctl, table string, args ...string) (finish func(kill bool) string) {
	// A lock on a table to which it refers keeps the exchange from beginning, and nothing else.
	lock, neighbour := connect(t, v.Proxies[0].DSN), map[string]string{"secrets": "plans", "events": "remarks", "projects": "stars", "blobs": "plans"}[table]
	lock.must(t, "BEGIN")
	lock.must(t, "LOCK "+neighbour+" IN ACCESS SHARE MODE")
	log := filepath.Join(t.TempDir(), "log")
	out, err := os.Create(log)
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	cmd := exec.CommandContext(t.Context(), ctl.path, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), "SHARDCTL_DSN="+v.Proxies[0].Admin), out, out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	said := func() string {
		text, _ := os.ReadFile(log)
		return string(text)
	}
	waitFor(t, "the copy", func() bool {
		return regexp.MustCompile("rows of public." + table + " are copied|shardctl: |have to wait|already|steps made").MatchString(said())
	})
	return func(kill bool) string {
		if kill {
			_ = cmd.Process.Kill()
		}
		lock.must(t, "ROLLBACK")
		if err := cmd.Wait(); err != nil && !kill {
			t.Fatalf("shardctl %s: %v\n%s", args, err, said())
		}
		return said()
	}
}

// testApply kills table apply, runs it again, and takes the way back.
func (v *varied) testApply(t *testing.T, ctl shardctl) {
	v.both(t, "CREATE TABLE blobs (id int PRIMARY KEY, user_id int, plan int REFERENCES plans, data text)", "ALTER TABLE blobs ALTER data SET STORAGE PLAIN",
		"INSERT INTO blobs SELECT i, i, i % 3, repeat('x', 7000) FROM generate_series(1, 600) i", "CREATE TABLE audit (id serial PRIMARY KEY, user_id int)")
	run := func(want int, args ...string) string {
		t.Helper()
		out, status := ctl.run(t, v.Proxies[0].Admin, append([]string{"table"}, args...)...)
		if status != want {
			t.Fatalf("table %s: status %d, want %d\n%s", args, status, want, out)
		}
		return out
	}
	dir := t.TempDir()
	file := func(name, tables string) string {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("[tables]\n"+tables), 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}
	before := run(0, "export")
	if out := run(1, "apply", file("bad.toml", "explicit = ['audit.id', 'blobs.nothing']")); !strings.Contains(out, "no such column") {
		t.Errorf("a column that is not there: %s", out)
	}
	places := file("places.toml", `explicit = ["blobs.id", "later.shop"]
		reference = ["projects"]
		children = ["unborn.parent"]
		id_entries_off = ["audit"]`)
	v.startBlocked(t, ctl, "blobs", "table", "apply", places)(true)
	if out := run(0, "apply", places); !strings.Contains(out, "step 2 of 2") || !strings.Contains(out, "public.unborn: parent parent is left out") {
		t.Errorf("the second run does not make the two steps that are left: %s", out)
	}
	for _, want := range []string{"'public.blobs.id'", "'public.tracks'", "id_entries_off = [\n  'public.audit'"} {
		if now := run(0, "export"); !strings.Contains(now, want) {
			t.Errorf("table export lacks %s:\n%s", want, now)
		}
	}
	if out := run(0, "apply", places); !strings.Contains(out, "no table that exists has to be changed") {
		t.Errorf("the third run: %s", out)
	}
	run(0, "apply", filepath.Join(dir, "places.back.toml"))
	if diff := cmp.Diff(before, run(0, "export")); diff != "" {
		t.Errorf("the placements behind the way back (-before +after)\n%s", diff)
	}
	v.use(t, 30, "the way back")
	if got := firstColumn(v.proxy.must(t, "SELECT sum(length(data)) FROM blobs")); got != "4200000" {
		t.Errorf("blobs has %s bytes, want 4200000", got)
	}

	v.proxy.must(t, "CREATE TABLE later (user_id int, shop int)")
	out := run(1, "apply", file("some.toml", "explicit = ['audit.id']\nchildren = ['later.shop']"))
	if now := run(0, "export"); !strings.Contains(out, "0A000") || !strings.Contains(now, "'public.later.shop'") ||
		!strings.Contains(now, "'public.audit.id'") {
		t.Errorf("want the rule for the new table, and the one possible step:\n%s%s", out, now)
	}
}
