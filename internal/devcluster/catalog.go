package devcluster

import (
	"context"
	"fmt"
	"slices"

	"shardproxy/topology"
	"shardproxy/topology/catalog"
)

// clusterName is the name of the cluster in the catalog.
const clusterName = "dev"

// SyncCatalog makes the catalog match the running servers. It creates the catalog at the first start. Later it
// updates nodes whose ports have changed. explicit and reference are rules for tables that the catalog must have,
// too.
func (c *Cluster) SyncCatalog(ctx context.Context, explicit map[topology.TableName]string, reference []topology.TableName) error {
	store, err := catalog.Open(c.Catalog)
	if err != nil {
		return err
	}
	rules := topology.DefaultKeyRules()
	rules.Explicit = explicit
	rules.Reference = make(map[topology.TableName]bool)
	for _, t := range reference {
		rules.Reference[t] = true
	}
	want, err := topology.New(topology.Content{
		Cluster: clusterName, Epoch: 1, Shards: c.Shards, Ranges: topology.EqualRanges(len(c.Shards)), Rules: rules,
	})
	if err != nil {
		return err
	}
	who := catalog.Actor{User: "dev", From: "shardproxy dev"}
	created, err := store.InitNew(ctx, want, who)
	if err != nil || created {
		return err
	}
	have, err := store.Load(ctx)
	if err != nil {
		return err
	}
	changes := nodeChanges(have, append(slices.Clone(want.Shards), c.joined(have)...))
	for table, column := range explicit {
		if have.Rules.Explicit[table] != column {
			changes = append(changes, topology.SetTable{Table: table, Column: column})
		}
	}
	for _, table := range reference {
		if !have.Rules.Reference[table] {
			changes = append(changes, topology.SetTable{Table: table, Reference: true})
		}
	}
	if len(changes) == 0 {
		return nil
	}
	if _, err := store.Commit(ctx, have, changes, who); err != nil {
		return fmt.Errorf("bringing the catalog up to date: %w", err)
	}
	return nil
}

// joined returns the spare primaries that have become shards. It recognises them by their ports at the last start.
func (c *Cluster) joined(have *topology.Snapshot) (shards []topology.Shard) {
	for i, m := range c.spares {
		for _, s := range have.Shards {
			if n := s.Nodes[0]; n.Host == m.pg.Host() && n.Port == c.ports[m.name] && n.Database == Database {
				shards = append(shards, topology.Shard{Name: s.Name, Nodes: []topology.Node{c.Spares[i]}})
			}
		}
	}
	return shards
}

// nodeChanges returns the changes that turn the nodes of have into the wanted ones.
func nodeChanges(have *topology.Snapshot, want []topology.Shard) (changes topology.Batch) {
	for _, shard := range want {
		id, ok := have.ShardByName(shard.Name)
		if !ok {
			continue // dev never changes the number of shards
		}
		old := have.Shards[id].Nodes
		for _, n := range old[1:] {
			if !slices.ContainsFunc(shard.Nodes, n.Same) {
				changes = append(changes, topology.RemoveNode{Shard: shard.Name, Node: n})
			}
		}
		for i, n := range shard.Nodes {
			if !slices.ContainsFunc(old, n.Same) {
				n.Role = topology.Replica
				changes = append(changes, topology.AddNode{Shard: shard.Name, Node: n})
			}
			if i == 0 && !n.Same(old[0]) {
				changes = append(changes, topology.SetPrimary{Shard: shard.Name, Node: n})
			}
		}
		if !slices.ContainsFunc(shard.Nodes, old[0].Same) {
			changes = append(changes, topology.RemoveNode{Shard: shard.Name, Node: old[0]})
		}
	}
	return changes
}
