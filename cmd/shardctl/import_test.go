package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shardproxy/topology"
	"shardproxy/topology/catalog"
)

// TestImportIntoCluster changes a cluster step by step, to make it like a file.
func TestImportIntoCluster(t *testing.T) {
	dsn, conn := emptyDatabase(t)
	t.Setenv("SHARDCTL_CATALOG", dsn)
	file := filepath.Join(t.TempDir(), "cluster.toml")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(clusterText)
	if got, want := must(t, "", "import", "-f", file), "cluster shop created: epoch 1, 2 shards, 3 nodes, 2 ranges\n"; got != want {
		t.Errorf("import into an empty catalog = %s, want %s", got, want)
	}
	if got, want := must(t, "", "import", "-f", file, "--yes"), "cluster shop at epoch 1 is like the file\n"; got != want {
		t.Errorf("import of the same file = %s, want %s", got, want)
	}
	if got := must(t, "", "import", "-f", file, "--json"); got != "[]\n" {
		t.Errorf("import --json of the same file = %s, want []", got)
	}
	edited := strings.Replace(clusterText, `{host = "h2", role = "replica"}`, `{host = "h5", role = "replica"}`, 1)
	edited = strings.Replace(edited, "[tables]", "[[shards]]\nname = \"s3\"\nnodes = [{host = \"h4\"}]\n[tables]\nreference = [\"plans\"]", 1)
	write(edited)
	const changes = `  remove node h2:5432/app from shard s1
  add replica h5:5432/app to shard s1
  add shard s3 (primary h4:5432/app)
  make public.plans a reference table
`
	const warning = "shardctl: warning: rows that tables have already stay where they are, and are looked for where the new rules place them\n"
	for range 2 { // twice, because import changes nothing without --yes
		out, errOut, status := ctl(t, "", "import", "-f", file)
		want := "cluster shop at epoch 1, to be changed:\n" + changes + "Nothing was changed yet: --yes makes these changes, in one epoch.\n"
		if status != 0 || out != want || errOut != warning {
			t.Errorf("import without --yes = status %d\n%s%s, want 0\n%s%s", status, errOut, out, warning, want)
		}
	}
	out, _, status := ctl(t, "", "import", "-f", file, "--yes")
	if want := "cluster shop at epoch 2, which these changes have made:\n" + changes; status != 0 || out != want {
		t.Errorf("import --yes = status %d\n%s, want 0\n%s", status, out, want)
	}
	var what string
	if err := conn.QueryRow(t.Context(), "SELECT what FROM shardproxy.changes WHERE epoch = 2").Scan(&what); err != nil ||
		!strings.HasPrefix(what, "remove node h2") {
		t.Errorf("the catalog's log has %q, %v, want the removed node", what, err)
	}

	// An older export takes later changes back, and the command warns of that. --json has the same changes.
	exported := must(t, "", "export")
	store, err := catalog.Open(dsn)
	if err != nil {
		t.Fatal(err)
	}
	have, err := store.Load(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err = store.Commit(t.Context(), have, topology.SplitRange{At: 5}, catalog.Actor{User: "dba"}); err != nil {
		t.Fatal(err)
	}
	out, errOut, status := ctl(t, exported, "import", "-f", "-", "--json", "--yes")
	if status != 0 || out != "[\n  {\"epoch\": 4, \"change\": \"merge at 0000000000000005\", \"made\": true}\n]\n" ||
		errOut != "shardctl: warning: the file is of epoch 2, the catalog is at epoch 3: what was changed in between is taken back\n" {
		t.Errorf("import of an older export = status %d\n%s%s, want 0 and a warning", status, errOut, out)
	}
	if got := must(t, "", "export"); strings.Replace(got, "epoch = 4", "epoch = 2", 1) != exported {
		t.Errorf("export after import =\n%s\nwant\n%s", got, exported)
	}

	// Without ranges in the file, the ranges stay as they are, even if they are not equal any more.
	if have, err = store.Load(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err = store.Commit(t.Context(), have, topology.MoveRange{Start: 0, End: 9, Shard: "s3"}, catalog.Actor{User: "dba"}); err != nil {
		t.Fatal(err)
	}
	if got, want := must(t, "", "import", "-f", file), "cluster shop at epoch 5 is like the file\n"; got != want {
		t.Errorf("import of a file without ranges = %s, want %s", got, want)
	}
	if _, errOut, status := ctl(t, exported, "import", "-f", "-", "--yes"); status != exitError || !strings.Contains(errOut, "from shard s3 to shard s1") {
		t.Errorf("import of a file in which keys have another shard = status %d, %s, want %d", status, errOut, exitError)
	}
}

func TestMigrateOnly(t *testing.T) {
	dsn, conn := emptyDatabase(t)
	t.Setenv("SHARDCTL_CATALOG", dsn)
	if got := must(t, "", "init", "--migrate-only"); !strings.HasPrefix(got, "the catalog is of version ") ||
		!strings.HasSuffix(got, " now, it was of version 0\n") {
		t.Errorf("init --migrate-only of an empty database = %s, want a new version", got)
	}
	if got := must(t, "", "init", "--migrate-only"); !strings.HasSuffix(got, " already\n") {
		t.Errorf("second init --migrate-only = %s, want the same version", got)
	}
	if got := must(t, "", "init", "--migrate-only", "--json"); !strings.HasPrefix(got, "[\n  {\"from\": ") {
		t.Errorf("init --migrate-only --json = %s, want an object", got)
	}
	var clusters int
	if err := conn.QueryRow(t.Context(), "SELECT count(*) FROM shardproxy.meta").Scan(&clusters); err != nil || clusters != 0 {
		t.Errorf("after --migrate-only the catalog has %d clusters, %v, want 0", clusters, err)
	}
	if _, errOut, status := ctl(t, clusterText, "init", "--migrate-only", "-f", "-"); status != exitUsage || !strings.Contains(errOut, "it takes no file") {
		t.Errorf("init --migrate-only with a file = status %d, %s, want %d", status, errOut, exitUsage)
	}
	must(t, clusterText, "init", "-f", "-")
	if got := must(t, "", "init", "--migrate-only"); !strings.HasSuffix(got, " already\n") {
		t.Errorf("init --migrate-only = %s, want the same version", got)
	}
	if _, err := conn.Exec(t.Context(), "INSERT INTO shardproxy.catalog_version (version, file) VALUES (999, 'later')"); err != nil {
		t.Fatal(err)
	}
	if _, errOut, status := ctl(t, "", "init", "--migrate-only"); status != exitError || !strings.Contains(errOut, "use a newer shardproxy") {
		t.Errorf("init --migrate-only of a newer catalog = status %d, %s, want %d", status, errOut, exitError)
	}
}
