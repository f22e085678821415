package autoplace

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"shardproxy/admin/form"
	"shardproxy/operate/advice"
	"shardproxy/operate/place"
	"shardproxy/topology/catalog"
)

// apply makes the steps. The journal has each of them with its way back, before the first table changes.
func (t *term) apply(ctx context.Context, a *advice.Advice, steps []advice.Step) error {
	changes, entries := make([]place.Step, len(steps)), make([]catalog.AutoPlacement, len(steps))
	for i, s := range steps {
		changes[i] = s.PlacementStep
		entries[i] = catalog.AutoPlacement{
			Outcome: catalog.AutoBegun, Table: s.Table, Step: s.String(),
			Detail: fmt.Sprintf("a predicted gain of %.1f after this step, and of %.1f before the first", s.OnShards, a.Now.OnShards),
		}
	}
	made, err := place.Apply(ctx, place.Options{
		Proxy: t.proxy, OnlineOnly: true,
		Cluster:  func() (*place.Cluster, error) { return place.ClusterOf(t.cfg.Snapshot()), nil },
		Progress: func(text string) { t.cfg.Log.Debug("changing a placement", "progress", text) },
		WayBack: func(back []place.Step) error {
			for i, way := range waysBack(changes, back) {
				entries[i].WayBack = way
				t.cfg.Log.Info("the coordinator begins to change a placement", "step", entries[i].Step, "reason", entries[i].Detail, "way_back", way)
			}
			return t.cfg.Catalog.SaveAutoPlacements(ctx, t.lease, entries...)
		},
	}, changes)
	for i := range entries {
		e := &entries[i]
		switch {
		case err == nil || slices.Contains(made, changes[i]):
			e.Outcome = catalog.AutoApplied
			t.applied.Add(1)
			t.cfg.Log.Info("the coordinator has changed a placement", "step", e.Step, "way_back", e.WayBack)
		case ctx.Err() == nil:
			e.Outcome, e.Detail, e.WayBack = catalog.AutoFailed, err.Error(), ""
		case e.WayBack == "": // interrupted before it has begun
			return err
		}
	}
	t.record(ctx, entries...)
	return err
}

// waysBack gives each step the commands that take it back. back may also have steps for other tables, such as child tables. They go to the first step.
func waysBack(steps, back []place.Step) []string {
	ways := make([]string, len(steps))
	for _, b := range back {
		i := max(0, slices.IndexFunc(steps, func(s place.Step) bool { return s.Table == b.Table && (s.IDs == 0) == (b.IDs == 0) }))
		ways[i] = strings.TrimPrefix(ways[i]+"; "+command(b), "; ")
	}
	return ways
}

// command returns the line with which an operator makes a step.
func command(s place.Step) string {
	if s.IDs != 0 {
		return s.Statement()
	}
	option, column := s.To.Option()
	words := []string{"table", "place", s.Table.SQL(), "--" + option}
	if column != "" {
		words = append(words, column)
	}
	return form.Shardctl(words...)
}

// clearInterrupted removes what a step has left on the shards when its coordinator stopped, and records the step as failed.
func (t *term) clearInterrupted(ctx context.Context, journal []catalog.AutoPlacement) error {
	var interrupted []catalog.AutoPlacement
	for _, e := range journal {
		if e.Outcome == catalog.AutoBegun {
			e.Outcome, e.Detail = catalog.AutoFailed, "the coordinator was interrupted; shardctl tables shows whether the step was made"
			interrupted = append(interrupted, e)
		}
	}
	if len(interrupted) == 0 {
		return nil
	}
	if err := place.Abort(ctx, t.proxy); err != nil {
		return fmt.Errorf("removing what an interrupted step has left: %w", err)
	}
	return t.cfg.Catalog.SaveAutoPlacements(ctx, t.lease, interrupted...)
}
