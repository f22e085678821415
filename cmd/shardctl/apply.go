package main

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"shardproxy/admin/form"
	"shardproxy/internal/config"
	"shardproxy/internal/durable"
	"shardproxy/internal/textfile"
	"shardproxy/operate/place"
	"shardproxy/topology"
)

// applyCommand returns the command that gives tables the placements of a file.
func (o *options) applyCommand() *cobra.Command {
	var back string
	var onlineOnly bool
	cmd := &cobra.Command{
		Use: "apply FILE", Short: "Give tables the placements of a file, while clients work",
		Long: `Makes the steps of a placement file, which shardctl advise and shardctl table export write, one after the other and in an order that works.
A small table is changed by ALTER TABLE, a larger one as by table place. A table that does not exist yet gets a rule.

Before the first step, the way back is saved as another placement file. After an interruption, run the command again: it cleans up, and makes the steps
that are left.

It runs as the user of --dsn in the database of the clients. The user must own the tables, and may create a schema there.`,
		Example: "  shardctl table apply places.toml\n  shardctl table apply places.back.toml",
		Args:    between(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			text, err := textfile.ReadFile(args[0])
			if err != nil {
				return err
			}
			steps, err := config.ParsePlacements(args[0], text)
			if err != nil {
				return err
			}
			how, err := o.placeOptions(cmd)
			if err != nil {
				return err
			}
			way, err := findWayBack(cmp.Or(back, strings.TrimSuffix(args[0], filepath.Ext(args[0]))+".back.toml"), steps)
			if err != nil {
				return err
			}
			how.OnlineOnly = onlineOnly
			return o.apply(cmd, how, steps, way)
		},
	}
	cmd.Flags().StringVar(&back, "way-back", "", "the file for the way back (default: FILE, ending in .back.toml)")
	cmd.Flags().BoolVar(&onlineOnly, "online-only", false, "leave out a large table whose clients would have to wait until its rows are copied")
	return cmd
}

// exportTablesCommand returns the command that writes the placements of all tables as a file.
func (o *options) exportTablesCommand() *cobra.Command {
	return &cobra.Command{
		Use: "export", Short: "Write the placements of all tables as a file for table apply",
		Example: "  shardctl table export > places.toml",
		Args:    between(0, 0), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			how, err := o.placeOptions(cmd)
			if err != nil {
				return err
			}
			steps, err := place.Export(cmd.Context(), how)
			if err != nil {
				return err
			}
			text, err := config.FormatPlacements(steps)
			if err == nil {
				_, err = cmd.OutOrStdout().Write(text)
			}
			return err
		},
	}
}

func (o *options) placeOptions(cmd *cobra.Command) (how place.Options, err error) {
	how.Cluster = func() (*place.Cluster, error) { return o.clusterOfPlaces(cmd) }
	how.Progress = func(text string) { fmt.Fprintln(cmd.ErrOrStderr(), text) }
	how.Proxy, _, err = o.database(cmd)
	return how, err
}

// apply carries out the steps and prints the result.
func (o *options) apply(cmd *cobra.Command, how place.Options, steps []place.Step, way *wayBack) error {
	rules, err := o.query(cmd, "SHOW RULES")
	if err != nil {
		return err
	}
	how.SetRule = func(rule topology.SetTable) error { return o.setRule(cmd, rules, rule) }
	how.WayBack = func(back []place.Step) error {
		err := way.save(back)
		if err == nil {
			how.Progress("the way back is saved: shardctl table apply " + way.path)
		}
		return err
	}
	made, err := place.Apply(cmd.Context(), how, steps)
	switch {
	case err != nil && way.steps != nil:
		return fmt.Errorf("%w\nSteps made: %d. Run the command again for the others, or take the way back: shardctl table apply %s", err, len(made), way.path)
	case err != nil:
		return err
	case way.steps == nil:
		fmt.Fprintln(cmd.OutOrStdout(), "no table that exists has to be changed")
		return nil
	}
	fmt.Fprintf(cmd.OutOrStdout(), "steps made: %d; the way back: shardctl table apply %s\n", len(made), way.path)
	return way.write("")
}

// setRule gives the map a rule, unless it is among rules, the answer to SHOW RULES.
func (o *options) setRule(cmd *cobra.Command, rules *table, rule topology.SetTable) error {
	var c form.Command = &form.AddTable{Table: rule.Table, Column: rule.Column}
	kind, column := topology.Placement{Key: rule.Column}.Kind(), rule.Column
	switch {
	case kind.Replicated():
		c = &form.AddReference{Table: rule.Table}
	case kind.OnFirstShard():
		c, column = &form.AddSingle{Table: rule.Table}, ""
	}
	if slices.ContainsFunc(rules.rows, func(row [][]byte) bool {
		return string(row[0]) == kind.String() && string(row[1]) == rule.Table.String() && string(row[2]) == column
	}) {
		return nil
	}
	return o.change(cmd, c, commandTimeout)
}

// wayBack is the file with the placements from before a `table apply`. Until all steps are done, its first line has a hash
// of the steps. A run that resumes the same steps keeps the saved placements. No other run overwrites the file.
type wayBack struct {
	path       string
	unfinished string // the first line while steps remain
	steps      []place.Step
}

// findWayBack returns the file that an interrupted run of the same steps has left. If there is none, it chooses an unused name: path, or path with a number.
func findWayBack(path string, steps []place.Step) (*wayBack, error) {
	text, err := config.FormatPlacements(steps)
	if err != nil {
		return nil, err
	}
	w := &wayBack{path: path, unfinished: fmt.Sprintf("# The way back from steps %.6x, of which some may be left.\n", sha256.Sum256(text))}
	for n := 2; ; n++ {
		text, err := textfile.ReadFile(w.path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return w, nil
		case err != nil:
			return nil, err
		case bytes.HasPrefix(text, []byte(w.unfinished)):
			w.steps, err = config.ParsePlacements(w.path, text)
			return w, err
		}
		w.path = fmt.Sprint(strings.TrimSuffix(path, filepath.Ext(path)), n, filepath.Ext(path))
	}
}

// save adds the steps for tables that the file does not have yet.
func (w *wayBack) save(steps []place.Step) error {
	for _, s := range steps {
		if !slices.ContainsFunc(w.steps, func(had place.Step) bool { return had.Table == s.Table && (had.IDs == 0) == (s.IDs == 0) }) {
			w.steps = append(w.steps, s)
		}
	}
	err := w.write(w.unfinished)
	if err != nil {
		w.steps = nil
		return fmt.Errorf("the way back cannot be saved, see --way-back: %w", err)
	}
	return nil
}

func (w *wayBack) write(head string) error {
	text, err := config.FormatPlacements(w.steps)
	if err != nil {
		return err
	}
	return durable.WriteFile(w.path, append([]byte(head), text...))
}
