package main

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// helpGroups orders the commands for --help.
var helpGroups = []struct{ title, commands string }{
	{"Set up", "init adopt import export upgrade"},
	{"Check the cluster", "status doctor verify schema transactions fence leases epoch"},
	{"Tables and statements", "tables table unique locate explain lint advise gain hot slow scatters"},
	{"Shards and growth", "shards shard nodes node ranges split rebalance move isolate merge moves"},
	{"Backups and streams", "restore-point streams"},
	{"Proxies", "peers gossip clients pools mem config set reload pause resume reconnect kill shutdown"},
}

func groupCommands(root *cobra.Command) {
	for _, g := range helpGroups {
		root.AddGroup(&cobra.Group{ID: g.title, Title: g.title + ":"})
		for _, cmd := range root.Commands() {
			if slices.Contains(strings.Fields(g.commands), cmd.Name()) {
				cmd.GroupID = g.title
			}
		}
	}
}
