package apps

import (
	"regexp"
	"testing"

	"shardproxy/e2e/harness"
)

// TestDjango runs most of the suite of django-guardian, which gives users of Django's auth and admin rights to single rows.
func TestDjango(t *testing.T) {
	harness.Need(t, "python3")
	python, err := InstallDjango(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	compare(t, func(t *testing.T, dsn string) string {
		out := output(t, "django", []string{"DATABASE_URL=" + dsn, "PYTHONDONTWRITEBYTECODE=1"}, "bash", "-c",
			python+" -m django test guardian.testapp.tests.test_{core,shortcuts,direct_rel,admin} --settings=settings --keepdb --noinput -v2 2>&1")
		return results(t, out, regexp.MustCompile(`(?m)^.* \.\.\. (ok|skipped|FAIL|ERROR).*$`), 280)
	})
}
