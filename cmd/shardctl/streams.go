package main

import (
	"github.com/spf13/cobra"

	"shardproxy/admin/form"
)

func (o *options) streamsCommand() *cobra.Command {
	cmd := o.showCommand("streams", "Consumers of changes, with their replication slot on each shard", "SHOW STREAMS")
	cmd.Args = subcommandNeeded
	cmd.Long = `Lists each consumer once for each shard. The state of its replication slot is one of these:

  reading  the consumer is connected
  idle     it is not, and the shard keeps its log meanwhile
  lost     PostgreSQL has removed log that the slot needs: the consumer must copy the shard again
  missing  the shard has no such slot: the same
  unknown  the shard does not answer

docs/reference/streams.md has more.`
	cmd.AddCommand(&cobra.Command{
		Use: "drop CONSUMER", Short: "Drop the replication slots of a consumer on all shards",
		Long:    "The consumer loses its place, and has to begin with a new copy. Stop it first. The command may be repeated.",
		Example: "  shardctl streams drop warehouse",
		Args:    between(1, 1), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			return o.operate(cmd, form.Text(&form.DropStream{Consumer: args[0]}))
		},
	})
	return cmd
}
