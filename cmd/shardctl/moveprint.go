package main

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/schollz/progressbar/v3"
)

// only returns a table with the given columns, in their original order.
func (t *table) only(columns []string) *table {
	less := &table{}
	var at []int
	for i, name := range t.columns {
		if slices.Contains(columns, name) {
			at = append(at, i)
			less.columns, less.numbers = append(less.columns, name), append(less.numbers, t.numbers[i])
		}
	}
	for _, row := range t.rows {
		var values [][]byte
		for _, i := range at {
			values = append(values, row[i])
		}
		less.rows = append(less.rows, values)
	}
	return less
}

// where returns the rows whose column has one of these values.
func (t *table) where(column string, values []string) table {
	some := table{columns: t.columns, numbers: t.numbers}
	values = slices.Sorted(slices.Values(values))
	for i := range t.rows {
		if _, found := slices.BinarySearch(values, t.value(i, column)); found {
			some.rows = append(some.rows, t.rows[i])
		}
	}
	return some
}

// scheduleText writes a line for each change and for each move.
func scheduleText(w io.Writer, t *table) {
	for i := range t.rows {
		if t.value(i, "move") == "" {
			fmt.Fprintf(w, "epoch %s: %s\n", t.value(i, "epoch"), t.value(i, "change"))
			continue
		}
		n, _ := strconv.Atoi(t.value(i, "ranges")) // the console always sends a number
		fmt.Fprintf(w, "move %s: %s, %s, %s %% of the ring, from %s to %s\n",
			t.value(i, "move"), t.value(i, "kind"), plural(n, "range"), t.value(i, "share"), t.value(i, "source"), t.value(i, "target"))
	}
}

// planText writes a plan. The details of a move are indented below it.
func planText(w io.Writer, t *table) error {
	var b bytes.Buffer
	tabs := newTabs(&b)
	for i := range t.rows {
		detail := oneLineOf(t.value(i, "detail"))
		if subject := t.value(i, "subject"); subject != "" {
			detail = subject + ": " + detail
		}
		indent := ""
		item := t.value(i, "item")
		switch move := t.value(i, "move"); {
		case item == "move":
			item = "move " + move
		case move != "":
			indent = "  "
		}
		size := ""
		if rows := t.value(i, "rows"); rows != "" {
			n, _ := strconv.ParseFloat(t.value(i, "bytes"), 64) // the console always sends a number
			size = fmt.Sprintf("%s rows, %.1f MB move", rows, n/1e6)
		}
		fmt.Fprintf(tabs, "%s%s\t%s\t%s\n", indent, item, detail, size)
		if hint := t.value(i, "hint"); hint != "" {
			fmt.Fprintf(tabs, "%s\t  %s\t\n", indent, oneLineOf(hint))
		}
	}
	if err := tabs.Flush(); err != nil {
		return err
	}
	for line := range bytes.Lines(b.Bytes()) {
		if _, err := fmt.Fprintf(w, "%s\n", bytes.TrimRight(line, " \n")); err != nil {
			return err
		}
	}
	return nil
}

// bar shows the progress of moves on a terminal, or as lines in a pipe.
type bar struct {
	*progressbar.ProgressBar // nil in a pipe
	out                      io.Writer
	line, stall              string // as last written
}

const barSteps = 100 // in percent

func newBar(w io.Writer) *bar {
	if !isTerminal(w) {
		return &bar{out: w}
	}
	return &bar{out: w, ProgressBar: progressbar.NewOptions(barSteps, progressbar.OptionSetWriter(w), progressbar.OptionSetWidth(30),
		progressbar.OptionSetPredictTime(false), progressbar.OptionClearOnFinish())}
}

// show sets the bar to the mean progress of the moves, and describes the first one that is not done. It writes a line for
// the first move that is stalled.
func (b *bar) show(t *table) {
	if len(t.rows) == 0 {
		return
	}
	sum, done, text, stall := 0, 0, "", ""
	for i := range t.rows {
		percent, err := strconv.Atoi(t.value(i, "percent"))
		if err != nil { // the move goes back, or was given up
			percent = barSteps
		}
		sum, done = sum+percent, done+percent/barSteps
		if why := t.value(i, "stalled"); why != "" && stall == "" {
			stall = fmt.Sprintf("move %s is stalled: %s", t.value(i, "id"), why)
		}
		if percent < barSteps && text == "" {
			text = fmt.Sprintf("move %s %s", t.value(i, "id"), t.value(i, "phase"))
			if eta := t.value(i, "eta"); eta != "" {
				text += ", " + t.value(i, "mb_per_s") + " MB/s, " + eta
			}
		}
	}
	b.writeChanged(&b.stall, stall)
	if b.ProgressBar == nil {
		if done < len(t.rows) { // the result follows, which may be a failure
			b.writeChanged(&b.line, fmt.Sprintf("%d %%, %d of %s", sum/len(t.rows), done, plural(len(t.rows), "move")))
		}
		return
	}
	b.Describe(text)
	_ = b.Set(sum / len(t.rows)) // an error means that the terminal has gone
}

// writeChanged writes a line, unless it is empty or equal to the last one of its kind.
func (b *bar) writeChanged(last *string, line string) {
	if line != *last && line != "" {
		if b.ProgressBar != nil {
			_ = b.Clear()
		}
		fmt.Fprintln(b.out, "shardctl:", line)
	}
	*last = line
}

func (b *bar) close() {
	if b.ProgressBar != nil {
		_ = b.Finish()
	}
}
