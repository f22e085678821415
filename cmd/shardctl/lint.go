package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/spf13/cobra"

	"shardproxy/operate/advice"
	"shardproxy/router"
	"shardproxy/topology"
)

const (
	lintTime  = 10 * time.Minute
	formsMax  = 50_000 // different statements; ten times as many as pg_stat_statements keeps
	planMax   = 60_000 // longest statement that the console accepts, in bytes
	lintWidth = 150    // characters of a statement in the output for people
)

// plans lists the plans that EXPLAIN can name, the worst first.
var plans = []string{"refused", "in parts", "fed", "gathered", "finished", "merged", "scattered", "every shard", "one shard", "any shard"}

// usage has the plan, the number of calls and the total time of one statement.
type usage struct {
	sql   string
	first string // the first such statement as it came, with its literals
	calls int64
	time  float64 // in milliseconds, of all calls

	plan, why, hint string
}

// workload has the statements of an application. Statements that only differ in their literals count as one.
type workload struct {
	forms map[string]*usage
	order []*usage
	calls int64
	time  float64

	advice *advice.Advice // the advice whose placements were used for planning; nil if a running cluster has planned
}

func (w *workload) add(sql string, calls int64, ms float64) error {
	if sql = strings.TrimSpace(sql); sql == "" || strings.HasPrefix(sql, "<insufficient privilege>") {
		return nil
	}
	form, _ := router.Normal(sql)
	u := w.forms[form]
	if u == nil {
		if len(w.forms) == formsMax {
			return fmt.Errorf("there are more than %d different statements", formsMax)
		}
		u = &usage{sql: form, first: sql}
		w.forms[form] = u
		w.order = append(w.order, u)
	}
	u.calls += calls
	u.time += ms
	w.calls += calls
	w.time += ms
	return nil
}

func (o *options) lintCommand() *cobra.Command {
	var from, file string
	var shards int
	var places choiceFlags
	cmd := &cobra.Command{
		Use:   "lint [--from DSN] [--file FILE] [--shards N]",
		Short: "Which statements of an application run on one shard, which on several, and which are refused",
		Long: `Plans each statement as the proxy would, and says how it would be run (docs/applications/statements.md), ` +
			`how much of all calls and of all time it is, why it
is not for one shard, and what would help. Nothing is run.

With --shards no proxy is needed: the tables are those of --from, at the places that adopt would give them on so many shards, and the
output ends with the gain. Without it, the proxy plans by the tables and shards that its cluster has; shardctl advise gives the gain there.

The statements are those of pg_stat_statements on the shards, read through the proxy, with --from those of another server, such as the
one PostgreSQL that the application uses today; or those of a file: a log of PostgreSQL (stderr or csvlog, with log_statement or
log_min_duration_statement), SQL, or one statement a line. The file - is standard input.

Exit status: 1 if a statement is refused.`,
		Example: "  shardctl lint --from postgres://dba@old-server/app --shards 4\n" +
			"  shardctl lint --file postgresql.log --json\n  echo 'SELECT * FROM orders' | shardctl lint --file -",
		Args: between(0, 0), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			choice, err := places.choice()
			switch ahead := cmd.Flags().Changed("shards"); {
			case ahead && from == "":
				err = errors.New("--shards needs --from, the server that has the tables")
			case ahead:
				err = cmp.Or(err, checkShards(shards))
			case from != "" && file != "":
				err = errors.New("--from and --file exclude each other, except with --shards")
			case places.owner != "" || len(choice.Places) > 0:
				err = errors.New("places of tables go with --shards")
			}
			if err != nil {
				return usageError{cmd.CommandPath(), err}
			}
			w := &workload{forms: map[string]*usage{}}
			switch {
			case file != "":
				err = w.readFile(cmd.InOrStdin(), file)
			case from != "":
				err = w.readServer(cmd.Context(), from)
			default:
				err = o.readShards(cmd, w)
			}
			if err == nil && shards > 0 {
				err = w.judgeAhead(cmd.Context(), from, shards, choice)
			} else if err == nil {
				err = o.judge(cmd, w)
			}
			if err != nil {
				return err
			}
			return o.tellWorkload(cmd, w)
		},
	}
	cmd.Flags().StringVar(&from, "from", "", "DSN of a server with pg_stat_statements")
	cmd.Flags().StringVar(&file, "file", "", "log or SQL; - for standard input")
	cmd.Flags().IntVar(&shards, "shards", 0, "plan for so many shards, which need not exist, by the tables of --from")
	places.add(cmd)
	return cmd
}

// judge lets the proxy plan all statements.
func (c *client) judge(cmd *cobra.Command, w *workload) error {
	t, err := c.query(cmd, "SHOW TABLES")
	if err != nil {
		return err
	}
	if shards, err := c.query(cmd, "SHOW DATABASES"); err == nil && len(shards.rows) == 1 {
		fmt.Fprintln(cmd.ErrOrStderr(),
			"shardctl: warning: the cluster has one shard, which answers nearly all. To plan for more, add --shards N and --from with the DSN of that shard")
	}
	var sequence topology.TableName
	for i := range t.rows {
		if name := t.value(i, "name"); t.value(i, "kind") == "other" {
			sequence = topology.TableName{Schema: t.value(i, "schema"), Name: name}
		}
	}
	return c.connected(cmd, lintTime, func(ctx context.Context, conn *pgconn.PgConn) error {
		for _, u := range w.order {
			if err := u.judge(ctx, conn, advice.WithSequence(u.sql, sequence)); err != nil {
				return err
			}
			if u.plan == plans[0] && u.first != u.sql { // the plan may depend on literals
				if err := u.judge(ctx, conn, u.first); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// judge lets the proxy plan one statement.
func (u *usage) judge(ctx context.Context, conn *pgconn.PgConn, sql string) error {
	u.plan, u.why, u.hint = plans[0], "", ""
	if len(sql) > planMax {
		u.why = "it is too long to be planned by the console"
		return nil
	}
	result := conn.ExecParams(ctx, "EXPLAIN "+sql, nil, nil, nil, nil)
	t := readTable(result)
	_, err := result.Close()
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok && !conn.IsClosed() {
		u.why, u.hint = refused.Message, refused.Hint
		return nil
	}
	u.read(&t)
	return err
}

// read reads the lines of EXPLAIN.
func (u *usage) read(t *table) {
	for _, row := range t.rows {
		name, value, _ := strings.Cut(string(row[0]), ": ")
		switch name {
		case "Plan":
			u.plan = value
		case "Why", "Refused":
			u.why = cmp.Or(u.why, value)
		case "Unknown":
			u.why, u.hint = "the cluster does not have "+value, "Create it through a proxy."
		case "Hint":
			u.hint = cmp.Or(u.hint, value)
		}
	}
}

func (o *options) tellWorkload(cmd *cobra.Command, w *workload) error {
	slices.SortStableFunc(w.order, func(a, b *usage) int {
		return cmp.Or(cmp.Compare(slices.Index(plans, a.plan), slices.Index(plans, b.plan)), -cmp.Compare(a.time, b.time), -cmp.Compare(a.calls, b.calls))
	})
	var err error
	if o.json {
		err = w.table().json(cmd.OutOrStdout())
	} else {
		err = w.text(cmd.OutOrStdout())
	}
	refused := 0
	for _, u := range w.order {
		if u.plan == plans[0] {
			refused++
		}
	}
	if err == nil && refused > 0 {
		err = fmt.Errorf("%s would be refused", plural(refused, "statement"))
	}
	return err
}

// share returns a part in percent, "" if the whole is 0.
func share(part, whole float64) string {
	if whole == 0 {
		return ""
	}
	return strconv.FormatFloat(100*part/whole, 'f', 1, 64)
}

func (w *workload) table() *table {
	t := &table{
		columns: []string{"plan", "calls", "calls_percent", "time_ms", "time_percent", "why", "hint", "statement"},
		numbers: []bool{false, true, true, true, true, false, false, false},
	}
	for _, u := range w.order {
		var row [][]byte
		ms := ""
		if w.time > 0 {
			ms = strconv.FormatFloat(u.time, 'f', 3, 64)
		}
		for _, value := range []string{
			u.plan, strconv.FormatInt(u.calls, 10), share(float64(u.calls), float64(w.calls)), ms, share(u.time, w.time), u.why, u.hint, u.sql,
		} {
			cell := []byte(value)
			if value == "" {
				cell = nil
			}
			row = append(row, cell)
		}
		t.rows = append(t.rows, row)
	}
	return t
}

// text writes a line per statement, with the reason and the hint below it. At the end it sums up the statements of
// each plan.
func (w *workload) text(out io.Writer) error {
	tabs := newTabs(out)
	fmt.Fprintln(tabs, "PLAN\tCALLS\tCALLS %\tTIME %\tSTATEMENT")
	count, calls, time := map[string]int{}, map[string]int64{}, map[string]float64{}
	for _, u := range w.order {
		count[u.plan]++
		calls[u.plan] += u.calls
		time[u.plan] += u.time
		sql := []rune(oneLineOf(u.sql))
		if len(sql) > lintWidth {
			sql = append(sql[:lintWidth-1], '…')
		}
		fmt.Fprintf(tabs, "%s\t%d\t%s\t%s\t%s\n",
			u.plan, u.calls, oneLineOf(share(float64(u.calls), float64(w.calls))), oneLineOf(share(u.time, w.time)), string(sql))
		if u.why != "" {
			fmt.Fprintf(tabs, "\t\t\t\t  %s\n", strings.TrimSuffix(oneLineOf(u.why+". "+u.hint), "."))
		}
	}
	fmt.Fprintln(tabs)
	for _, plan := range plans {
		if count[plan] > 0 {
			fmt.Fprintf(tabs, "%s\t%d\t%s\t%s\t%s\n", plan, calls[plan], oneLineOf(share(float64(calls[plan]), float64(w.calls))),
				oneLineOf(share(time[plan], w.time)), plural(count[plan], "statement"))
		}
	}
	if err := tabs.Flush(); err != nil || w.advice == nil || w.advice.Statements == 0 {
		return err
	}
	w.advice.Refused = nil // the refused statements are already printed
	return w.advice.Write(out, "by the schema")
}
