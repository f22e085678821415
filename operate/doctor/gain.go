package doctor

import (
	"context"

	"shardproxy/operate/gain"
)

// judgeGain adds a finding for each reference table that is written often or is large.
func (x *examination) judgeGain(ctx context.Context) {
	if x.Gain == nil {
		return
	}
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
