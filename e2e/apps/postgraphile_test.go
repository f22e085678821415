package apps

import (
	"testing"

	"shardproxy/e2e/harness"
)

// TestPostGraphile runs an API server that leaves its rules to policies, defaults and functions.
func TestPostGraphile(t *testing.T) {
	harness.Need(t, "node", "npm")
	work := t.TempDir()
	if err := InstallPostGraphile(t.Context(), work); err != nil {
		t.Fatal(err)
	}
	compare(t, func(t *testing.T, dsn string) string {
		return output(t, work, []string{"DATABASE_URL=" + dsn}, "node", "test.cjs")
	})
}
