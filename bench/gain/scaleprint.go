package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"shardproxy/internal/plot"
)

const scaleBegin = "<!-- written by bench/gain -scale: begin -->"

// runScale measures a scaleRun for each size.
func runScale(ctx context.Context, out io.Writer, o options, dir, binary string) error {
	tools, err := buildAdviser(ctx, dir, out, false)
	if err != nil {
		return err
	}
	start, err := installMusic(ctx, filepath.Join(dir, "music"))
	if err != nil {
		return err
	}
	all := make([][]figure, len(o.shards))
	for i, shards := range o.shards {
		if all[i], err = measureScale(ctx, binary, tools.shardctl, shards, start); err != nil {
			return fmt.Errorf("%d shards: %w", shards, err)
		}
	}
	table := scaleTable(o.shards, all)
	if _, err := io.WriteString(out, table); err != nil || o.docs == "" {
		return err
	}
	if err := os.WriteFile(filepath.Join(o.docs, "scale.svg"), []byte(drawScale(o.shards, all).SVG()), 0o644); err != nil {
		return err
	}
	return plot.Replace(filepath.Join(o.docs, "scale.md"), scaleBegin, figuresEnd, table)
}

func scaleTable(sizes []int, all [][]figure) string {
	var b strings.Builder
	b.WriteString("| | unit |")
	for _, shards := range sizes {
		fmt.Fprintf(&b, " %d shards |", shards)
	}
	b.WriteString("\n|---|---|" + strings.Repeat("---|", len(sizes)))
	for row, f := range all[0] {
		fmt.Fprintf(&b, "\n| %s | %s |", f.name, f.unit)
		for _, figures := range all {
			if f.unit == "s" {
				fmt.Fprintf(&b, " %.2f |", figures[row].value)
			} else {
				fmt.Fprintf(&b, " %.0f |", figures[row].value)
			}
		}
	}
	return b.String() + "\n"
}

func drawScale(sizes []int, all [][]figure) plot.Plot {
	p := plot.Plot{Title: "Work for all shards", X: "shards"}
	for _, shards := range sizes {
		p.XTicks = append(p.XTicks, plot.Tick{At: float64(shards), Name: strconv.Itoa(shards)})
	}
	for _, seconds := range []float64{0.01, 0.1, 1, 10, 100, 1000} {
		p.YTicks = append(p.YTicks, plot.Tick{At: seconds, Name: fmt.Sprint(seconds, " s")})
	}
	for row, f := range all[0] {
		if !slices.Contains([]string{
			"a migration of 20 statements", "a write of a reference table", "count(*)", "restore-point", "shard add", "doctor",
		}, f.name) {
			continue
		}
		line := plot.Line{Name: f.name}
		for i, figures := range all {
			line.Points = append(line.Points, plot.Point{X: float64(sizes[i]), Y: figures[row].value})
		}
		p.Lines = append(p.Lines, line)
	}
	return p
}
