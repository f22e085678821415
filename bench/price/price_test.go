package main

import (
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"shardproxy/e2e/harness"
)

func TestPrice(t *testing.T) {
	dir := t.TempDir()
	page := filepath.Join(dir, "figures.md")
	if err := os.WriteFile(page, []byte(figuresBegin+"\n"+figuresEnd+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := run(t.Context(), io.Discard, append(strings.Fields("-shards 2 -users 20 -clients 2 -count 5 -rounds 1 -trips 1 -fsync -docs"), dir)); err != nil {
		t.Fatal(err)
	}
	text, trips := harness.ReadFile(t, page), ""
	for _, row := range regexp.MustCompile(`\| [1-9]\d*; (\d) \| \*\*[\d.]+\*\* \([\d.]+\); [1-9]\d* \| [\d.]+ \|\n`).FindAllStringSubmatch(text, -1) {
		trips += row[1]
	}
	if want := "111111117124"; trips != want {
		t.Errorf("in the complete rows, one PostgreSQL has the trips %s, want %s:\n%s", trips, want, text)
	}
}

func TestTable(t *testing.T) {
	plain, cluster := newSide(nil, ""), newSide(nil, "4 shards")
	plain.cost["list"], plain.trips["list"] = cost{total: []float64{100, 400, 200}}, []int{1}
	cluster.cost["list"], cluster.trips["list"] = cost{[]float64{900, 1200, 400}, []float64{50, 200, 100}}, []int{2, 9, 2}
	want := "| transaction | one PostgreSQL: µs; trips | 4 shards: price (the proxy's part); trips |\n|---|---|---|\n" +
		"| a user's posts | 200; 1 | **3.0** (0.5); 2 |\n"
	if got := table(options{transactions: transactions()[:1]}, []*side{plain, cluster}); got != want {
		t.Errorf("table =\n%swant\n%s", got, want)
	}
}

func TestBadFlags(t *testing.T) {
	for _, args := range []string{"-shards 4,x", "-shards 0", "-transactions nothing", "-count 0", "-trips 0", "-old " + t.TempDir()} {
		if err := run(t.Context(), io.Discard, strings.Fields(args)); err == nil {
			t.Errorf("%s was accepted", args)
		}
	}
}
