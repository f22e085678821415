package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/spf13/cobra"

	"shardproxy/operate/place"
	"shardproxy/topology"
)

// placeCommand returns the command that changes the placement of a table.
func (o *options) placeCommand() *cobra.Command {
	var change place.Change
	var reference, single, wait, abort bool
	cmd := &cobra.Command{
		Use: "place {TABLE {--key COLUMN | --parent COLUMN | --reference | --single} | --abort}", Short: "Bring the rows of a table to another place",
		Long: `Shards a table by another column, has its rows live with those of another table, ` +
			`or makes it a reference or single table, with the rows that it has.

Clients go on reading and writing while the rows are copied to a new table. They wait only at the end, when it takes the place of the old one. Until
then you can interrupt the command, and nothing is changed. Then the way back is printed.

It runs as the user of --dsn in the database of the clients. The user must own the table, and may create a schema there.
If no other table can take the place of this one, the command says why, and goes on as with --wait.`,
		Example: "  shardctl table place orders --key customer_id\n  shardctl table place tracks --parent project_id\n" +
			"  shardctl table place billing.currencies --reference",
		Args: between(0, 1), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if abort == (len(args) == 1) {
				return usageError{cmd.CommandPath(), errors.New("name one table, or give --abort")}
			}
			if !abort {
				if change.Table, err = topology.ParseTableName(args[0], "public"); err != nil {
					return usageError{cmd.CommandPath(), err}
				}
			}
			if single {
				change.To.Key = topology.SingleKey
			}
			if change.Proxy, _, err = o.database(cmd); err != nil {
				return err
			}
			switch {
			case abort:
				return place.Abort(cmd.Context(), change.Proxy)
			case wait:
				return placeAtOnce(cmd.Context(), &change)
			}
			return o.place(cmd, &change)
		},
	}
	cmd.Flags().StringVar(&change.To.Key, "key", "", "the column that is the shard key")
	cmd.Flags().StringVar(&change.To.Parent, "parent", "", "the column that refers to the rows with which those of the table live")
	cmd.Flags().BoolVar(&reference, "reference", false, "a full copy on every shard")
	cmd.Flags().BoolVar(&single, "single", false, "all rows on the first shard")
	cmd.Flags().BoolVar(&wait, "wait", false, "change the table itself, in one transaction, and have clients wait until its end")
	cmd.Flags().BoolVar(&abort, "abort", false, "remove what this command has left when it was killed")
	cmd.MarkFlagsMutuallyExclusive("key", "parent", "reference", "single", "abort")
	cmd.MarkFlagsOneRequired("key", "parent", "reference", "single", "abort")
	return cmd
}

// place changes a placement online, while clients keep using the table.
func (o *options) place(cmd *cobra.Command, change *place.Change) error {
	change.Cluster = func() (*place.Cluster, error) { return o.clusterOfPlaces(cmd) }
	change.Progress = func(text string) { fmt.Fprintln(cmd.ErrOrStderr(), text) }
	err := change.Run(cmd.Context())
	var unfit *place.Unfit
	var answer *pgconn.PgError
	switch {
	case errors.As(err, &unfit):
		change.Progress("clients have to wait until the rows are copied: " + unfit.Why)
		return placeAtOnce(cmd.Context(), change)
	case errors.As(err, &answer) && err == error(answer): //nolint:errorlint // other errors say more than the server's
		return refusal{answer}
	}
	return err
}

func (o *options) clusterOfPlaces(cmd *cobra.Command) (*place.Cluster, error) {
	answers, err := o.queryAll(cmd, "SHOW SHARDS; SHOW TABLES; SHOW PARENTS", commandTimeout)
	if err != nil {
		return nil, err
	}
	shards, tables, parents := &answers[0], &answers[1], &answers[2]
	name := func(t *table, row int, prefix string) topology.TableName {
		return topology.TableName{Schema: t.value(row, prefix+"schema"), Name: t.value(row, prefix+"name")}
	}
	c := &place.Cluster{Keys: make(map[topology.TableName]string)}
	for i := range shards.rows {
		c.Shards = append(c.Shards, shards.value(i, "shard"))
	}
	slices.Sort(c.Shards)
	for i := range tables.rows {
		if tables.value(i, "problem") != "" {
			continue
		}
		c.Keys[name(tables, i, "")] = tables.value(i, "key_column")
		if tables.value(i, "kind") == topology.Single.String() {
			c.Keys[name(tables, i, "")] = topology.SingleKey
		}
	}
	for i := range parents.rows {
		c.Children = append(c.Children,
			place.Child{Table: name(parents, i, ""), Parent: name(parents, i, "parent_"), ForeignKey: parents.value(i, "foreign_key")})
	}
	return c, nil
}

// placeAtOnce makes a change in one transaction.
func placeAtOnce(ctx context.Context, change *place.Change) error {
	return onConn(ctx, "the proxy", change.Proxy, func(ctx context.Context, conn *pgconn.PgConn) error {
		_, err := conn.Exec(ctx, change.Statement()).ReadAll()
		return err
	})
}
