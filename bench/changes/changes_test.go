package main

import (
	"strings"
	"testing"
	"time"

	"shardproxy/e2e/harness"
	"shardproxy/internal/postgres"
)

// TestChanges runs the program for a moment. It ends only if each consumer has got all rows.
func TestChanges(t *testing.T) {
	if _, err := postgres.Find(); err != nil {
		t.Skip(err)
	}
	harness.Need(t, "pg_recvlogical")
	var out strings.Builder
	if err := run(t.Context(), &out, options{rows: 100, rounds: 1, mbytes: 1, light: 50 * time.Millisecond}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"| 25 transactions of two rows on two shards | ", "\n| one stream | ", "a transaction of 1 MB", "| with a replication slot | ",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing in:\n%s", want, &out)
		}
	}
}
