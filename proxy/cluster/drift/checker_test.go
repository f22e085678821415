package drift

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"shardproxy/internal/pgtest"
	"shardproxy/internal/postgres"
	"shardproxy/proxy/backend/backendtest"
	"shardproxy/topology"
	"shardproxy/topology/fingerprint"
)

func TestMain(m *testing.M) { os.Exit(pgtest.MainNoLeaks(m)) }

// TestSchedule runs the schedule by a clock of its own: a line is the time, and what is looked at.
func TestSchedule(t *testing.T) {
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	var d schedule
	now, got := start, []string(nil)
	run := func(until time.Duration, shards int) {
		for now.Before(start.Add(until)) {
			shard, again, newLap, wait := d.next(now, shards)
			if wait > 0 {
				now = now.Add(min(wait, poll))
				continue
			}
			line := fmt.Sprintf("%v ", now.Sub(start))
			if newLap {
				line += "lap "
			}
			if again != "" {
				line += "again " + again
			} else {
				line += fmt.Sprint(shard)
			}
			got = append(got, line)
			now = now.Add(pause)
		}
	}
	d.change(now)
	run(11*time.Second, 3)
	d.lookAgain("s2", now)
	d.lookAgain("s1", now.Add(time.Second))
	d.lookAgain("s2", now.Add(2*time.Second)) // the later one counts
	run(time.Minute, 3)
	run(5*time.Minute+12*time.Second, 4) // one more shard
	d.change(now)
	d.change(now.Add(5 * time.Second)) // the last of a burst counts
	run(6*time.Minute, 4)
	want := []string{
		"10s lap 0", "10.1s 1", "10.2s 2",
		"32s again s1", "33s again s2",
		"5m10s lap 3", "5m10.1s 0", "5m10.2s 1", "5m10.3s 2", // a lap goes on where the last one ended
		"5m27s lap 3", "5m27.1s 0", "5m27.2s 1", "5m27.3s 2",
	}
	for i, line := range got { // what is polled for may be late by that
		at, rest, _ := strings.Cut(line, " ")
		wantAt, wantRest, _ := strings.Cut(append(want, "")[min(i, len(want))], " ")
		is, _ := time.ParseDuration(at)
		should, _ := time.ParseDuration(wantAt)
		if rest != wantRest || is < should || is > should+2*poll {
			t.Errorf("%d: %s, want %s %s", i, line, wantAt, wantRest)
		}
	}
	if len(got) != len(want) {
		t.Errorf("%d looks, want %d: %q", len(got), len(want), got)
	}
	d.change(now)
	d.change(now.Add(burstMax + time.Second))
	if !d.changed.Equal(now) {
		t.Errorf("a change after %v has put the lap off", burstMax)
	}
	// In the middle of a lap, the shards that it has passed are looked at again.
	d.change(now)
	run(now.Sub(start)+settled+poll, 1000)
	if d.left == 0 || d.left > 998 {
		t.Fatalf("%d left of the lap", d.left)
	}
	d.change(now)
	shard, _, newLap, _ := d.next(now.Add(settled), 1000)
	if !newLap || shard != d.cursor-1 || d.left != 999 {
		t.Errorf("in mid-lap: shard %d, new lap %v, %d left", shard, newLap, d.left)
	}
}

// TestFindingCounts holds when a finding counts.
func TestFindingCounts(t *testing.T) {
	a, b, c := fingerprint.Difference{Kind: "table", Name: "a"}, fingerprint.Difference{Kind: "table", Name: "b"},
		fingerprint.Difference{Kind: "table", Name: "c"}
	d := NewChecker(Config{})
	at := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for i, step := range []struct {
		err   error
		found []fingerprint.Difference
		want  string // the state after it, and ? where a second look is due
	}{
		{nil, nil, "well"},
		{nil, []fingerprint.Difference{a, b}, "well ?"}, // a change under way
		{nil, nil, "well"},
		{nil, []fingerprint.Difference{a, b}, "well ?"},
		{nil, []fingerprint.Difference{b, c}, "b"}, // the rest may be under way
		{nil, []fingerprint.Difference{b}, "b"},
		{nil, []fingerprint.Difference{c}, "b ?"},
		{nil, []fingerprint.Difference{a}, "b ?"},
		{errors.New("gone"), nil, "b ?"},
		{errors.New("gone"), nil, "gone"},
		{errors.New("gone still"), nil, "gone still"},
		{nil, []fingerprint.Difference{a}, "gone still ?"},
		{nil, []fingerprint.Difference{a}, "a"},
		{errors.New("locked"), nil, "a ?"},
		{nil, []fingerprint.Difference{a}, "a"},
		{nil, nil, "well"},
	} {
		d.schedule.second = nil
		_, counts := d.note(Finding{Shard: "s1", Checked: at.Add(time.Duration(i) * time.Second), Err: step.err, Differences: step.found})
		is := d.shards["s1"]
		got := "well"
		switch {
		case is.Err != nil:
			got = is.Err.Error()
		case len(is.Differences) > 0:
			var names []string
			for _, d := range is.Differences {
				names = append(names, d.Name)
			}
			got = strings.Join(names, " ")
		}
		if len(d.schedule.second) > 0 {
			got += " ?"
		}
		if got != step.want || counts == strings.HasSuffix(got, "?") {
			t.Errorf("step %d: %s (counts: %v), want %s", i, got, counts, step.want)
		}
	}
}

// newChecker is a Checker of three equal shards, in which nothing runs by itself.
func newChecker(t *testing.T, log io.Writer) (*backendtest.Shards, *Checker) {
	t.Helper()
	k := backendtest.New(t, 3, "CREATE TABLE t (user_id bigint PRIMARY KEY, v text); CREATE TABLE r (id int PRIMARY KEY, v text)", postgres.Superuser)
	k.Map = k.Map.WithSchema(&topology.Schema{Version: 1})
	return k, NewChecker(Config{
		Service: k.Service, Watch: k.Watch, Snapshot: func() *topology.Snapshot { return k.Map }, Log: slog.New(slog.NewTextHandler(log, nil)),
	})
}

// lap looks at all shards, and twice at those that are not as they should be.
func (c *Checker) lap(ctx context.Context) (said string) {
	snap := c.Snapshot()
	c.sum = ""
	for i := range snap.Shards {
		for range 2 {
			c.lookAfter(ctx, snap, topology.ShardID(i))
		}
	}
	var lines []string
	for _, f := range c.Findings() {
		for _, difference := range f.Differences {
			lines = append(lines, f.Shard+": "+difference.String())
		}
		if f.Err != nil {
			lines = append(lines, f.Shard+": error")
		}
	}
	return strings.Join(lines, "\n")
}

func TestDifferences(t *testing.T) {
	var log bytes.Buffer
	k, c := newChecker(t, &log)
	ctx := t.Context()
	if got := c.lap(ctx); got != "" || len(c.Findings()) != 3 {
		t.Fatalf("equal shards: %s, %v", got, c.Findings())
	}
	k.Query(1, "ALTER TABLE t ALTER v SET DEFAULT 'secret'")
	k.Query(2, "DROP TABLE r")
	want := "s2: column v of public.t has the default 'secret'::text here, none on s1\ns3: table public.r is missing"
	for range 2 {
		if got := c.lap(ctx); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
	// The reference is the first shard, whichever is right.
	k.Query(0, "DROP TABLE r; ALTER TABLE t ALTER v SET DEFAULT 'secret'")
	if got, want := c.lap(ctx), "s2: table public.r is not on s1\ns3: column v of public.t has no default here, 'secret'::text on s1"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
	k.Query(1, "DROP TABLE r")
	k.Query(2, "ALTER TABLE t ALTER v SET DEFAULT 'secret'")
	if got := c.lap(ctx); got != "" {
		t.Errorf("equal again: %s", got)
	}
	if n := strings.Count(log.String(), "WARN"); n != 4 || strings.Contains(log.String(), "secret") ||
		!strings.Contains(log.String(), `first="column v of public.t"`) {
		t.Errorf("%d warnings\n%s", n, log.String())
	}
	if n := strings.Count(log.String(), "as it should be again"); n != 2 {
		t.Errorf("%d shards were said to be well\n%s", n, log.String())
	}
}

// TestUnreachable: a shard that does not answer has no differences; and the others are compared with the next one where it is the first.
func TestUnreachable(t *testing.T) {
	k, c := newChecker(t, io.Discard)
	k.Map.Shards[0].Nodes[0].Database = "absent"
	k.Query(1, "DROP TABLE r")
	if got, want := c.lap(t.Context()), "s1: error\ns3: table public.r is not on s2"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

// TestStep goes through laps step by step, with a shard that is another proxy's and one that leaves the map.
func TestStep(t *testing.T) {
	mine := map[string]bool{"s1": true, "s3": true}
	k, c := newChecker(t, io.Discard)
	c.Mine = func(shard string) bool { return mine[shard] }
	checked := func() (names []string) {
		for _, f := range c.Findings() {
			names = append(names, f.Shard)
		}
		return names
	}
	ctx := t.Context()
	if wait := c.step(ctx); wait != poll || len(checked()) > 0 {
		t.Fatalf("the first lap began at once: %v, %v", wait, checked())
	}
	lap := func() {
		c.schedule.changed = time.Now().Add(-settled)
		for c.step(ctx) == pause {
		}
	}
	lap()
	if diff := cmp.Diff([]string{"s1", "s3"}, checked()); diff != "" {
		t.Error(diff)
	}
	mine["s1"], mine["s2"] = false, true
	lap()
	if diff := cmp.Diff([]string{"s2", "s3"}, checked()); diff != "" {
		t.Error(diff)
	}
	fewer, err := topology.New(topology.Content{
		Cluster: "kit", Epoch: 2, Shards: k.Map.Shards[:2], Ranges: topology.EqualRanges(2), Rules: topology.DefaultKeyRules(),
	})
	if err != nil {
		t.Fatal(err)
	}
	k.Map = fewer.WithSchema(k.Map.Schema)
	c.schedule.lookAgain("s3", time.Now().Add(-confirmAfter))
	lap()
	if diff := cmp.Diff([]string{"s2"}, checked()); diff != "" {
		t.Error(diff)
	}
}
