package apps

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shardproxy/e2e/harness"
)

// TestMusic runs the back end of a music platform, with Express, Passport, Drizzle and its migrations. Most of its tables live with their parents.
func TestMusic(t *testing.T) {
	harness.Need(t, "node", "npm")
	dir := harness.Environment(t, "music", harness.ReadFile(t, "music/package-lock.json"), func(dir string) {
		harness.CopyFiles(t, dir, "music/package.json", "music/package-lock.json")
		harness.Command(t, harness.InstallPatience, dir, nil, "npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--silent")
	})
	work := t.TempDir()
	if err := os.CopyFS(work, os.DirFS("music")); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(filepath.Join(dir, "node_modules"), filepath.Join(work, "node_modules")); err != nil {
		t.Fatal(err)
	}
	output(t, work, []string{"DATABASE_URL=none"}, filepath.Join(work, "node_modules/.bin/drizzle-kit"), "generate", "--name", "init")
	compare(t, func(t *testing.T, dsn string) string {
		out := output(t, work, []string{"DATABASE_URL=" + dsn}, "node", "run.js")
		if calls := strings.Count(out, " → "); calls != 86 {
			t.Errorf("the application answered %d calls, want 86:\n%s", calls, out)
		}
		return out
	})
}
