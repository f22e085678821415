package main

import (
	"github.com/spf13/cobra"

	"shardproxy/admin/form"
)

func (o *options) restorePointCommand() *cobra.Command {
	point := &form.RestorePoint{}
	cmd := &cobra.Command{
		Use: "restore-point NAME", Short: "Mark all shards and the catalog, so that backups can be restored to one consistent cluster",
		Long: `Marks the log of each shard and of the catalog. Servers that are restored to their marks have each transaction whole or not at all.
Commits over several shards wait for some milliseconds; reads, and writes of one shard, go on. It is refused while a move is open.

Keep what it prints with your backups. Each server is restored by one of its three values:

  NAME  for recovery_target_name. It has the time at its end, so that it is new. It is missing without the right to call pg_create_restore_point
  LSN   for recovery_target_lsn, with recovery_target_inclusive = off
  TIME  for recovery_target_time, and for managed services

docs/operate/backup.md has the steps of a restore.

Exit status: 0 the point is made; 1 it is not, and standard error says why.`,
		Example: "  shardctl restore-point nightly\n  shardctl restore-point before_migration --whole-seconds --json",
		Args:    between(1, 1), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			point.Point = args[0]
			t, err := o.queryWithin(cmd, form.Text(point), planTimeout)
			if err != nil {
				return err
			}
			return o.print(cmd, t)
		},
	}
	cmd.Flags().BoolVar(&point.WholeSeconds, "whole-seconds", false, "give times without a fraction; commits over several shards wait for up to two seconds")
	return cmd
}
