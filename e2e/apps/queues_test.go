package apps

import (
	"os"
	"path/filepath"
	"testing"

	"shardproxy/e2e/harness"
)

// TestQueues runs the job queues pg-boss and graphile-worker, in JavaScript: they install their schemas, and jobs are added, worked and retried.
func TestQueues(t *testing.T) {
	harness.Need(t, "node", "npm")
	dir := harness.Environment(t, "queues", harness.ReadFile(t, "queues/package.json"), func(dir string) {
		harness.CopyFiles(t, dir, "queues/package.json")
		harness.Command(t, harness.InstallPatience, dir, nil, "npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", "--silent")
	})
	work := t.TempDir()
	harness.CopyFiles(t, work, "queues/app.cjs")
	if err := os.Symlink(filepath.Join(dir, "node_modules"), filepath.Join(work, "node_modules")); err != nil {
		t.Fatal(err)
	}
	compare(t, func(t *testing.T, dsn string) string {
		return output(t, work, []string{"DATABASE_URL=" + dsn}, "node", "app.cjs")
	})
}
