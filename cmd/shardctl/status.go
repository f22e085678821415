package main

import (
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/spf13/cobra"

	"shardproxy/operate/gain"
)

// statusTables is how many tables status lists.
const statusTables = 10

func (o *options) statusCommand() *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "The cluster at a glance", Args: between(0, 0), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			tables, err := o.queryAll(cmd, "SHOW VERSION; SHOW EPOCH; SHOW LISTS; SHOW TABLES; SHOW PEERS", commandTimeout)
			if err != nil {
				return err
			}
			r := status(&tables[0], &tables[1], &tables[2], &tables[3], &tables[4])
			if level, err := o.query(cmd, "SHOW LEVEL"); err == nil {
				r.add("feature_level", level.value(0, "cluster_level"), true)
				r.add("upgrade", level.value(0, "upgrade"), false)
				r.add("owners", level.value(0, "owners"), false)
			} else if !errors.As(err, new(refusal)) { // proxies of level 0 do not know the command
				return err
			}
			load, err := o.queryAll(cmd, "SHOW GAIN; SHOW TABLE STATS", commandTimeout)
			if errors.As(err, new(refusal)) { // older proxies do not know these commands
				return o.printRecord(cmd, r)
			} else if err != nil {
				return err
			}
			stats := &load[1]
			r.add("gain", load[0].value(0, "gain"), true)
			r.add("tables_with_alarms", count(stats, func(row int) bool { return stats.value(row, "alarm") != "" }), true)
			if err := o.printRecord(cmd, r); err != nil || o.json || len(stats.rows) == 0 {
				return err
			}
			fmt.Fprintln(cmd.OutOrStdout())
			return printTableStats(cmd.OutOrStdout(), stats, statusTables)
		},
	}
}

func (o *options) tableStatsCommand() *cobra.Command {
	return &cobra.Command{
		Use: "stats", Short: "Tables with placement, size, and the statements that wrote them in the last five minutes",
		Args: between(0, 0), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			stats, err := o.query(cmd, "SHOW TABLE STATS")
			switch {
			case err != nil:
				return err
			case o.json:
				return o.print(cmd, stats)
			}
			return printTableStats(cmd.OutOrStdout(), stats, len(stats.rows))
		},
	}
}

// printTableStats prints the first rows of SHOW TABLE STATS for people.
func printTableStats(w io.Writer, stats *table, most int) error {
	short := &table{columns: []string{"table", "kind", "key_column", "parent", "size", "writes_5_min", "alarm"}, numbers: make([]bool, 7)}
	for i := range min(most, len(stats.rows)) {
		size := ""
		if bytes, err := strconv.ParseInt(stats.value(i, "bytes"), 10, 64); err == nil {
			size = gain.Size(bytes)
		}
		var r record
		for at, value := range []string{
			stats.value(i, "schema") + "." + stats.value(i, "name"), stats.value(i, "kind"), stats.value(i, "key_column"), stats.value(i, "parent"),
			size, stats.value(i, "writes"), stats.value(i, "alarm"),
		} {
			r.add(short.columns[at], value, false)
		}
		short.rows = append(short.rows, r.rows[0])
	}
	if err := short.text(w); err != nil {
		return err
	}
	if more := len(stats.rows) - most; more > 0 {
		fmt.Fprintf(w, "and %d more: shardctl table stats\n", more)
	}
	if hint := stats.value(0, "hint"); hint != "" { // alarms come first
		fmt.Fprintln(w, "For a table with an alarm:", hint)
	}
	return nil
}

// status combines the answers to five commands of the console.
func status(version, epoch, lists, tables, peers *table) *record {
	r := &record{}
	r.add("version", version.value(0, "version"), false)
	for _, column := range []string{"cluster", "epoch", "checksum"} {
		r.add(column, epoch.value(0, column), column == "epoch")
	}
	counts := map[string]string{}
	for i := range lists.rows {
		counts[lists.value(i, "list")] = lists.value(i, "items")
	}
	for _, list := range []string{"shards", "nodes", "ranges", "tables"} {
		r.add(list, counts[list], true)
	}
	r.add("tables_with_problems", count(tables, func(row int) bool { return tables.value(row, "problem") != "" }), true)
	r.add("clients", counts["used_clients"], true)
	r.add("peers", strconv.Itoa(len(peers.rows)), true)
	r.add("peers_alive", count(peers, func(row int) bool { return peers.value(row, "status") == "alive" }), true)
	r.add("peers_at_this_epoch", count(peers, func(row int) bool { return peers.value(row, "epoch") == epoch.value(0, "epoch") }), true)
	return r
}

func count(t *table, is func(row int) bool) string {
	n := 0
	for i := range t.rows {
		if is(i) {
			n++
		}
	}
	return strconv.Itoa(n)
}
