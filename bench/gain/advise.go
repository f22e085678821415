package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"shardproxy/e2e/harness"
)

// advicePatience is for the search, and for its steps on many shards.
const advicePatience = time.Hour

// adviser runs shardctl advise as a DBA would.
type adviser struct {
	shardctl string
	dir      string
	steps    io.Writer // gets a line for each step
}

func buildAdviser(ctx context.Context, dir string, out io.Writer, showSteps bool) (*adviser, error) {
	a := &adviser{shardctl: filepath.Join(dir, "shardctl"), dir: dir, steps: io.Discard}
	if showSteps {
		a.steps = out
	}
	if _, err := harness.Run(ctx, harness.SetUpTime, "", nil, "go", "build", "-o", a.shardctl, "shardproxy/cmd/shardctl"); err != nil {
		return nil, fmt.Errorf("build shardctl: %w", err)
	}
	return a, nil
}

// countAround counts the requests before and after the advice. The advice knows the statements of the set-up, but only the calls of the first count.
func (a *adviser) countAround(ctx context.Context, dsn string, r *result, count countFunc) (err error) {
	if _, err := a.advise(ctx, dsn, "--reset"); err != nil {
		return err
	}
	if r.before.cluster, err = count(); err != nil {
		return err
	}
	answer, err := a.advise(ctx, dsn, "--apply")
	if err != nil {
		return err
	}
	var rows []struct {
		Kind, Table, Change string
		Gain                float64
	}
	if err := json.Unmarshal([]byte(answer), &rows); err != nil {
		return fmt.Errorf("the output of shardctl advise: %w", err)
	}
	for _, row := range rows {
		switch row.Kind {
		case "now":
			r.before.predicted, r.after.predicted = row.Gain, row.Gain
		case "step":
			r.after.predicted, r.steps = row.Gain, r.steps+1
			fmt.Fprintf(a.steps, "%s: %s; predicted gain %.1f\n", row.Table, row.Change, row.Gain)
		}
	}
	r.after.cluster, err = count()
	return err
}

func (a *adviser) advise(ctx context.Context, dsn, flag string) (string, error) {
	answer, err := harness.Run(ctx, advicePatience, a.dir, nil, a.shardctl, "advise", flag, "--id-entries-off", "--json", "--dsn", dsn)
	if err != nil {
		return "", fmt.Errorf("shardctl advise %s: %w", flag, err)
	}
	return answer, nil
}
