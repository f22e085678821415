package gain

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

func public(name string) topology.TableName { return topology.TableName{Schema: "public", Name: name} }

// cluster has a thousand shards with tables of fixed sizes.
type cluster struct {
	snap      *topology.Snapshot
	seconds   atomic.Int64 // of work so far: each has 100 statements, of which 2 write plans
	questions atomic.Int64
	away      atomic.Bool
}

func newCluster(t *testing.T) *cluster {
	schema := &topology.Schema{Tables: map[topology.TableName]*topology.Table{}}
	for _, table := range []*topology.Table{
		{TableName: public("plans"), Kind: topology.Reference, Key: -1},
		{TableName: public("jobs"), Kind: topology.Single, Key: -1},
		{TableName: public("events"), Kind: topology.Sharded, Key: -1, Partitioned: true, Parts: []topology.TableName{public("events_1")}},
		{TableName: public("events_1"), Kind: topology.Sharded, Key: -1, Parent: public("events")},
	} {
		schema.Tables[table.TableName] = table
	}
	shards := make([]topology.Shard, 1000)
	for i := range shards {
		shards[i].Name = fmt.Sprint("s", i)
	}
	snap, err := topology.NewSnapshot(1, shards, topology.EqualRanges(len(shards)), schema)
	if err != nil {
		t.Fatal(err)
	}
	return &cluster{snap: snap}
}

// start runs the Monitor of a proxy whose clients keep one shard busy.
func (c *cluster) start(t *testing.T, busy string, peer *Monitor) *Monitor {
	cfg := Config{
		Snapshot: func() *topology.Snapshot { return c.snap }, Limits: func() Limits { return Limits{Writes: 300, Bytes: 4000} },
		Mine: func() bool { return peer != nil }, Log: slog.New(slog.DiscardHandler),
		Counts: func() Counts {
			n := c.seconds.Load()
			return Counts{
				Statements: 100 * n, Executed: map[string]int64{"s0": 20 * n, busy: 25 * n}, Writes: map[topology.TableName]int64{public("plans"): 2 * n},
				Cost: 200 * n, ExecutedCost: map[string]int64{"s0": 20 * n, busy: 100 * n},
			}
		},
		Gather: func(context.Context, string) ([][]byte, int) { return [][]byte{peer.Answer(), []byte("?")}, 1 },
		OnPrimary: func(_ context.Context, shard *topology.Shard, f func(inspect.Query) error) error {
			if c.questions.Add(1); c.away.Load() {
				return errors.New("away")
			}
			jobs := map[bool]string{true: "700", false: "9999"}[shard.Name == "s0"]
			return f(func(context.Context, string) ([][]string, error) {
				return [][]string{{"public", "plans", "5000"}, {"public", "jobs", jobs}, {"public", "events_1", "30"}}, nil
			})
		},
	}
	m := NewMonitor(cfg)
	var running sync.WaitGroup
	running.Go(func() { m.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return m
}

func describe(tables []Table) (text string) {
	for _, t := range tables {
		text += fmt.Sprintf("%s %d bytes %d alarms; ", t.Name, t.Bytes, len(t.Alarms))
	}
	return text
}

func TestMonitor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		peer := c.start(t, "s1", nil)
		m := c.start(t, "s2", peer)
		time.Sleep(time.Hour + time.Millisecond) // so that no sample is taken at the moment at which the counters grow
		if r, _ := m.Watched(); c.questions.Load() != 0 || r.Tables[0].Bytes != -1 {
			t.Errorf("an idle cluster got %d questions, and has the tables %s; want no question and no size", c.questions.Load(), describe(r.Tables))
		}
		for range 400 {
			c.seconds.Add(1)
			time.Sleep(time.Second)
		}
		if own, _ := peer.Own().Gain(); math.Abs(own-4) > 0.01 {
			t.Errorf("the gain of one proxy is %v, want 4", own)
		}
		c.questions.Store(0)
		var r Report
		for range 10 {
			r = m.Report(t.Context())
		}
		if n := c.questions.Load(); n != measuredMax {
			t.Errorf("ten reports have asked %d shards, want %d", n, measuredMax)
		}
		gain, _ := r.Gain()
		if busiest, _ := r.Busiest(); math.Abs(gain-5) > 0.01 || busiest != "s0" || r.Proxies != 2 || r.Missing != 2 {
			t.Errorf("gain %v by shard %s of %d proxies, %d missing; want 5 by s0 of 2, 2 missing", gain, busiest, r.Proxies, r.Missing)
		}
		if weighted, _ := r.WeightedGain(); math.Abs(weighted-4) > 0.01 {
			t.Errorf("the weighted gain is %v, want 4", weighted)
		}
		r.add(&Load{Proxies: 1, Statements: 1})
		r.add(peer.Own())
		if weighted, ok := r.WeightedGain(); ok {
			t.Errorf("beside a proxy that counts no costs, the weighted gain is %v, want none", weighted)
		}
		if got, want := describe(r.Tables), "plans 5000 bytes 2 alarms; events 30000 bytes 0 alarms; jobs 700 bytes 0 alarms; "; got != want {
			t.Errorf("the tables are %s, want %s", got, want)
		}
		if writes := r.Tables[0].Writes; writes < 4*300 || writes > 4*315 {
			t.Errorf("plans has %d writes, want those of 300 to 315 seconds", writes)
		}

		c.away.Store(true)
		time.Sleep(WritesSpan + 2*sampleEvery)
		r = m.Report(t.Context())
		if _, ok := r.Gain(); ok || r.Tables[0].Bytes != 5000 || len(r.Tables[0].Alarms) != 1 {
			t.Errorf("without clients and shards: a gain %v, tables %s; want no gain, the last sizes, and only the alarm of size", ok, describe(r.Tables))
		}
	})
}
