package drivers

import (
	"path/filepath"
	"testing"
	"time"

	"shardproxy/e2e/harness"
	"shardproxy/internal/timelimit"
)

var smokePatience = timelimit.Of(2 * time.Minute)

// TestPsycopg runs the suites of psycopg 3 and psycopg2.
func TestPsycopg(t *testing.T) {
	harness.Need(t, "python3")
	dir := harness.Environment(t, "python", harness.ReadFile(t, "psycopg/requirements.txt"), func(dir string) {
		harness.Command(t, harness.InstallPatience, dir, nil, "python3", "-m", "venv", "--clear", "venv")
		harness.CopyFiles(t, dir, "psycopg/requirements.txt")
		harness.Command(t, harness.InstallPatience, dir, nil, filepath.Join(dir, "venv/bin/pip"), "install", "-q", "-r", "requirements.txt")
	})
	python := filepath.Join(dir, "venv/bin/python")
	for _, suite := range []string{"smoke_psycopg.py", "smoke_psycopg2.py"} {
		t.Run(suite, func(t *testing.T) {
			harness.Command(t, smokePatience, "psycopg", []string{"PYTHONDONTWRITEBYTECODE=1"}, python, suite, dsn)
		})
	}
}

// TestNode runs the suite of node-postgres.
func TestNode(t *testing.T) {
	harness.Need(t, "node", "npm")
	dir := harness.Environment(t, "node", harness.ReadFile(t, "node/package.json"), func(dir string) {
		harness.CopyFiles(t, dir, "node/package.json")
		harness.Command(t, harness.InstallPatience, dir, nil, "npm", "install", "--no-audit", "--no-fund", "--silent")
	})
	work := t.TempDir()
	harness.CopyFiles(t, work, "node/smoke.js")
	harness.Command(t, smokePatience, work, []string{"NODE_PATH=" + filepath.Join(dir, "node_modules")}, "node", "smoke.js", dsn)
}

// TestJDBC compiles and runs the suite of the PostgreSQL JDBC driver.
func TestJDBC(t *testing.T) {
	harness.Need(t, "java", "javac", "mvn")
	const version = "42.7.4"
	dir := harness.Environment(t, "jdbc", version, func(dir string) {
		harness.Command(t, harness.InstallPatience, dir, nil, "mvn", "-q", "-B", "dependency:copy",
			"-Dartifact=org.postgresql:postgresql:"+version, "-DoutputDirectory="+dir)
	})
	jar := filepath.Join(dir, "postgresql-"+version+".jar")
	work := t.TempDir()
	harness.Command(t, smokePatience, "jdbc", nil, "javac", "-Xlint:all", "-Werror", "-proc:none", "-d", work, "-cp", jar, "Smoke.java")
	harness.Command(t, smokePatience, work, nil, "java", "-XX:TieredStopAtLevel=1", "-cp", jar+":"+work, "Smoke", harness.JDBC(t, dsn))
}
