package main

import (
	"errors"
	"fmt"

	"shardproxy/admin/form"

	"github.com/spf13/cobra"
)

func (o *options) schemaCommand() *cobra.Command {
	diff := &cobra.Command{
		Use: "diff [SHARD SHARD]", Short: "What is not alike in the schemas of the shards",
		Long: `Compares the schemas of all shards with that of the first one, by which statements are planned, or that of the second shard with the
first: tables, columns, indexes, constraints, functions, rights and all else that an application can see. "here" is the shard that is named
in front. With the status warning, no statement gives another result for it.

Exit status: 0 they are alike; 1 they differ, or one cannot be read.`,
		Example: "  shardctl schema diff\n  shardctl schema diff s1 s7 --json",
		Args:    between(0, 2), ValidArgsFunction: o.completeShard,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				return usageError{cmd.CommandPath(), errors.New("one shard has nothing to be compared with")}
			}
			t, err := o.queryWithin(cmd, form.Text(&form.SchemaDiff{Shards: args}), doctorTimeout)
			if err != nil {
				return err
			}
			if len(t.rows) == 0 && !o.json {
				_, err = fmt.Fprintln(cmd.OutOrStdout(), "the schemas are alike")
			} else {
				err = o.print(cmd, t)
			}
			if err == nil && len(t.rows) > 0 {
				err = fmt.Errorf("the schemas have %s", plural(len(t.rows), "difference"))
			}
			return err
		},
	}
	changes := o.showCommand("changes", "Schema changes that go in waves, and how many shards lack each", "SCHEMA CHANGES")
	changes.Long = `Lists the last schema changes that the shards have applied one by one. The state is one of these:

  applying     shards that answer still lack it, and its COMMIT waits
  catching up  only shards that were away lack it; they do not serve before they have it
  paused       shardctl schema pause has stopped it
  done         all shards have it`
	return group("schema", "Compare the schemas of the shards, and steer their changes", diff, changes,
		o.showCommand("pause", "Let no further shard apply schema changes, unless a statement needs that", "SCHEMA PAUSE"),
		o.showCommand("resume", "Let schema changes go on", "SCHEMA RESUME"),
		o.showCommand("retry", "Ask all shards now which schema changes they lack, and apply these", "SCHEMA RETRY"))
}
