package admin

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"shardproxy/operate/gain"
	"shardproxy/topology"
)

// measured is a Gain that never changes.
type measured struct{ *fixed }

func (m measured) Own() *gain.Load {
	return &gain.Load{Proxies: 2, Statements: 9, Executed: map[string]float64{"s1": 6, "s2": 5}, Cost: 20, ExecutedCost: map[string]float64{"s1": 12, "s2": 16}}
}

func (m measured) Gain(context.Context) gain.Report { return gain.Report{Load: m.Own(), Missing: 1} }
func (m measured) Watched() (gain.Report, bool)     { return m.Report(context.Background()), true }

func (m measured) Report(context.Context) gain.Report {
	table := func(name string) *topology.Table {
		return m.snapshot.Schema.Tables[topology.TableName{Schema: "public", Name: name}]
	}
	return gain.Report{Load: m.Own(), Tables: []gain.Table{
		{
			Table: table("countries"), Bytes: 300 << 20, Writes: 4000,
			Alarms: []gain.Alarm{{Reason: gain.Written, Text: "often"}, {Reason: gain.Large, Text: "large"}},
		},
		{Table: table("users"), Bytes: -1},
	}}
}

func TestGain(t *testing.T) {
	src, cfg := newFixed(t), testConfig()
	cfg.Gain = measured{src}
	c := NewConsole(cfg, src)
	for command, want := range map[string]string{
		"SHOW GAIN": "[[1.50 2 9.0 s1 6.0 2 1 1.25]]",
		"SHOW TABLE STATS": "[[public countries reference <nil> <nil> 314572800 4000 often; " +
			"large " + gain.Hint + "] [public users sharded id <nil> <nil> 0 <nil> <nil>]]",
	} {
		if got, err := c.ask(t.Context(), "watcher", command); err != nil || fmt.Sprint(got.Rows) != want {
			t.Errorf("%s = %v, %v, want %s", command, got.Rows, err, want)
		}
	}
	_, _, words := pageOf(t, c, "watcher", "")
	for _, want := range []string{
		"1.50 gain of 2 shards", "public.countries reference often; large. shardctl advise", "300 MB 4,000", "public.users sharded by id – 0",
	} {
		if !strings.Contains(words, want) {
			t.Errorf("the page lacks %q:\n%s", want, words)
		}
	}
}
