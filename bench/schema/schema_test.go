package main

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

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

// TestMigrations measures a small migration, which needs no application.
func TestMigrations(t *testing.T) {
	if _, err := postgres.Find(); err != nil {
		t.Skip(err)
	}
	small := migration{"small", func(context.Context) (string, error) { return "", nil }, func(ctx context.Context, _, dsn string) error {
		conn, err := pgconn.Connect(ctx, dsn)
		if err != nil {
			return err
		}
		t.Cleanup(func() { conn.Close(context.WithoutCancel(ctx)) })
		return exec(ctx, conn, "CREATE TABLE users (id bigserial PRIMARY KEY, email text UNIQUE)")
	}}
	table, err := measureMigrations(t.Context(), []migration{small}, options{shards: 2, runs: 1})
	if row := regexp.MustCompile(`\| small( \| \d+){6} = [\d.]+ × \| [\d.]+ × \|`); err != nil || !row.MatchString(table) {
		t.Errorf("measureMigrations = %q, %v; want a row like %s", table, err, row)
	}
}
