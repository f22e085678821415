package main

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shardproxy/bench/usage"
	"shardproxy/e2e/harness"
)

// TestEvents compares all answers at the smallest scale. A second run reports queries that time out.
func TestEvents(t *testing.T) {
	dir, err := harness.TempDir()
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	binary, err := harness.Build(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	page := filepath.Join(dir, "figures.md")
	if err := os.WriteFile(page, []byte(figuresBegin+"\n"+figuresEnd+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		args, row string
		err       error
	}{
		{"", "| events | 0.001 | 2 | 17 of 17 |", nil},
		{"-queries funnel,trade -timeout 1ns", "| events | 0.001 | 2 | 0 of 2 |", errAnswers},
	} {
		var out strings.Builder
		args := append(strings.Fields("-workloads events -scale 0.001 -shards 2 -rounds 1 "+c.args), "-binary", binary, "-docs", dir)
		if err := run(t.Context(), &out, args); !errors.Is(err, c.err) {
			t.Fatalf("run(%q) = %v, want %v\n%s", c.args, err, c.err, &out)
		}
		if text := harness.ReadFile(t, page); !strings.Contains(text, c.row) {
			t.Errorf("after run(%q) the page lacks %q:\n%s", c.args, c.row, text)
		}
	}
}

func TestKeptServerIsLoadedOnce(t *testing.T) {
	dir, err := harness.TempDir()
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	for _, schema := range []string{"CREATE TABLE t AS SELECT 'first'", "DROP TABLE t"} {
		plain, err := openPlain(t.Context(), options{keep: dir}, dataSet{schema: []string{schema}})
		if err != nil {
			t.Fatal(err)
		}
		got, err := plain.ask(t.Context(), "TABLE t")
		if err := errors.Join(err, plain.shutDown(t.Context())); err != nil || len(got.rows) != 1 {
			t.Fatalf("with the schema %q, t has %v (%v), want one row", schema, got.rows, err)
		}
	}
}

func TestCompare(t *testing.T) {
	columns := []column{{"name", 25, -1}, {"n", 20, -1}}
	rows := func(text string) (rows []row) {
		for field := range strings.FieldsSeq(text) {
			rows = append(rows, strings.Split(field, ":"))
		}
		return rows
	}
	q := query{sql: "SELECT name, rank() OVER (ORDER BY x) AS n FROM t\nORDER BY\n  n DESC\nLIMIT 3;\n"}
	want, ties := answer{columns, rows("a:9 b:9 c:5")}, rows("a:9 b:9 c:5 d:5")
	for got, right := range map[string]bool{
		"a:9 b:9 c:5": true, "b:9 a:9 d:5": true,
		"a:9 c:5 b:9": false, "a:9 a:9 c:5": false, "a:9 b:9 e:5": false, "a:9 c:5 d:5": false, "a:9 b:9": false, "a:9 b:9 c:5 d:5": false,
	} {
		if err := q.compare(answer{columns, rows(got)}, want, ties); (err == nil) != right {
			t.Errorf("compare(%s) = %v, want right = %v", got, err, right)
		}
	}
	if q.compare(answer{[]column{columns[0], {"n", 1700, -1}}, want.rows}, want, ties) == nil {
		t.Error("compare accepts another type")
	}
	if got, want := q.withTies(), "n DESC\nFETCH FIRST 3 ROWS WITH TIES"; !strings.HasSuffix(got, want) {
		t.Errorf("withTies() = %q, want the end %q", got, want)
	}
	if got, want := newRow([][]byte{nil, {}, []byte("NULL")}).String(), `NULL, "", "NULL"`; got != want {
		t.Errorf("newRow() = %s, want %s", got, want)
	}
}

func TestSummary(t *testing.T) {
	took := func(name string, plain, shard time.Duration) result {
		return result{
			query: name, peakBytes: 50 << 20,
			plain:   cost{Spent: usage.Spent{Shards: []time.Duration{plain * time.Second}}},
			cluster: cost{Spent: usage.Spent{Proxy: time.Second, Shards: []time.Duration{time.Second, shard * time.Second}}},
		}
	}
	failed := result{query: "c", peakBytes: 70 << 20, err: errAnswers}
	small := &report{workload: "w", scale: 0.1, shards: 2, results: []result{took("a", 1, 1), took("b", 1, 2), took("c", 1, 1)}}
	large := &report{workload: "w", scale: 1, shards: 2, results: []result{took("a", 12, 10), took("b", 9, 34), failed}, smaller: small}
	want := "| w | 1 | 2 | 2 of 3 | 21.0 | 48.0 | 2.0 | 44.0 | **2.00** | 4.0 (b) | 70 MB | **6.00** | 9.0 (b) |\n"
	if got := summaryTable([]*report{small, large}); !strings.HasSuffix(got, want) {
		t.Errorf("summaryTable() =\n%swant the last row\n%s", got, want)
	}
}

func TestBadFlags(t *testing.T) {
	for _, args := range []string{
		"-shards 0", "-rounds 0", "-timeout 0s", "-scale 0", "-scale 1,x", "-scale NaN", "-workloads nothing", "-workloads events -queries q1",
	} {
		if err := run(t.Context(), io.Discard, strings.Fields(args)); err == nil {
			t.Errorf("%s was accepted", args)
		}
	}
}
