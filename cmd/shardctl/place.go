package main

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/spf13/cobra"

	"shardproxy/topology"
)

// placeCommand returns the command that gives the rows of a table another place.
func (o *options) placeCommand() *cobra.Command {
	key, parent, reference, single := "", "", false, false
	cmd := &cobra.Command{
		Use: "place TABLE {--key COLUMN | --parent COLUMN | --reference | --single}", Short: "Bring the rows of a table to another place",
		Long: `Shards a table by another column, has its rows live with those of another table, or makes it a reference or single table, with the rows that it has.

Statements that use the table wait meanwhile. If no foreign key leads from the table or to it, they can read it until the rows are copied. All is one
transaction: until its end you can interrupt the command, and nothing is changed. Then the way back is printed.

It runs as the user of --dsn in the database of the clients: ALTER TABLE … SET (shardproxy.key = …) does the same there. The user must own the table.`,
		Example: "  shardctl table place orders --key customer_id\n  shardctl table place tracks --parent project_id\n  shardctl table place billing.currencies --reference",
		Args:    between(1, 1), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			name, err := topology.ParseTableName(args[0], "public")
			if err != nil {
				return usageError{cmd.CommandPath(), err}
			}
			option := "reference"
			switch {
			case single:
				option = "single"
			case key != "":
				option = "key = " + topology.Identifier(key)
			case parent != "":
				option = "parent = " + topology.Identifier(parent)
			}
			return o.place(cmd, name, option)
		},
	}
	cmd.Flags().StringVar(&key, "key", "", "the column that is the shard key")
	cmd.Flags().StringVar(&parent, "parent", "", "the column that refers to the rows with which those of the table live")
	cmd.Flags().BoolVar(&reference, "reference", false, "a full copy on every shard")
	cmd.Flags().BoolVar(&single, "single", false, "all rows on the first shard")
	cmd.MarkFlagsMutuallyExclusive("key", "parent", "reference", "single")
	cmd.MarkFlagsOneRequired("key", "parent", "reference", "single")
	return cmd
}

func (o *options) place(cmd *cobra.Command, name topology.TableName, option string) error {
	cfg, _, err := o.database(cmd)
	if err != nil {
		return err
	}
	conn, err := pgconn.ConnectConfig(cmd.Context(), cfg)
	if err != nil {
		return explain("the proxy", cfg, err)
	}
	defer conn.Close(context.WithoutCancel(cmd.Context()))
	if _, err := conn.Exec(cmd.Context(), "ALTER TABLE "+name.SQL()+" SET (shardproxy."+option+")").ReadAll(); err != nil {
		return explain("the proxy", cfg, err)
	}
	return nil
}
