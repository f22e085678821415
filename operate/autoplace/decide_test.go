package autoplace

import (
	"strings"
	"testing"
	"time"

	"shardproxy/operate/advice"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
)

func public(name string) topology.TableName { return topology.TableName{Schema: "public", Name: name} }

func change(table string) topology.PlacementStep {
	return topology.PlacementStep{Table: public(table), To: topology.Placement{Key: "id"}}
}

func TestDecide(t *testing.T) {
	for _, c := range []struct {
		name     string
		calls    int64
		gains    []float64 // after the steps for the tables a, b, c, from a gain of 2
		refusing string    // the table after whose step a statement is refused
		before   string    // the tables of the advice before
		moving   bool
		want     string
		why      string
	}{
		{"twice the same", 100, []float64{3, 4}, "", "ab", false, "ab", "a predicted gain of 4.0 in place of 2.0"},
		{"in another order", 100, []float64{3, 4}, "", "ba", false, "ab", "and 1 more"},
		{"the first time", 100, []float64{3, 4}, "", "", false, "", "the same advice again"},
		{"only the first step again", 100, []float64{3, 4}, "", "ac", false, "a", "of 3.0"},
		{"what is repeated does not pay alone", 100, []float64{2.1, 4}, "", "a", false, "", "the same advice again"},
		{"few statements", 99, []float64{3, 4}, "", "ab", false, "", "too few statements: 99 of 100"},
		{"no step", 100, nil, "", "ab", false, "", "no step"},
		{"a small gain", 100, []float64{2.2, 2.4}, "", "ab", false, "", "too little"},
		{"a last step that brings little", 100, []float64{4, 4.1}, "", "ab", false, "a", "of 4.0"},
		{"steps that pay only together", 100, []float64{1.8, 1.9, 5}, "", "abc", false, "abc", "of 5.0"},
		{"a move", 100, []float64{3}, "", "a", true, "", "the end of a move"},
		{"a refusal on the way", 100, []float64{3, 4}, "a", "ab", false, "", "would be refused"},
		{"a later refusal", 100, []float64{3, 4, 5}, "b", "abc", false, "a", "of 3.0"},
	} {
		a := &advice.Advice{Calls: c.calls, Now: advice.Gain{OnShards: 2}}
		for i, gain := range c.gains {
			step := advice.Step{PlacementStep: change("abc"[i : i+1]), Gain: advice.Gain{OnShards: gain}}
			if step.Table.Name == c.refusing {
				step.Refuses = []string{"SELECT"}
			}
			a.Steps = append(a.Steps, step)
		}
		var before []topology.PlacementStep
		for _, table := range c.before {
			before = append(before, change(string(table)))
		}
		steps, why := decide(a, before, c.moving, Settings{Statements: 100})
		got := ""
		for _, s := range steps {
			got += s.Table.Name
		}
		if got != c.want || !strings.Contains(why, c.why) {
			t.Errorf("%s: decide = %q, %q, want %q, %q", c.name, got, why, c.want, c.why)
		}
	}
}

func TestMustStay(t *testing.T) {
	now := time.Date(2026, 3, 4, 12, 0, 0, 0, time.UTC)
	schema := &topology.Schema{Mode: topology.ModeFull, Rules: topology.KeyRules{Reference: map[topology.TableName]bool{public("ruled"): true}}}
	journal := []catalog.AutoPlacement{
		{Outcome: catalog.AutoDecided, At: now},
		{Table: public("applied"), Outcome: catalog.AutoApplied, At: now.AddDate(-1, 0, 0)},
		{Table: public("failed now"), Outcome: catalog.AutoFailed, At: now.Add(-time.Hour)},
		{Table: public("failed long ago"), Outcome: catalog.AutoFailed, At: now.Add(-failedPause)},
	}
	for _, c := range []struct {
		table, comment string
		bytes          int64
		want           bool
	}{
		{"free", "", 100, false},
		{"chosen by the schema", topology.ChosenComment("owner_id"), 100, false},
		{"placed by a user", topology.PlacementCommentOf(""), 100, true},
		{"ruled", "", 100, true},
		{"large", "", 101, true},
		{"not measured", "", -1, true},
		{"applied", "", 100, true},
		{"failed now", "", 100, true},
		{"failed long ago", "", 100, false},
	} {
		if got := mustStay(schema, &topology.Table{TableName: public(c.table), PlacementComment: c.comment},
			c.bytes, journal, Settings{BytesMax: 100}, now); got != c.want {
			t.Errorf("mustStay(%s) = %v, want %v", c.table, got, c.want)
		}
	}
}
