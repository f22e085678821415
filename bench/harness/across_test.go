package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestAcrossTables writes the tables into a page, twice, and has every figure at its place.
func TestAcrossTables(t *testing.T) {
	a := &across{
		Accounts: 1000, Writes: []acrossRow{{What: "two updates on two shards", Shards: 4, P50: 3, Direct: 2, CPU: 500}},
		TPCB: []*cell{{Target: "plain", Clients: 2, TPS: 77}},
	}
	for _, n := range []int{1, 4} {
		for i, one := range acrossReads {
			r := acrossRow{What: one.what, Shards: n, P50: float64(n), Slowest: 0.5, Direct: 0.7, CPU: float64(100*n + i)}
			if one.all {
				r.Rows = 1000
			}
			a.Reads = append(a.Reads, r)
		}
	}
	dir := t.TempDir()
	page := filepath.Join(dir, "figures.md")
	if err := os.WriteFile(page, []byte("before\n"+acrossBegin+"\nold\n"+acrossEnd+"\nbehind\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := a.writeTo(dir); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"before\n", "\nbehind\n", "| shards | 1 | 4 |\n|---|---|---|\n", "| 100 rows | 1.00 (0.50, 0.70), 100 µs | 4.00 (0.50, 0.70), 400 µs |\n",
		"| all rows in order | 1.00 (0.50, 0.70), 0.105 µs a row | 4.00 (0.50, 0.70), 0.405 µs a row |\n",
		"| two updates on two shards, of 4 | 3.00 | 2.00 | 500 |\n", "| 2 | plain | 77 |",
	} {
		if strings.Count(string(text), want) != 1 {
			t.Errorf("%q is not there once in\n%s", want, text)
		}
	}
}
