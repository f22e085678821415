package proxy

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/tracing"
	"shardproxy/proxy/tracing/tracingtest"
)

func newTracedKit(t *testing.T, oneIn int) (*kit, *tracingtest.Collector) {
	collector := tracingtest.NewCollector(t)
	tracer := tracing.New(tracing.Config{Endpoint: collector.URL, OneIn: oneIn, Log: slog.New(slog.DiscardHandler)})
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { _ = tracer.Run(ctx) })
	t.Cleanup(func() { cancel(); wg.Wait() })
	return newKit(t, func(c *cluster.Config) { c.Tracer = tracer }), collector
}

const callerSpan = "00f067aa0ba902b7"

// calledBy returns the comment of sqlcommenter for trace number n.
func calledBy(n int, flags string) string {
	return fmt.Sprintf("/*route='secret',traceparent='00-%032x-%s-%s',tracestate='k%%3Dv'*/", n, callerSpan, flags)
}

func failure(s tracingtest.Span) string {
	if !s.Failed {
		return ""
	}
	return " fails with " + s.Attributes["db.response.status_code"]
}

// wantRound checks the next round of a collector, with its children. trace is its number, 0 if it has no caller.
func wantRound(t *testing.T, c *tracingtest.Collector, trace int, want string, children int) {
	t.Helper()
	round := c.Next()
	got := round.Name + ": " + round.Attributes["db.query.text"] + failure(round)
	var shards []string
	for range children {
		s := c.Next()
		shards = append(shards, ", "+s.Name+failure(s))
		if s.Trace != round.Trace || s.Parent != round.ID || s.Start < round.Start || s.End <= s.Start || s.Attributes["server.address"] != "127.0.0.1" {
			t.Errorf("%s: %+v is no child of %+v", want, s, round)
		}
	}
	slices.Sort(shards) // a shard comes earlier if its backend had to be prepared
	if got += strings.Join(shards, ""); got != want {
		t.Fatalf("the next round = %q, want %q", got, want)
	}
	if trace == 0 && round.Parent != "" || trace != 0 && (round.Trace != fmt.Sprintf("%032x", trace) || round.Parent != callerSpan || round.State != "k=v") {
		t.Errorf("%s: trace %s, parent %q and state %q, want those of caller %d", want, round.Trace, round.Parent, round.State, trace)
	}
	if strings.Contains(round.Request, "secret") {
		t.Errorf("the collector got a value: %q", round.Request)
	}
}

func TestTracesOfCallers(t *testing.T) {
	k, collector := newTracedKit(t, 0)
	c := k.connect()
	a, b := itoa(k.keyOn(0, 1)), itoa(k.keyOn(1, 1))
	c.query("SELECT 1")
	c.query("SELECT 2 " + calledBy(9, "00"))
	c.query("SELECT 3 /*traceparent='00-odd-01'*/")
	c.query("SELECT $$" + calledBy(9, "01") + "$$")
	c.query("INSERT INTO t VALUES (" + a + ", 'secret'); " + calledBy(1, "01"))
	c.query(calledBy(2, "01") + " SELECT v FROM t WHERE v <> 'secret' ORDER BY v")
	c.roundTrip(join(run("SELECT v::int FROM t WHERE user_id = $1 AND v = $2 "+calledBy(3, "01"), a, "secret"))...)
	c.roundTrip(join([]pgproto3.FrontendMessage{
		parse("named", "SELECT v FROM t WHERE user_id = $1 "+calledBy(4, "01")), bind("", "named", b), executeM("", 0),
	})...)
	c.roundTrip(join([]pgproto3.FrontendMessage{bind("", "named", a), executeM("", 0)})...) // its comment is of the earlier caller
	c.query("BEGIN; INSERT INTO t VALUES (" + b + ", 'secret'); SET LOCAL app.name = secret; DELETE FROM t WHERE user_id = " + a)
	c.query("COMMIT " + calledBy(5, "01"))
	c.query("SET app.name = secret " + calledBy(6, "01"))

	wantRound(t, collector, 1, "INSERT: INSERT INTO t VALUES ($1, $2), shard s1", 1)
	wantRound(t, collector, 2, "SELECT: SELECT v FROM t WHERE v <> $1 ORDER BY v, shard s1, shard s2, shard s3", 3)
	wantRound(t, collector, 3, "SELECT: SELECT v::int FROM t WHERE user_id = $1 AND v = $2 fails with 22P02, shard s1 fails with 22P02", 1)
	wantRound(t, collector, 4, "SELECT: SELECT v FROM t WHERE user_id = $1, shard s2", 1)
	commit := collector.Next()
	if commit.Name != "COMMIT" || commit.Attributes["shardproxy.shards"] != "2" || collector.Next().Parent != commit.ID ||
		collector.Next().Parent != commit.ID {
		t.Errorf("the span of a commit over two shards = %+v", commit)
	}
	wantRound(t, collector, 6, "SET: SET", 0)
}

func TestTracesByChance(t *testing.T) {
	k, collector := newTracedKit(t, 1)
	c := k.connect()
	c.query("SELECT 1 " + calledBy(9, "00"))
	c.query("BEGIN")
	c.query("SELECT v FROM t WHERE user_id = " + itoa(k.keyOn(2, 1)))
	wantRound(t, collector, 0, "BEGIN: BEGIN", 0)
	wantRound(t, collector, 0, "SELECT: SELECT v FROM t WHERE user_id = $1, shard s3", 1)
}

// TestCallersShareStatements: statements that differ only in their caller have one plan, and are one prepared
// statement on a backend. Traces are off.
func TestCallersShareStatements(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	key := itoa(k.keyOn(0, 1))
	var misses uint64
	for i := range 20 {
		name := "p" + itoa(int64(i))
		c.query("SELECT v FROM t WHERE user_id = " + key + calledBy(i+1, "01"))
		c.wantPipe("1 2 C:SELECT 0 Z:I",
			join([]pgproto3.FrontendMessage{parse(name, calledBy(i+1, "01")+"SELECT v FROM t WHERE user_id = $1"), bind("", name, key), executeM("", 0)})...)
		if i == 0 {
			_, misses = k.srv.PlanCache()
		}
	}
	if _, now := k.srv.PlanCache(); now != misses || k.srv.Statements.Len() != 1 {
		t.Errorf("19 more callers made %d more plans, and there are %d prepared statements, want 0 and 1", now-misses, k.srv.Statements.Len())
	}
	c.want("SELECT count(*) FROM pg_prepared_statements WHERE statement LIKE '%"+callerSpan+"%'", "T D:20 C:SELECT 1 Z:I")
}
