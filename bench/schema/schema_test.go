package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shardproxy/internal/postgres"
)

// TestSchema runs the program for a moment, and looks at what it writes.
func TestSchema(t *testing.T) {
	if _, err := postgres.Find(); err != nil {
		t.Skip(err)
	}
	dir := t.TempDir()
	page := filepath.Join(dir, "figures.md")
	if err := os.WriteFile(page, []byte("above\n"+figuresBegin+"\nold\n"+figuresEnd+"\n"+constraintsBegin+"\n"+figuresEnd+"\nbelow\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, constraints := range []bool{false, true} {
		if err := run(t.Context(), nil, options{docs: dir, sizes: "0,21", shards: 2, rounds: 1, copied: 100, constraints: constraints}); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"above\n", "| 0 | `CREATE TABLE` | ", "| 21 | `DROP TABLE` | ", "| `COPY` of 100 rows | no unique column | ", "\nbelow\n"} {
		if !strings.Contains(string(text), want) {
			t.Errorf("%q is missing in:\n%s", want, text)
		}
	}
}
