package proxy

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

// analyzed is a node of EXPLAIN (ANALYZE, FORMAT json).
type analyzed struct {
	Type   string   `json:"Node Type"`
	Rows   float64  `json:"Actual Rows"`
	Time   *float64 `json:"Actual Total Time"`
	Shards int      `json:"Shard Count"`
	Sent   int      `json:"Bytes Sent"`
	Bytes  int
	Shard  string // of a shard's own plan
	SQL    []string
	Plans  []analyzed
}

// String gives a step as name:rows/bytes@shards, with the steps below it in brackets. A shard's own plan is "plan".
func (n analyzed) String() string {
	if n.Shard != "" {
		return "plan"
	}
	text := fmt.Sprintf("%s:%v/%d@%d", n.Type, n.Rows, n.Bytes, n.Shards)
	if n.Plans != nil {
		text += fmt.Sprint(n.Plans)
	}
	return text
}

// planLines returns the whole rows of the answer to some messages.
func (c *client) planLines(messages ...pgproto3.FrontendMessage) (lines []string) {
	c.t.Helper()
	c.send(messages...)
	for {
		m, err := c.f.Receive()
		if err != nil {
			c.t.Fatal(err)
		}
		switch m := m.(type) {
		case *pgproto3.DataRow:
			lines = append(lines, string(m.Values[0]))
		case *pgproto3.ErrorResponse:
			c.t.Fatalf("EXPLAIN gave the error %s: %s", m.Code, m.Message)
		case *pgproto3.NoticeResponse:
			c.t.Errorf("EXPLAIN gave the notice %s", m.Message)
		case *pgproto3.ReadyForQuery:
			return lines
		}
	}
}

// analyze returns the top node of EXPLAIN ANALYZE. With parameters it uses the extended protocol.
func (c *client) analyze(sql string, params ...any) analyzed {
	c.t.Helper()
	sql = "EXPLAIN (ANALYZE, FORMAT json) " + sql
	messages := []pgproto3.FrontendMessage{&pgproto3.Query{String: sql}}
	if params != nil {
		messages = append(run(sql, params...), syncM)
	}
	var plans []struct{ Plan analyzed }
	if err := json.Unmarshal([]byte(strings.Join(c.planLines(messages...), "")), &plans); err != nil || len(plans) != 1 {
		c.t.Fatalf("%s gave %d plans, %v, want one", sql, len(plans), err)
	}
	return plans[0].Plan
}

// analyzedKit has the rows 'a' and 'b' on each shard. A row of one letter or digit has 7 bytes, and each further column 5.
func analyzedKit(t *testing.T) (*kit, *client) {
	k := newKit(t)
	c := k.connect()
	for i := range kitShards {
		c.want(fmt.Sprintf("INSERT INTO t VALUES (%d, 'a'), (%d, 'b')", k.keyOn(i, 0), k.keyOn(i, 1)), "C:INSERT 0 2 Z:I")
	}
	return k, c
}

func TestExplainAnalyzeOfReads(t *testing.T) {
	k, c := analyzedKit(t)
	tests := []struct {
		sql    string
		params []any
		want   string
	}{
		{"SELECT v, count(*) FROM t GROUP BY v", nil, "Shardproxy:2/24@3[Scan:6/72@3[plan] Final Step:2/24@1]"},
		{"SELECT count(*) FROM t WHERE v = $1", []any{"a"}, "Shardproxy:1/7@3[Scan:3/21@3[plan] Final Step:1/7@1]"},
		{
			"SELECT a.v FROM t a JOIN t b ON a.v = b.v WHERE b.v || '' = $1",
			[]any{"a"},
			"Shardproxy:9/63@3[Scan:3/21@3[plan] Narrowed Scan:3/21@3[plan] Final Step:9/63@1]",
		},
		{
			"SELECT a.v FROM t a JOIN t b ON a.v < b.v WHERE b.v = 'b'", nil,
			"Shardproxy:9/63@3[Scans:9/63@3[Scan:6/42@3[plan] Scan:3/21@3[plan]] Final Step:9/63@1]",
		},
	}
	for _, begin := range []string{"", "BEGIN", "BEGIN ISOLATION LEVEL REPEATABLE READ"} {
		c.query(begin)
		for _, test := range tests {
			if got := c.analyze(test.sql, test.params...).String(); got != test.want {
				t.Errorf("%s; %s:\n got %s\nwant %s", begin, test.sql, got, test.want)
			}
		}
		for _, params := range [][]any{nil, {4}} {
			sql := "SELECT v FROM t ORDER BY user_id LIMIT " + []string{"4", "$1"}[len(params)]
			if got, want := c.analyze(sql, params...).String(), "Shardproxy:4/28@3[Merge:4/28@3[plan]]"; got != want {
				t.Errorf("%s; %s:\n got %s\nwant %s", begin, sql, got, want)
			}
		}
		c.query("ROLLBACK")
	}
	if got := k.connectAs("two").analyze(tests[0].sql).String(); got != tests[0].want {
		t.Errorf("with fewer backends than shards:\n got %s\nwant %s", got, tests[0].want)
	}
	// Two arrays of six elements with 5 bytes, each behind a head of 20.
	if final := c.analyze(tests[0].sql).Plans[1]; final.Sent != 100 || final.Time == nil || len(final.SQL) != 1 || !strings.Contains(final.SQL[0], "sum(") {
		t.Errorf("the final step has %d bytes sent, time %v and SQL %q, want 100, a time and a sum", final.Sent, final.Time, final.SQL)
	}
	k.atRest()
}

func TestExplainAnalyzeOfWrites(t *testing.T) {
	k, c := analyzedKit(t)
	for _, test := range []struct{ sql, want, rows string }{
		{"DELETE FROM t WHERE v = (SELECT min(v) FROM t) RETURNING v", "Shardproxy:3/21@3[Scan:3/21@3 Broadcast:3/21@3[Write:3/21@3]]", "3"},
		{"INSERT INTO t SELECT -1, max(v) FROM t", "Shardproxy:1/0@3[Subplan:1/13@3[Scan:3/21@3 Final Step:1/13@1] Repartition:1/0@1]", "4"},
		{
			fmt.Sprintf("WITH made AS (INSERT INTO t VALUES (%d, 'c'), (%d, 'c'), (%d, 'c') RETURNING v) SELECT count(*) FROM made",
				k.keyOn(0, 2), k.keyOn(1, 2), k.keyOn(2, 2)),
			"Shardproxy:1/7@3[Subplan:3/21@3[Write:3/21@3] Subplan:1/7@1[Scan:1/7@1]]", "7",
		},
	} {
		if got := c.analyze(test.sql).String(); got != test.want {
			t.Errorf("%s:\n got %s\nwant %s", test.sql, got, test.want)
		}
		if got := c.value("SELECT count(*) FROM t"); got != test.rows {
			t.Errorf("after %s the table has %s rows, want %s", test.sql, got, test.rows)
		}
	}
}

func TestExplainAnalyzeAsText(t *testing.T) {
	_, c := analyzedKit(t)
	got := c.planLines(&pgproto3.Query{String: "EXPLAIN (ANALYZE, TIMING off, SUMMARY off, COSTS off) SELECT DISTINCT v FROM t"})
	text := strings.Join(got, "\n")
	for _, want := range []string{
		"Shardproxy  (actual rows=2 loops=1)",
		"  Plan: finished",
		"  ->  Scan  (actual rows=6 loops=1)",
		"        Shard Count: 3  Bytes: 42  Bytes Sent: 0",
		"              Shard: s1",
		"  ->  Final Step  (actual rows=2 loops=1)",
		"        Shard Count: 1  Bytes: 14  Bytes Sent: 50",
	} {
		if !slices.Contains(got, want) {
			t.Errorf("the plan lacks the line %q:\n%s", want, text)
		}
	}
	if !strings.Contains(text, "Seq Scan on t") || strings.Contains(text, "cost=") || strings.Contains(text, "time=") || strings.Contains(text, "Time") {
		t.Errorf("the plan is\n%s\nwant a Seq Scan, and neither costs nor times", text)
	}
	if got := c.query("EXPLAIN (ANALYZE, TIMING maybe) SELECT count(*) FROM t"); !strings.Contains(got, "E:42601") {
		t.Errorf("a wrong option gave %s, want E:42601", got)
	}
}
