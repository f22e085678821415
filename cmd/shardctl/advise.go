package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/spf13/cobra"

	"shardproxy/internal/config"
	"shardproxy/operate/advice"
	"shardproxy/operate/place"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// fewCalls is the number of calls below which the advice comes with a warning.
const fewCalls = 1000

// adviseFlags has the flags of advise.
type adviseFlags struct {
	from, file, save string
	shards           int
	apply, reset     bool
	idEntriesOff     bool
}

func (o *options) adviseCommand() *cobra.Command {
	var a adviseFlags
	cmd := &cobra.Command{
		Use: "advise [--shards N] [--save FILE] [--apply]", Short: "Find the placements with which the application gains most from its shards",
		Long: `Searches placements and id entries for all tables together, for the least work on the busiest shard. It prints the predicted gain now and
after each step, and the statements that bound it. The gain is the statements that one PostgreSQL executes, divided by those of the busiest shard.
No statement that it has seen becomes refused.

The statements are those that all proxies have counted; with --from, those of pg_stat_statements on another server; with --file, those of a
log or of SQL, as for lint. It reads some rows of each table, as the user of --dsn. Without --apply and --reset, it changes nothing.

See docs/operate/advise.md.`,
		Example: "  shardctl advise\n  shardctl advise --shards 64 --save placement.toml\n  shardctl advise --apply",
		Args:    between(0, 0), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := checkShards(a.shards); err != nil && cmd.Flags().Changed("shards") {
				return usageError{cmd.CommandPath(), err}
			}
			if !a.reset {
				return o.advise(cmd, &a)
			}
			if _, err := o.query(cmd, "RESET STATEMENTS"); err != nil || o.json {
				return err
			}
			fmt.Fprintln(cmd.OutOrStdout(), "The proxies count calls from now on. The statements that they have seen stay known.")
			return nil
		},
	}
	f := cmd.Flags()
	f.IntVar(&a.shards, "shards", 0, "also plan for so many shards (default four times as many as there are)")
	f.StringVar(&a.from, "from", "", "DSN of a server whose pg_stat_statements has the statements")
	f.StringVar(&a.file, "file", "", "log or SQL with the statements; - for standard input")
	f.StringVar(&a.save, "save", "", "write the placements of all tables to a file for shardctl table apply")
	f.BoolVar(&a.apply, "apply", false, "make the steps, while clients work")
	f.BoolVar(&a.idEntriesOff, "id-entries-off", false, "let --apply set id_entries = off, under which a supplied id can be stored twice")
	f.BoolVar(&a.reset, "reset", false, "set the counts of the proxies to 0, for example after an import; give no advice")
	cmd.MarkFlagsMutuallyExclusive("from", "file", "reset")
	for _, other := range []string{"shards", "save", "apply"} {
		cmd.MarkFlagsMutuallyExclusive("reset", other)
	}
	return cmd
}

func (o *options) advise(cmd *cobra.Command, a *adviseFlags) error {
	statements, err := o.statementsFor(cmd, a)
	if err != nil {
		return err
	}
	advised, err := o.adviceFor(cmd, advice.Request{Statements: statements, Target: a.shards})
	switch {
	case err != nil:
		return err
	case advised.Statements == 0 && a.file == "" && a.from == "":
		return errors.New("the proxies have seen no statement that reads or writes rows: let the application work, or give --file or --from")
	case advised.Statements == 0:
		return errors.New("no statement there reads or writes the tables of this cluster")
	case advised.Calls < fewCalls:
		fmt.Fprintf(cmd.ErrOrStderr(), "shardctl: warning: %s may not stand for the everyday load\n", plural(int(advised.Calls), "call"))
	}
	if o.json {
		err = adviceTable(advised).json(cmd.OutOrStdout())
	} else {
		err = writeAdvice(cmd.OutOrStdout(), advised, a)
	}
	if err == nil && a.save != "" {
		err = savePlacements(a.save, advised.Placements)
	}
	if err != nil {
		return err
	}
	steps := advised.Changes()
	if weakens := func(s place.Step) bool { return s.IDs == topology.IDEntriesOff }; !a.idEntriesOff && slices.ContainsFunc(steps, weakens) {
		steps = slices.DeleteFunc(steps, weakens)
		fmt.Fprintln(cmd.ErrOrStderr(), "shardctl: warning: under id_entries = off an id can be stored twice; --apply sets it only with --id-entries-off")
	}
	if !a.apply || len(steps) == 0 {
		return nil
	}
	return o.applySteps(cmd, steps, a.save)
}

// statementsFor reads the statements that the proxies have seen, and those of a file or server that the flags name. With
// such a source, the proxies' statements do not count as load, but the advice must keep them working.
func (c *client) statementsFor(cmd *cobra.Command, a *adviseFlags) (list []advice.Statement, err error) {
	w := &workload{forms: map[string]*usage{}}
	switch {
	case a.file != "":
		err = w.readFile(cmd.InOrStdin(), a.file)
	case a.from != "":
		err = w.readServer(cmd.Context(), a.from)
	}
	if err != nil {
		return nil, err
	}
	seen, err := c.query(cmd, "SHOW STATEMENTS")
	if err != nil {
		return nil, err
	}
	for i := range seen.rows {
		calls, _ := strconv.ParseInt(seen.value(i, "calls"), 10, 64) // the column is an int8
		list = append(list, advice.Statement{SQL: seen.value(i, "statement"), Calls: calls, Served: true, Weightless: a.file != "" || a.from != ""})
	}
	return append(list, w.statements()...), nil
}

// adviceFor runs the search on the schema of the cluster.
func (c *client) adviceFor(cmd *cobra.Command, r advice.Request) (advised *advice.Advice, err error) {
	answers, err := c.queryAll(cmd, "DESCRIBE SCHEMA; SHOW SHARDS", commandTimeout)
	if err != nil {
		return nil, err
	}
	var described topology.Description
	if err := json.Unmarshal([]byte(answers[0].value(0, "description")), &described); err != nil {
		return nil, fmt.Errorf("the proxy's description of the schema: %w; use shardctl of the proxy's version", err)
	}
	var shards []string
	for i := range answers[1].rows {
		if answers[1].value(i, "ranges") != "0" {
			shards = append(shards, answers[1].value(i, "shard"))
		}
	}
	cfg, _, err := c.database(cmd)
	if err != nil {
		return nil, err
	}
	r.Shards = len(shards)
	err = onConn(cmd.Context(), "the proxy", cfg, func(ctx context.Context, conn *pgconn.PgConn) error {
		db, err := advice.ReadCluster(ctx, described, shards, inspect.Over(conn))
		if err == nil {
			advised, err = db.Current().Advise(ctx, r)
		}
		return err
	})
	return advised, err
}

func writeAdvice(out io.Writer, advised *advice.Advice, a *adviseFlags) error {
	fmt.Fprintf(out, "The load has %s of %s.\n", plural(int(advised.Calls), "call"), plural(advised.Statements, "statement"))
	if err := advised.Write(out, "now"); err != nil {
		return err
	}
	switch {
	case len(advised.Steps) == 0:
		fmt.Fprintln(out, "\nNo change of a placement pays.")
	case !a.apply:
		fmt.Fprintln(out, "\nNothing was changed. To make the steps, add --apply.")
	}
	return nil
}

// adviceTable has a row for the present placements, one for each step, and one for each statement that bounds the gain or stays refused.
func adviceTable(a *advice.Advice) *table {
	t := &table{
		columns: []string{"kind", "table", "change", "shards", "gain", "target_shards", "target_gain", "calls", "share_percent", "why", "statement"},
		numbers: []bool{false, false, false, true, true, true, true, true, true, false, false},
	}
	add := func(values ...string) {
		row := make([][]byte, len(t.columns))
		for i, value := range values {
			if value != "" {
				row[i] = []byte(value)
			}
		}
		t.rows = append(t.rows, row)
	}
	step := func(kind, table, change string, g advice.Gain) {
		add(kind, table, change, strconv.Itoa(a.Shards), fmt.Sprintf("%.2f", g.OnShards), strconv.Itoa(a.Target), fmt.Sprintf("%.2f", g.OnTarget))
	}
	step("now", "", "", a.Now)
	for _, s := range a.Steps {
		step("step", s.Table.String(), s.Change(), s.Gain)
	}
	for _, b := range a.Bounds {
		add("bound", "", "", "", "", strconv.Itoa(a.Target), "", strconv.FormatInt(b.Calls, 10), share(b.Share, 1), b.Why, b.SQL)
	}
	for _, b := range a.Refused {
		add("refused", "", "", "", "", "", "", strconv.FormatInt(b.Calls, 10), "", b.Why, b.SQL)
	}
	return t
}

func savePlacements(file string, steps []topology.PlacementStep) error {
	text, err := config.FormatPlacements(steps)
	if err != nil {
		return err
	}
	return os.WriteFile(file, text, 0o644)
}

// applySteps applies the steps as `table apply` does. It saves the former placements beside the file of --save, or in the current folder.
func (o *options) applySteps(cmd *cobra.Command, steps []place.Step, saved string) error {
	how, err := o.placeOptions(cmd)
	if err != nil {
		return err
	}
	way, err := findWayBack(cmp.Or(strings.TrimSuffix(saved, filepath.Ext(saved)), "advice")+".back.toml", steps)
	if err != nil {
		return err
	}
	if o.json { // standard output has the advice, and nothing else
		cmd.SetOut(cmd.ErrOrStderr())
	}
	return o.apply(cmd, how, steps, way)
}
