package main

import (
	"fmt"

	"shardproxy/admin/form"

	"github.com/spf13/cobra"
)

func (o *options) restoreShardCommand() *cobra.Command {
	yes, plan := false, false
	cmd := &cobra.Command{
		Use: "restore NAME [--plan | --yes]", Short: "Bring a shard up to the map that was restored from an older backup",
		Long: `Brings a shard back whose server was restored from an older backup. The proxies keep clients away from such a shard, as it has rows that have
moved to other shards since, and lacks others.

Without --yes it only tells what would be done. WHAT is one of

  deleted   rows of keys that other shards own now
  fetched   key ranges that came to the shard after the backup, and that their former owner still has
  copied    reference tables that are not as on the other shards
  ended     transactions that were prepared when the backup was taken
  lost      what nobody has any more; the detail says what may help
  newer     another node of the shard that has newer data: promote that one instead
  differs   the schema: change it on the shard by a direct connection first

With --yes it does so, tells on standard error how far it is, and prints what is lost. It may be repeated if it was ended: it begins anew, and
clients are kept away until it has come to its end.

Exit status: 0 told, or done: the shard serves again; 1 it does not, and standard error says why.`,
		Example: "  shardctl shard restore s2\n  shardctl shard restore s2 --yes",
		Args:    between(1, 1), ValidArgsFunction: o.completeShard,
		RunE: func(cmd *cobra.Command, args []string) error {
			sql := form.Text(&form.Restore{Shard: args[0]})
			if !yes {
				sql = "PLAN " + sql
			}
			t, err := o.queryWithin(cmd, sql, addShardTime)
			if err != nil {
				return err
			}
			if err := o.print(cmd, t); err != nil {
				return err
			}
			if !yes && !o.json {
				fmt.Fprintln(cmd.OutOrStdout(), "Nothing was changed yet: --yes does this.")
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do it")
	cmd.Flags().BoolVar(&plan, "plan", false, "only tell what would be done, as without --yes")
	cmd.MarkFlagsMutuallyExclusive("plan", "yes")
	return cmd
}
