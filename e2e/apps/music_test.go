package apps

import (
	"strings"
	"testing"

	"shardproxy/e2e/harness"
)

// TestMusic runs the back end of a music platform, with Express, Passport, Drizzle and its migrations. Most of its tables live with their parents.
func TestMusic(t *testing.T) {
	harness.Need(t, "node", "npm")
	work := t.TempDir()
	if err := InstallMusic(t.Context(), work); err != nil {
		t.Fatal(err)
	}
	compare(t, func(t *testing.T, dsn string) string {
		out := output(t, work, []string{"DATABASE_URL=" + dsn}, "node", "run.js")
		if calls := strings.Count(out, " → "); calls != 86 {
			t.Errorf("the application answered %d calls, want 86:\n%s", calls, out)
		}
		return out
	})
}
