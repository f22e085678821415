package main

import (
	"fmt"

	"github.com/spf13/cobra"
)

func (o *options) upgradeCommand() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use: "upgrade", Short: "Bring the shards to the feature level of the proxies, once all have the new version",
		Args: between(0, 0), ValidArgsFunction: cobra.NoFileCompletions,
		Long: `Raises the feature level of the cluster to that of the proxy that you ask. Older proxies stop serving within five seconds, for good.
The shards get their fences, their global indexes and the functions of the new version. From level 6 on, clients work meanwhile.
It may have to read all rows of a table, and prints its progress to standard error.

While older proxies run, it changes nothing and names them. If the command is interrupted, repeat it.

Exit status: 0 done; 1 not done, or standard error counts the unique indexes that do not hold over all shards.`,
		Example: "  shardctl upgrade",
		RunE: func(cmd *cobra.Command, _ []string) error {
			sql := "UPGRADE"
			if force {
				sql += " FORCE"
			}
			t, err := o.queryWithin(cmd, sql, uniqueTimeout)
			if err != nil {
				return err
			}
			if !o.json {
				fmt.Fprintln(cmd.OutOrStdout(), "The cluster has the feature level of this proxy.")
				if len(t.rows) == 0 {
					return nil
				}
			}
			return o.printUniques(cmd, t)
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "go on although older proxies run: their clients get errors from then on")
	return cmd
}

func (o *options) ownersCommand() *cobra.Command {
	return &cobra.Command{
		Use: "owners on|off", Short: "Place new tables by their owners, or by the rules alone", Args: between(1, 1), ValidArgs: []string{"on", "off"},
		Long: `With "on", a new table that no rule places is sharded by the user, tenant or parent row that its foreign keys and column names point to.
With "off", it is a reference table, or a child table. A new cluster starts with "on", an upgraded one with "off". Existing tables stay where they are.`,
		Example: "  shardctl table owners on",
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[0] != "on" && args[0] != "off" {
				return usageError{cmd.CommandPath(), fmt.Errorf("%q is neither on nor off", args[0])}
			}
			t, err := o.queryWithin(cmd, "OWNERS "+args[0], uniqueTimeout)
			if err != nil {
				return err
			}
			return o.printRecord(cmd, &record{*t})
		},
	}
}
