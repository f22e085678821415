package main

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"shardproxy/admin/form"
	"shardproxy/topology"
)

const nodeHelp = `A node is host:port or host:port/database; without a database it is that of the proxy's clients. An IPv6 address
stands in brackets, and the folder of a Unix socket may stand for the host.`

func (o *options) shardCommand() *cobra.Command {
	add := o.addShardCommand()
	drain := o.drainCommand()
	undrain := o.changeCommand("undrain NAME", "Take drain back", 1, func(args []string) form.Command {
		return &form.Undrain{Shard: args[0]}
	})
	remove := &cobra.Command{
		Use: "remove NAME", Short: "Remove a shard that owns nothing any more", Args: between(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return o.change(cmd, &form.RemoveShard{Shard: args[0]}, addShardTime)
		},
	}
	for _, cmd := range []*cobra.Command{undrain, remove} {
		cmd.ValidArgsFunction = o.completeShard
	}
	return group("shard", "Add, drain, remove and restore shards", add, drain, undrain, remove, o.restoreShardCommand())
}

func (o *options) nodeCommand() *cobra.Command {
	primary := false
	add := o.changeCommand("add SHARD NODE", "Add a node to a shard", 2, func(args []string) form.Command {
		return &form.AddNode{OfNode: nodeOf(args), Primary: primary}
	})
	add.Long = "Adds a replica. It must follow the shard's primary already, by PostgreSQL's own replication.\n\n" + nodeHelp
	add.Example = "  shardctl node add s1 10.0.2.1:5432/app"
	add.Flags().BoolVar(&primary, "primary", false, "it has been promoted: writes go there, and the primary before it becomes a replica")
	remove := o.changeCommand("remove SHARD NODE", "Remove a replica from a shard", 2, func(args []string) form.Command {
		return &form.RemoveNode{OfNode: nodeOf(args)}
	})
	promoted := o.changeCommand("primary SHARD NODE", "Send writes to a node of the shard that has been promoted", 2, func(args []string) form.Command {
		return &form.MakePrimary{OfNode: nodeOf(args)}
	})
	promoted.Long = "Makes a node of the shard its primary, and the primary a replica. It promotes nothing: do that in PostgreSQL first.\n\n" + nodeHelp
	for _, cmd := range []*cobra.Command{add, remove, promoted} {
		cmd.ValidArgsFunction = o.completeShard
	}
	return group("node", "Add and remove nodes of a shard, or change its primary", add, remove, promoted)
}

// nodeOf returns the arguments SHARD NODE.
func nodeOf(args []string) form.OfNode {
	return form.OfNode{Shard: args[0], Node: form.Node{Typed: args[1]}}
}

func (o *options) tableCommand() *cobra.Command {
	reference, single := false, false
	add := &cobra.Command{
		Use: "add {TABLE.COLUMN | --reference TABLE | --single TABLE}", Short: "Shard a table by a column, or make it a reference or single table",
		Long: `Sets the rule that places the rows of a table, best before the table is created. If the table has rows elsewhere, use table place.
Names are as the catalog of PostgreSQL has them, with a part in double quotes that holds a dot; without a schema the table is in
public.`,
		Example: "  shardctl table add orders.customer_id\n  shardctl table add --reference billing.currencies\n  shardctl table add --single 'queue.*'",
		Args:    between(1, 1), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := addTable(args[0], reference, single)
			if err != nil {
				return usageError{cmd.CommandPath(), err}
			}
			return o.change(cmd, c, commandTimeout)
		},
	}
	add.Flags().BoolVar(&reference, "reference", false, "a full copy on every shard")
	add.Flags().BoolVar(&single, "single", false, "all rows on the first shard; SCHEMA.* for all new tables of a schema")
	add.MarkFlagsMutuallyExclusive("reference", "single")
	remove := &cobra.Command{
		Use: "remove TABLE", Short: "Remove the rule of a table, so that the general rules decide",
		Args: between(1, 1), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			name, err := topology.ParseTableName(args[0], "public")
			if err != nil {
				return usageError{cmd.CommandPath(), err}
			}
			return o.change(cmd, &form.RemoveTable{Table: name}, commandTimeout)
		},
	}
	list := o.showCommand("list", "The rules that place tables; the first that fits decides", "SHOW RULES")
	auto := o.showCommand("auto", "What the coordinator has decided under placement.auto, and the way back from each step", "SHOW AUTO PLACEMENT")
	return group("table", "Where the rows of tables are",
		add, remove, list, o.tableStatsCommand(), auto, o.placeCommand(), o.applyCommand(), o.exportTablesCommand(), o.ownersCommand())
}

func addTable(arg string, reference, single bool) (form.Command, error) {
	if single {
		name, err := topology.ParseTableName(arg, "public")
		return &form.AddSingle{Table: name}, err
	}
	if reference {
		name, err := topology.ParseTableName(arg, "public")
		return &form.AddReference{Table: name}, err
	}
	name, column, err := topology.ParseColumnName(arg, "public")
	return &form.AddTable{Table: name, Column: column}, err
}

// changeCommand returns a command with n arguments that changes the topology. The function of turns the arguments into the console's command.
func (o *options) changeCommand(use, short string, n int, of func(args []string) form.Command) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Args: between(n, n), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error { return o.change(cmd, of(args), commandTimeout) },
	}
}

// change runs a command of the console that changes the topology.
func (o *options) change(cmd *cobra.Command, c form.Command, timeout time.Duration) error {
	t, err := o.queryWithin(cmd, form.Text(c), timeout)
	if err != nil {
		return err
	}
	if o.json {
		return t.json(cmd.OutOrStdout())
	}
	fmt.Fprintf(cmd.OutOrStdout(), "epoch %s: %s\n", t.value(0, "epoch"), t.value(0, "change"))
	return nil
}
