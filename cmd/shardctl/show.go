package main

import (
	"github.com/spf13/cobra"

	"shardproxy/admin/form"
	"shardproxy/topology"
)

// showCommands returns the commands that print the answer to one console command.
func (o *options) showCommands() (list []*cobra.Command) {
	for _, c := range []struct{ use, short, sql string }{
		{"shards", "Shards, and the part of the keys that each owns", "SHOW SHARDS"},
		{"nodes", "PostgreSQL servers, what they were found to be, and the connections of this proxy to them", "SHOW NODES"},
		{"ranges", "Key ranges and their shards; an end of - is the end of the ring", "SHOW RANGES"},
		{"tables", "Tables, their shard keys, and why rows cannot be placed", "SHOW TABLES"},
		{"gain", "Statements of clients, divided by those on the busiest shard; of all proxies, in the last minute", "SHOW GAIN"},
		{"peers", "The other proxies, as this one knows them", "SHOW PEERS"},
		{"pools", "Connections of this proxy to the nodes, by pool", "SHOW POOLS"},
		{"epoch", "Number and checksum of the topology that this proxy goes by", "SHOW EPOCH"},
		{"scatters", "Statements that this proxy has run on several shards in the last minutes, and why", "SHOW SCATTERS"},
		{"slow", "The slowest kinds of statements through this proxy in the last minutes", "SHOW SLOW"},
	} {
		list = append(list, o.showCommand(c.use, c.short, c.sql))
	}
	return append(list, group("hot", "Where the statements of this proxy have gone in the last minute, by samples",
		o.showCommand("keys", "The hottest keys of this proxy, and what isolate would bring", "SHOW HOT KEYS"),
		o.showCommand("ranges", "The hottest key ranges of this proxy, and what split would bring", "SHOW HOT RANGES"),
		o.showCommand("shards", "Statements with keys through this proxy, by shard", "SHOW HOT SHARDS"),
	))
}

func (o *options) showCommand(use, short, sql string) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Args: between(0, 0), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error { return o.show(cmd, sql) },
	}
}

// print writes an answer of the console, as JSON if the user wants that.
func (p *printer) print(cmd *cobra.Command, t *table) error {
	if p.json {
		return t.json(cmd.OutOrStdout())
	}
	return t.text(cmd.OutOrStdout())
}

// show prints the answer to a command of the console.
func (o *options) show(cmd *cobra.Command, sql string) error {
	t, err := o.query(cmd, sql)
	if err != nil {
		return err
	}
	return o.print(cmd, t)
}

// printRecord prints a record, as JSON if the flags say so.
func (p *printer) printRecord(cmd *cobra.Command, r *record) error {
	if p.json {
		return r.json(cmd.OutOrStdout())
	}
	return r.text(cmd.OutOrStdout())
}

func (o *options) locateCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "locate TABLE KEY",
		Short: "The shard and node that hold the rows of a key",
		Long: `Hashes KEY as the shard key of TABLE is hashed and says which range, shard and node it belongs to. The hash is what
PostgreSQL's hashint8extended, hashtextextended or uuid_hash_extended gives with the seed 8816678312871386365.`,
		Example: `  shardctl locate users 42
  shardctl locate billing.invoices 018f4e5c-7a3b-7c11-9d43-2f1e6a90b7d2
  shardctl locate counters -- -7`,
		Args: between(2, 2), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			name, err := topology.ParseTableName(args[0], "public")
			if err != nil {
				return usageError{cmd.CommandPath(), err}
			}
			t, err := o.query(cmd, form.Text(&form.Locate{Key: form.Key{Table: name, Value: args[1]}}))
			if err != nil {
				return err
			}
			return o.printRecord(cmd, &record{*t})
		},
	}
}
