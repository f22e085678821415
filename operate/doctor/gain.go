package doctor

import (
	"context"
	"time"

	"shardproxy/internal/timelimit"
	"shardproxy/operate/gain"
	"shardproxy/topology/catalog"
)

// judgeGain adds a finding for each reference table that is written often or is large.
func (x *examination) judgeGain(ctx context.Context) {
	if x.Gain == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(gainTime))
	defer cancel()
	r := x.Gain(ctx)
	for _, t := range r.Tables {
		for _, a := range t.Alarms {
			x.notes.add(checkGain, Warning, t.String(), "a reference table: "+a.Text, gain.Hint)
		}
	}
	const fine = "no reference table is written often, or large"
	if g, ok := r.Gain(); ok {
		x.notes.ok(checkGain, "%.1f on %s in the last minute; %s", g, plural(len(x.snap.Shards), "shard"), fine)
	} else {
		x.notes.ok(checkGain, fine)
	}
}

// judgeAutoPlacements adds a finding for what has failed under placement.auto within a day.
func (x *examination) judgeAutoPlacements(ctx context.Context) {
	if x.Catalog == nil || x.Catalog.AutoPlacements == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, catalogTime)
	defer cancel()
	journal, _ := x.Catalog.AutoPlacements(ctx) // lookAtCatalog reports a catalog that does not answer
	for _, e := range journal {
		if (e.Outcome == catalog.AutoFailed || e.Outcome == catalog.AutoError) && time.Since(e.At) < 24*time.Hour {
			x.notes.add(checkGain, Warning, e.Step, "the coordinator could not apply the advice: "+e.Detail,
				"shardctl table auto shows its decisions. shardctl advise prints the steps, which you can apply yourself.")
		}
	}
}
