package main

import (
	"strconv"
	"strings"
	"testing"

	"shardproxy/e2e/harness"
)

func TestRunWithPeer(t *testing.T) {
	peer, err := harness.StartPlain(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = peer.Stop() }()
	var out strings.Builder
	args := strings.Fields("-workloads values,list -shards 2 -rounds 1 -work 0.02 -peer-name other")
	err = run(t.Context(), &out, append(args, "-peer", peer.DSN(), "-peer-pids", strconv.Itoa(peer.PID()), "-peer-sql", "SELECT $1::text::regclass, $2::text"))
	if got := out.String(); err != nil || !strings.Contains(got, "other in all") || strings.Count(got, " to ") != 4 {
		t.Errorf("run = %v, and printed\n%s\nwant two ratios for each workload", err, got)
	}
}
