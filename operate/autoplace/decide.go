package autoplace

import (
	"fmt"
	"slices"
	"time"

	"shardproxy/operate/advice"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
)

const (
	// gainLeast is the factor by which the steps together must raise the predicted gain. A prediction may be a quarter off.
	gainLeast = 1.25
	// stepLeast is the factor by which the last steps must raise it. A step that brings less is taken only on the way to a better one.
	stepLeast = 1.05
	// failedPause is how long a table stays as it is after a step has failed.
	failedPause = 24 * time.Hour
)

// Settings are the keys of the section [placement] that steer a Placer.
type Settings struct {
	On         bool
	Every      time.Duration // between two looks at the advice
	Statements int64         // new calls that each advice needs
	BytesMax   int64         // a larger table stays as it is; 0: no limit
}

// mustStay reports whether the advice may not change a table. That holds for a placement that a user has chosen, and for a table that a coordinator has
// changed before: so no table goes back and forth, and a user who takes a step back has the last word. bytes is -1 if the size is not known.
func mustStay(schema *topology.Schema, t *topology.Table, bytes int64, journal []catalog.AutoPlacement, s Settings, now time.Time) bool {
	if t.PlacementComment != "" && !t.Chosen() || !schema.MayChoose(t.TableName) || s.BytesMax > 0 && (bytes < 0 || bytes > s.BytesMax) {
		return true
	}
	return slices.ContainsFunc(journal, func(e catalog.AutoPlacement) bool {
		return e.Table == t.TableName && (e.Outcome != catalog.AutoFailed || now.Sub(e.At) < failedPause)
	})
}

// decide returns the first steps of the advice that clearly pay, perhaps none, and the reason. before has the steps of the advice of the last look.
func decide(a *advice.Advice, before []topology.PlacementStep, moving bool, s Settings) (steps []advice.Step, why string) {
	if a.Calls < s.Statements {
		return nil, fmt.Sprintf("too few statements: %d of %d", a.Calls, s.Statements)
	}
	advised := a.Steps
	if i := slices.IndexFunc(advised, func(s advice.Step) bool { return len(s.Refuses) > 0 }); i >= 0 {
		advised = advised[:i]
	}
	paying := worthwhile(a.Now.OnShards, advised)
	switch {
	case len(a.Steps) == 0:
		return nil, fmt.Sprintf("no step is advised; the predicted gain is %.1f", a.Now.OnShards)
	case len(paying) == 0 && len(worthwhile(a.Now.OnShards, a.Steps)) > 0:
		return nil, "statements would be refused between two steps: see shardctl advise"
	case len(paying) == 0:
		return nil, "the advice brings too little: " + effect(a, a.Steps)
	}
	repeated := paying
	if i := slices.IndexFunc(paying, func(s advice.Step) bool { return !slices.Contains(before, s.PlacementStep) }); i >= 0 {
		repeated = worthwhile(a.Now.OnShards, paying[:i])
	}
	switch {
	case len(repeated) == 0:
		return nil, "waiting for the same advice again: " + effect(a, paying)
	case moving:
		return nil, "waiting for the end of a move: " + effect(a, repeated)
	}
	return repeated, effect(a, repeated)
}

// worthwhile returns the steps up to the last one that pays, and none if together they bring too little.
func worthwhile(gain float64, steps []advice.Step) []advice.Step {
	n, reached := 0, gain
	for i, s := range steps {
		if s.OnShards >= reached*stepLeast {
			n, reached = i+1, s.OnShards
		}
	}
	if reached < gain*gainLeast {
		return nil
	}
	return steps[:n]
}

// effect describes some first steps of the advice.
func effect(a *advice.Advice, steps []advice.Step) string {
	what := steps[0].String()
	if len(steps) > 1 {
		what += fmt.Sprintf(", and %d more", len(steps)-1)
	}
	return fmt.Sprintf("%s; a predicted gain of %.1f in place of %.1f, by %d statements", what, steps[len(steps)-1].OnShards, a.Now.OnShards, a.Calls)
}
